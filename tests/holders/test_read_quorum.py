"""A read fails if lost instances could make it miss an acknowledged entry."""

from dataclasses import replace

import pytest
from fakes.rings import NS_PER_S, instance, ring_of

from loki_py.holders.desc import Holder, Holding, Repair, RepairMarker
from loki_py.holders.read_quorum import (
    ReadOutcome,
    ReadSet,
    ReadTracker,
    lost_domains_max,
    read_set,
)
from loki_py.ring.desc import InstanceState, Placement
from loki_py.ring.lookup import quorum_of

TIMEOUT_NS = 60 * NS_PER_S


def five(zones=("",)):
    return [instance(f"i{n}", tokens=[n], zone=zones[n % len(zones)]) for n in range(5)]


def tracker_of(queried, *, missing=(), rf=3, zone_aware=False):
    return ReadTracker(ReadSet(tuple(queried), tuple(missing)), rf, zone_aware)


@pytest.mark.parametrize(("count", "quorum"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)])
def test_quorum_is_the_smallest_majority(count, quorum):
    assert quorum_of(count) == quorum


@pytest.mark.parametrize("replication_factor", range(1, 8))
def test_tolerated_losses_leave_at_least_one_member_of_a_quorum(replication_factor):
    assert lost_domains_max(replication_factor) < quorum_of(replication_factor)


def test_read_is_complete_if_one_of_three_instances_fails():
    tracker = tracker_of(five()[:3])

    assert tracker.succeed("i0") is ReadOutcome.PENDING
    assert tracker.fail("i1", OSError()) is ReadOutcome.PENDING
    assert tracker.succeed("i2") is ReadOutcome.COMPLETE


def test_read_does_not_wait_for_the_slowest_instance():
    tracker = tracker_of(five())

    for name in ("i0", "i1", "i2"):
        assert tracker.succeed(name) is ReadOutcome.PENDING
    assert tracker.succeed("i3") is ReadOutcome.COMPLETE


def test_read_fails_if_two_instances_are_lost_and_the_error_names_both():
    tracker = tracker_of(five()[:2], missing=five()[2:3])

    assert tracker.fail("i0", OSError("refused")) is ReadOutcome.LOST
    assert "i0 (refused), i2 (unreachable)" in tracker.reason_lost()
    assert tracker.succeed("i1") is ReadOutcome.LOST


def test_single_replica_tolerates_no_loss():
    tracker = tracker_of(five()[:2], rf=1)

    assert tracker.succeed("i0") is ReadOutcome.PENDING
    assert tracker.fail("i1", OSError()) is ReadOutcome.LOST


def test_whole_zone_may_be_lost_if_zone_aware():
    tracker = tracker_of(five(zones="xyz"), zone_aware=True)

    tracker.fail("i0", OSError())
    tracker.fail("i3", OSError())
    tracker.succeed("i1")
    tracker.succeed("i4")
    assert tracker.succeed("i2") is ReadOutcome.COMPLETE


def test_read_fails_if_instances_in_two_zones_are_lost():
    tracker = tracker_of(five(zones="xyz"), zone_aware=True)

    tracker.fail("i0", OSError())
    assert tracker.fail("i1", OSError()) is ReadOutcome.LOST


def test_read_waits_for_the_only_instance_of_a_ring():
    """Even at replication factor 3, the loss of the only instance is not tolerated."""
    tracker = tracker_of(five()[:1])

    assert tracker.outcome is ReadOutcome.PENDING
    assert tracker.succeed("i0") is ReadOutcome.COMPLETE


def test_read_set_includes_all_instances_that_may_hold_entries():
    ring = ring_of(
        instance("active", tokens=[1], seen_s=90),
        instance("leaving", tokens=[2], seen_s=90, state=InstanceState.LEAVING),
        instance("joining", tokens=[3], seen_s=90, state=InstanceState.JOINING),
        instance("silent", tokens=[4], seen_s=1),
        instance("back", tokens=[5], seen_s=90, state=InstanceState.PENDING),
        instance("new", seen_s=90, state=InstanceState.PENDING),
        as_of_s=90,
    )

    found = read_set(ring, {}, heartbeat_ns_max=TIMEOUT_NS)

    assert [i.instance_id for i in found.queried] == ["active", "joining", "leaving"]
    assert [i.instance_id for i in found.missing] == ["back", "silent"]


