"""From a range aggregation to its scan and evaluator."""

from collections.abc import Iterator
from dataclasses import replace

from loki_py.logql import ast
from loki_py.logql.ast import RangeFunction, VectorFunction
from loki_py.logql.exec.frame import ERROR
from loki_py.logql.exec.grid import Grid, Windows
from loki_py.logql.exec.range_leaf import RangeEvaluator, Samples, entries, line_bytes
from loki_py.logql.needles import needles_of
from loki_py.logql.stages.line_filter import literals_of
from loki_py.logql.stages.pipeline import Pipeline, hints_of, plain_label_needles
from loki_py.logql.stages.stage import Wants
from loki_py.logql.stages.unwrap import unwrapped
from loki_py.model.scan import Scan

_SUMMABLE = {
    RangeFunction.COUNT_OVER_TIME,
    RangeFunction.RATE,
    RangeFunction.BYTES_OVER_TIME,
    RangeFunction.BYTES_RATE,
    RangeFunction.SUM_OVER_TIME,
}
_OF_BYTES = {RangeFunction.BYTES_OVER_TIME, RangeFunction.BYTES_RATE}


def with_pushed_groupings(expr: ast.MetricExpr) -> ast.MetricExpr:
    """Return an equal expression whose ranges are grouped as early as possible.

    `sum by (a) (rate(…))` sums what it counts, so counting by `a` at once is
    the same and makes few series of many.
    """
    match expr:
        case ast.VectorAggregation(VectorFunction.SUM, operand, _, grouping):
            if (
                isinstance(operand, ast.RangeAggregation)
                and operand.function in _SUMMABLE
                and operand.grouping is None
            ):
                by_all = ast.Grouping(labels=())
                return replace(
                    expr, operand=replace(operand, grouping=grouping or by_all)
                )
            return replace(expr, operand=with_pushed_groupings(operand))
        case ast.VectorAggregation() | ast.LabelReplace():
            return replace(expr, operand=with_pushed_groupings(expr.operand))
        case ast.BinaryOperation(_, left, right):
            return replace(
                expr,
                left=with_pushed_groupings(left),
                right=with_pushed_groupings(right),
            )
        case _:
            return expr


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
    """Return the distinct ones, which are the leaves of the plan."""
    return list(dict.fromkeys(all_ranges_of(expr)))


def windows_of(aggregation: ast.RangeAggregation, grid: Grid) -> Windows:
    return Windows(grid, aggregation.range.range_ns, aggregation.range.offset_ns)


def evaluator_of(aggregation: ast.RangeAggregation, windows: Windows) -> RangeEvaluator:
    if aggregation.function is RangeFunction.ABSENT_OVER_TIME:
        # Only the presence of samples matters, so one series is enough.
        aggregation = replace(aggregation, grouping=ast.Grouping(labels=()))
    unwrap = aggregation.range.unwrap
    samples: Samples = entries
    also: frozenset[str] = frozenset()
    if unwrap is not None:
        samples, also = unwrapped(unwrap)
    elif aggregation.function in _OF_BYTES:
        samples = line_bytes
    return RangeEvaluator(aggregation, windows, _pipeline(aggregation, also), samples)


def _pipeline(aggregation: ast.RangeAggregation, also: frozenset[str]) -> Pipeline:
    grouping = aggregation.grouping
    stages = aggregation.range.query.stages
    names = None
    if grouping is not None and not grouping.without:
        names = frozenset(grouping.labels)
    wants = Wants(
        labels=None if names is None else names | also | {ERROR},
        line=aggregation.function in _OF_BYTES,
        hints=hints_of(stages, grouping=names, also=also),
    )
    return Pipeline(stages, wants)


def scan_of(
    aggregation: ast.RangeAggregation, windows: Windows, evaluator: RangeEvaluator
) -> Scan:
    """Return what the aggregation reads."""
    query = aggregation.range.query
    return Scan(
        matchers=query.matchers,
        start_ns=windows.start_ns,
        end_ns=windows.end_ns,
        columns=evaluator.columns,
        literals=literals_of(query.stages),
        needles=needles_of(query.stages),
        label_needles=plain_label_needles(query.stages),
        fields=evaluator.fields,
        tallied=evaluator.takes_tallies,
    )
