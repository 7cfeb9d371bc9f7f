"""Entries in several fragments are returned once, and no fragment is read twice."""

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.fragments import OfPeer, Recorded
from fakes.scans import Batches, batches_of, run_leaf
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.scan.overlaps import Overlaps
from loki_py.scan.prefilter import Prefilter
from loki_py.scan.spec import TIMES_ONLY, Columns, ReadStats, Scan

STREAMS = [LabelSet.of({"app": name}) for name in ("api", "db", "web")]
NEWEST = Scan((), 0, 1000)
COUNT = replace(NEWEST, columns=TIMES_ONLY)
ROWS = [(n % 3, n, f"line {n}", ()) for n in range(60)]


def fragment_of(entries, *, origin, streams=None, rest=False, kind=Recorded, **more):
    """A fragment with the entries, each (stream, timestamp, line, metadata)."""
    streams = streams or list(STREAMS)
    names = sorted({name for *_, metadata in entries for name, _ in metadata})
    columns = {
        name: pa.array([dict(e[3]).get(name) for e in entries], pa.large_string())
        for name in names
    }
    in_map = pa.array(
        [list(e[3]) for e in entries], pa.map_(pa.large_string(), pa.large_string())
    )
    batch = EntryBatch(
        streams,
        np.array([streams.index(STREAMS[e[0]]) for e in entries], dtype=np.uint32),
        np.array([e[1] for e in entries], dtype=np.int64),
        pa.array([e[2] for e in entries], pa.large_string()),
        {} if rest else columns,
        in_map if rest else None,
    )
    return kind(batch, origin, **more)


def entries_of(batch):
    """Return a batch's entries as (stream, timestamp, line, metadata) tuples."""
    maps = (
        [None] * len(batch)
        if batch.metadata_rest is None
        else batch.metadata_rest.to_pylist()
    )
    columns = {name: col.to_pylist() for name, col in batch.metadata.items()}
    lines = [None] * len(batch) if batch.line is None else batch.line.to_pylist()
    return [
        (
            STREAMS.index(batch.streams[batch.stream[row]]),
            int(batch.timestamp_ns[row]),
            lines[row],
            tuple(
                sorted(
                    [(n, c[row]) for n, c in columns.items() if c[row] is not None]
                    + (maps[row] or [])
                )
            ),
        )
        for row in range(len(batch))
    ]


def read_all(fragments, scan=NEWEST, stats=None):
    return sorted(e for b in batches_of(fragments, scan, stats) for e in entries_of(b))


entry = st.tuples(
    st.integers(0, 2),
    st.integers(0, 6),
    st.sampled_from(["a", "b", ""]),
    st.sampled_from([(), (("m", ""),), (("m", "1"),), (("m", "1"), ("n", "2"))]),
)
source = st.tuples(
    st.sets(entry, min_size=1, max_size=12),
    st.permutations(range(3)),
    st.booleans(),
    st.sampled_from([Recorded, OfPeer]),
)


@given(
    sources=st.lists(source, min_size=1, max_size=5),
    cut=st.integers(1, 5),
    newest_first=st.booleans(),
)
@settings(max_examples=80, deadline=None)
def test_overlapping_fragments_return_each_entry_once(sources, cut, newest_first):
    fragments = []
    for number, (entries, order, rest, kind) in enumerate(sources):
        options = {"streams": [STREAMS[n] for n in order], "rest": rest, "kind": kind}
        rows = sorted(entries, key=lambda entry: entry[1])
        fragments += [
            fragment_of(rows[i : i + cut], origin=str(number), **options)
            for i in range(0, len(rows), cut)
        ]
    unique = set().union(*(entries for entries, *_ in sources))
    stats = ReadStats()

    found = read_all(fragments, replace(NEWEST, newest_first=newest_first), stats)

    assert found == sorted(unique)
    assert stats.duplicates == sum(len(e) for e, *_ in sources) - len(unique)
    assert max(len(fragment.reads) for fragment in fragments) <= 1


