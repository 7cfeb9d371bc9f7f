"""A replicated read is complete if one replica is lost, and fails if two are lost."""

import asyncio

import pytest
from fakes.claims import FixedClaims
from fakes.ingesters import FakeIngester, batch_of, group_of
from fakes.rings import joined
from fakes.scans import batches_of

from loki_py.base.runtime.clock import SystemClock
from loki_py.cluster.protocols import Selection
from loki_py.cluster.replicas.source import ReplicatedSource
from loki_py.errors import EntriesMissing, Unavailable, ValidationFailed
from loki_py.holders.read_quorum import ReadSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.fragments import BatchFragment
from loki_py.scan.range_digests import range_digests_of
from loki_py.scan.spec import Scan, Skipped

SCAN = Scan((Matcher("app", MatchType.REGEXP, ".+"),), 0, 1_000)
DOWN = Unavailable("down")
APP = {"app": "a"}


class Cluster:
    """A source that reads fake ingesters, of which `missing` are unreachable."""

    def __init__(self, count=3, *, missing=0):
        self.ingesters = [FakeIngester(f"{n}/head") for n in range(count)]
        self.instances = joined(count)
        self._reachable = count - missing
        self.source = ReplicatedSource(
            self,
            lambda i: self.ingesters[self.instances.index(i)],
            SystemClock(),
            claims=FixedClaims(),
            replication_factor=3,
            zone_aware=False,
        )

    def read_set(self):
        return ReadSet(
            tuple(self.instances[: self._reachable]),
            tuple(self.instances[self._reachable :]),
        )

    async def push_to_all(self, batch):
        for ingester in self.ingesters:
            await ingester.push(group_of("t", batch))


async def test_entry_of_three_replicas_is_read_once():
    cluster = Cluster()
    await cluster.push_to_all(batch_of([(APP, 1, "a"), (APP, 2, "b")]))
    found = await cluster.source.select("t", SCAN)

    assert sum(map(len, batches_of(found.fragments, SCAN))) == 2


async def test_read_succeeds_if_one_instance_fails():
    cluster = Cluster()
    cluster.ingesters[0].error = DOWN
    await cluster.ingesters[1].push(group_of("t", batch_of([(APP, 1, "a")])))

    assert len((await cluster.source.select("t", SCAN)).fragments) == 1


async def test_one_instance_that_hangs_is_not_waited_for():
    cluster = Cluster()
    await cluster.push_to_all(batch_of([(APP, 1, "a")]))
    cluster.ingesters[2].hangs = True

    async with asyncio.timeout(30):
        found = await cluster.source.select("t", SCAN)

    assert sum(map(len, batches_of(found.fragments, SCAN))) == 1


@pytest.mark.parametrize("lost", [(0, 1), (0, 2), (1, 2)])
async def test_two_lost_instances_are_named_in_the_error(lost):
    """A possibly incomplete result is never returned silently."""
    cluster = Cluster()
    for number in lost:
        cluster.ingesters[number].error = DOWN

    with pytest.raises(EntriesMissing, match=r"ingester-\d \(down\)") as raised:
        await cluster.source.select("t", SCAN)
    assert all(f"ingester-{number}" in str(raised.value) for number in lost)


async def test_missing_and_failing_instances_both_count_as_lost():
    cluster = Cluster(missing=1)
    cluster.ingesters[0].error = DOWN

    with pytest.raises(EntriesMissing, match=r"ingester-2 \(unreachable\)"):
        await cluster.source.series("t", (), start_ns=0, end_ns=1)


async def test_suspected_replica_is_skipped_if_the_read_is_complete_without_it():
    cluster = Cluster()
    await cluster.push_to_all(batch_of([(APP, 1, "a")]))
    cluster.source.suspect("ingester-1")
    cluster.ingesters[1].error = AssertionError("asked")

    assert len((await cluster.source.select("t", SCAN)).fragments) == 2


async def test_suspected_replica_is_queried_if_another_replica_fails():
    """Suspecting an instance must not fail a read that could succeed."""
    cluster = Cluster()
    await cluster.ingesters[1].push(group_of("t", batch_of([(APP, 1, "a")])))
    cluster.source.suspect("ingester-1")
    cluster.ingesters[0].error = DOWN

    found = await cluster.source.select("t", SCAN)

    assert sum(map(len, batches_of(found.fragments, SCAN))) == 1


async def test_validation_error_is_raised_to_the_caller():
    """An invalid query is reported, not retried on another instance."""
    cluster = Cluster()
    for ingester in cluster.ingesters:
        ingester.error = ValidationFailed("bad question")

    with pytest.raises(ValidationFailed, match="bad question"):
        await cluster.source.select("t", SCAN)


async def test_empty_ring_is_an_error():
    with pytest.raises(EntriesMissing, match="empty ring"):
        await Cluster(0).source.select("t", SCAN)


async def test_selection_lists_the_packs_covered_by_each_answering_ingester():
    cluster = Cluster()
    for number, ingester in enumerate(cluster.ingesters):
        ingester.packs_covered = frozenset({f"pack-{number}"})
    found = await cluster.source.select("t", SCAN)

    assert len(found.packs_covered) >= 2
    assert all(key.startswith("pack-") for key in found.packs_covered)


async def test_ingester_with_a_loss_counts_as_one_that_has_failed():
    cluster = Cluster(3)
    cluster.ingesters[0].missing = ("block 7 is set aside",)
    for _ in range(3):  # each is the spare once
        assert (await cluster.source.select("t", SCAN)).missing == ()

    cluster.ingesters[1].missing = ("block 8 is set aside",)

    with pytest.raises(EntriesMissing, match=r"ingester-0 \(block 7 is set aside\)"):
        await cluster.source.select("t", SCAN)
    partial = await cluster.source.allowing_partial().select("t", SCAN)
    assert partial.missing[0].startswith("partial response: ")
    assert partial.ingesters_count == 3


async def test_chunks_skipped_by_all_replicas_are_counted_once():
    cluster = Cluster()
    for ingester in cluster.ingesters:
        ingester.skipped = Skipped(outside_time=6, other_streams=2)
    found = await cluster.source.select("t", SCAN)

    assert found.skipped == Skipped(outside_time=6, other_streams=2)


async def test_query_stats_report_the_chunks_of_redundant_replicas_as_skipped():
    """Only one replica is read; each unread replica adds its two chunks as skipped."""
    cluster = Cluster()
    batch = batch_of([(APP, 1, "a"), ({"app": "b"}, 2, "b")])
    for ingester in cluster.ingesters:
        ingester.select = equal_replica(batch, ingester.origin)
    found = await cluster.source.select("t", SCAN)

    assert len(found.fragments) == 1
    assert found.chunks_matched == 2
    assert found.skipped.other_replicas == 2 * (found.ingesters_count - 1)


def equal_replica(batch, origin):
    async def select(tenant, scan):  # noqa: ARG001
        return Selection(
            [BatchFragment(batch, origin=origin)],
            chunks_matched=2,
            streams=batch.streams,
            range_digests=lambda _: range_digests_of(batch),
        )

    return select


async def test_ingesters_that_answered_are_counted():
    cluster = Cluster()
    cluster.ingesters[0].error = DOWN

    assert (await cluster.source.select("t", SCAN)).ingesters_count == 2
