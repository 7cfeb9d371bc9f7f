"""Report this process's load to the *coordinator*, and get the cluster's totals back.

The coordinator is the longest-running ingester that responds. If none does, a process
uses its own board. Pushes never wait for an exchange.

A board divides only as much of a global rate as its reporters are of all distributors.
So the shares add up to the limit even if distributors use different boards, and one
that is alone gets an equal share.

Owns one task. Used on one event loop.
"""

import asyncio
import heapq
import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

import msgspec
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.tasks import TaskService
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.loads.balance import Balancer
from loki_py.cluster.loads.state import AutomaticShards, OwnLoad
from loki_py.cluster.protocols import RateShare
from loki_py.config.limits import Limits, Overrides
from loki_py.errors import LokiError
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.lookup import ReplicaTable
from loki_py.wire.messages import LoadReport, LoadTotals, encode_message

TICK_S = 1.0
UNCHANGED_NS = 5 * NS_PER_S
"""A report is sent every TICK_S, but the same report again only after this long."""

CALL_S_MAX = 2.0
CANDIDATES_MAX = 2
"""How many ingesters are tried as the coordinator."""

TENANTS_MAX = 1_000
"""How many tenants a report lists for each kind of load; it has the largest."""

DEMAND_SHARE_MIN = 0.1
"""Demand is reported from this part of a distributor's equal share of the limit on."""

ACCEPTED_BYTES_MIN = 1 << 10
STREAMS_MIN = 1_000
"""Smaller rates and numbers of streams are not reported."""

SILENT_NS = UNCHANGED_NS + 2 * NS_PER_S
"""No shard moves while an ingester has not reported for this long; it may be down."""

MOVABLE_STREAMS_SHARE = 0.9
"""A tenant with this much of its stream limit stays. New ingesters would not know which
of its streams came first."""

_log = logger_of("ring")