@given(sources=st.lists(source, min_size=2, max_size=4))
@settings(max_examples=50, deadline=None)
def test_scan_that_requests_no_lines_still_returns_each_entry_once(sources):
    """Entries that differ only in their line are not duplicates, even for a count."""
    fragments = [
        fragment_of(sorted(entries), origin=str(number), kind=kind)
        for number, (entries, _, _, kind) in enumerate(sources)
    ]

    found = read_all(fragments, COUNT)

    unique = set().union(*(entries for entries, *_ in sources))
    assert found == sorted((s, t, None, ()) for s, t, *_ in unique)


def test_fragments_with_disjoint_times_or_streams_or_one_origin_do_not_overlap():
    head = fragment_of([(0, 10, "x", ()), (1, 10, "x", ())], origin="head")
    older = fragment_of([(0, 9, "x", ()), (1, 3, "x", ())], origin="block")
    other = fragment_of([(2, 10, "x", ())], origin="pack")

    assert Overlaps.of([older, head, other, head]) is None


def test_ranges_that_touch_at_one_timestamp_overlap():
    early = fragment_of([(0, 1, "x", ()), (0, 5, "same", ())], origin="a")
    late = fragment_of([(0, 5, "same", ()), (0, 9, "x", ())], origin="b")

    assert [entry[1] for entry in read_all([early, late])] == [1, 5, 9]


def test_streams_of_fragments_are_not_compared_if_their_time_ranges_are_disjoint():
    """Otherwise a query over many days would spend most of its time comparing them."""

    class WithoutRuns(Recorded):
        runs = None

    fragments = [
        fragment_of(ROWS[n : n + 10], origin=f"{n}", kind=WithoutRuns)
        for n in range(0, 60, 10)
    ]

    assert read_all(fragments) == sorted(ROWS)


def test_an_empty_metadata_value_is_not_a_missing_one():
    a = fragment_of([(0, 5, "line", (("m", ""),))], origin="a")
    b = fragment_of([(0, 5, "line", ())], origin="b")

    assert len(read_all([a, b])) == 2


def test_count_reads_lines_only_where_fragments_overlap_in_time():
    early, late = fragment_of(ROWS[:33], origin="a"), fragment_of(ROWS[27:], origin="b")
    evaluator = Batches()

    run = run_leaf([early, late], COUNT, evaluator)

    assert sum(map(len, evaluator.added)) == len(ROWS)
    assert (
        sorted(task.split()[0] for task in run.listed)
        == ["columns"] * 2 + ["lines"] * 2
    )


def test_duplicates_are_dropped_after_a_line_search():
    rows = [(0, n, f"line {n} of many", ()) for n in range(3_000)]
    copies = [fragment_of(rows, origin=origin) for origin in "abc"]
    scan = replace(NEWEST, prefilter=Prefilter.of_literals("line 777 of"))
    stats = ReadStats()

    assert read_all(copies, scan, stats) == [rows[777]]
    assert stats.duplicates == 2


def test_entry_hashes_are_freed_once_the_scan_is_past_their_timestamps(
    monkeypatch,
):
    monkeypatch.setattr("loki_py.querier.plan.sizes.BATCH_ROWS", 10)
    rows = [(0, n, "x", ()) for n in range(1_000)]
    copies = [
        fragment_of(rows[n : n + 10], origin=origin)
        for origin in "ab"
        for n in range(0, 1_000, 10)
    ]

    run = run_leaf(copies, NEWEST, Batches())

    assert run.stats.duplicates == 1_000
    assert run.own_duplicates.size_bytes <= 16 * 20


@pytest.mark.parametrize("scan", [NEWEST, COUNT], ids=["lines", "count"])
def test_one_of_identical_peers_is_read_and_only_for_the_scanned_columns(scan):
    peers = [fragment_of(ROWS, origin=f"i-{n}", kind=OfPeer) for n in range(3)]
    stats = ReadStats()

    assert len(read_all(peers, scan, stats)) == len(ROWS)
    assert [peer.reads for peer in peers] == [[scan.columns], [], []]
    assert (stats.duplicates, stats.units_repeated) == (2 * len(ROWS), 2)


def test_peer_with_a_different_hash_function_sends_its_lines():
    ours = fragment_of(ROWS, origin="i-0", kind=OfPeer)
    other = fragment_of(ROWS, origin="i-1", kind=OfPeer, has_our_hash=False)

    assert len(read_all([ours, other], COUNT)) == len(ROWS)
    assert other.reads == [Columns()]
