"""Add up the load reports of processes, and size the shards of tenants.

A shard has a power of two of replica sets. It grows as soon as the load needs that. It
shrinks late, because each change moves streams, which then have two chunks.

Nothing is stored: the next reports restore the totals. Pure.
"""

import math
from collections import Counter
from collections.abc import Mapping

from loki_py.config.units import MINUTE_NS, NS_PER_S
from loki_py.wire.messages import LoadReport, LoadTotals

SET_RATE_BYTES, SET_STREAMS = 2 << 20, 10_000
"""How many bytes per second, and active streams, of a tenant fill one replica set."""

SMALL_RATE_BYTES = 256 << 10
"""A tenant with a higher rate has at least two replica sets.

Each set adds calls to a push. The second one does the most to even out the ingesters.
"""

SHRINK_NS = 15 * MINUTE_NS
"""A shard shrinks when a smaller one has had room for twice the load for this long."""

REPORT_NS = 12 * NS_PER_S
"""How long a report counts if its process sends no other."""


class LoadBoard:
    """The latest report of each process, and their totals by tenant.

    Attributes:
        replica_sets: the tenants whose shard has several replica sets, and how many.
    """

    def __init__(self, replication_factor: int) -> None:
        self.replica_sets: dict[str, int] = {}
        self._needed_ns: dict[str, int] = {}  # when each of these was last needed
        self._factor = replication_factor
        self._reports: dict[str, tuple[LoadReport, int]] = {}  # oldest first
        self._distributors_count = 0
        self._demand: Counter[str] = Counter()
        self._accepted: Counter[str] = Counter()
        self._streams: Counter[str] = Counter()

    def exchange(self, report: LoadReport, *, now_ns: int) -> LoadTotals:
        """Replace a process's report; return the totals that concern it."""
        for process, (old, received_ns) in [*self._reports.items()]:
            if process == report.process or now_ns - received_ns > REPORT_NS:
                del self._reports[process]
                self._add(old, -1)
        self._reports[report.process] = report, now_ns
        self._add(report, 1)
        for tenant in {**report.accepted, **report.streams, **self.replica_sets}:
            self._resize(tenant, now_ns)
        demand = {tenant: self._demand[tenant] for tenant in report.demand}
        return LoadTotals(self._distributors_count, demand, dict(self.replica_sets))

    def adopt(self, totals: LoadTotals, *, now_ns: int) -> None:
        """Take over another board's shard sizes, so that they outlast its process."""
        self.replica_sets = dict(totals.replica_sets)
        self._needed_ns = dict.fromkeys(totals.replica_sets, now_ns)

    def _add(self, report: LoadReport, sign: int) -> None:
        self._distributors_count += sign * report.is_distributor
        _add_to(self._demand, report.demand, sign)
        _add_to(self._accepted, report.accepted, sign)
        _add_to(self._streams, report.streams, sign)

    def _resize(self, tenant: str, now_ns: int) -> None:
        rate_bytes = self._accepted[tenant]
        streams = self._streams[tenant] / self._factor
        count = self.replica_sets.get(tenant, 1)
        roomy_count = replica_sets_for(2 * rate_bytes, 2 * streams)
        if roomy_count >= count:
            count = max(count, replica_sets_for(rate_bytes, streams))
        elif now_ns - self._needed_ns[tenant] > SHRINK_NS:
            count = roomy_count
        else:
            return
        self.replica_sets[tenant], self._needed_ns[tenant] = count, now_ns
        if count == 1:
            del self.replica_sets[tenant], self._needed_ns[tenant]


def _add_to(totals: Counter[str], values: Mapping[str, int], sign: int) -> None:
    for tenant, value in values.items():
        totals[tenant] += sign * value
        if not totals[tenant]:
            del totals[tenant]


def replica_sets_for(rate_bytes: float, streams_count: float) -> int:
    """Return the power of two of replica sets that a tenant's load needs."""
    count_min = 2 if rate_bytes > SMALL_RATE_BYTES else 1
    count = max(rate_bytes / SET_RATE_BYTES, streams_count / SET_STREAMS, count_min)
    return 1 << (math.ceil(count) - 1).bit_length()
