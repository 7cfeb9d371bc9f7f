"""The chunk table selects the same chunks as a linear scan of the index rows."""

from fakes.entry_batches import label_sets
from fakes.rigs.index_rows import A, B, pack_of
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.index import chunk_table
from loki_py.index.chunk_table import ChunkTable
from loki_py.index.files import decode_index_file, encode_index_file
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType, selects

ALL_TIME = {"start_ns": -(2**63), "end_ns": 2**63 - 1}
APP_A = Matcher("app", MatchType.EQUAL, "a")

matchers = st.builds(
    Matcher,
    st.sampled_from(["app", "env", "none"]),
    st.sampled_from(MatchType),
    st.sampled_from(["", "a", "a|b", ".*", ".+", 'q"uo\\te\n', "ü"]),
)
chunk_rows = st.lists(
    st.builds(
        lambda labels, times: (LabelSet.of(labels), *sorted(times)),
        label_sets,
        st.tuples(st.integers(0, 9), st.integers(0, 9)),
    ),
    max_size=8,
)


def file_of(packs):
    data = encode_index_file(packs, tenant="t", writer="w")
    return decode_index_file(data)


def table_of(*files):
    table = ChunkTable()
    for number, file in enumerate(files):
        table.add({f"index/{number}": file})
    return table


def found(selection):
    """Return the chunks of a selection; assert that its totals match the chunks."""
    chunks = []
    for at, pack in enumerate(selection.packs):
        stream, (low, high, row_first, rows, sizes) = selection.chunks_of(at)
        min_ns, max_ns, *sums = selection.totals[:, at]
        assert min_ns <= low.min() <= high.max() <= max_ns
        assert sums == [len(rows), rows.sum(), sizes.sum()]
        labels = [selection.streams[each] for each in stream]
        columns = row_first.tolist(), labels, low.tolist(), high.tolist()
        chunks += [(pack.key, *each) for each in zip(*columns, strict=True)]
    return chunks


@settings(max_examples=60)
@given(st.lists(chunk_rows, max_size=4), st.lists(matchers, max_size=2),
       st.integers(0, 9), st.integers(0, 10))  # fmt: skip
def test_selection_equals_a_linear_scan_of_the_chunks(
    files, query_matchers, start_ns, end_ns
):
    table = table_of(
        *(file_of([pack_of(f"pack-{i}", rows)]) for i, rows in enumerate(files))
    )
    expected = [
        (f"pack-{i}", 10 * row, labels, low, high)
        for i, rows in enumerate(files)
        for row, (labels, low, high) in enumerate(rows)
        if selects(query_matchers, labels) and high >= start_ns and low < end_ns
    ]
    time = {"start_ns": start_ns, "end_ns": end_ns}
    streams = {labels for _, _, labels, _, _ in expected}

    selection = table.select(query_matchers, **time)

    assert sorted(found(selection), key=str) == sorted(expected, key=str)
    assert set(selection.streams) == streams
    names = {name for labels in streams for name, _ in labels.pairs}
    assert selection.streams.listed(None) == sorted(names)
    for name in ("app", "env", "none"):
        values = {labels.get(name) for labels in streams} - {""}
        assert selection.streams.listed(name) == sorted(values)


def test_selected_pack_ref_has_the_fields_of_its_index_row():
    table = table_of(file_of([pack_of("p", [(A, 0, 1)])]))

    [pack] = table.select([], **ALL_TIME).packs

    assert (pack.key, pack.object_bytes, pack.footer_bytes) == ("p", 1000, 100)
    assert pack.sha256 == "ab" * 32


def test_skipped_packs_are_left_out_and_their_chunks_counted():
    """Matching chunks of packs in `skip` count as `held`.

    Their other chunks count as `outside_time` or `other_streams`, as in any pack.
    """
    table = table_of(
        file_of([pack_of("p1", [(A, 0, 1), (B, 0, 1)]), pack_of("p2", [(A, 2, 3)])]),
        file_of([pack_of("p3", [(A, 0, 1), (A, 90, 99)])]),
    )
    time = {"start_ns": 0, "end_ns": 50}

    some = table.select([APP_A], skip={"p1", "p3", "unknown"}, **time)
    none = table.select([APP_A], skip={"p1", "p2", "p3"}, **time)

    assert found(some) == [("p2", 0, A, 2, 3)]
    assert (some.held, some.other_streams, some.outside_time) == (2, 1, 1)
    assert (found(none), list(none.streams), none.held) == ([], [], 3)


