"""Which entries are deleted or expired."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.runs import StreamRuns
from loki_py.model.tombstones import (
    NO_TOMBSTONES,
    Retention,
    StreamRetention,
    Tombstone,
    Tombstones,
)

API, DEV, DEV_X = (
    LabelSet((("app", "api"),)),
    LabelSet((("app", "web"), ("env", "dev"))),
    LabelSet((("app", "web"), ("env", "dev"), ("team", "x"))),
)
STREAMS = (API, DEV, DEV_X)


def equal(name, value):
    return (Matcher(name, MatchType.EQUAL, value),)


def batch_of(*rows):
    stream, times, lines = zip(*rows, strict=True)
    return EntryBatch(
        STREAMS,
        np.array(stream, np.uint32),
        np.array(times, np.int64),
        pa.array(lines, pa.large_string()),
    )


def has_secret(batch):
    return pc.match_substring(batch.line, "secret").to_numpy(zero_copy_only=False)


def runs_of(stream, oldest, newest):
    return StreamRuns(np.array(stream, np.uint32), np.array(oldest), np.array(newest))


def test_a_deletion_takes_its_streams_and_its_time():
    """Entries of other streams, and from the end on, stay."""
    removals = Tombstones((Tombstone(equal("app", "api"), 10, 20),))
    batch = batch_of((0, 9, ""), (0, 10, ""), (0, 19, ""), (0, 20, ""), (1, 15, ""))

    kept = removals.over(STREAMS).live(batch)

    assert kept.tolist() == [True, False, False, True, True]


def test_a_filter_decides_by_line():
    """Only entries that pass the filter go, and only such are tested."""
    removal = Tombstone(equal("app", "api"), 10, 20, '|= "secret"', has_secret)
    batch = batch_of((0, 12, "my secret"), (0, 13, "open"), (1, 12, "a secret"))

    kept = Tombstones((removal,)).over(STREAMS).live(batch)

    assert kept.tolist() == [False, True, True]


def test_retention_of_the_highest_priority_counts():
    """Of equal priorities the shorter period; without a match the tenant's own."""
    retention = Retention(
        72,
        (
            StreamRetention(equal("env", "dev"), 24, 1),
            StreamRetention(equal("app", "web"), 30, 1),
            StreamRetention(equal("team", "x"), 48, 2),
        ),
    )

    assert [retention.period_ns_of(labels) for labels in STREAMS] == [72, 24, 48]
    assert retention.shortest_ns == 24


def test_an_entry_expires_when_it_is_older_than_its_period():
    """An entry exactly as old as the period stays."""
    retention = Retention(0, (StreamRetention(equal("env", "dev"), 30),))
    batch = batch_of((0, 1, ""), (1, 69, ""), (1, 70, ""), (2, 69, ""))

    kept = Tombstones((), retention, now_ns=100).over(STREAMS).live(batch)

    assert kept.tolist() == [True, False, True, False]


def test_runs_tell_what_is_touched_and_what_is_gone():
    """A run with a filtered deletion is touched, and never known to be gone."""
    removals = Tombstones(
        (
            Tombstone(equal("app", "api"), 10, 20),
            Tombstone(equal("team", "x"), 10, 20, "f", has_secret),
        ),
        Retention(50),
        now_ns=55,
    )
    runs = runs_of([0, 0, 0, 1, 1, 2], [10, 15, 20, 1, 10, 12], [19, 20, 30, 4, 30, 13])

    over = removals.over(STREAMS)

    assert over.touched(runs).tolist() == [True, True, False, True, False, True]
    assert over.gone(runs).tolist() == [True, False, False, True, False, False]


def test_deletions_that_meet_cover_a_run_together():
    """In whatever order they were made; a gap leaves something."""
    later, earlier = (
        Tombstone(equal("app", "api"), 15, 20),
        Tombstone(equal("app", "api"), 10, 15),
    )
    apart = Tombstone(equal("app", "api"), 16, 20)
    runs = runs_of([0], [10], [19])

    assert Tombstones((later, earlier)).over(STREAMS).gone(runs).all()
    assert not Tombstones((apart, earlier)).over(STREAMS).gone(runs).any()


def test_removals_outside_the_time_are_left_out():
    """What a query cannot meet costs it nothing, and equal ones are equal."""
    removal = Tombstone(equal("app", "api"), 10, 20)
    removals = Tombstones((removal,), Retention(50), now_ns=55)

    assert removals.within(start_ns=20, end_ns=30) == NO_TOMBSTONES
    assert removals.within(start_ns=19, end_ns=30) == Tombstones((removal,))
    assert not NO_TOMBSTONES
    assert removals.within(start_ns=4, end_ns=5)
