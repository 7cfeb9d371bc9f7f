"""Plans: what a query reads, how batches become partial results, what they sum to.

Pure: whoever runs a plan reads the fragments of every leaf's scan (on threads, if
it likes), maps each batch, adds the partial results in scan order, and asks
for the result.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Protocol

from loki_py.errors import QueryInvalid
from loki_py.logql import ast
from loki_py.logql.exec.empty_labels import long_sum_without_empty
from loki_py.logql.exec.grid import Grid, instant_grid, range_grid
from loki_py.logql.exec.log_leaf import LogEvaluator
from loki_py.logql.exec.range_plan import (
    evaluator_of,
    ranges_of,
    rewritten,
    scan_of,
    windows_of,
    with_pushed_groupings,
)
from loki_py.logql.exec.table import SlicedTable
from loki_py.logql.exec.tree import data_of, result_range_of
from loki_py.logql.needles import needles_of
from loki_py.logql.stages.line_filter import literals_of
from loki_py.model.batch import EntryBatch
from loki_py.model.results import Data, Result
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import ReadStats, Scan

LIMIT_DEFAULT = 100
SERIES_MAX_DEFAULT = 500

INSTANT_LOG_QUERY = (
    "log queries are not supported as an instant query type, please change your "
    "query to a range query type"
)


class Evaluator(Protocol):
    """From the batches of one scan to what they come to.

    Attributes:
        rows_matched: entries added so far that survived the pipeline.
        by_line: whether it may look at lines one by one, and so be slow.
        held_bytes: about what it takes in memory.
    """

    rows_matched: int
    by_line: bool

    @property
    def held_bytes(self) -> int: ...

    def bytes_of(self, partial: Any) -> int:
        """Return about what a partial result takes in memory."""
        ...

    def map(self, batch: EntryBatch) -> Any:
        """Return the partial result of a batch; called on worker threads."""
        ...

    def add(self, partial: Any) -> None:
        """Take a partial result; one thread, in scan order.

        Raises: QueryInvalid where the query fails on what the batch holds.
        """
        ...

    def enough(self, bound_ns: int, /) -> bool:
        """Return whether fragments beyond a time cannot change the result.

        Args:
            bound_ns: if the scan is newest first, the newest time of all fragments not
                yet added; else the oldest.
        """
        ...

    def finish(self) -> Any:
        """Return what all batches come to."""
        ...


@dataclass(frozen=True, slots=True)
class Leaf:
    """One scan and what becomes of its batches.

    Where `scan.columns.line` is false and no metadata is wanted, streams and
    timestamps alone suffice.
    """

    scan: Scan
    evaluator: Evaluator


class Plan(Protocol):
    """A query, ready to be run once.

    Attributes:
        leaves: what to read; may be empty (constants).
    """

    @property
    def leaves(self) -> tuple[Leaf, ...]: ...

    def finish(self) -> Result:
        """Return the result of everything added.

        Raises: QueryInvalid, LimitExceeded.
        """
        ...


@dataclass(frozen=True, slots=True)
class LogPlan:
    """The plan of a log query: one leaf, which may stop early."""

    leaf: Leaf
    evaluator: LogEvaluator

    @property
    def leaves(self) -> tuple[Leaf, ...]:
        return (self.leaf,)

    def finish(self) -> Result:
        return Result(self.evaluator.finish(), self.evaluator.rows_matched)


@dataclass(frozen=True, slots=True)
class MetricPlan:
    """The plan of a metric query: a leaf for each distinct range aggregation."""

    leaves: tuple[Leaf, ...]
    data: Callable[[list[SlicedTable]], Data]

    def finish(self) -> Result:
        tables = [leaf.evaluator.finish() for leaf in self.leaves]
        rows_matched = sum(leaf.evaluator.rows_matched for leaf in self.leaves)
        return Result(self.data(tables), rows_matched)


def plan_of(
    expr: ast.Expr,
    *,
    start_ns: int,
    end_ns: int,
    step_ns: int = 1_000_000_000,
    limit: int = LIMIT_DEFAULT,
    forward: bool = False,
    interval_ns: int = 0,
    instant: bool = False,
    categorize: bool = False,
    series_max: int = SERIES_MAX_DEFAULT,
) -> Plan:
    """Return the plan of a query.

    Args:
        expr: the parsed query.
        start_ns, end_ns: log queries read [start_ns, end_ns), and that one
            nanosecond where the two are equal; metric queries have points from
            start_ns to end_ns, both rounded outwards to
            multiples of the step; an instant query is evaluated at end_ns.
        step_ns: between points; range metric queries only.
        limit, forward, interval_ns: log queries only; of the first `limit` entries,
            those at least the interval apart.
        categorize: keep the label categories apart; log queries only.
        series_max: series that a metric query may return; 0 is no bound.

    Raises: QueryInvalid for an instant log query.
    """
    if isinstance(expr, ast.LogQuery):
        if instant:
            raise QueryInvalid(INSTANT_LOG_QUERY)
        return _log_plan(
            expr,
            start_ns=start_ns,
            end_ns=end_ns,
            limit=limit,
            forward=forward,
            interval_ns=interval_ns,
            categorize=categorize,
        )
    grid = instant_grid(end_ns) if instant else range_grid(start_ns, end_ns, step_ns)
    return _metric_plan(expr, grid, instant=instant, series_max=series_max)


def _log_plan(
    query: ast.LogQuery,
    *,
    start_ns: int,
    end_ns: int,
    limit: int,
    forward: bool,
    interval_ns: int,
    categorize: bool,
) -> LogPlan:
    evaluator = LogEvaluator(
        query,
        limit=limit,
        forward=forward,
        interval_ns=interval_ns,
        categorize=categorize,
    )
    scan = Scan(
        matchers=query.matchers,
        start_ns=start_ns,
        end_ns=max(end_ns, start_ns + 1),
        columns=evaluator.columns,
        newest_first=not forward,
        literals=literals_of(query.stages),
        needles=needles_of(query.stages),
        rows_wanted=limit if evaluator.keeps_all else 0,
    )
    return LogPlan(Leaf(scan, evaluator), evaluator)


def _metric_plan(
    expr: ast.MetricExpr, grid: Grid, *, instant: bool, series_max: int
) -> MetricPlan:
    grouped = with_pushed_groupings(expr)
    if instant:
        grouped = rewritten(grouped, long_sum_without_empty)
    ranges = ranges_of(grouped)
    leaves = []
    for aggregation in ranges:
        windows = windows_of(aggregation, grid)
        # If the range's series are the result's, too many end the query at once.
        is_result = aggregation == result_range_of(grouped)
        evaluator = evaluator_of(
            aggregation, windows, series_max=series_max if is_result else 0
        )
        leaves.append(Leaf(scan_of(aggregation, windows, evaluator), evaluator))

    def data(tables: list[SlicedTable]) -> Data:
        return data_of(
            grouped,
            dict(zip(ranges, tables, strict=True)),
            grid=grid,
            instant=instant,
            series_max=series_max,
        )

    return MetricPlan(tuple(leaves), data)


def run(plan: Plan, fragments_of: Callable[[Scan], Iterable[Fragment]]) -> Result:
    """Run a plan on the calling thread; the reference for executors."""
    stats = ReadStats()
    for leaf in plan.leaves:
        fragments = list(fragments_of(leaf.scan))
        for i, fragment in enumerate(fragments):
            if leaf.evaluator.enough(
                _edge_ns(fragments[i:], newest_first=leaf.scan.newest_first)
            ):
                break
            batch = fragment.read(leaf.scan.columns, stats)
            leaf.evaluator.add(leaf.evaluator.map(batch))
    return plan.finish()


def _edge_ns(fragments: list[Fragment], *, newest_first: bool) -> int:
    if newest_first:
        return max(fragment.max_ns for fragment in fragments)
    return min(fragment.min_ns for fragment in fragments)