def test_selected_chunks_are_sorted_by_pack_and_row():
    table = table_of(
        file_of([pack_of("p1", [(B, 0, 1), (A, 0, 1)]), pack_of("p2", [(A, 2, 3)])])
    )

    chunks = table.select([], **ALL_TIME)

    assert [each[:2] for each in found(chunks)] == [("p1", 0), ("p1", 10), ("p2", 0)]


def test_pack_in_two_index_files_counts_once_until_both_are_removed():
    shared, own = pack_of("p", [(A, 0, 1)]), pack_of("q", [(B, 0, 1)])
    table = table_of(file_of([shared]), file_of([shared, own]))

    def packs():
        return [chunk[0] for chunk in found(table.select([], **ALL_TIME))]

    assert packs() == ["p", "q"]
    table.remove(["index/0"])
    assert packs() == ["p", "q"]
    table.remove(["index/1"])
    assert packs() == []


def test_removed_file_is_not_selected_and_can_be_added_again():
    file = file_of([pack_of("p", [(A, 0, 1)])])
    table = table_of(file)
    table.remove(["index/0"])
    table.remove(["never there"])

    assert len(table.select([], **ALL_TIME)) == 0

    table.add({"index/0": file})
    assert len(table.select([], **ALL_TIME)) == 1


def test_file_added_twice_counts_once():
    file = file_of([pack_of("p", [(A, 0, 1)])])
    table = table_of(file)
    table.add({"index/0": file})

    assert len(table.select([], **ALL_TIME)) == 1


def test_chunk_table_merges_its_batches_when_there_are_too_many(monkeypatch):
    monkeypatch.setattr(chunk_table, "BATCHES_MAX", 4)
    files = [file_of([pack_of(f"p{i}", [(A, i, i), (B, i, i)])]) for i in range(20)]
    table = table_of(*files)

    assert len(table._state.batches) <= 4
    assert len(table.select([APP_A], **ALL_TIME)) == 20
    table.remove(["index/7"])
    assert len(table.select([APP_A], **ALL_TIME)) == 19


def test_stream_in_many_files_shares_one_label_set_object():
    files = [file_of([pack_of(f"p{i}", [(A, i, i)])]) for i in range(3)]
    table = table_of(*files)

    first, second = (table.select([], **ALL_TIME).streams for _ in range(2))

    assert len(first) == 1
    assert first[0] is second[0]


def test_removed_streams_and_packs_are_freed(monkeypatch):
    monkeypatch.setattr(chunk_table, "SPARE_MIN", 2)
    table = ChunkTable()
    for number in range(30):
        own = LabelSet.of({"app": "a", "pod": f"p{number}"})
        table.add(
            {f"f{number}": file_of([pack_of(f"p{number}", [(A, 0, 1), (own, 0, 1)])])}
        )
        table.remove([f"f{number - 3}"])

    last = table.select([APP_A], **ALL_TIME)
    state = table._state

    assert [ref.key for ref in last.packs] == ["p27", "p28", "p29"]
    assert {labels.get("pod") for labels in last.streams} == {"", "p27", "p28", "p29"}
    assert len(state.series) <= 10
    assert sum(len(batch.packs) for batch in state.batches) <= 10


def test_files_added_together_equal_files_added_one_by_one():
    shared = pack_of("shared", [(A, 0, 1), (B, 2, 3)])
    files = [file_of([shared]), file_of([pack_of("own", [(B, 5, 6)]), shared])]
    together = ChunkTable()
    together.add({f"index/{number}": file for number, file in enumerate(files)})

    one, other = (t.select([], **ALL_TIME) for t in (together, table_of(*files)))

    assert (one.packs, one.totals.tolist()) == (other.packs, other.totals.tolist())
    assert list(one.streams) == list(other.streams) == [A, B]
    assert one.streams.fingerprints.tolist() == [A.fingerprint, B.fingerprint]