@dataclass(kw_only=True)
class LoadExchange(TaskService):
    """Updates `load` and `shards`; a `dispatch.Calls` for other processes.

    Attributes:
        process: identifies this process.
        ingester_id: the id of its ingester; empty without one.
        refill: called with a tenant, its limits and the monotonic time before its share
            changes, so that the old share counts for the time until then.
        ring: returns the ingesters that accept pushes.
        shard_of: returns a tenant's current shard in that ring.
        call: sends a report to an ingester, with a deadline in seconds.
        active_streams: counts those of our ingester, for tenants with at least so many.
    """

    is_essential = False  # the last shares and shards stay in use

    process: str
    ingester_id: str
    is_distributor: bool
    replication_factor: int
    load: OwnLoad
    shards: AutomaticShards
    refill: Callable[[str, Limits, int], object]
    ring: Callable[[], ReplicaTable]
    shard_of: Callable[[ReplicaTable, str], ReplicaTable]
    call: Callable[[InstanceDesc, LoadReport, float], Awaitable[LoadTotals]]
    active_streams: Callable[[int], Mapping[str, int]]
    overrides: Overrides
    clock: Clock
    registry: CollectorRegistry

    def __post_init__(self) -> None:
        self._board = self.shards.board
        self._balancer = Balancer(
            self.shard_of, self._may_move, self.load.accepted.half_life_s
        )
        self._coordinator_id = ""  # empty while none responds
        self._sent: LoadReport | None = None
        self._sent_ns = 0
        gauge = Metrics(self.registry, "loki_py_").gauge
        self._sizes = gauge(
            "tenant_shard_size",
            "Ingesters in a tenant's automatic shard, if more than one replica set.",
            "tenant",
        )
        self._coordinated = gauge(
            "coordinated_distributors", "Distributors that share rates by demand."
        )
        coordinates = gauge("coordinator", "1 if this process is the coordinator.")
        coordinates.set_function(lambda: self._is_coordinator)

    def methods(self) -> Mapping[str, Callable[..., Awaitable[bytes]]]:
        return {"Loads": self._serve}

    def close(self) -> None:
        """Do nothing: there are no threads."""

    async def update(self) -> None:
        """Exchange our report for new shares and shards, if that is due."""
        now_ns = self.clock.monotonic_ns()
        if self._is_coordinator:
            self._rebalance(now_ns)
        report = self._report(now_ns)
        if report == self._sent and now_ns - self._sent_ns < UNCHANGED_NS:
            return
        self._sent, self._sent_ns = report, now_ns
        totals = await self._totals_for(report)
        divided = min(totals.distributors_count * self.load.equal_share(), 1)
        now_ns, limits_of = self.clock.monotonic_ns(), self.overrides.limits_of
        for tenant in {**self.load.shares, **totals.demand}:
            self.refill(tenant, limits_of(tenant), now_ns)
        self.load.shares = {}
        for tenant, total in totals.demand.items():
            share = report.demand[tenant] / total
            limit = limits_of(tenant).ingestion_rate_bytes * divided
            self.load.shares[tenant] = RateShare(
                share * divided, share if total > limit else 1
            )
        self._coordinated.set(totals.distributors_count)
        self._sizes.clear()
        for tenant, count in totals.replica_sets.items():
            size = min(count * self.replication_factor, len(self.ring().instances))
            self._sizes.labels(tenant).set(size)

    @property
    def _is_coordinator(self) -> bool:
        return self._coordinator_id == self.ingester_id != ""

    async def _run(self) -> None:
        while True:
            await self.update()
            await asyncio.sleep(TICK_S)

    def _may_move(self, tenant: str) -> bool:
        limits = self.overrides.limits_of(tenant)
        streams_max = MOVABLE_STREAMS_SHARE * limits.streams_global_max or math.inf
        is_full = self._board.streams_of(tenant) >= streams_max
        return limits.shard_size == "auto" and not is_full

    def _rebalance(self, now_ns: int) -> None:
        ring, rates = self.ring(), self._board.accepted
        reporting = self._board.processes_since(now_ns - SILENT_NS)
        if any(each.process_id not in reporting for each in ring.instances):
            return
        for tenant in self._balancer.rebalance(
            ring, rates, self.shards.tokens, now_ns=now_ns
        ):
            names = (each.instance_id for each in self.shard_of(ring, tenant).instances)
            _log.info("shard moves", tenant=tenant, ingesters=",".join(names))

    async def _serve(self, report: LoadReport, _: memoryview) -> bytes:
        return encode_message(self._own_totals_for(report))

    def _own_totals_for(self, report: LoadReport) -> LoadTotals:
        before = dict(self._board.replica_sets)
        totals = self._board.exchange(report, now_ns=self.clock.monotonic_ns())
        self.shards.tokens = report.tokens | self.shards.tokens
        for tenant in dict(before.items() ^ totals.replica_sets.items()):
            count = self.shards.replica_sets_of(tenant)
            event = "shard grows" if count > before.get(tenant, 1) else "shard shrinks"
            _log.info(event, tenant=tenant, replica_sets=count)
        totals.tokens = self.shards.tokens
        return totals

    async def _totals_for(self, report: LoadReport) -> LoadTotals:
        candidates = self.ring().instances
        for instance in sorted(candidates, key=lambda i: i.started_ns)[:CANDIDATES_MAX]:
            if instance.instance_id == self.ingester_id:
                self._note_coordinator(self.ingester_id)
                return self._own_totals_for(report)
            with suppress(LokiError):
                totals = await self._totals_from(instance, report)
                self._note_coordinator(instance.instance_id)
                return totals
        self._note_coordinator("")
        return self._own_totals_for(report)

    async def _totals_from(
        self, instance: InstanceDesc, report: LoadReport
    ) -> LoadTotals:
        if instance.instance_id != self._coordinator_id:
            # It may have hung while another coordinator changed shards.
            report = msgspec.structs.replace(
                report,
                replica_sets=self._board.replica_sets,
                tokens=self.shards.tokens,
            )
        totals = await self.call(instance, report, CALL_S_MAX)
        self._board.adopt(totals, now_ns=self.clock.monotonic_ns())
        self.shards.tokens = totals.tokens
        return totals

    def _note_coordinator(self, instance_id: str) -> None:
        if instance_id != self._coordinator_id:
            self._coordinator_id = instance_id
            _log.info("coordinator changes", coordinator=instance_id or "none")

    def _report(self, now_ns: int) -> LoadReport:
        demand = self.load.demand.advance(now_ns)
        accepted = self.load.accepted.advance(now_ns)
        of_limit = {
            tenant: rate / max(self.overrides.limits_of(tenant).ingestion_rate_bytes, 1)
            for tenant, rate in demand.items()
        }
        demanding = _largest(of_limit, DEMAND_SHARE_MIN * self.load.equal_share())
        streams = self.active_streams(STREAMS_MIN)
        largest = _largest(accepted, ACCEPTED_BYTES_MIN)
        costs = self.load.call_costs.advance(now_ns)
        return LoadReport(
            self.process,
            self.is_distributor,
            {tenant: int(demand[tenant]) + 1 for tenant in demanding},
            {tenant: int(accepted[tenant]) for tenant in largest},
            {tenant: streams[tenant] for tenant in _largest(streams, STREAMS_MIN)},
            {tenant: int(costs[tenant]) for tenant in largest if tenant in costs},
        )


def _largest(values: Mapping[str, float], value_min: float) -> list[str]:
    tenants = [tenant for tenant, value in values.items() if value >= value_min]
    return heapq.nlargest(TENANTS_MAX, tenants, key=values.__getitem__)
