"""Tombstones decide which entries are deleted or expired."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.runs import StreamRuns
from loki_py.model.stream_list import StreamList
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


def test_a_deletion_covers_only_its_streams_and_time_range():
    """The end of the range is exclusive."""
    tombstones = Tombstones((Tombstone(equal("app", "api"), 10, 20),))
    batch = batch_of((0, 9, ""), (0, 10, ""), (0, 19, ""), (0, 20, ""), (1, 15, ""))

    live = tombstones.over(STREAMS).live(batch)

    assert live.tolist() == [True, False, False, True, True]


def test_deletion_with_a_line_filter_deletes_only_matching_lines():
    """Only entries in the deletion's streams that match the filter are deleted."""
    tombstone = Tombstone(equal("app", "api"), 10, 20, '|= "secret"', has_secret)
    batch = batch_of((0, 12, "my secret"), (0, 13, "open"), (1, 12, "a secret"))

    live = Tombstones((tombstone,)).over(STREAMS).live(batch)

    assert live.tolist() == [False, True, True]


def test_retention_with_the_highest_priority_wins():
    """The shorter period breaks ties; without a match, the tenant's period applies."""
    retention = Retention(
        72,
        (
            StreamRetention(equal("env", "dev"), 24, 1),
            StreamRetention(equal("app", "web"), 30, 1),
            StreamRetention(equal("team", "x"), 48, 2),
        ),
    )

    assert retention.periods_ns_of(StreamList.of(STREAMS)).tolist() == [72, 24, 48]
    assert retention.shortest_ns == 24


def test_an_entry_expires_when_it_is_older_than_its_period():
    """An entry exactly as old as the period stays."""
    retention = Retention(0, (StreamRetention(equal("env", "dev"), 30),))
    batch = batch_of((0, 1, ""), (1, 69, ""), (1, 70, ""), (2, 69, ""))

    live = Tombstones((), retention, now_ns=100).over(STREAMS).live(batch)

    assert live.tolist() == [True, False, True, False]


def test_runs_are_classified_as_possibly_affected_or_fully_deleted():
    """A deletion with a line filter never marks a run as fully deleted."""
    tombstones = Tombstones(
        (
            Tombstone(equal("app", "api"), 10, 20),
            Tombstone(equal("team", "x"), 10, 20, "f", has_secret),
        ),
        Retention(50),
        now_ns=55,
    )
    runs = runs_of([0, 0, 0, 1, 1, 2], [10, 15, 20, 1, 10, 12], [19, 20, 30, 4, 30, 13])

    over = tombstones.over(STREAMS)

    assert over.touched(runs).tolist() == [True, True, False, True, False, True]
    assert over.gone(runs).tolist() == [True, False, False, True, False, False]


def test_adjacent_deletions_cover_a_run_together():
    """The deletions may come in any order, but must leave no gap."""
    later, earlier = (
        Tombstone(equal("app", "api"), 15, 20),
        Tombstone(equal("app", "api"), 10, 15),
    )
    apart = Tombstone(equal("app", "api"), 16, 20)
    runs = runs_of([0], [10], [19])

    assert Tombstones((later, earlier)).over(STREAMS).gone(runs).all()
    assert not Tombstones((apart, earlier)).over(STREAMS).gone(runs).any()


def test_tombstones_outside_the_time_range_are_left_out():
    """The result compares equal to a `Tombstones` that never had the irrelevant ones.

    So tombstones outside a query's time range cost the query nothing.
    """
    tombstone = Tombstone(equal("app", "api"), 10, 20)
    tombstones = Tombstones((tombstone,), Retention(50), now_ns=55)

    assert tombstones.within(start_ns=20, end_ns=30) == NO_TOMBSTONES
    assert tombstones.within(start_ns=19, end_ns=30) == Tombstones((tombstone,))
    assert not NO_TOMBSTONES
    assert tombstones.within(start_ns=4, end_ns=5)
