"""Assigning reads to replicas: equal data is read once, differing data is compared."""

import random
from dataclasses import replace
from itertools import pairwise

import numpy as np
import pytest
from fakes.ingesters import batch_of, rows_of
from fakes.scans import batches_of
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.cluster.replicas import assignment
from loki_py.cluster.replicas.assignment import SPANS_MAX, Replica, assigned
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.fragments import BatchFragment
from loki_py.scan.range_digests import (
    SHIFT_MIN,
    added,
    entry_digests_of,
    joined,
    range_digests_of,
)
from loki_py.scan.spec import Columns, ReadStats, Scan

SLICE_NS = 1 << SHIFT_MIN
SCAN = Scan((Matcher("app", MatchType.REGEXP, ".+"),), -(2**62), 2**62)
ROWS = [
    ({"app": str(stream)}, slice_ * SLICE_NS + n, f"{stream} {slice_} {n}")
    for stream in range(6)
    for slice_ in range(5)
    for n in range(3)
]


def replica_of(*parts, name, arrivals_count=0):
    """Return a replica with one fragment per list of rows, each with its own origin."""
    batches = [batch_of(rows) for rows in parts]
    streams = list(dict.fromkeys(s for batch in batches for s in batch.streams))
    batches = [
        replace(
            batch,
            streams=streams,
            stream=np.array([streams.index(s) for s in batch.streams], np.uint32)[
                batch.stream
            ],
        )
        for batch in batches
    ]
    fragments = [
        BatchFragment(each, origin=f"{name}/{n}") for n, each in enumerate(batches)
    ]
    digests = added([range_digests_of(batch) for batch in batches])
    arrivals = joined([*map(entry_digests_of, batches)]).last(arrivals_count)
    return Replica(fragments, streams, digests, lambda: arrivals)


def read(fragments):
    found = [rows_of(fragment.read(Columns(), ReadStats())) for fragment in fragments]
    return sorted(row for rows in found for row in rows)


def read_once(fragments):
    return sorted(
        row for batch in batches_of(fragments, SCAN) for row in rows_of(batch)
    )


def test_few_entries_are_read_from_one_replica():
    fragments = assigned([replica_of(ROWS, name=f"i-{n}") for n in range(3)])

    assert len(fragments) == 1
    assert read(fragments) == rows_of(batch_of(ROWS))


@pytest.mark.parametrize("lacks", [0, 1])
def test_preferred_replica_is_read_for_data_that_all_replicas_share(lacks):
    rows = ROWS[: len(ROWS) - lacks]
    others = [replica_of(ROWS, name=f"i-{n}") for n in range(2)]

    fragments = assigned([replica_of(rows, name="own"), *others], prefers_first=True)

    assert read_once(fragments) == rows_of(batch_of(ROWS))
    assert read([u for u in fragments if u.origin == "own/0"]) == rows_of(
        batch_of(rows)
    )
    assert lacks or len(fragments) == 1


def test_equal_replicas_are_read_once_and_not_compared(monkeypatch):
    """The assigned scopes cover all entries and do not overlap."""
    monkeypatch.setattr(assignment, "SPREAD_ROWS_MIN", 0)
    fragments = assigned(
        [replica_of(ROWS[:40], ROWS[40:], name=f"i-{n}") for n in range(3)]
    )

    assert read(fragments) == rows_of(batch_of(ROWS))
    assert {fragment.origin[:3] for fragment in fragments} == {"i-0", "i-1", "i-2"}


