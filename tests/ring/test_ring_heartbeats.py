"""One heartbeat per process keeps all its ring entries alive without writing them."""

import asyncio
from contextlib import AsyncExitStack, suppress

import pytest
from fakes.memory_kv import MemoryKv

from loki_py.base.runtime.clock import ManualClock
from loki_py.errors import LokiError
from loki_py.ring.desc import InstanceState
from loki_py.ring.heartbeats import Heartbeats
from loki_py.ring.kv import compaction as kv_compaction
from loki_py.ring.kv.compaction import KvCompaction
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.watcher import RingWatcher

SETTINGS = RingSettings("ruler")


async def settled():
    for _ in range(50):
        await asyncio.sleep(0)


class Process:
    def __init__(self, ring, name):
        kv, clock = ring.kv, ring.clock
        self.heartbeats = Heartbeats(kv, SETTINGS, f"P{name}", clock)
        self.watcher = RingWatcher(kv, SETTINGS, clock=clock)
        self.entry = Lifecycler(kv, SETTINGS, OwnInstance(name, "h:1"), clock=clock)

    def healthy(self):
        return "".join(each.instance_id for each in self.watcher.writable())


class Ring(AsyncExitStack):
    def __init__(self):
        super().__init__()
        self.clock = ManualClock()
        self.kv = MemoryKv(self.clock)

    async def start(self, name, *, is_old=False):
        process = Process(self, name)
        if not is_old:
            process.heartbeats.add_watcher(process.watcher)
            process.heartbeats.add_entry(process.entry)
        for service in (process.heartbeats, process.watcher, process.entry)[is_old:]:
            await service.start()
            self.push_async_callback(service.stop)
        process.entry.join()
        await settled()
        return process

    async def run(self, periods, *processes):
        for _ in range(periods):
            self.clock.advance(SETTINGS.heartbeat_period_ns)
            for each in processes:
                await each.entry.beat()
                if each.entry.desc.process_id:
                    with suppress(LokiError):
                        await each.heartbeats.beat()
            await settled()


@pytest.fixture
async def ring():
    async with Ring() as ring:
        yield ring


async def test_idle_processes_write_only_small_heartbeats_and_stay_healthy(ring):
    a, b = await ring.start("a"), await ring.start("b")
    ring.kv.compact()

    await ring.run(40, a, b)

    sizes = [len(change.entry.value) for _, change in ring.kv._history]
    assert (len(sizes), a.healthy()) == (80, "ab")
    assert max(sizes) < 120
    assert a.watcher.ring.instances["b"].heartbeat_ns == ring.clock.now_ns()


async def test_silent_process_is_unhealthy_after_the_timeout_until_it_beats_again(ring):
    a, b = await ring.start("a"), await ring.start("b")
    seen = []

    for periods, beating in ((12, [a]), (1, [a]), (1, [a, b]), (40, [a]), (2, [a, b])):
        await ring.run(periods, *beating)
        seen.append(a.healthy())

    assert seen == ["ab", "a", "ab", "a", "ab"]


async def test_entry_that_was_deleted_is_written_again_at_the_next_heartbeat(ring):
    a, b = await ring.start("a"), await ring.start("b")
    await a.watcher.forget("b")
    await settled()
    assert a.healthy() == "a"

    await ring.run(1, a, b)

    assert a.healthy() == "ab"


async def test_process_that_joins_an_unsupported_release_is_not_ready(ring):
    first = await ring.start("a")
    await ring.run(1, first)
    old, new = await ring.start("b", is_old=True), await ring.start("c")
    assert first.heartbeats.reason_not_ready() is None
    assert new.heartbeats.reason_not_ready().startswith("b runs 0.2.0 or an earlier")

    await old.entry.stop()
    await settled()

    assert new.heartbeats.reason_not_ready() is None


async def test_change_is_seen_although_a_rollback_made_it_look_outdated(ring):
    a, b = await ring.start("a"), await ring.start("b")
    snapshot = ring.kv.snapshot()
    await ring.run(9, a, b)
    await a.watcher.load()
    await a.watcher.stop()
    ring.kv.restore(snapshot)
    b.entry.leave()
    await settled()
    await ring.run(1, b)
    await a.heartbeats.watcher.load()

    await a.watcher.load()
    assert a.watcher.ring.instances["b"].state is InstanceState.ACTIVE
    await ring.run(1, b)
    await a.heartbeats.watcher.load()

    assert a.watcher.ring.instances["b"].state is InstanceState.LEAVING


async def test_periodic_read_of_an_unchanged_ring_fetches_no_values(ring, monkeypatch):
    a, read, options = await ring.start("a"), ring.kv.read, []
    monkeypatch.setattr(
        ring.kv, "read", lambda p, **o: options.append(o) or read(p, **o)
    )

    await a.watcher.load()

    assert (options, a.healthy()) == ([{"keys_only": True}], "a")


@pytest.mark.parametrize(("name", "compacts"), [("a", True), ("b", False)])
async def test_one_process_compacts_the_store(ring, monkeypatch, name, compacts):
    monkeypatch.setattr(kv_compaction, "RETAINED_S", 0)
    processes = {"a": await ring.start("a"), "b": await ring.start("b")}
    await ring.run(2, *processes.values())

    await (compaction := KvCompaction(ring.kv, processes[name].heartbeats)).start()
    await settled()
    await compaction.stop()

    assert bool(ring.kv._history) != compacts
