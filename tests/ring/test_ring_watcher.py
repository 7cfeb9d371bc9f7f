"""The watcher: a ring snapshot that follows the store and survives its outages."""

import pytest
from fakes.memory_kv import MemoryKv
from fakes.rings import NS_PER_S, instance
from fakes.waiting import eventually

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.runtime.tasks import BACKOFF_S_MAX, backoff_s
from loki_py.ring.encoding import encode
from loki_py.ring.settings import RingSettings
from loki_py.ring.watcher import RingWatcher

SETTINGS = RingSettings("ingester", replication_factor=2)


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def kv(clock):
    return MemoryKv(clock)


@pytest.fixture
def watcher(kv, clock):
    return RingWatcher(kv, SETTINGS, clock=clock)


async def register(kv, *names):
    puts = {
        SETTINGS.instance_key(name): encode(instance(name, tokens=[number]))
        for number, name in enumerate(names)
    }
    await kv.write(puts)


def names_in(watcher):
    return [i.instance_id for i in watcher.writable()]


async def test_started_watcher_knows_the_ring(kv, watcher):
    await register(kv, "a", "b")
    await watcher.start()

    assert watcher.reason_not_ready() is None
    assert names_in(watcher) == ["a", "b"]
    await watcher.stop()


async def test_watcher_sees_instances_being_added_and_removed(kv, watcher):
    await register(kv, "a")
    await watcher.start()

    await register(kv, "a", "b")
    await eventually(lambda: names_in(watcher) == ["a", "b"])
    await kv.delete(SETTINGS.instance_key("a"))
    await eventually(lambda: names_in(watcher) == ["b"])

    await watcher.stop()


async def test_last_snapshot_is_used_during_a_store_outage(kv, watcher, clock):
    await register(kv, "a")
    await watcher.start()

    kv.is_reachable = False
    await eventually(lambda: watcher.is_unreachable)
    clock.advance(3_600 * NS_PER_S)

    assert names_in(watcher) == ["a"]
    assert watcher.reason_not_ready() is None
    await watcher.stop()


async def test_start_during_a_store_outage_is_reported_in_readiness(kv, watcher):
    kv.is_reachable = False
    await watcher.start()

    reason = watcher.reason_not_ready()
    assert reason == (
        "ingester ring is not loaded: the key-value store in memory is away"
    )
    await watcher.stop()


async def test_other_rings_are_not_seen(kv, watcher):
    other = RingSettings("compactor")
    await kv.write({other.instance_key("x"): encode(instance("x"))})
    await watcher.load()

    assert names_in(watcher) == []


async def test_write_table_follows_the_writable_instances(kv, watcher):
    await register(kv, "a", "b")
    await watcher.load()
    before = watcher.write_table()

    await kv.delete(SETTINGS.instance_key("a"))
    await watcher.load()

    assert [i.instance_id for i in before.instances] == ["a", "b"]
    assert [i.instance_id for i in watcher.write_table().instances] == ["b"]


async def test_unreadable_entry_is_reported_in_readiness(kv, watcher):
    await kv.write({SETTINGS.instance_key("a"): b'{"version":7}'})
    await watcher.load()

    assert watcher.reason_not_ready() == (
        "ingester ring: instance a: ring entry has version 7; supported is 1"
    )


async def test_compacted_history_leads_to_a_full_read(kv, watcher):
    await register(kv, "a")
    await watcher.start()

    await register(kv, "a", "b")
    kv.compact()

    await eventually(lambda: names_in(watcher) == ["a", "b"])
    await watcher.stop()


@pytest.mark.parametrize("failures", [1, 5, 10_000])
def test_retry_backoff_is_bounded(failures):
    assert 0 < backoff_s(failures) <= BACKOFF_S_MAX
