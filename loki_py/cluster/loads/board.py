"""Add up the load reports of processes, and size the shards of tenants.

A shard has a power of two of replica sets. It grows soon and shrinks late. Each change
moves streams, which then have two chunks.

Nothing is stored: the next reports restore the totals. Pure.
"""

import math
from collections import Counter
from collections.abc import Mapping

from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.wire.messages import LoadReport, LoadTotals

SET_RATE_BYTES_MAX, SET_STREAMS = 8 << 20, 10_000
"""How many bytes per second, and active streams, of a tenant fill one replica set."""

SET_RATE_BYTES, SMALL_RATE_BYTES = 2 << 20, 256 << 10
"""If its pushes are large, a tenant gets a replica set for each SET_RATE_BYTES, and at
least two from SMALL_RATE_BYTES on. That evens out the ingesters."""

CALL_BYTES = 16 << 10
"""A call costs an ingester about as much as storing this many bytes.

A push with several streams makes calls to every replica set. So dividing a push that is
smaller than this relieves no ingester, and adds work for others.
"""

GROW_NS = 10 * NS_PER_S
"""A shard must be too small for this long to grow, so a short burst does not count."""

SHRINK_NS = 5 * MINUTE_NS
"""A shard shrinks when a smaller one has had room for twice the load for this long."""

REPORT_NS = 12 * NS_PER_S
"""How long a report counts if its process sends no other."""


class LoadBoard:
    """The latest report of each process, and their totals by tenant.

    Attributes:
        replica_sets: the tenants whose shard has several replica sets, and how many.
        accepted: each tenant's bytes per second.
    """

    def __init__(self, replication_factor: int) -> None:
        self.replica_sets: dict[str, int] = {}
        self._needed_ns: dict[str, int] = {}  # when each of these was last needed
        self._too_small_ns: dict[str, int] = {}  # since when a shard is too small
        self._factor = replication_factor
        self._reports: dict[str, tuple[LoadReport, int]] = {}  # oldest first
        self._distributors_count = 0
        self._demand: Counter[str] = Counter()
        self.accepted: Counter[str] = Counter()
        self._streams: Counter[str] = Counter()
        self._call_costs: Counter[str] = Counter()

    def exchange(self, report: LoadReport, *, now_ns: int) -> LoadTotals:
        """Replace a process's report; return the totals that concern it."""
        for process, (old, received_ns) in [*self._reports.items()]:
            if process == report.process or now_ns - received_ns > REPORT_NS:
                del self._reports[process]
                self._add(old, -1)
        self._reports[report.process] = report, now_ns
        self._add(report, 1)
        for tenant, count in report.replica_sets.items():
            if count > self.replica_sets.get(tenant, 1):
                self.replica_sets[tenant], self._needed_ns[tenant] = count, now_ns
        watched = {**self.replica_sets, **self._too_small_ns}
        for tenant in {**report.accepted, **report.streams, **watched}:
            self._resize(tenant, now_ns)
        demand = {tenant: self._demand[tenant] for tenant in report.demand}
        return LoadTotals(self._distributors_count, demand, dict(self.replica_sets))

    def adopt(self, totals: LoadTotals, *, now_ns: int) -> None:
        """Take over another board's shard sizes, so that they outlast its process."""
        self.replica_sets = dict(totals.replica_sets)
        self._needed_ns = dict.fromkeys(totals.replica_sets, now_ns)

    def streams_of(self, tenant: str) -> float:
        """Return a tenant's active streams; 0 if it has too few to be reported."""
        return self._streams[tenant] / self._factor

    def processes_since(self, start_ns: int) -> set[str]:
        """Return the processes that have reported since then."""
        return {name for name, (_, at_ns) in self._reports.items() if at_ns >= start_ns}

    def _add(self, report: LoadReport, sign: int) -> None:
        self._distributors_count += sign * report.is_distributor
        _add_to(self._demand, report.demand, sign)
        _add_to(self.accepted, report.accepted, sign)
        _add_to(self._streams, report.streams, sign)
        _add_to(self._call_costs, report.call_costs, sign)

    def _resize(self, tenant: str, now_ns: int) -> None:
        rate_bytes, costs = self.accepted[tenant], self._call_costs[tenant]
        streams = self.streams_of(tenant)
        count = self.replica_sets.get(tenant, 1)
        needed_count = replica_sets_for(rate_bytes, streams, costs)
        since_ns = self._too_small_ns.pop(tenant, now_ns)
        roomy_count = replica_sets_for(2 * rate_bytes, 2 * streams, costs)
        if needed_count > count and now_ns - since_ns >= GROW_NS:
            count = needed_count
        elif needed_count > count:
            self._too_small_ns[tenant] = since_ns
        elif roomy_count < count:
            if now_ns - self._needed_ns[tenant] <= SHRINK_NS:
                return
            count = roomy_count
        self.replica_sets[tenant], self._needed_ns[tenant] = count, now_ns
        if count == 1:
            del self.replica_sets[tenant], self._needed_ns[tenant]


def _add_to(totals: Counter[str], values: Mapping[str, int], sign: int) -> None:
    for tenant, value in values.items():
        totals[tenant] += sign * value
        if not totals[tenant]:
            del totals[tenant]


def replica_sets_for(rate_bytes: float, streams_count: float, call_costs: int) -> int:
    """Return the power of two of replica sets that a tenant's load needs."""
    even = max(rate_bytes / SET_RATE_BYTES, 2 if rate_bytes > SMALL_RATE_BYTES else 1)
    even = min(even, rate_bytes / max(call_costs, 1))
    count = max(rate_bytes / SET_RATE_BYTES_MAX, streams_count / SET_STREAMS, even, 1)
    return 1 << (math.ceil(count) - 1).bit_length()
