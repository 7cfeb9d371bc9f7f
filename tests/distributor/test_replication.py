"""Replication: which instance gets which rows, and when a push's outcome is decided."""

from itertools import product

import numpy as np
import pyarrow as pa
import pytest
from fakes.rings import instance, joined

from loki_py.cluster.protocols import InstanceLost
from loki_py.distributor.replication import (
    QuorumOutcome,
    QuorumTracker,
    check_enough_replicas,
    route,
)
from loki_py.errors import (
    LimitExceeded,
    QuorumNotReached,
    Unavailable,
    ValidationFailed,
)
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.ring.lookup import build_table

DOWN = Unavailable("down")
REFUSED = ValidationFailed("too old")


def batch_of(streams_count, rows):
    """Return a batch whose rows belong to the given streams."""
    return EntryBatch(
        [LabelSet.of({"n": str(n)}) for n in range(streams_count)],
        np.array(rows, np.uint32),
        np.arange(len(rows)),
        pa.array([f"line {n}" for n in range(len(rows))], pa.large_string()),
    )


def table_of(count, *, rf=3):
    return build_table(
        [instance(f"i{n}", tokens=[(n + 1) * 100]) for n in range(count)],
        replication_factor=rf,
        zone_aware=False,
    )


def routed(tokens, rows, *, count=3, rf=3):
    batch = batch_of(len(tokens), rows)
    return route(batch, np.array(tokens, np.uint32), table_of(count, rf=rf))


def tracked(routes, *, rf=3):
    return QuorumTracker(routes, rf), routes.parts


def test_each_instance_gets_the_rows_of_the_streams_that_it_owns():
    routes = routed([0, 150, 250], [0, 1, 2, 1], count=4, rf=1)

    found = {p.instance.instance_id: p.batch.line.to_pylist() for p in routes.parts}
    assert found == {"i0": ["line 0"], "i1": ["line 1", "line 3"], "i2": ["line 2"]}


def test_routed_batches_keep_the_stream_indices_of_the_push():
    """Stream indices in an instance's response are then valid for the whole push."""
    batch = batch_of(2, [1, 1])
    [part] = route(batch, np.array([0, 0], np.uint32), table_of(1, rf=1)).parts

    assert part.batch.streams is batch.streams
    assert part.streams.tolist() == [False, True]


def test_batch_is_not_copied_if_every_instance_gets_all_rows():
    batch = batch_of(2, [0, 1])
    routes = route(batch, np.array([0, 150], np.uint32), table_of(3))

    assert all(part.batch is batch for part in routes.parts)


def test_every_row_goes_to_replication_factor_instances():
    instances = joined(7, tokens_count=16)
    table = build_table(instances, replication_factor=3, zone_aware=False)
    tokens = np.random.default_rng(1).integers(0, 2**32, 500, dtype=np.uint32)
    rows = np.random.default_rng(2).integers(0, 500, 2_000)

    routes = route(batch_of(500, rows), tokens, table)

    times = np.concatenate([part.batch.timestamp_ns for part in routes.parts])
    assert (np.bincount(times, minlength=2_000) == 3).all()


def test_one_failure_of_three_still_reaches_quorum():
    tracker, (a, b, c) = tracked(routed([0], [0]))

    assert tracker.fail(a, DOWN) is QuorumOutcome.PENDING
    assert tracker.ack(b, {}) is QuorumOutcome.PENDING
    assert tracker.ack(c, {}) is QuorumOutcome.REACHED


def test_quorum_is_reached_without_waiting_for_the_slowest_replica():
    tracker, (a, b, c) = tracked(routed([0], [0]))

    tracker.ack(a, {})
    assert tracker.ack(b, {}) is QuorumOutcome.REACHED
    assert tracker.fail(c, DOWN) is QuorumOutcome.REACHED


def test_two_failures_of_three_fail_the_push():
    tracker, (a, b, c) = tracked(routed([0], [0]))

    tracker.fail(a, DOWN)
    assert tracker.fail(b, DOWN) is QuorumOutcome.LOST
    assert tracker.ack(c, {}) is QuorumOutcome.LOST
    assert "i0: down, i1: down" in str(tracker.error())


def test_error_names_each_instance_once_and_counts_missing_replicas():
    """The ring has only two of the three replicas, and one of the two times out."""
    tracker, (a, _) = tracked(routed([0, 50], [0, 1], count=2))

    assert tracker.fail(a, InstanceLost("i0", "timed out")) is QuorumOutcome.LOST
    assert str(tracker.error()) == (
        "2 of 2 streams were not stored by a quorum of 3 replicas, 1 of them missing "
        "from the ring: i0: timed out"
    )


def test_stream_is_rejected_if_a_majority_of_replicas_refuses_it():
    tracker, (a, b, c) = tracked(routed([0], [0]))

    tracker.ack(a, {0: REFUSED})
    assert tracker.fail(b, DOWN) is QuorumOutcome.PENDING
    assert tracker.ack(c, {0: REFUSED}) is QuorumOutcome.REJECTED
    assert tracker.refusals == {0: REFUSED}


def test_stream_is_accepted_if_only_a_minority_of_replicas_refuses_it():
    tracker, (a, b, c) = tracked(routed([0], [0]))

    tracker.ack(a, {0: REFUSED})
    tracker.ack(b, {})
    assert tracker.ack(c, {}) is QuorumOutcome.REACHED
    assert not tracker.refusals


