"""Replicated pushes return at quorum, even if a replica hangs, fails or rejects."""

import asyncio
from dataclasses import replace

import pytest
from fakes.ingesters import (
    FakeIngester,
    batch_of,
    batches_of,
    group_of,
    group_of_all,
    rows_of,
)
from fakes.rings import joined
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import Discard, PushResult
from loki_py.config.grpc_schema import IngesterClientConfig
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.replicated import (
    ReplicatedSink,
)
from loki_py.distributor.routing import Router
from loki_py.distributor.service import Distributor
from loki_py.errors import LimitExceeded, QuorumNotReached, Unavailable
from loki_py.model.group_batch import PushKind
from loki_py.model.labels import LabelSet, token_of
from loki_py.ring.lookup import build_table
from loki_py.ring.shards import token_of_tenant

DOWN = Unavailable("down")
STREAMS = [{"app": str(n)} for n in range(20)]
ROWS = [(labels, n, f"line {n}") for n, labels in enumerate(STREAMS)]


class Cluster:
    """Fake ingesters on a ring, and a replicated sink that pushes to them."""

    def __init__(self, count=3, *, factor=3, client=None, **limits):
        self.ingesters = [FakeIngester() for _ in range(count)]
        self.instances = joined(count)
        self._table = build_table(
            self.instances, replication_factor=factor, zone_aware=False
        )
        self.registry, self.clock, self.sets = CollectorRegistry(), ManualClock(), {}
        self.router = Router(
            StaticOverrides(Limits.from_mapping(limits)),
            self,
            self.clock.monotonic_ns,
        )
        self.sink = ReplicatedSink(
            self,
            self.router,
            lambda i: self.ingesters[self.instances.index(i)],
            IngesterClientConfig.model_validate(client or {}),
            self.registry,
        )

    token_of = staticmethod(token_of_tenant)

    def replica_sets_of(self, tenant):
        return self.sets.get(tenant, 1)

    def restart_all(self):
        self.instances = [
            replace(i, started_ns=i.started_ns + 1) for i in self.instances
        ]
        self._table = replace(self._table, instances=tuple(self.instances))

    def holders(self, tenant):
        return [each for each in self.ingesters if each.held(tenant)]

    def write_table(self):
        return self._table

    def unhealthy(self):
        return self.instances[-1:]

    async def push(self, rows=ROWS, kind=PushKind.LIVE):
        return await self.sink.push(group_of("t", batch_of(rows), kind))


async def test_each_tenant_of_a_group_has_three_copies_of_its_rows_in_its_shard():
    cluster = Cluster(12)
    cluster.sets = {"a": 1, "b": 2, "c": 1, "d": 4, "e": 1}
    batches = {
        t: batch_of(
            [(labels, n, t) for labels, n, _ in ROWS * 2], metadata={t: [t] * 40}
        )
        for t in cluster.sets
    }
    await cluster.sink.push(group_of_all(**batches))
    await cluster.sink.stop()

    for tenant, batch in batches.items():
        stored = [row for each in cluster.ingesters for row in each.held(tenant)]
        assert sorted(stored) == sorted(rows_of(batch) * 3)
        assert len(cluster.holders(tenant)) == 3 * cluster.sets[tenant]
    for [group] in (each.groups for each in cluster.ingesters):
        assert all([*own.metadata] == [tenant] for tenant, own in batches_of(group))
        assert [*group.shard_sizes] == [3 * cluster.sets[t] for t in group.tenants]


@pytest.mark.parametrize(
    ("options", "kind", "count"),
    [
        ({}, PushKind.LIVE, 3),
        ({}, PushKind.HANDOVER, 3),
        ({}, PushKind.BACKFILL, 7),
        ({"ingestion_tenant_shard_size": 5}, PushKind.BACKFILL, 5),
        ({"ingestion_tenant_shard_size": 0}, PushKind.LIVE, 7),
        ({"max_streams_per_user": 100}, PushKind.LIVE, 7),
        ({"max_streams_per_user": 10_000}, PushKind.LIVE, 3),
    ],
)
async def test_shard_size_follows_the_limits(options, kind, count):
    cluster = Cluster(7, **options)
    await cluster.push(kind=kind)
    await cluster.sink.stop()

    assert [g.kind for i in cluster.ingesters for g in i.groups] == [kind] * count


async def test_replicas_of_a_small_tenant_share_one_message():
    cluster = Cluster(7)
    await cluster.push()
    await cluster.sink.stop()

    assert len({id(each.groups[0].encoded) for each in cluster.holders("t")}) == 1


async def test_tenant_does_not_wait_for_the_hanging_shard_of_another_in_its_group():
    cluster, tenants = Cluster(4, factor=1, reject_old_samples=False), "abcdefgh"
    cluster.ingesters[0].hangs = True
    distributor = Distributor(
        cluster.sink,
        overrides=cluster.router._overrides,
        metrics=DistributorMetrics(cluster.registry),
        clock=cluster.clock,
    )

    pushes = [asyncio.create_task(distributor.push(t, batch_of(ROWS))) for t in tenants]
    for _ in range(20):
        await asyncio.sleep(0)

    are_done = [push.done() and not push.exception() for push in pushes]
    assert are_done == [bool(cluster.holders(tenant)) for tenant in tenants]
    assert {*are_done} == {True, False}


@pytest.mark.parametrize(("behind", "statuses"), [(1, set()), (2, {503})])
async def test_push_is_refused_at_once_if_its_quorum_is_behind(behind, statuses):
    cluster = Cluster(client={"remote_timeout": "2ms"})
    for each in cluster.ingesters[:behind]:
        each.hangs = True
    first = asyncio.create_task(cluster.push())
    await asyncio.sleep(0.01)
    await asyncio.sleep(0.01)

    result = await asyncio.wait_for(cluster.push(), 10)

    assert {error.status for error in result.rejected.values()} == statuses
    assert len(cluster.ingesters[2].groups) == 1 + first.done()


