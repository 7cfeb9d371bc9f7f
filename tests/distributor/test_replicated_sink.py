"""Replicated pushes return at quorum, even if a replica hangs, fails or rejects."""

import asyncio

import pytest
from fakes.ingesters import FakeIngester, batch_of
from fakes.rings import joined
from prometheus_client import CollectorRegistry

from loki_py.cluster.protocols import Discard, PushResult
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.distributor.busy_streams import BusyStreams
from loki_py.distributor.replicated import (
    ReplicatedSink,
    ReplicationMetrics,
    TokenCache,
)
from loki_py.errors import LimitExceeded, QuorumNotReached, Unavailable
from loki_py.model.labels import LabelSet, token_of
from loki_py.ring.lookup import build_table

DOWN = Unavailable("down")
STREAMS = [{"app": str(n)} for n in range(20)]


class Cluster:
    """Fake ingesters on a ring, and a replicated sink that pushes to them."""

    def __init__(self, count=3, *, inflight_bytes_max=1 << 20, busy=None):
        self.ingesters = [FakeIngester() for _ in range(count)]
        self.instances = joined(count)
        self._table = build_table(
            self.instances, replication_factor=3, zone_aware=False
        )
        self.registry = CollectorRegistry()
        self.sink = ReplicatedSink(
            self,
            lambda i: self.ingesters[self.instances.index(i)],
            ReplicationMetrics(self.registry),
            replication_factor=3,
            inflight_bytes_max=inflight_bytes_max,
            busy=busy,
        )

    def write_table(self):
        return self._table

    def unhealthy(self):
        return self.instances[-1:]

    async def push(self, rows=None):
        rows = rows or [(labels, n, f"line {n}") for n, labels in enumerate(STREAMS)]
        return await self.sink.push("t", batch_of(rows))


async def test_every_row_is_stored_on_three_of_five_instances():
    cluster = Cluster(5)
    await cluster.push()
    await cluster.sink.stop()

    stored = [row for i in cluster.ingesters for row in i.held("t")]
    assert len(set(stored)) == 20
    assert all(stored.count(row) == 3 for row in set(stored))


async def test_push_does_not_wait_for_the_slowest_replica():
    """One hanging instance adds no latency."""
    cluster = Cluster()
    cluster.ingesters[1].hangs = True

    async with asyncio.timeout(1):
        assert await cluster.push() == PushResult()


async def test_push_fails_when_two_of_three_fail():
    cluster = Cluster()
    cluster.ingesters[0].error = cluster.ingesters[2].error = DOWN

    with pytest.raises(QuorumNotReached, match=r"20 of 20 streams.*down"):
        await cluster.push()


async def test_push_fails_at_once_with_too_few_live_instances():
    with pytest.raises(QuorumNotReached, match="at least 2 live replicas required"):
        await Cluster(1).push()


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
    cluster = Cluster(inflight_bytes_max=100)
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
    cache = TokenCache()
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
    now = [0]
    overrides = StaticOverrides(Limits.from_mapping(limits))
    cluster = Cluster(6, busy=BusyStreams(overrides, lambda: now[0]))

    def holders(start):
        stored = [
            [r for r in i.held("t") if r[2][0] == start] for i in cluster.ingesters
        ]
        assert sum(map(len, stored)) == 3 * 60
        return sum(len(rows) >= 10 for rows in stored)

    for start, size, pause_s in (("b", 500, 0.1), ("l", 1, 5)):
        for n in range(60):
            now[0] += int(pause_s * 10**9)
            quiet = [(STREAMS[1], n, "q")] if start == "b" else []
            await cluster.push([(STREAMS[0], n, start * size), *quiet])
    await cluster.sink.stop()

    assert [holders(start) for start in "bql"] == [6 if enabled else 3, 3, 3]
