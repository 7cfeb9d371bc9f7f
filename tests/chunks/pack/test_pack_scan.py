"""A pack scan returns the same rows as a plain read, minus those it filters out."""

import random
from dataclasses import replace

import numpy as np
import polars as pl
import pytest
from fakes.entry_batches import rows_of
from fakes.packs import released_packs, selection_of, stored_packs
from fakes.rigs.pack_files import opened, sorted_batch, written
from fakes.searches import prefilter_with, search_for

from loki_py.chunks.pack import page_search
from loki_py.chunks.pack import scan as pack_scan
from loki_py.chunks.pack.decoding import FetchedRows
from loki_py.chunks.pack.reader import row_read
from loki_py.chunks.pack.scan import scanned
from loki_py.logql.stages.search import LiteralSearch
from loki_py.model.batch import METADATA_COLUMNS_MAX
from loki_py.scan.spec import Columns

ROWS = 3_000
IS_WEB = pl.col("labels").str.contains('app="web"')


@pytest.fixture(scope="module")
def pack():
    """A pack whose metadata differs by service.

    One service has more metadata names than the column limit allows.
    """
    rng = random.Random(1)
    many = {f"name{n}": "x" for n in range(METADATA_COLUMNS_MAX + 5)}
    rows = []
    for n in range(ROWS):
        service = rng.choice("abc")
        line = rng.choice(["Rare", "a rare line", *["", "a line", "a usual line"] * 14])
        own = {"a": {}, "b": {"id": str(n)}, "c": many if n % 9 == 0 else {}}[service]
        rows.append(({"service_name": service, "pod": str(n % 3)}, n, line, own))
    return opened(written(sorted_batch(rows), row_group_bytes=2_000)[0])


@pytest.fixture(autouse=True)
def _search_few_rows(monkeypatch):
    monkeypatch.setattr(pack_scan, "SEARCHED_ROWS_MIN", 1)


def scan(pack, selection, columns):
    [found] = scanned([FetchedRows(selection, pack.source)], columns)
    return found


@pytest.mark.parametrize("metadata", [None, frozenset(), frozenset({"id"})])
@pytest.mark.parametrize("time", [{}, {"start_ns": 700, "end_ns": 2_100}])
@pytest.mark.parametrize("every", [1, 2])
@pytest.mark.parametrize("word", ["rare", "nowhere"])
def test_search_hits_are_returned_with_the_right_metadata(
    pack, metadata, time, every, word
):
    selection = selection_of(pack, pack.footer.chunks[::every], **time)
    whole = pack.run(row_read(selection, Columns(metadata=metadata)))
    search = LiteralSearch(prefilter_with((word,)))

    found = scan(pack, selection, Columns(metadata=metadata, search=search))

    assert rows_of(found.batch) == [r for r in rows_of(whole) if word in r[2].lower()]
    assert (len(found.batch) > 0) == (word == "rare")
    assert (found.rows, found.line_bytes) == (len(whole), whole.total_line_bytes())


def test_single_stream_read_equals_its_rows_in_a_full_read(pack):
    for each in (pack, *released_packs()):
        every = rows_of(each.run(row_read(selection_of(each), Columns())))
        for number, chunk in enumerate(each.footer.chunks.iter_rows(named=True)):
            selection = selection_of(each, each.footer.chunks[number])

            found = each.run(row_read(selection, Columns()))

            assert rows_of(found) == every[chunk["row_first"] :][: chunk["rows"]]


def test_search_is_skipped_next_time_if_it_matched_most_lines(pack):
    selection = selection_of(pack)
    columns = Columns(search=LiteralSearch(prefilter_with(("line", "rare"))))

    first, second = (rows_of(scan(pack, selection, columns).batch) for _ in range(2))

    assert second == rows_of(pack.run(row_read(selection, Columns())))
    assert first == [row for row in second if row[2]]


@pytest.mark.parametrize("needle", ["AAA", "A\0\0\0A", "\0\0\0", "AB", "BA", "\0B"])
def test_length_prefixes_in_a_page_do_not_match_search_strings(needle, monkeypatch):
    """The length prefix of a 65-byte line is the bytes A, 0, 0, 0."""
    monkeypatch.setattr(page_search, "SLICE_BYTES", 500)
    rng = random.Random(needle)
    lines = ["A" * 65, "B" * 65, "B" * 64 + "A", "", "A\0\0\0A".rjust(65), "A", "\0B"]
    rows = [({"app": "a"}, n, rng.choice(lines), {}) for n in range(300)]
    pack = opened(written(sorted_batch(rows), row_group_bytes=700)[0])

    found = scan(pack, selection_of(pack), Columns(search=search_for(needle)))

    assert [r[:4] for r in rows_of(found.batch)] == [r for r in rows if needle in r[2]]


def test_packs_of_earlier_releases_are_searched():
    for each in released_packs():
        every = rows_of(each.run(row_read(selection_of(each), Columns())))
        word = max(every[-1][2].split(), key=len)[:30]

        found = scan(each, selection_of(each), Columns(search=search_for(word)))

        assert rows_of(found.batch) == [row for row in every if word in row[2]]


