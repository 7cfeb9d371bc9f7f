"""Shards are moved until the ingesters are about equally busy, and then stay."""

import random
from collections import Counter
from dataclasses import replace

import pytest
from fakes.rings import joined

from loki_py.cluster.loads import balance
from loki_py.cluster.loads.balance import MOVES_MAX, REST_NS, ROUND_NS, Balancer
from loki_py.config.units import MIB
from loki_py.ring.lookup import build_table
from loki_py.ring.shards import ShardCache, token_of_tenant


class Ring:
    def __init__(self, count=12, *, zones=0, large=()):
        instances = [
            replace(each, zone=str(n % (zones or 1)))
            for n, each in enumerate(joined(count, tokens_count=32))
        ]
        self.table = build_table(instances, replication_factor=3, zone_aware=zones > 0)
        self.tokens = {}
        self.balancer = Balancer(self.shard_of, lambda _: True, 10)
        self.now_ns, self._shards, self._large = 0, ShardCache(), large

    def shard_of(self, ring, tenant):
        token = self.tokens.get(tenant, token_of_tenant(tenant))
        return self._shards.shard_at(ring, token, 6 if tenant in self._large else 3)

    def run(self, rates, rounds, *, step_ns=ROUND_NS):
        """Return the tenants that were moved."""
        moved = []
        for _ in range(rounds):
            self.now_ns += step_ns
            now = self.balancer.rebalance(
                self.table, rates, self.tokens, now_ns=self.now_ns
            )
            assert len(now) <= MOVES_MAX
            moved += now
        return moved

    def busiest(self, rates):
        """Return the load of the busiest ingester, divided by the mean."""
        loads = Counter()
        for tenant, rate in rates.items():
            for each in (instances := self.shard_of(self.table, tenant).instances):
                loads[each.instance_id] += rate / len(instances)
        return max(loads.values()) * len(self.table.instances) / loads.total()


def zipf(prefix, count=100, largest=MIB):
    return {f"{prefix}{rank}": largest // rank for rank in range(1, count + 1)}


@pytest.mark.parametrize("zones", [0, 3])
def test_unequal_tenants_load_no_ingester_much_more_than_the_mean(zones):
    before, after = [], []
    for prefix in "abcdefgh":
        ring, rates = Ring(zones=zones), zipf(prefix)
        before.append(ring.busiest(rates))
        ring.run(rates, 10)
        after.append(ring.busiest(rates))

    assert max(before) > 1.7
    assert max(after) < 1.3


def test_moves_end_although_rates_vary_a_little():
    ring, rates, rng = Ring(), zipf("a"), random.Random(1)

    def moves_count():
        noisy = {t: int(rate * rng.uniform(0.95, 1.05)) for t, rate in rates.items()}
        return len(ring.run(noisy, 1, step_ns=REST_NS))

    counts = [moves_count() for _ in range(60)]

    assert (counts[1] > 0, sum(counts[30:])) == (True, 0)


@pytest.mark.parametrize(
    ("count", "rates"),
    [
        (12, {"alone": 5 * MIB}),
        (12, zipf("idle", largest=15 << 10)),
        (12, dict.fromkeys(map(str, range(1_000)), MIB)),
        (3, zipf("a")),
        (0, zipf("a")),
    ],
)
def test_nothing_moves_without_a_gain(count, rates):
    assert Ring(count).run(rates, 3) == []


def test_small_tenants_make_way_for_a_large_one():
    ring, rates = Ring(), zipf("a", 40, largest=MIB // 10) | {"large": 2 * MIB}

    moved = ring.run(rates, 10)

    assert moved
    assert "large" not in moved


def test_burst_moves_nothing_while_its_average_decays():
    ring = Ring()
    ring.run({}, 1)

    moved = [ring.run(zipf("a", largest=(64 * MIB) >> n), 1) for n in range(6)]

    assert not any(moved)


def test_shard_of_several_replica_sets_stays():
    ring = Ring(large={"a1", "a2"})

    moved = ring.run(zipf("a", 10), 10)

    assert moved
    assert not {"a1", "a2"} & {*moved}


def test_tenant_moves_once_in_a_while_however_the_rates_change():
    ring, rng = Ring(), random.Random(1)

    def moved(step_ns):
        changing = ({t: rng.randrange(MIB) for t in "abcdefgh"} for _ in range(40))
        return [t for rates in changing for t in ring.run(rates, 1, step_ns=step_ns)]

    assert max(Counter(moved(ROUND_NS)).values()) == 1
    assert max(Counter(moved(REST_NS)).values()) > 1


def test_tokens_of_departed_tenants_make_room(monkeypatch):
    monkeypatch.setattr(balance, "TOKENS_MAX", 10)
    ring = Ring()

    moved = [ring.run(zipf(prefix), 2) for prefix in "abcdef"]

    assert len(ring.tokens) == 10
    assert {*moved[-1]} <= {*ring.tokens}
