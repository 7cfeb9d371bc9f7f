"""Plan a range aggregation: push groupings down, and build its scan and evaluator."""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from loki_py.logql import ast
from loki_py.logql.ast import Grouping, RangeFunction, VectorFunction
from loki_py.logql.exec.aggregate import ONE_GROUP, SORTS, TOPS
from loki_py.logql.exec.empty_labels import average_without_empty
from loki_py.logql.exec.frame import ERROR
from loki_py.logql.exec.grid import Grid, Windows
from loki_py.logql.exec.range_leaf import (
    ProjectedRange,
    RangeEvaluator,
    Samples,
    entries,
    line_bytes,
    value_hashes,
)
from loki_py.logql.prefilter import prefilter_of
from loki_py.logql.shapes.query import CompiledShapes, LeafShapes
from loki_py.logql.stages.pipeline import Pipeline, hints_of
from loki_py.logql.stages.stage import Wants, common
from loki_py.logql.stages.unwrap import unwrapped
from loki_py.scan.prefilter import Prefilter
from loki_py.scan.spec import Scan

_SUMMABLE = {
    RangeFunction.COUNT_OVER_TIME,
    RangeFunction.RATE,
    RangeFunction.BYTES_OVER_TIME,
    RangeFunction.BYTES_RATE,
    RangeFunction.SUM_OVER_TIME,
}
_OF_BYTES = {RangeFunction.BYTES_OVER_TIME, RangeFunction.BYTES_RATE}
_IDEMPOTENT = {
    VectorFunction.MAX: RangeFunction.MAX_OVER_TIME,
    VectorFunction.MIN: RangeFunction.MIN_OVER_TIME,
}
"""For `max` and `min`, the range function whose series may be merged beforehand.

The maximum of the series' maxima is the maximum of all their samples.
"""


class _Use(NamedTuple):
    """The labels that a query reads from a range aggregation's series; None for all.

    See `ProjectedRange` for the fields.
    """

    shown: Grouping | None
    merges: bool = False


def with_pushed_groupings(expr: ast.MetricExpr) -> ast.MetricExpr:
    """Return an equivalent expression whose ranges are grouped as early as possible.

    `sum by (a) (rate(…))` sums counts, so counting by `a` directly gives the same
    result with far fewer series; the same holds for `max` of `max_over_time`. If series
    must stay separate, as in `avg by (a) (avg_over_time(…))`, only label `a` is built.
    """
    expr = ast.rewritten(ast.rewritten(expr, average_without_empty), _with_pushed_sum)
    uses: dict[ast.MetricExpr, set[_Use]] = {}
    for aggregation, use in _uses_in(expr, None):
        uses.setdefault(aggregation, set()).add(use)
    return ast.rewritten(
        expr,
        lambda node: (
            _projected(node, uses[node])
            if isinstance(node, ast.RangeAggregation)
            else node
        ),
    )


def _with_pushed_sum(expr: ast.MetricExpr) -> ast.MetricExpr:
    match expr:
        case ast.VectorAggregation(
            VectorFunction.SUM, ast.RangeAggregation(grouping=None) as operand
        ) if operand.function in _SUMMABLE:
            grouping = expr.grouping or ONE_GROUP
            return replace(expr, operand=replace(operand, grouping=grouping))
    return expr


def _uses_in(
    expr: ast.MetricExpr, shown: Grouping | None
) -> Iterator[tuple[ast.RangeAggregation, _Use]]:
    """Yield each range aggregation in `expr`, with the labels that are read from it.

    `shown` is the labels that the query reads from the result of `expr`; None for all.
    """
    match expr:
        case ast.RangeAggregation():
            yield expr, _Use(shown)
        case ast.VectorAggregation(function, operand) if function in TOPS | SORTS:
            yield from _uses_in(operand, None)  # all labels break ties
        case ast.VectorAggregation(function, ast.RangeAggregation() as operand):
            merges = _IDEMPOTENT.get(function) is operand.function
            yield operand, _Use(expr.grouping or ONE_GROUP, merges)
        case ast.VectorAggregation():
            yield from _uses_in(expr.operand, expr.grouping or ONE_GROUP)
        case ast.LabelReplace() if shown is not None and not shown.without:
            yield from _uses_in(expr.operand, Grouping((*shown.labels, expr.source)))
        case ast.LabelReplace():
            yield from _uses_in(expr.operand, None)
        case ast.BinaryOperation(_, left, right):
            is_scalar = isinstance(left, ast.Literal) or isinstance(right, ast.Literal)
            for side in left, right:
                yield from _uses_in(side, shown if is_scalar else None)


