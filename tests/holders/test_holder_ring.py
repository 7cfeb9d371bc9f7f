"""The data ring: reads never overlook an instance that holds data."""

import pytest
from fakes.memory_kv import MemoryKv
from fakes.rings import instance
from fakes.waiting import eventually

from loki_py.base.runtime.clock import ManualClock
from loki_py.holders.ring import HolderRing
from loki_py.ring.desc import InstanceState
from loki_py.ring.encoding import encode
from loki_py.ring.settings import RingSettings

SETTINGS = RingSettings("ingester")


@pytest.fixture
def kv():
    return MemoryKv(ManualClock())


@pytest.fixture
async def ring(kv):
    ring = HolderRing(kv, SETTINGS, clock=ManualClock())
    await ring.start()
    yield ring
    await ring.stop()


async def register(kv, *instances):
    await kv.write({SETTINGS.instance_key(i.instance_id): encode(i) for i in instances})


async def hold(kv, name):
    await kv.write({SETTINGS.of_holders.instance_key(name): encode(instance(name))})


def ids(instances):
    return [i.instance_id for i in instances]


async def test_live_holder_is_queried_and_not_missing(kv, ring):
    await hold(kv, "a")
    await register(kv, instance("a", tokens=[1]))
    await eventually(lambda: ring.holders and ring.ring.instances)

    assert ids(ring.read_set().queried) == ["a"]
    assert ring.read_set().missing == ()


async def test_holder_without_a_ring_entry_counts_as_missing(kv, ring):
    """The ring entry expires with its lease, but the data is still on the disk."""
    await hold(kv, "a")
    leaving = instance("a", tokens=[1], state=InstanceState.LEAVING)
    await register(kv, leaving, instance("b", tokens=[2]))
    await kv.delete(SETTINGS.instance_key("a"))
    await eventually(lambda: ring.holders and list(ring.ring.instances) == ["b"])

    assert ids(ring.read_set().queried) == ["b"]
    assert ids(ring.read_set().missing) == ["a"]
    assert ids(ring.unhealthy()) == ["a"]


async def test_restarting_holder_is_listed_as_missing_only_once(kv, ring):
    """Both its holder key and its PENDING ring entry with tokens mark it as missing."""
    await hold(kv, "a")
    pending = instance("a", tokens=[1], state=InstanceState.PENDING)
    await register(kv, pending)
    await eventually(lambda: ring.holders and ring.ring.instances)

    assert ids(ring.read_set().missing) == ["a"]


async def test_released_holder_is_not_missing(kv, ring):
    await hold(kv, "a")
    await eventually(lambda: ring.holders)
    await ring.writes.release(instance("a"))
    await eventually(lambda: not ring.holders)

    assert ring.read_set().missing == ()


async def test_read_quorum_no_longer_expects_a_forgotten_instance(kv, ring):
    await hold(kv, "a")
    await register(kv, instance("a", tokens=[1]))
    await eventually(lambda: ring.holders and ring.ring.instances)
    await ring.forget("a")
    await eventually(lambda: not ring.holders and not ring.ring.instances)

    assert ring.read_set().missing == ()


async def test_ring_whose_holders_are_not_known_is_not_ready(kv):
    kv.is_reachable = False
    ring = HolderRing(kv, SETTINGS, clock=ManualClock())
    await ring.start()

    assert "ring is not loaded" in ring.reason_not_ready()
    await ring.stop()
