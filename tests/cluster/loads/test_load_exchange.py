"""Members share global rates by demand, and agree on the sizes of shards."""

import random
from dataclasses import replace

import pytest
from fakes.rings import joined
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.loads.board import SET_STREAMS, SHRINK_NS
from loki_py.cluster.loads.exchange import TENANTS_MAX, LoadExchange
from loki_py.cluster.loads.state import AutomaticShards, OwnLoad
from loki_py.cluster.protocols import InstanceLost
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.config.units import MIB
from loki_py.distributor.rate_limits import RateLimiter
from loki_py.distributor.routing import Router
from loki_py.errors import IngestionRateExceeded
from loki_py.ring.lookup import build_table
from loki_py.wire.messages import LoadTotals, decode_message

COUNT = 6
ALL = range(COUNT)
RING = [
    replace(each, started_ns=n, process_id=str(n))
    for n, each in enumerate(joined(COUNT, tokens_count=32))
]
TABLE = build_table(RING, replication_factor=3, zone_aware=False)


class Members:
    """Six members; those in `cut_off` can neither call nor be called."""

    def __init__(self, **limits):
        self.clock, self.limits = ManualClock(), Limits.from_mapping(limits)
        self.cut_off, self.streams, self.reports = set(), {}, []
        self.limiters, self.routers = [], []
        self.exchanges = [*map(self._exchange, ALL)]
        self._rng = random.Random(1)

    def _exchange(self, number):
        async def call(instance, report, _timeout_s):
            if {number, instance.started_ns} & self.cut_off:
                raise InstanceLost(instance.instance_id, "unreachable")
            self.reports.append(report)
            serve = self.exchanges[instance.started_ns].methods()["Loads"]
            return decode_message(await serve(report, b""), LoadTotals)[0]

        overrides, shards = StaticOverrides(self.limits), AutomaticShards(3)
        load = OwnLoad(lambda: COUNT, now_ns=self.clock.monotonic_ns())
        self.limiters.append(limiter := RateLimiter(load))
        self.routers.append(
            router := Router(overrides, shards, self.clock.monotonic_ns)
        )
        return LoadExchange(
            process=str(number),
            ingester_id=RING[number].instance_id,
            is_distributor=True,
            replication_factor=3,
            ring=lambda: TABLE,
            shard_of=router.shard_of,
            load=load,
            shards=shards,
            refill=limiter.refill,
            call=call,
            active_streams=lambda _: self.streams if number < 3 else {},
            overrides=overrides,
            clock=self.clock,
            registry=CollectorRegistry(),
        )

    async def run(self, seconds, *, mib_per_s=0, through=ALL, per_s=COUNT * 5):
        """Push to random members; return the accepted share of the rate limit."""
        accepted_bytes, size_bytes = 0, int(mib_per_s * MIB / per_s)
        for step in range(seconds * per_s):
            self.clock.advance(NS_PER_S // per_s)
            for exchange in self.exchanges[step % per_s :: per_s]:
                await exchange.update()
            try:
                self.limiters[self._rng.choice(through)].take(
                    "t",
                    self.limits,
                    entries_count=1,
                    size_bytes=size_bytes,
                    now_ns=self.clock.monotonic_ns(),
                )
            except IngestionRateExceeded:
                continue
            accepted_bytes += size_bytes
        return accepted_bytes / seconds / self.limits.ingestion_rate_bytes

    async def push(self, seconds, sizes, *, per_s=1, streams_count=12):
        """Let every member accept pushes of these sizes, by tenant."""
        for _ in range(seconds):
            self.clock.advance(NS_PER_S)
            for exchange in self.exchanges:
                for tenant, size_bytes in [*sizes.items()] * per_s:
                    exchange.load.note_accepted(tenant, size_bytes, streams_count)
                await exchange.update()

    def shards(self, tenant):
        """Return the distinct shards that the members use for a tenant."""
        shards = (router.shard_of(TABLE, tenant) for router in self.routers)
        return {frozenset(each.started_ns for each in s.instances) for s in shards}

    def replica_sets(self):
        return {exchange.shards.replica_sets_of("t") for exchange in self.exchanges}


@pytest.mark.parametrize("through", [[3], ALL, [1, 1, 1, 1, 2]])
@pytest.mark.parametrize(("mib_per_s", "per_s"), [(6, 30), (40, 30), (12, 3)])
async def test_tenant_gets_its_rate_through_any_distributors(through, mib_per_s, per_s):
    members = Members()
    await members.run(10, mib_per_s=mib_per_s, through=through, per_s=per_s)

    share = await members.run(60, mib_per_s=mib_per_s, through=through, per_s=per_s)

    assert 0.85 < share < 1.15


async def test_tenant_below_its_limit_is_not_refused_when_it_changes_distributors():
    members = Members()

    for through in ([0], [4], ALL, [5]):
        share = await members.run(20, mib_per_s=3, through=through)

        assert share == pytest.approx(0.75, abs=1e-4)


@pytest.mark.parametrize(
    ("cut_off", "through", "expected"),
    [(ALL, [3], 1 / 6), (ALL, ALL, 1), ([3], ALL, 1), ([0], [3], 5 / 6)],
)
async def test_distributor_that_cannot_coordinate_has_an_equal_share(
    cut_off, through, expected
):
    members = Members()
    await members.run(10, mib_per_s=20, through=through)
    members.cut_off = set(cut_off)
    await members.run(15, mib_per_s=20, through=through)

    share = await members.run(40, mib_per_s=20, through=through)

    assert share == pytest.approx(expected, rel=0.1)


async def test_local_rate_is_not_shared():
    members = Members(ingestion_rate_strategy="local")

    assert await members.run(40, mib_per_s=20, through=[1, 2]) > 1.9


async def test_shard_grows_within_a_minute_and_shrinks_late():
    members, found = Members(ingestion_rate_mb=100, ingestion_burst_size_mb=100), []
    late_s = SHRINK_NS // NS_PER_S

    for seconds, mib_per_s in ((60, 0.1), (60, 10), (late_s, 0.1), (late_s + 99, 0.1)):
        await members.run(seconds, mib_per_s=mib_per_s, per_s=1)
        found += members.replica_sets()

    assert found == [1, 8, 8, 1]


@pytest.mark.parametrize(
    ("kib", "per_s", "streams_count", "expected"),
    [(5, 100, 12, 1), (5, 100, 1, 2), (500, 1, 12, 2), (5, 400, 12, 2)],
)
async def test_small_pushes_of_several_streams_are_divided_only_at_a_high_rate(
    kib, per_s, streams_count, expected
):
    members = Members()

    await members.push(40, {"t": kib << 10}, per_s=per_s, streams_count=streams_count)

    assert members.replica_sets() == {expected}


def crowding(members):
    """Return the push sizes of two tenants that have the same ingesters."""
    names = map(str, range(999))
    other = next(t for t in names if members.shards(t) == members.shards("t"))
    return dict.fromkeys(("t", other), 5 << 10)


def ingesters_count(members, tenants):
    """Return how many ingesters the tenants use; all members must agree."""
    [first], [second] = map(members.shards, tenants)
    return len(first | second)


async def test_all_members_follow_a_move_also_without_the_coordinator():
    members = Members()
    sizes = crowding(members)

    await members.push(30, sizes, per_s=10)
    members.cut_off = {0}
    await members.push(20, sizes, per_s=10)

    assert ingesters_count(members, sizes) == 6
    gauges = [
        e.registry.get_sample_value("loki_py_coordinator") for e in members.exchanges
    ]
    assert gauges == [1, 1, 0, 0, 0, 0]


@pytest.mark.parametrize("why", ["fixed size", "stream limit", "silent ingester"])
async def test_crowding_tenants_stay(why):
    members = Members(ingestion_tenant_shard_size=3 if why == "fixed size" else "auto")
    sizes = crowding(members)
    members.streams = dict.fromkeys(sizes, 4_900 if why == "stream limit" else 4_000)
    members.cut_off = {5} if why == "silent ingester" else set()

    await members.push(40, sizes, per_s=10)

    assert ingesters_count(members, sizes) == 3


async def test_coordinator_that_returns_does_not_undo_the_growth_of_a_shard():
    members = Members()
    await members.push(5, {})
    members.cut_off = {0}
    await members.push(40, {"t": 100 << 10})

    members.cut_off = set()
    await members.push(2, {"t": 100 << 10})

    assert members.replica_sets() == {2}


async def test_short_burst_does_not_grow_a_shard():
    members = Members()

    await members.push(1, {"t": MIB})
    await members.push(30, {})

    assert members.replica_sets() == {1}


async def test_neither_one_large_push_nor_refused_pushes_grow_a_shard():
    members = Members(ingestion_rate_mb=0.01, ingestion_burst_size_mb=2)

    await members.run(60, mib_per_s=2, through=[1], per_s=1)

    assert members.replica_sets() == {1}


async def test_shard_follows_streams_and_outlasts_the_coordinator():
    members = Members()
    members.streams = {"t": 3 * SET_STREAMS}
    await members.run(20, per_s=1)

    members.streams, members.cut_off = {}, {0}
    await members.run(30, per_s=1)

    assert members.replica_sets() == {4}


async def test_report_has_a_bounded_number_of_tenants_and_an_idle_member_sends_few():
    members = Members()
    await members.run(20, per_s=1)
    assert len(members.reports) == 4 * (COUNT - 1)

    for number in range(2 * TENANTS_MAX):
        members.exchanges[-1].load.note_accepted(str(number), MIB + number, 1)
    await members.run(1, per_s=1)

    assert min(map(int, members.reports[-1].demand)) == TENANTS_MAX
