"""Which packs of a query other queriers evaluate."""

from types import SimpleNamespace

import pytest

from loki_py.config.limits import Limits
from loki_py.querier.plan.shards import shards_of

PACKS = [SimpleNamespace(origin=f"t/packs/{n}", line_bytes=100) for n in range(30)]


def shards(packs=PACKS, **limits):
    given = Limits.from_mapping(limits)
    return shards_of(packs, own_id="a", peer_ids="bc", tenant="t", limits=given)


@pytest.mark.parametrize("size", ["0", "3KB"])
def test_small_queries_are_not_sharded(size):
    assert shards(tsdb_max_bytes_per_shard=size) == {}


def test_each_querier_gets_some_packs_and_no_pack_goes_to_two():
    found = shards(tsdb_max_bytes_per_shard="1KB")

    given = [pack.origin for pack in (*found["b"], *found["c"])]
    assert len(set(given)) == len(given) < len(PACKS)


def test_a_pack_goes_to_the_same_querier_whatever_else_is_read():
    whole = shards(tsdb_max_bytes_per_shard="1B")

    for name, packs in shards(PACKS[10:], tsdb_max_bytes_per_shard="1B").items():
        assert packs == [pack for pack in whole[name] if pack in PACKS[10:]]


def test_a_query_has_as_many_queriers_as_its_tenant_may_use():
    assert len(shards(tsdb_max_bytes_per_shard="1B", max_queriers_per_tenant=2)) == 1