def test_read_without_instances_fails_instead_of_returning_nothing():
    empty = tracker_of([])
    assert empty.outcome is ReadOutcome.LOST
    assert empty.reason_lost() == "empty ring"
    assert tracker_of([], missing=five()[:1]).outcome is ReadOutcome.LOST


@pytest.mark.parametrize(
    ("state", "holder", "is_asked"),
    [
        (InstanceState.ACTIVE, {"disk_id": "one", "started_ns": 2}, True),
        (InstanceState.ACTIVE, {"disk_id": "one", "started_ns": 1}, False),
        (InstanceState.ACTIVE, {"disk_id": "other", "started_ns": 1}, False),
        (InstanceState.PENDING, {"disk_id": "one", "started_ns": 1}, False),
        (InstanceState.PENDING, {"disk_id": "one", "started_ns": 2}, True),
    ],
)
def test_holder_is_queried_once_it_has_loaded_its_own_disk(state, holder, is_asked):
    entry = replace(instance("a", state=state), disk_id="one", started_ns=2)

    found = read_set(
        ring_of(entry), {"a": replace(entry, **holder)}, heartbeat_ns_max=0
    )

    assert (len(found.queried), len(found.missing)) == (is_asked, not is_asked)


def holding(each, *placement):
    return Holder(each, Holding(Placement(*placement)))


def test_read_fails_without_an_instance_that_holds_unreplicated_entries():
    queried = five()[:3]
    instances = ReadSet(tuple(queried), (), holders={"i2": holding(queried[2], 1)})
    without_i1, without_i2 = (ReadTracker(instances, 3, False) for _ in range(2))

    without_i1.succeed("i0")
    assert without_i1.succeed("i2") is ReadOutcome.COMPLETE
    assert without_i2.fail("i2", OSError()) is ReadOutcome.LOST
    assert "written with a replication factor of 1" in without_i2.reason_lost()


def test_read_fails_without_a_zone_if_writes_were_not_zone_aware():
    queried = five(zones="xyz")
    holders = {each.instance_id: holding(each, 3, False) for each in queried}
    tracker = ReadTracker(ReadSet(tuple(queried), (), holders=holders), 3, True)

    tracker.fail("i0", OSError())

    assert tracker.fail("i3", OSError()) is ReadOutcome.LOST
    assert "factor of 3 and no zones" in tracker.reason_lost()


@pytest.mark.parametrize(
    ("rf", "zones", "down", "outcome"),
    [
        (3, "", [], ReadOutcome.COMPLETE),
        (1, "", [], ReadOutcome.COMPLETE),
        (3, "", ["i0"], ReadOutcome.COMPLETE),  # the same instance, on its new disk
        (3, "", ["i1"], ReadOutcome.LOST),
        (5, "", ["i1"], ReadOutcome.COMPLETE),
        (3, "xyz", ["i3"], ReadOutcome.COMPLETE),
        (3, "xyz", ["i1"], ReadOutcome.LOST),
    ],
)
def test_lost_disk_counts_as_a_missing_instance(rf, zones, down, outcome):
    queried = five(zones or ("",))
    marker = RepairMarker(queried[0], None, Repair("new_disk", 0, ("i1",)))
    tracker = ReadTracker(ReadSet(tuple(queried), (), lost=(marker,)), rf, bool(zones))

    for name in (each.instance_id for each in queried):
        tracker.fail(name, OSError()) if name in down else tracker.succeed(name)

    assert tracker.outcome is outcome
    assert not down or "the lost disk of i0 counts too" in tracker.reason_lost()
