"""How the packs of a query are assigned to other queriers."""

import asyncio
import random
from collections import namedtuple
from types import SimpleNamespace

import pytest

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.replicas.partials import decoded_partials
from loki_py.config.limits import Limits
from loki_py.errors import LimitExceeded, Unavailable
from loki_py.logql.query_spec import LeafSpec, QuerySpec
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.served import ShardCalls
from loki_py.querier.exec.shards import QueryShards
from loki_py.querier.plan.planner import Plan
from loki_py.querier.plan.shards import SHARD_LOAD_MAX, shards_of
from loki_py.querier.plan.tasks import ScanTask
from loki_py.scan.spec import ReadStats
from loki_py.wire.messages import (
    MapResponse,
    PacksRequest,
    SamplesHeader,
    encode_message,
)

PACKS = [SimpleNamespace(origin=f"t/packs/{n}", line_bytes=100) for n in range(30)]


def packs_of(seed, sizes):
    return [
        SimpleNamespace(origin=f"t/packs/{seed}-{n}", line_bytes=size)
        for n, size in enumerate(sizes)
    ]


def shards(packs=PACKS, **limits):
    tenant_limits = Limits.from_mapping(limits)
    return shards_of(packs, own_id="a", peer_ids="bc", tenant="t", limits=tenant_limits)


@pytest.mark.parametrize("size", ["0", "3KB"])
def test_small_queries_are_not_sharded(size):
    assert shards(tsdb_max_bytes_per_shard=size) == {}


def test_each_querier_gets_some_packs_and_no_pack_goes_to_two():
    found = shards(tsdb_max_bytes_per_shard="1KB")

    assigned = [pack.origin for pack in (*found["b"], *found["c"])]
    assert len(set(assigned)) == len(assigned) < len(PACKS)


@pytest.mark.parametrize("count", [3, 7, 12])
def test_every_querier_gets_packs_regardless_of_the_pack_names(count):
    for seed in range(300):
        found = shards(packs_of(seed, [100] * count), tsdb_max_bytes_per_shard="1B")

        assert sorted(found) == ["b", "c"]
        assert sum(map(len, found.values())) < count


def test_shard_exceeds_the_load_limit_only_if_a_pack_fits_on_no_querier():
    for seed in range(300):
        sizes = random.Random(seed).choices([1, 30, 100, 900], k=10)
        found = shards(packs_of(seed, sizes), tsdb_max_bytes_per_shard="1B")

        mean = sum(sizes) / 3
        for packs in found.values():
            own = [pack.line_bytes for pack in packs]
            assert sum(own) <= max(SHARD_LOAD_MAX * mean, mean + min(own))


def test_most_packs_stay_with_their_querier_when_the_time_range_moves():
    stayed = assigned = 0
    for seed in range(100):
        packs = packs_of(seed, random.Random(seed).choices(range(50, 150), k=13))
        before = shards(packs[:-1], tsdb_max_bytes_per_shard="1B")
        after = shards(packs[1:], tsdb_max_bytes_per_shard="1B")
        for name, own in before.items():
            assigned += sum(pack is not packs[0] for pack in own)
            stayed += sum(pack in after[name] for pack in own)

    assert stayed > 0.9 * assigned


def test_shard_count_is_limited_by_max_queriers_per_tenant():
    assert len(shards(tsdb_max_bytes_per_shard="1B", max_queriers_per_tenant=2)) == 1


async def test_shard_of_a_querier_without_memory_is_scanned_here():
    async def fetch(_method, request):
        refused.extend(request.packs)
        raise LimitExceeded("no memory")

    Pack = namedtuple("Pack", "origin line_bytes live")  # noqa: PYI024
    refused, scanned = [], []
    peer = SimpleNamespace(instance_id="b", fetch=fetch)
    spec = LeafSpec(QuerySpec('rate({a="b"}[1s])', 0, 1, 1, 1, forward=True), 0)
    run = SimpleNamespace(
        context=QueryContext("t", Limits.from_mapping({"tsdb_max_bytes_per_shard": 1})),
        leaf=SimpleNamespace(spec=spec),
        scan=lambda plans: scanned.extend(task.fragment for task in plans[0].packs),
    )
    packs = [Pack(p.origin, 100, None) for p in PACKS]
    filters = SimpleNamespace(added_to=lambda task: task)
    plan = Plan((), (), [*map(ScanTask, packs)], (), (), filters, ())

    scan = QueryShards("a", lambda: [peer], ManualClock(0)).scanner()
    await asyncio.to_thread(scan, run, plan)

    assert refused
    assert sorted(scanned) == sorted(packs)


def test_shards_are_not_exchanged_with_a_release_that_has_other_plans():
    response = encode_message(MapResponse([SamplesHeader([], 0, [], 0, "")], {}, "2"))

    with pytest.raises(Unavailable, match="plans of version 2"):
        decoded_partials([response], (), ReadStats())
    with pytest.raises(Unavailable, match="plans of version 2"):
        ShardCalls(None, None).map_packs(PacksRequest("t", [], None, (), "2"), b"")
