"""When the outcome of a replicated stream is decided, and what it is."""

from itertools import product

import pytest

from loki_py.cluster.protocols import InstanceLost, PushResult
from loki_py.distributor.quorum import QuorumTracker
from loki_py.errors import (
    LimitExceeded,
    Overloaded,
    QuorumNotReached,
    Unavailable,
    ValidationFailed,
)

DOWN, REFUSED, STORED = Unavailable("down"), ValidationFailed("too old"), PushResult()
RESPONSES = {
    "a": lambda tracker, name: tracker.ack(name, 1, STORED),
    "r": lambda tracker, name: tracker.ack(name, 1, PushResult({0: REFUSED})),
    "R": lambda tracker, name: tracker.fail(name, 1, REFUSED),
    "f": lambda tracker, name: tracker.fail(name, 1, DOWN),
    "F": lambda tracker, name: tracker.ack(name, 1, PushResult({0: DOWN})),
    "o": lambda tracker, name: tracker.fail(name, 1, Overloaded("busy")),
}


def status_after(responses, *, factor=3, count=None):
    """Return one stream's status after acks, refusals and failures; None if pending."""
    tracker = QuorumTracker(
        1, replicas_count=count or factor, replication_factor=factor
    )
    for number, kind in enumerate(responses):
        RESPONSES[kind](tracker, f"i{number}")
    if not tracker.decided:
        return None
    error = tracker.result_of([1]).rejected.get(0)
    return error.status if error else 204


@pytest.mark.parametrize("factor", [1, 3, 5])
def test_outcome_follows_the_majority_and_does_not_wait_for_the_others(factor):
    for count in range(factor + 1):
        for responses in map("".join, product("arRfF", repeat=count)):
            statuses = {"a": 204, "r": 400, "f": 500}.items()
            won = [
                s for kind, s in statuses if responses.lower().count(kind) > factor / 2
            ]
            expected = won[0] if won else 500 if count == factor else None

            assert status_after(responses, factor=factor) == expected, responses


@pytest.mark.parametrize(
    ("responses", "status"), [("r", None), ("ra", 400), ("rf", 500)]
)
def test_refusal_by_one_of_two_replicas_is_a_rejection_if_both_responded(
    responses, status
):
    """A retry would be refused again, so the client must not get a 5xx."""
    assert status_after(responses, factor=2) == status


@pytest.mark.parametrize(
    ("responses", "status"), [("a", None), ("aa", 204), ("f", 500), ("ar", 500)]
)
def test_quorum_does_not_shrink_if_the_ring_has_too_few_replicas(responses, status):
    assert status_after(responses, count=2) == status


def test_only_overload_of_all_failed_replicas_is_reported_as_overload():
    assert [*map(status_after, ("oo", "of"))] == [503, 500]


def test_error_names_each_instance_once_and_counts_missing_replicas():
    tracker = QuorumTracker(2, replicas_count=2, replication_factor=3)

    tracker.fail("i0", 0b11, InstanceLost("i0", "timed out"))

    assert str(tracker.result_of([0b11]).rejected[1]) == (
        "2 of 2 streams were not stored by a quorum of their 3 replicas, 1 of them "
        "missing from the ring: i0: timed out"
    )


def test_each_stream_needs_its_own_quorum():
    tracker = QuorumTracker(2, replicas_count=3, replication_factor=3)

    for name, streams in (("a", 0b01), ("b", 0b01), ("c", 0b11)):
        tracker.ack(name, streams, STORED)
    assert tracker.decided == 0b01
    tracker.ack("d", 0b10, STORED)
    assert tracker.decided == 0b11


def test_error_of_a_tenant_says_nothing_about_the_streams_of_another():
    tracker = QuorumTracker(2, replicas_count=2, replication_factor=3)
    tracker.ack("a", 0b11, PushResult({0: REFUSED, 1: LimitExceeded("secret")}))
    tracker.ack("b", 0b11, STORED)

    own = tracker.result_of([0b01, 0b10]).rejected[0]

    assert isinstance(own, QuorumNotReached)
    assert str(own).startswith("1 of 1 streams")
    assert "secret" not in str(own)
