"""A tenant's shard: its members, their zones, and how it changes."""

from collections import Counter
from dataclasses import replace

import pytest
from fakes.rings import joined

from loki_py.ring.lookup import build_table
from loki_py.ring.shards import ShardCache, token_of_tenant

INSTANCES = joined(12, tokens_count=32)
TENANTS = [f"tenant-{n}" for n in range(20)]


def ring_of(instances=INSTANCES, zones=""):
    if zones:
        instances = [replace(i, zone=z) for i, z in zip(instances, zones, strict=True)]
    return build_table(instances, replication_factor=3, zone_aware=bool(zones))


def shard_of(ring, tenant, size, cache=None):
    return (cache or ShardCache()).shard_at(ring, token_of_tenant(tenant), size)


def members_of(ring, tenant, size, cache=None):
    shard = shard_of(ring, tenant, size, cache)
    return {each.instance_id for each in shard.instances}


@pytest.mark.parametrize(("size", "count"), [(0, 12), (1, 3), (3, 3), (7, 7), (99, 12)])
def test_shard_has_its_size_but_at_least_one_replica_set(size, count):
    assert len(members_of(ring_of(), "t", size)) == count


@pytest.mark.parametrize("zones", ["", "abc" * 4, "abcd" * 3, "aaaaaaaaaabc"])
def test_larger_shard_contains_the_smaller_and_replicas_stay_in_distinct_zones(zones):
    ring = ring_of(zones=zones)
    for tenant in TENANTS:
        small, medium, large = (members_of(ring, tenant, size) for size in (3, 4, 6))
        assert small < medium < large
        for size in (3, 4, 6):
            owners = shard_of(ring, tenant, size).owners_of(7 << 28)
            assert len({i.zone if zones else i.instance_id for i in owners}) == 3


def test_shard_takes_equally_many_from_each_zone():
    ring = ring_of(zones="abc" * 4)
    for tenant in TENANTS:
        shard = shard_of(ring, tenant, 6)
        assert sorted(each.zone for each in shard.instances) == [*"aabbcc"]


def test_ring_with_two_zones_gives_a_small_tenant_two_replicas():
    shard = shard_of(ring_of(zones="ab" * 6), "t", 3)

    assert (shard.replicas_count, shard.is_one_replica_set) == (2, True)


@pytest.mark.parametrize("size", [3, 6])
def test_instance_that_leaves_is_replaced_by_one_other(size):
    before, after, cache = ring_of(), ring_of(INSTANCES[1:]), ShardCache()
    for tenant in TENANTS:
        old, new = (members_of(ring, tenant, size, cache) for ring in (before, after))
        assert (old - new, len(new)) == (old & {"ingester-0"}, size)


@pytest.mark.parametrize("size", [3, 6, 0])
def test_members_shares_of_the_stream_limit_add_up_to_the_replication_factor(size):
    shard = shard_of(ring_of(), "t", size)

    shares = [shard.ownership_of(each.instance_id).share for each in shard.instances]

    assert sum(shares) == pytest.approx(3)


def test_small_tenants_are_spread_evenly():
    ring = ring_of(joined(12))

    counts = Counter(n for t in range(2_000) for n in members_of(ring, str(t), 3))

    assert max(counts.values()) < 1.2 * 500