def _projected(node: ast.RangeAggregation, uses: set[_Use]) -> ast.RangeAggregation:
    """Return one aggregation that serves all `uses`, so its lines are read once."""
    groupings = [use.shown for use in uses if use.shown is not None]
    if len(groupings) < len(uses) or node.function is RangeFunction.ABSENT_OVER_TIME:
        return node
    named = {name for each in groupings if not each.without for name in each.labels}
    excluded = [set(each.labels) for each in groupings if each.without]
    if excluded:
        named = set.intersection(*excluded) - named
    shown = Grouping(tuple(sorted(named)), without=bool(excluded))
    if _shows_all(shown, node.grouping or Grouping((), without=True)):
        return node
    merges = all(use.merges for use in uses)
    return ProjectedRange(
        node.function, node.range, node.parameter, node.grouping, shown, merges
    )


def _shows_all(shown: Grouping, own: Grouping) -> bool:
    """Return whether `shown` includes every label that series grouped by `own` have."""
    if own.without:
        return shown.without and set(shown.labels) <= set(own.labels)
    return all((name in shown.labels) != shown.without for name in own.labels)


def all_ranges_of(expr: ast.Expr) -> Iterator[ast.RangeAggregation]:
    """Yield the range aggregations of a query, in the order written."""
    match expr:
        case ast.RangeAggregation():
            yield expr
        case ast.VectorAggregation() | ast.LabelReplace():
            yield from all_ranges_of(expr.operand)
        case ast.BinaryOperation():
            yield from all_ranges_of(expr.left)
            yield from all_ranges_of(expr.right)


def ranges_of(expr: ast.MetricExpr) -> list[ast.RangeAggregation]:
    """Return the distinct range aggregations, which are the leaves of the plan."""
    return list(dict.fromkeys(all_ranges_of(expr)))


def windows_of(aggregation: ast.RangeAggregation, grid: Grid) -> Windows:
    return Windows(grid, aggregation.range.range_ns, aggregation.range.offset_ns)


class CompiledRange(NamedTuple):
    """What a range aggregation needs, whatever its times; for any number of queries."""

    aggregation: ast.RangeAggregation
    pipeline: Pipeline
    samples: Samples
    prefilter: Prefilter
    shapes: CompiledShapes


def compiled_range(aggregation: ast.RangeAggregation) -> CompiledRange:
    if aggregation.function is RangeFunction.ABSENT_OVER_TIME:
        # Only the presence of samples matters, so one series is enough.
        aggregation = replace(aggregation, grouping=ONE_GROUP)
    unwrap = aggregation.range.unwrap
    samples: Samples = entries
    also: frozenset[str] = frozenset()
    if unwrap is not None:
        is_counted = aggregation.function is RangeFunction.APPROX_COUNT_DISTINCT
        samples, also = unwrapped(unwrap, value_hashes if is_counted else None)
    elif aggregation.function in _OF_BYTES:
        samples = line_bytes
    stages = aggregation.range.query.stages
    pipeline = _pipeline(aggregation, also)
    shapes = CompiledShapes(stages, pipeline.hints, pipeline)
    return CompiledRange(aggregation, pipeline, samples, prefilter_of(stages), shapes)


def _pipeline(aggregation: ast.RangeAggregation, also: frozenset[str]) -> Pipeline:
    grouping = aggregation.grouping
    stages = aggregation.range.query.stages
    names = None
    if grouping is not None and not grouping.without:
        names = frozenset(grouping.labels)
    # Hints affect what parsers extract. To match Loki, they are computed before `names`
    # is narrowed to the labels that a `ProjectedRange` shows.
    hints = hints_of(stages, grouping=names, also=also)
    if isinstance(aggregation, ProjectedRange) and aggregation.merges:
        shown = aggregation.shown
        names = common(names, None if shown.without else frozenset(shown.labels))
    wants = Wants(
        labels=None if names is None else names | also | {ERROR},
        line=aggregation.function in _OF_BYTES,
        hints=hints,
    )
    return Pipeline(stages, wants)


def scan_of(
    compiled: CompiledRange, windows: Windows, evaluator: RangeEvaluator
) -> Scan:
    """Return what the aggregation reads."""
    return Scan(
        matchers=compiled.aggregation.range.query.matchers,
        start_ns=windows.start_ns,
        end_ns=windows.end_ns,
        columns=evaluator.columns,
        # Of samples with equal timestamps, the one added last counts as later. So
        # functions that depend on that order must scan the oldest fragments first.
        newest_first=not evaluator.is_ordered,
        prefilter=compiled.prefilter,
        shapes=LeafShapes(
            compiled.shapes,
            takes_seconds=windows.has_whole_seconds and not evaluator.is_ordered,
            is_ordered=evaluator.is_ordered,
        ),
    )