def test_search_in_a_pack_of_empty_lines_finds_nothing():
    rows = [({"app": "a"}, n, "", {"id": str(n)}) for n in range(3)]
    pack = opened(written(sorted_batch(rows))[0])
    columns = Columns(search=search_for("x"))

    found = scan(pack, selection_of(pack), columns)

    assert (len(found.batch), found.rows, found.line_bytes) == (0, 3, 0)


def parts_of(packs, chunks_of, **time):
    """Return the selected rows of each pack; as in a scan, all share a stream list."""
    selections = [selection_of(each, chunks_of(each), **time) for each in packs]
    streams = list({labels: 0 for each in selections for labels in each.streams})
    parts = []
    for pack, own in zip(packs, selections, strict=True):
        position = np.array([*map(streams.index, own.streams)], np.uint32)
        shared = replace(own, streams=streams, stream=position[own.stream])
        parts.append(FetchedRows(shared, pack.source))
    return parts


def random_pack(rng):
    many = [f"name{n}" for n in range(METADATA_COLUMNS_MAX + 2)]
    names = rng.choice([["id", "user"]] * 5 + [["user", "id"], ["id"], [], many])
    lines = rng.choice([[""], ["usual"], ["a rare line", "", *["a usual line"] * 4]])
    rows = [
        (
            {"service_name": rng.choice("abc"), "pod": rng.choice("12")},
            time_ns,
            rng.choice(lines),
            {name: f"{name}{time_ns}" for name in names if rng.random() < 0.8},
        )
        for time_ns in rng.sample(range(3_000), rng.choice([1, 20, 60]))
    ]
    size_bytes = rng.choice([200, 1 << 20])
    return opened(written(sorted_batch(rows), row_group_bytes=size_bytes)[0])


def assert_read_as_if_alone(parts, columns, word=""):
    searched = replace(columns, search=search_for(word) if word else None)

    found = list(scanned(parts, searched))

    for (selection, fetched, _), own in zip(parts, found, strict=True):
        alone = row_read(selection, columns).decode(fetched)
        is_reduced = word and own.batch.found == word
        expected = [row for row in rows_of(alone) if not is_reduced or word in row[2]]
        assert rows_of(own.batch) == expected
        assert own.rows == len(alone)
        assert own.line_bytes == (alone.total_line_bytes() if columns.line else 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(60))
def test_decoding_packs_together_equals_decoding_each_alone(seed):
    rng = random.Random(seed)
    packs = [random_pack(rng) for _ in range(5)]
    start_ns = rng.choice([0, 900, 2_000])
    time = {"start_ns": start_ns, "end_ns": start_ns + rng.choice([200, 3_000])}
    parts = parts_of(packs, lambda p: p.footer.chunks[:: rng.randint(1, 3)], **time)

    for metadata in (None, frozenset(), frozenset({"id"})):
        columns = Columns(metadata=metadata)
        assert_read_as_if_alone(parts, columns)
        assert_read_as_if_alone(parts, columns, "rare")
        assert_read_as_if_alone(parts, replace(columns, line=False))


@pytest.mark.slow
@pytest.mark.parametrize("metadata", [None, frozenset()])
def test_packs_of_all_versions_can_be_decoded_together(pack, metadata):
    packs = [each for each in (*released_packs(), pack) for _ in range(2)]
    parts = parts_of(packs, lambda each: each.footer.chunks)

    assert_read_as_if_alone(parts, Columns(metadata=metadata))
    assert_read_as_if_alone(parts, Columns(metadata=metadata), "7")


def test_version_2_packs_with_different_field_columns_decode_together():
    packs = stored_packs("a370f99", "shop")
    parts = parts_of(packs, lambda p: p.footer.chunks.filter(IS_WEB)[:1])

    assert_read_as_if_alone(parts, Columns())
    assert len({(*each.footer.parquet.column_names,) for each in packs}) > 1


def test_packs_with_the_same_columns_are_decoded_as_one_table(pack):
    parts = parts_of([pack] * 3, lambda each: each.footer.chunks)

    found = scanned(parts, Columns(metadata=frozenset()))

    assert len({each.batch.line.buffers()[2].address for each in found}) == 1


@pytest.mark.parametrize("newest_first", [False, True])
def test_limit_applies_to_all_packs_before_lines_are_copied(newest_first):
    packs = [
        opened(
            written(
                sorted_batch(
                    [
                        ({"a": "b"}, n, str(n), {"n": str(n)})
                        for n in range(first, 9_000, 3)
                    ]
                )
            )[0]
        )
        for first in range(3)
    ]
    parts = [FetchedRows(selection_of(pack), pack.source) for pack in packs]

    found = [*scanned(parts, Columns(limit=5, newest_first=newest_first))]

    rows = sorted(row[1:3] for each in found for row in rows_of(each.batch))
    first = 8_995 if newest_first else 0
    assert rows == [(n, str(n)) for n in range(first, first + 5)]