@pytest.mark.parametrize(
    ("other", "outcome"), [({}, QuorumOutcome.REJECTED), (None, QuorumOutcome.LOST)]
)
def test_refusal_by_one_of_two_replicas_is_a_rejection_if_both_responded(
    other, outcome
):
    """A retry would be refused again, so the client must not get a 5xx."""
    tracker, (a, b) = tracked(routed([0], [0], rf=2), rf=2)

    assert tracker.ack(a, {0: REFUSED}) is QuorumOutcome.PENDING
    found = tracker.fail(b, DOWN) if other is None else tracker.ack(b, other)

    assert found is outcome


def test_outcome_without_any_majority_is_a_server_error():
    """One replica stores, one refuses and one is down, so the client should retry."""
    tracker, (a, b, c) = tracked(routed([0], [0]))

    tracker.ack(a, {})
    tracker.ack(b, {0: REFUSED})
    assert tracker.fail(c, DOWN) is QuorumOutcome.LOST
    assert isinstance(tracker.error(), QuorumNotReached)


def test_instance_that_refuses_the_whole_push_refuses_its_streams():
    tracker, (a, b, _) = tracked(routed([0, 150], [0, 1]))
    limited = LimitExceeded("rate")

    tracker.fail(a, limited)
    assert tracker.fail(b, limited) is QuorumOutcome.REJECTED
    assert set(tracker.refusals) == {0, 1}


def test_server_error_in_a_response_counts_as_a_failure():
    tracker, (a, b, _) = tracked(routed([0], [0]))

    tracker.ack(a, {0: DOWN})
    assert tracker.ack(b, {0: DOWN}) is QuorumOutcome.LOST


def test_each_stream_needs_its_own_quorum():
    """Two streams have disjoint replica sets; the push waits for a quorum of each."""
    routes = routed([0, 300], [0, 1], count=6)
    tracker, parts = tracked(routes)
    by_id = {part.instance.instance_id: part for part in parts}
    assert set(by_id) == {"i0", "i1", "i2", "i3", "i4", "i5"}

    for name in ("i0", "i1", "i2", "i3"):
        assert tracker.ack(by_id[name], {}) is QuorumOutcome.PENDING
    assert tracker.ack(by_id["i4"], {}) is QuorumOutcome.REACHED


def test_rejection_waits_until_the_other_streams_are_decided():
    tracker, (a, b, c) = tracked(routed([0, 0], [0, 1]))

    tracker.ack(a, {0: REFUSED})
    assert tracker.ack(b, {0: REFUSED, 1: DOWN}) is QuorumOutcome.PENDING
    assert tracker.ack(c, {}) is QuorumOutcome.REJECTED
    assert tracker.refusals == {0: REFUSED}


def test_streams_without_rows_need_no_acknowledgement():
    routes = routed([0, 150], [0], count=6, rf=1)
    tracker, parts = tracked(routes, rf=1)

    assert len(parts) == 1
    assert tracker.ack(parts[0], {}) is QuorumOutcome.REACHED


def test_quorum_does_not_shrink_if_the_ring_has_too_few_replicas():
    tracker, (a, b) = tracked(routed([0], [0], count=2))

    assert tracker.ack(a, {}) is QuorumOutcome.PENDING
    assert tracker.ack(b, {}) is QuorumOutcome.REACHED
    tracker, (a, _) = tracked(routed([0], [0], count=2))
    assert tracker.fail(a, DOWN) is QuorumOutcome.LOST


def test_push_fails_before_sending_if_only_one_of_three_replicas_is_live():
    unhealthy = [instance("x"), instance("y")]

    with pytest.raises(QuorumNotReached) as raised:
        check_enough_replicas(
            routed([0], [0], count=1), replication_factor=3, unhealthy=unhealthy
        )
    assert str(raised.value) == (
        "at least 2 live replicas required, could only find 1 - "
        "unhealthy instances: x:9095,y:9095"
    )


@pytest.mark.parametrize(("factor", "quorum"), [(2, 2), (3, 2), (4, 3), (5, 3)])
def test_majority_of_live_replicas_is_enough_and_one_fewer_is_not(factor, quorum):
    def check(count):
        live = routed([0], [0], count=count)
        check_enough_replicas(live, replication_factor=factor, unhealthy=[])

    check(quorum)
    with pytest.raises(QuorumNotReached, match=f"at least {quorum} live replicas"):
        check(quorum - 1)


@pytest.mark.parametrize("responses", list(product("arf", repeat=3)))
def test_outcome_follows_the_majority(responses):
    """Covers every combination of ack, refusal and failure of three replicas."""
    tracker, parts = tracked(routed([0], [0]))
    for part, kind in zip(parts, responses, strict=True):
        if kind == "a":
            tracker.ack(part, {})
        elif kind == "r":
            tracker.ack(part, {0: REFUSED})
        else:
            tracker.fail(part, DOWN)

    if responses.count("a") >= 2:
        assert tracker.outcome is QuorumOutcome.REACHED
    elif responses.count("r") >= 2:
        assert tracker.outcome is QuorumOutcome.REJECTED
    else:
        assert tracker.outcome is QuorumOutcome.LOST
