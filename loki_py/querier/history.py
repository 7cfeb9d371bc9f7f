"""Remember the costliest finished queries and each tenant's total, and log some.

Used on one event loop. With workers, only the main process has a history.
"""

from heapq import nlargest
from itertools import chain

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import HOUR_NS, NS_PER_MS, NS_PER_S
from loki_py.model.query_records import QueryGroup, QueryRecord, QueryScope, costliest
from loki_py.model.tallies import INTERVAL_NS, Tallies
from loki_py.querier.sources.federation import SEPARATOR

RECENT_NS = HOUR_NS

GROUPS_MAX = 250
"""How many groups of one interval are certainly kept: those that ran longest."""

LOGGED_PER_S_MAX = 100

_LEVEL_OF_OUTCOME = {"failed": "error", "refused": "info", "abandoned": "info"}

_log = logger_of("query")


class QueryHistory:
    """The finished queries of a process.

    Args:
        slow_ns: `frontend.log_queries_longer_than`.

    Attributes:
        costs: the count, running time and bytes of each tenant's queries.
    """

    def __init__(self, clock: Clock, slow_ns: int) -> None:
        self._clock, self._slow_ns = clock, slow_ns
        self._intervals: dict[int, dict[object, QueryGroup]] = {}
        self._second = self._logged_count = self._unlogged_count = 0
        self.costs = Tallies(clock.now_ns())

    def note(self, record: QueryRecord) -> None:
        group, now_ns = QueryGroup.of(record), self._clock.now_ns()
        tenants = record.tenant.split(SEPARATOR)
        # The bytes of several tenants would tell each how much the others have.
        read_bytes = group.read_bytes if len(tenants) == 1 else 0
        for tenant in tenants:
            self.costs.add(tenant, (1, group.ran_ns, read_bytes), now_ns=now_ns)
        self._remember(group, now_ns)
        duration_ns = record.waited_ns + record.ran_ns
        is_slow = self._slow_ns and duration_ns > self._slow_ns and not record.is_tail
        if (is_slow or record.outcome != "ok") and self._may_log():
            _log_record(record, self._unlogged_count)
            self._unlogged_count = 0

    def costliest(self, scope: QueryScope, count: int) -> list[QueryGroup]:
        """Return the recent texts that have run longest in total."""
        self._forget(self._clock.now_ns())
        groups = chain.from_iterable(each.values() for each in self._intervals.values())
        return costliest((each for each in groups if scope.has(each.last)), count)

    def _remember(self, group: QueryGroup, now_ns: int) -> None:
        if (number := now_ns // INTERVAL_NS) not in self._intervals:
            self._forget(now_ns)
        groups = self._intervals.setdefault(number, {})
        key = group.key, group.last.owner
        groups[key] = groups[key].plus(group) if key in groups else group
        if len(groups) > 2 * GROUPS_MAX:
            kept = nlargest(GROUPS_MAX, groups.items(), key=lambda pair: pair[1].ran_ns)
            self._intervals[number] = dict(kept)

    def _forget(self, now_ns: int) -> None:
        recent = range((now_ns - RECENT_NS) // INTERVAL_NS, now_ns // INTERVAL_NS + 1)
        self._intervals = {
            n: each for n, each in self._intervals.items() if n in recent
        }

    def _may_log(self) -> bool:
        if (second := self._clock.monotonic_ns() // NS_PER_S) != self._second:
            self._second, self._logged_count = second, 0
        self._logged_count += 1
        self._unlogged_count += self._logged_count > LOGGED_PER_S_MAX
        return self._logged_count <= LOGGED_PER_S_MAX


def _log_record(record: QueryRecord, unlogged_count: int) -> None:
    optional = {
        "caller": record.caller,
        "address": record.address,
        "grafana_user": record.grafana_user,
        "dashboard": record.dashboard,
        "tags": record.tags,
        "start": record.end_ns and print_time(record.start_ns),
        "end": record.end_ns and print_time(record.end_ns),
        "error": record.error,
        "unlogged_before": unlogged_count,
    }
    getattr(_log, _LEVEL_OF_OUTCOME.get(record.outcome, "warning"))(
        "slow query" if record.outcome == "ok" else "query did not finish",
        id=record.id,
        tenant=record.tenant,
        route=record.route,
        outcome=record.outcome,
        waited_ms=record.waited_ns // NS_PER_MS,
        ran_ms=record.ran_ns // NS_PER_MS,
        read_bytes=record.read_bytes,
        memory_bytes=record.memory_bytes,
        query_hash=record.hash,
        query=record.query,
        **{name: value for name, value in optional.items() if value},
    )
