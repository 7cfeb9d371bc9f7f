"""The compactor's calls that make all ingesters delete their local copies.

A call returns False unless it reaches every ingester that has data.
"""

import contextlib
from types import SimpleNamespace

import pytest
from fakes.ingesters import batch_of, group_of
from fakes.memory_store import MemoryStore
from fakes.served import served
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.replicas.copies import ReplicatedCopies
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.config.schema import Config
from loki_py.holders.read_quorum import ReadSet
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.service import Ingester, IngesterSettings
from loki_py.ring.desc import InstanceDesc, InstanceState

LAG_NS = 35 * 10**9
MEMBERS = tuple(InstanceDesc(name, "", InstanceState.ACTIVE) for name in "ab")


@pytest.fixture
async def cluster(tmp_path):
    """Yield two ingesters that are served over gRPC and hold one entry each."""
    store, clock, clients, servers = MemoryStore(), ManualClock(), {}, {}
    async with contextlib.AsyncExitStack() as stack:
        for name in "ab":
            folders = (tmp_path / name / each for each in ("wal", "blocks", "flush"))
            ingester = Ingester(
                IngesterSettings(name, Config().ingester, *folders, LAG_NS),
                store=store,
                overrides=StaticOverrides(Limits()),
                clock=clock,
                metrics=IngesterMetrics(CollectorRegistry()),
            )
            await ingester.start()
            stack.push_async_callback(ingester.stop)
            await ingester.push(group_of("t", batch_of([({"app": "a"}, 5, "secret")])))
            pair = await stack.enter_async_context(served(ingester, name=name))
            clients[name], servers[name] = pair
        ring = SimpleNamespace(
            is_unreachable=False,
            reason_not_ready=lambda: None,
            read_set=lambda: ReadSet(MEMBERS, ()),
        )
        copies = ReplicatedCopies(ring, lambda each: clients[each.instance_id])
        yield SimpleNamespace(
            copies=copies,
            evict=lambda: copies.evict("t", start_ns=0, end_ns=9, token="a"),
            files=lambda: list(tmp_path.glob("*/blocks/*.blocks")),
            ring=ring,
            store=store,
            clock=clock,
            clients=clients,
            servers=servers,
        )


async def test_ingesters_evict_only_after_queriers_had_time_to_see_the_flush(cluster):
    assert not await cluster.evict()
    assert len(cluster.files()) == len(list(cluster.store.list("t/packs/"))) == 2
    cluster.clock.advance(LAG_NS)

    assert await cluster.evict()
    assert cluster.files() == []


@pytest.mark.parametrize("why", ["replaced", "old"])
async def test_all_ingesters_drop_block_files_that_are_old_or_replaced(cluster, why):
    for client in cluster.clients.values():
        await client.flush()
    cluster.clock.advance(LAG_NS)
    assert await cluster.copies.drop_copies("t", end_ns=5)
    assert len(cluster.files()) == 2

    if why == "old":
        assert await cluster.copies.drop_copies("t", end_ns=6)
    else:
        await cluster.copies.drop_replaced("t", set(cluster.store.list("t/packs/")))
    assert cluster.files() == []


@pytest.mark.parametrize("fault", ["missing", "unreachable", "ring"])
async def test_eviction_returns_false_unless_it_is_sure_to_reach_every_ingester(
    cluster, fault
):
    await cluster.evict()
    cluster.clock.advance(LAG_NS)
    if fault == "missing":
        cluster.ring.read_set = lambda: ReadSet(MEMBERS[:1], MEMBERS[1:])
    elif fault == "unreachable":
        await cluster.servers["b"].stop()
    else:
        cluster.ring.is_unreachable = True

    assert not await cluster.evict()
