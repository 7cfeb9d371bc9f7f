"""Ranges that several queries need at one time: each is read once.

For example, a recording rule counts errors and an alerting rule compares the same
count with a threshold.
"""

from dataclasses import dataclass, replace
from typing import Any

from loki_py.logql.ast import MetricExpr, RangeAggregation
from loki_py.logql.exec.range_plan import ranges_of, with_pushed_groupings
from loki_py.logql.exec.table import SlicedTable
from loki_py.logql.plan import Leaf, MetricPlan

RANGES_MAX = 100
"""Ranges that are cached for one evaluation time."""


@dataclass(slots=True)
class KnownRange:
    """Takes the place of an evaluator whose result is known."""

    table: SlicedTable
    rows_matched: int
    by_line: bool = False
    held_bytes: int = 0

    def add(self, *_: Any, **__: Any) -> Any:
        raise AssertionError("nothing is read for a result that is known")

    map = bytes_of = enough = add

    def finish(self) -> SlicedTable:
        return self.table


class SharedRanges:
    """The ranges of one tenant's queries at one time. Used on one event loop."""

    def __init__(self) -> None:
        self._known: dict[RangeAggregation, KnownRange] = {}

    def put_in(self, plan: MetricPlan, expr: MetricExpr) -> MetricPlan:
        """Return a plan in which the ranges that are known need not be read."""
        names = ranges_of(with_pushed_groupings(expr))
        leaves = [
            Leaf(leaf.scan, self._known.get(name, leaf.evaluator))
            for name, leaf in zip(names, plan.leaves, strict=True)
        ]
        return replace(plan, leaves=tuple(leaves))

    def remember(self, plan: MetricPlan, expr: MetricExpr) -> MetricPlan:
        """Cache the ranges of a plan that was run; return it with their results."""
        names = ranges_of(with_pushed_groupings(expr))
        for name, leaf in zip(names, plan.leaves, strict=True):
            if name not in self._known and len(self._known) < RANGES_MAX:
                evaluator = leaf.evaluator
                self._known[name] = KnownRange(
                    evaluator.finish(), evaluator.rows_matched
                )
        return self.put_in(plan, expr)
