"""Unreachable ingesters and differing settings are reported, and nothing else is."""

import asyncio
from types import SimpleNamespace

import pytest
from fakes.memory_kv import MemoryKv
from fakes.memory_store import MemoryStore

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.proofs import reporter
from loki_py.cluster.proofs.addresses import AddressProbes
from loki_py.cluster.proofs.reporter import Reporter
from loki_py.cluster.proofs.security import SecurityProof
from loki_py.cluster.protocols import InstanceLost
from loki_py.holders.ring import HolderRing
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.watcher import RingWatcher

SECOND_NS = 10**9
INGESTERS, PROCESSES = RingSettings("ingester"), RingSettings("member")


class Process:
    """A process with an ingester, and also the client by which others call it."""

    is_connected = is_alive = True
    calls = 0

    def __init__(self, world, name, *, address="10.0.0.1:1", **settings):
        kv, clock, self.name = world.kv, world.clock, name
        clock.advance(1)
        process = OwnInstance(f"{name}~{clock.now_ns()}", address, tokens_count=0)
        ingester = OwnInstance(name, address, tokens_count=1)
        self.entries = [
            Lifecycler(kv, ring, own, clock=clock)
            for ring, own in ((PROCESSES, process), (INGESTERS, ingester))
        ]
        self.reporter = Reporter(
            HolderRing(kv, INGESTERS, clock=clock),
            RingWatcher(kv, PROCESSES, clock=clock),
            self.entries[0],
            clock,
            name,
            lambda: settings,
            SimpleNamespace(reason_not_ready=lambda: None, foreign_mark=""),
            AddressProbes(
                lambda each: world.processes[each.instance_id], period_ns=5 * SECOND_NS
            ),
            SecurityProof(world.bucket, {}, may_write=True),
        )
        world.processes[name] = self

    async def probe(self, _timeout_s):
        self.calls += 1
        if not (self.is_connected and self.is_alive):
            raise InstanceLost(self.name, "refused")
        self.reporter.note_probe(self.entries[0].desc.address)

    def use_tokens(self, digest):
        self.reporter.security.digests = {"security.tokens": digest}
        self.reporter.security.read_key()

    def messages(self):
        return [each.message for each in self.reporter.misconfigurations()]


class World:
    def __init__(self):
        self.clock, self.processes = ManualClock(), {}
        self.kv = MemoryKv(self.clock)
        self.bucket = MemoryStore()

    async def run(self, seconds):
        for _ in range(seconds):
            self.clock.advance(SECOND_NS)
            for each in (each for each in self.processes.values() if each.is_alive):
                for entry in each.entries:
                    entry.join()
                    await entry.beat()
                await each.reporter.ring.load()
                await each.reporter.processes.load()
                each.reporter.update()
                await asyncio.sleep(0)


@pytest.fixture
def world():
    return World()


async def test_ingester_that_nobody_reaches_is_never_ready_until_somebody_does(world):
    a, b = Process(world, "a"), Process(world, "b")
    b.is_connected = False
    b.reporter.note_probe("10.0.0.2:1")

    for _ in range(30):
        await world.run(1)
        assert b.reporter.reason_not_ready()

    assert a.messages() == [b.reporter.reason_not_ready()]
    assert "b runs, but a cannot call it at 10.0.0.1:1 (refused)" in a.messages()[0]
    b.is_connected = True
    await world.run(3)
    assert (a.messages(), b.reporter.reason_not_ready()) == ([], None)


@pytest.mark.parametrize(("address", "seconds"), [("10.0.0.1:1", 2), ("pod.logs:1", 0)])
async def test_later_partition_or_host_name_is_reported_but_ready(
    world, address, seconds
):
    a, b = Process(world, "a"), Process(world, "b", address=address)
    await world.run(seconds)

    b.is_connected = False
    await world.run(6)

    assert (len(a.messages()), b.reporter.reason_not_ready()) == (1, None)


async def test_killed_process_is_not_blamed_and_delays_a_start_only_briefly(world):
    a = Process(world, "a")
    await world.run(1)
    a.is_alive = False

    b = Process(world, "b")
    await world.run(17)

    assert (b.messages(), b.reporter.reason_not_ready()) == ([], None)


async def test_unreachable_process_is_no_longer_blamed_once_it_has_died(world):
    a, b = Process(world, "a"), Process(world, "b")
    b.is_connected = False
    await world.run(20)
    assert len(a.messages()) == 1

    b.is_alive = False
    await world.run(13)

    assert a.messages() == []


async def test_idle_process_makes_one_probe_per_heartbeat_period(world):
    processes = [Process(world, f"{number}") for number in range(12)]
    await world.run(3)
    before = sum(each.calls for each in processes)

    await world.run(10)

    assert sum(each.calls for each in processes) - before == 2 * len(processes)


@pytest.mark.parametrize(("key", "warnings"), [("auth_enabled", 1), ("zones", 0)])
async def test_setting_differs_until_its_process_is_restarted(world, key, warnings):
    a, _ = (Process(world, name, **{key: "true"}) for name in "ab")
    Process(world, "c", **{key: "false"})
    await world.run(2)

    assert a.messages() == [
        f"{key} is false on c, but true on a, b. Restart them with the same value"
    ]
    assert len(a.reporter.ring.read_set().warnings) == warnings
    Process(world, "c", **{key: "true"})  # the entry of the killed process stays
    await world.run(2)
    assert (a.messages(), a.reporter.ring.read_set().warnings) == ([], ())


async def test_newcomer_that_cannot_call_leaves_a_sole_member_ready(world):
    a = Process(world, "a")
    a.is_connected = False
    await world.run(2)

    Process(world, "b")
    await world.run(6)

    assert (len(a.messages()), a.reporter.reason_not_ready()) == (1, None)


async def test_responses_warn_while_another_cluster_uses_the_store(world):
    a, b = (Process(world, name) for name in "ab")
    a.reporter.store.foreign_mark = "@store/x/y"

    await world.run(2)

    [warning] = b.reporter.ring.read_set().warnings
    assert "may be missing: another cluster has written @store/x/y" in warning


async def test_corrected_setting_is_not_reported_again_when_its_process_stops(world):
    a = Process(world, "a", auth_enabled="true")
    Process(world, "b", auth_enabled="false")
    await world.run(2)
    corrected = Process(world, "b", auth_enabled="true").reporter
    await world.run(2)

    await corrected.forget_corrected()
    await corrected.processes.forget(corrected.own.desc.instance_id)
    await a.reporter.processes.load()

    assert (len(a.reporter.processes.writable()), a.messages()) == (1, [])


async def test_tokens_may_differ_only_for_the_time_of_a_rollout(world, monkeypatch):
    """Each rollout has that time. The member `old` publishes no digests."""
    monkeypatch.setattr(reporter, "ROLLOUT_NS", 5 * SECOND_NS)
    a, b, c, _ = (Process(world, name) for name in ("a", "b", "c", "old"))

    for digest in (b"first", b"second"):
        a.use_tokens(digest)
        b.use_tokens(digest)
        c.use_tokens(b"outdated")
        await world.run(5)
        assert a.messages() == []
        await world.run(3)
        [message] = a.messages()
        assert "security.tokens differs between these groups" in message
        assert "a, b | c." in message
        assert a.reporter.security.is_disputed
        c.use_tokens(digest)
        await world.run(3)
        assert a.messages() == []
