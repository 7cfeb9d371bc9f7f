"""Query plans: the scans of a query, and the evaluators that compute its result.

This module does no I/O. The executor reads the fragments of every leaf's scan
(optionally on threads), maps each batch to a partial result, adds the partial results
in scan order, and calls `finish`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import QueryInvalid
from loki_py.logql import ast
from loki_py.logql.exec.empty_labels import long_sum_without_empty
from loki_py.logql.exec.entry_ids import Page
from loki_py.logql.exec.grid import Grid, instant_grid, range_grid
from loki_py.logql.exec.log_leaf import CompiledLog, LogEvaluator, compiled_log
from loki_py.logql.exec.range_leaf import RangeEvaluator
from loki_py.logql.exec.range_plan import (
    CompiledRange,
    compiled_range,
    ranges_of,
    scan_of,
    windows_of,
    with_pushed_groupings,
)
from loki_py.logql.exec.table import SlicedTable
from loki_py.logql.exec.tree import data_of, result_range_of
from loki_py.logql.parser import PARSED_CACHED_MAX
from loki_py.logql.shapes.query import LeafShapes
from loki_py.logql.stages.search import with_search
from loki_py.model.results import Result
from loki_py.scan.evaluators import EarlyStop, Evaluator
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import ReadStats, Scan

LIMIT_DEFAULT = 100
SERIES_MAX_DEFAULT = 500

INSTANT_LOG_QUERY = (
    "log queries are not supported as an instant query type, please change your "
    "query to a range query type"
)


@dataclass(frozen=True, slots=True)
class Leaf[E]:
    """One scan, and the evaluator of its entries."""

    scan: Scan
    evaluator: E


@dataclass(frozen=True, slots=True)
class LogPlan:
    """The plan of a log query: one leaf, which may stop early."""

    leaf: Leaf[LogEvaluator]
    page: Page | None = None

    @property
    def leaves(self) -> tuple[Leaf[LogEvaluator]]:
        return (self.leaf,)

    @property
    def early_stop(self) -> EarlyStop:
        return self.leaf.evaluator

    def finish(self) -> Result:
        """Return the result. Raises: QueryInvalid, LimitExceeded."""
        evaluator = self.leaf.evaluator
        return Result(evaluator.finish(self.page), evaluator.rows_matched)


class RangeResult(NamedTuple):
    """The series of one range aggregation, and how many entries they count."""

    table: SlicedTable
    rows_matched: int


@dataclass(frozen=True, slots=True)
class MetricPlan:
    """The plan of a metric query: a leaf for each distinct range aggregation.

    Attributes:
        ranges, names: the aggregation of each leaf, and a text that identifies it.
        result: computes the expression from the table of each leaf.
        known: the results of leaves that need not be scanned, keyed by leaf index.
    """

    ranges: Sequence[ast.RangeAggregation]
    names: Sequence[str]
    leaves: tuple[Leaf[RangeEvaluator], ...]
    result: Callable[[list[SlicedTable]], Result]
    known: Mapping[int, RangeResult] = field(default_factory=dict)

    @property
    def early_stop(self) -> None:
        return None

    def result_of(self, position: int) -> RangeResult:
        """Return the result of a leaf that is known or was scanned."""
        if position in self.known:
            return self.known[position]
        evaluator = self.leaves[position].evaluator
        return RangeResult(evaluator.finish(), evaluator.rows_matched)

    def finish(self) -> Result:
        """Return the result. Raises: QueryInvalid, LimitExceeded."""
        results = [*map(self.result_of, range(len(self.leaves)))]
        rows_matched = sum(each.rows_matched for each in results)
        result = self.result([each.table for each in results])
        return replace(result, rows_matched=rows_matched)


type Plan = LogPlan | MetricPlan
"""A query that is ready to be run once. A constant expression has no leaves."""


class _CompiledMetric(NamedTuple):
    """What a metric query needs, whatever its times; for any number of queries.

    Attributes:
        result: the leaf whose series are those of the result, if there is one.
    """

    expr: ast.MetricExpr
    ranges: Sequence[ast.RangeAggregation]
    names: Sequence[str]
    leaves: Sequence[CompiledRange]
    result: int | None


_compiled = Lru[tuple[ast.Expr, CompiledLog | _CompiledMetric]](PARSED_CACHED_MAX)
"""By the identity of a tree, which each value therefore keeps alive."""


def _compiled_of(
    expr: ast.Expr, *, instant: bool, is_repeated: bool
) -> CompiledLog | _CompiledMetric:
    key = id(expr), instant
    if found := _compiled.get(key):
        return found[1]
    compiled: CompiledLog | _CompiledMetric
    if isinstance(expr, ast.LogQuery):
        compiled = compiled_log(expr)
    else:
        grouped = with_pushed_groupings(expr)
        if instant:
            grouped = ast.rewritten(grouped, long_sum_without_empty)
        ranges, result = ranges_of(grouped), result_range_of(grouped)
        compiled = _CompiledMetric(
            grouped,
            ranges,
            names=[*map(repr, ranges)],
            leaves=[*map(compiled_range, ranges)],
            result=ranges.index(result) if result else None,
        )
    if is_repeated:
        _compiled.put(key, (expr, compiled))
    return compiled


def plan_of(
    expr: ast.Expr,
    *,
    start_ns: int,
    end_ns: int,
    step_ns: int = NS_PER_S,
    limit: int = LIMIT_DEFAULT,
    forward: bool = False,
    interval_ns: int = 0,
    instant: bool = False,
    categorize: bool = False,
    series_max: int = SERIES_MAX_DEFAULT,
    truncates: bool = False,
    is_repeated: bool = False,
) -> Plan:
    """Return the plan of a query.

    Args:
        expr: the parsed query.
        start_ns, end_ns: log queries read [start_ns, end_ns), or the single nanosecond
            start_ns if the two are equal. Metric queries have points from start_ns to
            end_ns, both rounded outwards to multiples of the step. An instant query is
            evaluated at end_ns.
        step_ns: the time between points; range metric queries only.
        limit, forward, interval_ns: log queries only; of the first `limit` entries,
            only those at least `interval_ns` apart are returned.
        categorize: return stream labels, metadata and parsed labels separately; log
            queries only.
        series_max: the most series that a metric query may return; 0 for no limit.
        truncates: beyond `series_max`, return the greatest series and a warning.
        is_repeated: whether this very `expr` will be planned again.

    Raises: QueryInvalid for an instant log query.
    """
    compiled = _compiled_of(expr, instant=instant, is_repeated=is_repeated)
    if isinstance(compiled, CompiledLog):
        assert isinstance(expr, ast.LogQuery)
        if instant:
            raise QueryInvalid(INSTANT_LOG_QUERY)
        return _log_plan(
            expr,
            compiled,
            start_ns=start_ns,
            end_ns=end_ns,
            limit=limit,
            forward=forward,
            interval_ns=interval_ns,
            categorize=categorize,
        )
    grid = instant_grid(end_ns) if instant else range_grid(start_ns, end_ns, step_ns)
    return _metric_plan(
        compiled, grid, instant=instant, series_max=series_max, truncates=truncates
    )


def _log_plan(
    query: ast.LogQuery,
    compiled: CompiledLog,
    *,
    start_ns: int,
    end_ns: int,
    limit: int,
    forward: bool,
    interval_ns: int,
    categorize: bool,
) -> LogPlan:
    evaluator = LogEvaluator(
        compiled,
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
        prefilter=compiled.prefilter,
        shapes=None if evaluator.keeps_all else LeafShapes(compiled.shapes),
        rows_wanted=limit if evaluator.keeps_all else 0,
    )
    return LogPlan(Leaf(scan, evaluator))


def _metric_plan(
    compiled: _CompiledMetric,
    grid: Grid,
    *,
    instant: bool,
    series_max: int,
    truncates: bool,
) -> MetricPlan:
    ranges, leaves = compiled.ranges, []
    for number, leaf in enumerate(compiled.leaves):
        windows = windows_of(leaf.aggregation, grid)
        evaluator = RangeEvaluator(
            leaf.aggregation,
            windows,
            leaf.pipeline,
            leaf.samples,
            # If the range's series are the final result, enforce the limit early.
            series_max=series_max if number == compiled.result else 0,
            truncates=truncates,
        )
        leaves.append(Leaf(scan_of(leaf, windows, evaluator), evaluator))

    def result(tables: list[SlicedTable]) -> Result:
        warnings: list[str] = []
        data = data_of(
            compiled.expr,
            dict(zip(ranges, tables, strict=True)),
            grid=grid,
            instant=instant,
            series_max=series_max,
            warn=warnings.append if truncates else None,
        )
        return Result(data, warnings=tuple(warnings))

    return MetricPlan(ranges, compiled.names, tuple(leaves), result)


def run(plan: Plan, fragments_of: Callable[[Scan], Iterable[Fragment]]) -> Result:
    """Run a plan on the calling thread; the reference implementation for executors."""
    stats, stop = ReadStats(), plan.early_stop
    for leaf in plan.leaves:
        evaluator: Evaluator[Any] = leaf.evaluator
        fragments, columns = list(fragments_of(leaf.scan)), with_search(leaf.scan)
        newest_first = leaf.scan.newest_first
        for i, fragment in enumerate(fragments):
            if stop and stop.enough(_edge_ns(fragments[i:], newest_first=newest_first)):
                break
            evaluator.add(evaluator.map(fragment.read(columns, stats)))
    return plan.finish()


def _edge_ns(fragments: list[Fragment], *, newest_first: bool) -> int:
    if newest_first:
        return max(fragment.max_ns for fragment in fragments)
    return min(fragment.min_ns for fragment in fragments)
