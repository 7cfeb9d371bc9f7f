"""The ring mirror: membership and heartbeat ages, across outages and restores."""

from dataclasses import replace

import pytest
from fakes.rings import NS_PER_S, instance

from loki_py.base.runtime.clock import ManualClock
from loki_py.holders.desc import Repair, RepairMarker
from loki_py.holders.encoding import encode_key
from loki_py.holders.mirror import HolderMirror
from loki_py.ring.desc import InstanceState
from loki_py.ring.encoding import encode
from loki_py.ring.kv.abc import KvChange, KvEntry, KvListing
from loki_py.ring.mirror import RingMirror
from loki_py.ring.settings import RingSettings

SETTINGS = RingSettings("ingester", heartbeat_timeout_ns=60 * NS_PER_S)


class Mirrored:
    """A store that the test writes directly, and its mirror."""

    def __init__(self, *names, kind=RingMirror, settings=SETTINGS):
        self.clock = ManualClock()
        self.mirror = kind(settings, self.clock)
        self.settings = self.mirror.settings
        self.revision, self.entries = 1, {}
        for name in names:
            self.put(name)
        self.load()

    def put(self, name, repair=None, **fields):
        desc = replace(instance(name), heartbeat_ns=self.clock.now_ns(), **fields)
        return self.put_bytes(
            name,
            encode_key(RepairMarker(desc, None, repair)) if repair else encode(desc),
        )

    def put_bytes(self, name, value):
        self.revision += 1
        key = self.settings.instance_key(name)
        self.entries[key] = KvEntry(value, self.revision)
        return KvChange(key, self.entries[key])

    def delete(self, name):
        self.revision += 1
        del self.entries[self.settings.instance_key(name)]
        return KvChange(self.settings.instance_key(name), None)

    def load(self, *, after_s=0):
        self.clock.advance(after_s * NS_PER_S)
        listing = KvListing(self.revision, dict(self.entries))
        went_back = self.mirror.was_rolled_back(listing)
        self.mirror.load(listing)
        return went_back

    def beat(self, name, *, for_s=5):
        for _ in range(for_s // 5):
            self.clock.advance(5 * NS_PER_S)
            self.mirror.apply([self.put(name)])

    def names(self):
        return sorted(self.mirror.ring().instances)

    def writable(self):
        timeout_ns = self.settings.heartbeat_timeout_ns
        found = self.mirror.ring().writable(heartbeat_ns_max=timeout_ns)
        return [each.instance_id for each in found]

    def corrections(self):
        return [
            (each.key.rpartition("/")[2], each.value and each.value.entry.address)
            for each in self.mirror.corrections()
        ]


def test_ring_contains_the_loaded_instances():
    ring = Mirrored("a", "b")

    assert ring.mirror.is_loaded
    assert ring.writable() == ["a", "b"]


def test_changes_from_a_watch_are_applied():
    ring = Mirrored("a", "b")

    ring.mirror.apply([ring.put("c"), ring.delete("a")])

    assert ring.writable() == ["b", "c"]
    assert not ring.load()


def test_silent_instance_becomes_unhealthy_and_is_forgotten_later():
    ring = Mirrored("a", "b")

    ring.beat("a", for_s=70)
    assert (ring.writable(), ring.names()) == (["a"], ["a", "b"])
    ring.beat("a", for_s=60)
    assert ring.names() == ["a"]


def test_full_read_does_not_count_as_a_heartbeat():
    ring = Mirrored("a", "b")

    for _ in range(7):
        ring.put("a")
        ring.load(after_s=10)

    assert ring.writable() == ["a"]


def test_one_long_pause_makes_no_instance_unhealthy():
    """The store or this process hung; the delayed heartbeats are about to arrive."""
    ring = Mirrored("a", "b")
    ring.beat("a", for_s=25)

    ring.clock.advance(3_600 * NS_PER_S)
    ring.beat("a")

    assert ring.writable() == ["a", "b"]


def test_instances_stay_healthy_while_the_store_refuses_all_writes():
    ring = Mirrored("a", "b")

    for _ in range(100):
        ring.load(after_s=30)

    assert ring.writable() == ["a", "b"]


def test_full_read_drops_deleted_instances():
    ring = Mirrored("a", "b")

    ring.delete("b")
    ring.load(after_s=1)

    assert ring.writable() == ["a"]


def test_instances_stay_healthy_while_the_store_is_unreachable():
    ring = Mirrored("a", "b")

    ring.mirror.away()
    ring.put("a")
    ring.load(after_s=3_600)

    assert ring.writable() == ["a", "b"]


@pytest.mark.parametrize("is_in_listing", [True, False])
def test_instance_whose_lease_expired_in_an_outage_gets_time_to_return(is_in_listing):
    ring = Mirrored("a", "b")
    ring.mirror.away()

    if is_in_listing:
        ring.load(after_s=3_600)
        ring.mirror.apply([ring.delete("b")])
    else:
        ring.delete("b")
        ring.load(after_s=3_600)

    ring.beat("a", for_s=30)
    assert ring.writable() == ["a", "b"]
    ring.beat("a", for_s=100)
    assert ring.names() == ["a"]


@pytest.mark.parametrize("returns", [True, False])
def test_active_instance_outlives_a_revoked_lease_for_some_heartbeats(returns):
    ring = Mirrored("a", "b", settings=replace(SETTINGS, announces_leaving=True))

    ring.mirror.apply([ring.delete("a"), ring.delete("b")])
    assert ring.writable() == ["a", "b"]
    if returns:
        ring.beat("a")
    ring.load(after_s=30)

    assert ring.names() == ["a"] * returns


def test_instance_that_was_leaving_before_an_outage_is_gone_after_it():
    ring = Mirrored("a", "b")
    ring.mirror.apply([ring.put("b", state=InstanceState.LEAVING)])
    ring.mirror.away()

    ring.delete("b")
    ring.load(after_s=10)

    assert ring.names() == ["a"]


def test_holder_that_was_released_during_an_outage_is_gone_after_it():
    ring = Mirrored("a", "b", kind=HolderMirror)
    ring.mirror.away()

    ring.delete("b")
    ring.load(after_s=10)

    assert (sorted(ring.mirror.values()), ring.corrections()) == (["a"], [])


def restored(kind, *, bump=0):
    """Return a mirror whose store was restored from an older snapshot.

    Between the snapshot and the restore, instance `moved` changed its address, `left`
    left the ring, and `new` joined it.
    """
    ring = Mirrored("same", "moved", "left", kind=kind)
    snapshot = ring.revision + bump, dict(ring.entries)
    ring.clock.advance(NS_PER_S)
    changes = ring.put("moved", address="x:1"), ring.delete("left"), ring.put("new")
    ring.mirror.apply(changes)
    ring.revision, ring.entries = snapshot
    ring.clock.advance(NS_PER_S)
    ring.put("joined")
    assert ring.load()
    return ring


@pytest.mark.parametrize("bump", [0, 1_000_000])
def test_entries_of_a_restored_store_do_not_replace_newer_mirrored_entries(bump):
    ring = restored(RingMirror, bump=bump)

    assert not ring.load(after_s=30)
    assert ring.writable() == ["joined", "moved", "new", "same"]
    assert ring.mirror.ring().instances["moved"].address == "x:1"
    assert ring.corrections() == [("left", None)]


def test_writes_that_fix_rolled_back_holder_keys_are_listed_until_they_are_made():
    ring = restored(HolderMirror)

    ring.load(after_s=30)
    assert ring.corrections() == [("left", None), ("moved", "x:1"), ("new", "new:9095")]
    ring.mirror.apply([ring.delete("left"), ring.put("moved"), ring.put("new")])
    assert ring.corrections() == []


def test_deleted_repair_marker_is_kept_if_restoring_the_store_brings_it_back():
    ring = Mirrored("a", kind=HolderMirror)
    ring.mirror.apply([ring.put("b~1", repair=Repair("forgotten", 0, ("a",)))])
    snapshot = ring.revision, dict(ring.entries)
    ring.mirror.apply([ring.delete("b~1")])
    ring.load(after_s=10)

    ring.revision, ring.entries = snapshot

    assert ring.load(after_s=10)
    assert (sorted(ring.mirror.values()), ring.corrections()) == (["a", "b~1"], [])


def test_ring_entry_in_an_unknown_format_is_reported_and_the_old_value_kept():
    ring = Mirrored("a")

    ring.mirror.apply([ring.put_bytes("a", b'{"version":7}')])

    assert not ring.load()
    assert "version 7" in ring.mirror.refused["a"]
    assert ring.writable() == ["a"]


def test_error_is_cleared_when_the_entry_is_readable_again():
    ring = Mirrored("a")
    ring.mirror.apply([ring.put_bytes("a", b"{")])

    ring.beat("a")

    assert not ring.mirror.refused


def test_returned_ring_is_not_changed_by_later_updates():
    ring = Mirrored("a")
    before = ring.mirror.ring()

    ring.beat("b")

    assert set(before.instances) == {"a"}
