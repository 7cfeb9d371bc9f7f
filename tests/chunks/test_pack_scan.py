"""A query's read of a pack returns what a plain read does, less the ruled-out rows."""

import random

import pytest
from fakes.entry_batches import rows_of
from fakes.packs import released_packs, selection_of
from test_packs import opened, sorted_batch, written

from loki_py.chunks import pack_decoding, pack_scan
from loki_py.chunks.pack_reader import row_read
from loki_py.chunks.pack_scan import scan_read
from loki_py.logql.stages.search import LiteralSearch
from loki_py.model.batch import METADATA_COLUMNS_MAX
from loki_py.model.scan import Columns
from loki_py.model.views import is_viewed

ROWS = 3_000


@pytest.fixture(scope="module")
def pack():
    """Metadata differs by service, and one service has more names than columns."""
    dice = random.Random(1)
    many = {f"name{n}": "x" for n in range(METADATA_COLUMNS_MAX + 5)}
    rows = []
    for n in range(ROWS):
        service = dice.choice("abc")
        line = dice.choice(
            ["Rare", "a rare line", *["", "a line", "a usual line"] * 14]
        )
        own = {"a": {}, "b": {"id": str(n)}, "c": many if n % 9 == 0 else {}}[service]
        rows.append(({"service_name": service, "pod": str(n % 3)}, n, line, own))
    return opened(written(sorted_batch(rows), row_group_bytes=2_000)[0])


@pytest.fixture(autouse=True, params=[1, 1 << 60], ids=["from pages", "by pyarrow"])
def _search_few_rows(monkeypatch, request):
    monkeypatch.setattr(pack_decoding, "SKIPPED_VALUES_MIN", request.param)
    monkeypatch.setattr(pack_decoding, "SPARSE_SHARE", 1)
    monkeypatch.setattr(pack_scan, "SEARCHED_ROWS_MIN", 1)


@pytest.mark.parametrize("metadata", [None, frozenset(), frozenset({"id"})])
@pytest.mark.parametrize("time", [{}, {"start_ns": 700, "end_ns": 2_100}])
@pytest.mark.parametrize("every", [1, 2])
@pytest.mark.parametrize("word", ["rare", "nowhere"])
def test_hits_have_their_own_metadata(pack, metadata, time, every, word):
    selection = selection_of(pack, pack.footer.chunks[::every], **time)
    whole = pack.run(row_read(selection, Columns(metadata=metadata)))
    search = LiteralSearch([], (), [(word,)])

    found = pack.run(scan_read(selection, Columns(metadata=metadata, search=search)))

    assert rows_of(found.batch) == [r for r in rows_of(whole) if word in r[2].lower()]
    assert (len(found.batch) > 0) == (word == "rare")
    assert (found.rows, found.line_bytes) == (len(whole), whole.total_line_bytes())


def test_one_stream_has_the_rows_that_it_has_among_all(pack):
    for each in (pack, *released_packs()):
        every = rows_of(each.run(row_read(selection_of(each), Columns())))
        for number, chunk in enumerate(each.footer.chunks.iter_rows(named=True)):
            selection = selection_of(each, each.footer.chunks[number])

            found = each.run(row_read(selection, Columns()))

            assert rows_of(found) == every[chunk["row_first"] :][: chunk["rows"]]


def test_needle_that_most_lines_have_drops_no_row(pack):
    selection = selection_of(pack)
    columns = Columns(search=LiteralSearch([], (), [("line", "rare")]))

    found = pack.run(scan_read(selection, columns)).batch

    assert rows_of(found) == rows_of(pack.run(row_read(selection, Columns())))


def test_transient_lines_are_views(pack):
    for each in (pack, *released_packs()):
        selection = selection_of(each)

        found = each.run(scan_read(selection, Columns(is_transient=True))).batch

        assert is_viewed(found.line)
        assert rows_of(found) == rows_of(each.run(row_read(selection, Columns())))


def test_pack_of_empty_lines_is_searched_without_harm():
    rows = [({"app": "a"}, n, "", {"id": str(n)}) for n in range(3)]
    pack = opened(written(sorted_batch(rows))[0])
    columns = Columns(search=LiteralSearch(["x"]))

    found = pack.run(scan_read(selection_of(pack), columns)).batch

    assert [row[:4] for row in rows_of(found)] == rows