@pytest.mark.parametrize("restarts", [True, False])
async def test_lost_call_does_not_put_a_working_ingester_behind(restarts, monkeypatch):
    """The ingester has restarted since, or has responded to a later push."""
    cluster = Cluster(client={"remote_timeout": "1h"})
    for each in cluster.ingesters[:2]:
        each.hangs = True
    lost = asyncio.create_task(cluster.push())
    for _ in range(5):
        await asyncio.sleep(0)
    for each in cluster.ingesters:
        each.hangs = False

    if restarts:
        cluster.restart_all()
    else:
        await cluster.push()
    loop = asyncio.get_running_loop()
    monkeypatch.setattr(loop, "time", lambda now=loop.time: now() + 2_000)

    assert await cluster.push() == PushResult()
    assert not lost.done()


async def test_push_does_not_wait_for_the_slowest_replica():
    """One hanging instance adds no latency."""
    cluster = Cluster()
    cluster.ingesters[1].hangs = True

    async with asyncio.timeout(30):
        assert await cluster.push() == PushResult()


async def test_push_fails_when_two_of_three_fail():
    cluster = Cluster()
    cluster.ingesters[0].error = cluster.ingesters[2].error = DOWN

    with pytest.raises(QuorumNotReached, match=r"20 of 20 streams.*down"):
        raise (await cluster.push()).rejected[19]


@pytest.mark.parametrize(("factor", "quorum"), [(2, 2), (3, 2), (4, 3), (5, 3)])
async def test_majority_of_live_replicas_is_enough_and_one_fewer_is_not(factor, quorum):
    assert await Cluster(quorum, factor=factor).push() == PushResult()
    with pytest.raises(QuorumNotReached) as raised:
        await Cluster(quorum - 1, factor=factor).push()

    assert str(raised.value) == (
        f"at least {quorum} live replicas required, could only find {quorum - 1} - "
        f"unhealthy instances: ingester-{quorum - 2}:9095"
    )


async def test_stream_rejected_by_a_majority_is_rejected():
    """The client gets the same error as from a single ingester."""
    cluster = Cluster()
    for ingester in cluster.ingesters[:2]:
        ingester.result = PushResult({3: LimitExceeded("too fast")})
    response = await cluster.push()

    assert list(response.rejected) == [3]
    assert isinstance(response.rejected[3], LimitExceeded)


async def test_instance_with_too_many_inflight_bytes_counts_as_failed():
    """Pushes to a hanging instance use a bounded amount of memory."""
    cluster = Cluster(client={"max_inflight_size": 100})
    cluster.ingesters[0].hangs = True
    row = [({"app": "a"}, 1, "x" * 80)]
    await cluster.push(row)
    await cluster.push(row)
    failures = cluster.registry.get_sample_value(
        "loki_distributor_ingester_append_failures_total", {"ingester": "ingester-0"}
    )

    assert failures == 1


async def test_unexpected_client_error_counts_as_a_failure_of_that_instance():
    cluster = Cluster()
    cluster.ingesters[0].error = ZeroDivisionError()

    assert await cluster.push() == PushResult()


def test_cached_ring_tokens_of_streams_equal_computed_ones():
    streams = [LabelSet.of(labels) for labels in STREAMS]
    cache = Cluster().router
    wanted = [token_of("t", labels) for labels in streams]

    assert cache.tokens_of("t", streams).tolist() == wanted
    assert cache.tokens_of("t", streams[::-1]).tolist() == wanted[::-1]
    assert cache.tokens_of("u", streams).tolist() != wanted


def limited(*discards):
    """Return a response that rejects the streams of these discards."""
    return PushResult({d.stream: LimitExceeded("too many") for d in discards}, discards)


async def test_discards_of_all_replicas_are_reported_once():
    """The replicas that rejected a stream all discarded the same entries."""
    cluster = Cluster()
    for ingester in cluster.ingesters:
        ingester.result = limited(Discard("stream_limit", 3, 70, 4))

    response = await cluster.push()

    assert list(response.rejected) == [4]
    assert response.discards == (Discard("stream_limit", 3, 70, 4),)


async def test_discard_by_a_single_replica_is_not_reported():
    """A quorum stored the entries."""
    cluster = Cluster()
    cluster.ingesters[1].result = limited(Discard("stream_limit", 3, 70, 4))

    response = await cluster.push()

    assert response == PushResult()


@pytest.mark.parametrize("enabled", [True, False])
async def test_busy_stream_is_spread_over_more_ingesters_until_its_rate_drops(enabled):
    """Each row still has three replicas, and other streams keep their ingesters."""
    limits = {"shard_streams": {"enabled": enabled, "desired_rate": "1KB"}}
    cluster = Cluster(6, ingestion_tenant_shard_size=0, **limits)

    def holders(start):
        stored = [
            [r for r in i.held("t") if r[2][0] == start] for i in cluster.ingesters
        ]
        assert sum(map(len, stored)) == 3 * 60
        return sum(len(rows) >= 10 for rows in stored)

    for start, size, pause_s in (("b", 500, 0.1), ("l", 1, 5)):
        for n in range(60):
            cluster.clock.advance(int(pause_s * 10**9))
            quiet = [(STREAMS[1], n, "q")] if start == "b" else []
            await cluster.push([(STREAMS[0], n, start * size), *quiet])
    await cluster.sink.stop()

    assert [holders(start) for start in "bql"] == [6 if enabled else 3, 3, 3]