def test_only_time_slices_that_differ_between_replicas_are_compared():
    """One replica lacks an entry, so only that time slice is read from both."""
    lost = [row for row in ROWS if row[2] != "4 2 1"]
    fragments = assigned([replica_of(ROWS, name="i-0"), replica_of(lost, name="i-1")])

    counted = sum(len(fragment.read(Columns(), ReadStats())) for fragment in fragments)
    in_slice = [row for row in lost if row[1] // SLICE_NS == 2]
    assert counted == len(ROWS) + len(in_slice)
    assert read_once(fragments) == rows_of(batch_of(ROWS))


@pytest.mark.parametrize("seed", range(20))
def test_replicas_that_lag_in_some_streams_are_not_compared(seed):
    """Each replica lacks the last few entries of each stream, at random."""
    rng = random.Random(seed)
    held = [
        [
            row
            for n in range(0, len(ROWS), 15)
            for row in ROWS[n : n + rng.randint(9, 15)]
        ]
        for _ in range(3)
    ]
    fragments = assigned(
        [
            replica_of(rows, name=f"i-{n}", arrivals_count=len(ROWS))
            for n, rows in enumerate(held)
        ]
    )

    every = [row for row in ROWS if any(row in rows for rows in held)]
    assert read(fragments) == rows_of(batch_of(every))


@pytest.mark.parametrize("seed", range(40))
def test_arrivals_hide_no_entry_whatever_the_replicas_lack(seed):
    """The streams have equal entries, which arrive in any order."""
    rng = random.Random(seed)
    rows = [(labels, ns, "same") for labels, ns, _ in ROWS]
    held = [rng.sample(rows, rng.randint(70, len(rows))) for _ in range(2)]
    replicas = [
        replica_of(
            *[[row] for row in own], name=f"i-{n}", arrivals_count=rng.randrange(99)
        )
        for n, own in enumerate(held)
    ]
    coarser = replace(
        replicas[0], digests=replicas[0].digests.coarser(SHIFT_MIN + seed % 3)
    )

    every = [row for row in rows if any(row in own for own in held)]
    assert read_once(assigned([coarser, replicas[1]])) == rows_of(batch_of(every))


def test_slice_missing_from_one_replica_is_read_from_the_others():
    lost = [row for row in ROWS if row[1] // SLICE_NS != 2]
    fragments = assigned(
        [
            replica_of(ROWS, name="i-0"),
            replica_of(lost, name="i-1"),
            replica_of(ROWS, name="i-2"),
        ]
    )

    assert read(fragments) == rows_of(batch_of(ROWS))


def test_stream_missing_from_one_replica_is_read_from_the_others():
    """A missing stream is normal if there are more ingesters than replicas."""
    half = [row for row in ROWS if row[0]["app"] in "012"]
    other = [row for row in ROWS if row[0]["app"] in "2345"]
    fragments = assigned([replica_of(half, name="i-0"), replica_of(other, name="i-1")])

    assert read(fragments) == rows_of(batch_of(ROWS))


def test_many_differing_slices_are_merged_into_a_bounded_number_of_spans():
    times = [2 * n * SLICE_NS for n in range(4 * SPANS_MAX)]
    rows = [({"app": "a"}, ns + k, f"{ns}") for ns in times for k in range(2)]
    replicas = [replica_of(rows, name="i-0"), replica_of(rows[::2], name="i-1")]
    fragments = assigned(replicas)

    assert len(fragments[0].scope.spans) <= SPANS_MAX + 1
    assert read_once(fragments) == rows_of(batch_of(rows))


@settings(max_examples=25, deadline=None)
@given(
    st.booleans(),
    st.lists(
        st.lists(
            st.sets(st.integers(0, len(ROWS) - 1), min_size=1, max_size=40),
            min_size=1,
            max_size=3,
        ),
        min_size=2,
        max_size=4,
    ),
)
def test_each_entry_is_read_once_whatever_the_replicas_hold(spreads, replica_rows):
    """Entries may be in one replica only, twice in one replica, or in all."""
    replicas = [
        replica_of(*([ROWS[n] for n in sorted(rows)] for rows in parts), name=f"i-{i}")
        for i, parts in enumerate(replica_rows)
    ]
    expected = {n for parts in replica_rows for rows in parts for n in rows}

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(assignment, "SPREAD_ROWS_MIN", 0 if spreads else 1_000)
        found = read_once(assigned(replicas))
    assert found == rows_of(batch_of([ROWS[n] for n in sorted(expected)]))


@pytest.mark.parametrize("moves", [(2,), (1, 4), (1, 2, 3, 4)])
def test_streams_that_moved_to_other_replicas_are_read_once(moves):
    """At each of these slices, all streams move to two new replicas."""
    periods = [
        [row for row in ROWS if start <= row[1] // SLICE_NS < end]
        for start, end in pairwise((0, *moves, 5))
    ]
    replicas = [replica_of(rows, name=f"i-{n}") for n, rows in enumerate(periods * 2)]

    fragments = assigned(replicas)

    assert read_once(fragments) == rows_of(batch_of(ROWS))
    assert len(read(fragments)) == len(ROWS)


@pytest.mark.parametrize("staying_count", [0, 1, 2])
def test_slice_in_which_streams_moved_is_read_once(staying_count):
    """Some of the three owners stay; the others have the entries before or after."""
    before = [row for row in ROWS if row[1] <= 2 * SLICE_NS]
    after = [row for row in ROWS if row not in before]
    held = [before, after] * (3 - staying_count) + [ROWS] * staying_count

    fragments = assigned([replica_of(r, name=f"i-{n}") for n, r in enumerate(held)])

    assert read(fragments) == rows_of(batch_of(ROWS))


@pytest.mark.parametrize("seed", range(40))
def test_no_entry_is_missed_if_replicas_hold_equal_parts_or_their_sums(seed):
    rng = random.Random(seed)
    parts = [rng.sample(ROWS[:30], rng.randint(1, 20)) for _ in range(3)]
    held = [rng.sample(parts, rng.randint(1, 3)) for _ in range(rng.randint(2, 6))]

    fragments = assigned([replica_of(*r, name=f"i-{n}") for n, r in enumerate(held)])

    expected = [row for row in ROWS if any(row in p for own in held for p in own)]
    assert read_once(fragments) == rows_of(batch_of(expected))
