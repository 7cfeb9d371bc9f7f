"""Range aggregations shared by queries with one evaluation time; each is read once.

For example, a recording rule counts errors and an alerting rule compares the same
count with a threshold.
"""

from dataclasses import replace

from loki_py.logql.ast import RangeAggregation
from loki_py.logql.plan import MetricPlan, RangeResult

RANGES_MAX = 100
"""Maximum number of ranges cached for one evaluation time."""


class SharedRanges:
    """The ranges of one tenant's queries at one time. Used on one event loop."""

    def __init__(self) -> None:
        self._known: dict[RangeAggregation, RangeResult] = {}

    def with_known(self, plan: MetricPlan) -> MetricPlan:
        """Return the plan with the results of the ranges that are cached."""
        known = self._known
        ranges = enumerate(plan.ranges)
        return replace(plan, known={i: known[r] for i, r in ranges if r in known})

    def remember(self, plan: MetricPlan) -> MetricPlan:
        """Cache the ranges of a plan that was run; return it with their results."""
        for position, each in enumerate(plan.ranges):
            if each not in self._known and len(self._known) < RANGES_MAX:
                self._known[each] = plan.result_of(position)
        return self.with_known(plan)
