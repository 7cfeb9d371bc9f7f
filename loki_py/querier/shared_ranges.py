"""Range aggregations shared by queries with one evaluation time; each is read once.

For example, a recording rule counts errors and an alerting rule compares the same
count with a threshold.
"""

from dataclasses import replace

from loki_py.logql.ast import RangeAggregation
from loki_py.logql.plan import MetricPlan, RangeResult

RANGES_MAX = 100
"""Maximum number of range aggregations cached for one evaluation time."""


class SharedRanges:
    """A cache of one tenant's range aggregations for one evaluation time.

    Used on one event loop.
    """

    def __init__(self) -> None:
        self._known: dict[RangeAggregation, RangeResult] = {}

    def with_known(self, plan: MetricPlan) -> MetricPlan:
        """Return the plan with the cached results of its range aggregations."""
        known = self._known
        ranges = enumerate(plan.ranges)
        return replace(plan, known={i: known[r] for i, r in ranges if r in known})

    def remember(self, plan: MetricPlan) -> MetricPlan:
        """Cache an executed plan's range aggregations; return `with_known(plan)`."""
        for position, each in enumerate(plan.ranges):
            if each not in self._known and len(self._known) < RANGES_MAX:
                self._known[each] = plan.result_of(position)
        return self.with_known(plan)
