"""The ring of compactors: each tenant has one owner."""

from fakes.memory_kv import MemoryKv
from fakes.waiting import eventually

from loki_py.app.member.membership import CompactorRing
from loki_py.base.runtime.clock import SystemClock
from loki_py.config.schema import Config
from loki_py.ring.heartbeats import Heartbeats
from loki_py.ring.identity import OwnIdentity
from loki_py.ring.settings import OwnInstance, RingSettings


async def test_every_tenant_belongs_to_one_compactor():
    """When a compactor leaves, the remaining compactor takes over all tenants."""
    clock = SystemClock()
    identity = OwnIdentity(MemoryKv(clock), "p/", f"{1:026}")
    heartbeats = Heartbeats(identity.kv, RingSettings(""), "P", clock)
    rings = [
        CompactorRing.of(
            Config(),
            "compactor",
            OwnInstance(f"c-{n}", ""),
            identity,
            heartbeats,
            clock,
        )
        for n in range(2)
    ]
    tenants = [f"team-{number}" for number in range(28)]
    assert rings[0].owns(tenants[0]) is None  # the ring is not known yet
    for ring in rings:
        await ring.start()

    def owners():
        return [
            [ring.own_id for ring in rings if ring.owns(tenant)] for tenant in tenants
        ]

    await eventually(lambda: len(rings[0].watcher.writable()) == 2)
    await eventually(lambda: len(rings[1].watcher.writable()) == 2)
    assert {len(each) for each in owners()} == {1}
    assert {each[0] for each in owners()} == {"c-0", "c-1"}

    await rings.pop().stop()
    await eventually(lambda: len(rings[0].watcher.writable()) == 1)
    assert owners() == [["c-0"]] * len(tenants)
    await rings[0].stop()
