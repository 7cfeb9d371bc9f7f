"""The cases in which grouping treats an empty label like a missing label.

A parser can set a label to "", as `| json name` does if the field is missing. Loki
keeps such labels, except in the queries that its frontend rewrites for sharding or
splitting: the rewritten query drops them. These rules follow Loki's default settings.
"""

from dataclasses import replace

from loki_py.base.time_units import HOUR_NS
from loki_py.logql import ast
from loki_py.logql.ast import RangeFunction, VectorFunction
from loki_py.logql.stages.label_filter import names_of
from loki_py.model.matchers import Matcher, MatchType

SPLIT_RANGE_NS = HOUR_NS
"""The range length above which Loki splits an instant query."""

_ADDITIVE = {
    RangeFunction.COUNT_OVER_TIME,
    RangeFunction.RATE,
    RangeFunction.BYTES_OVER_TIME,
    RangeFunction.BYTES_RATE,
    RangeFunction.SUM_OVER_TIME,
}
_SHARDED = _ADDITIVE | {
    RangeFunction.AVG_OVER_TIME,
    RangeFunction.MAX_OVER_TIME,
    RangeFunction.MIN_OVER_TIME,
}


def ignores_empty(node: ast.VectorAggregation) -> bool:
    """Return whether the aggregation groups empty labels with missing labels."""
    operand = node.operand
    if not isinstance(operand, ast.RangeAggregation) or operand.grouping is not None:
        return False
    if node.function is VectorFunction.AVG:
        return True
    stages = operand.range.query.stages
    return operand.function in _SHARDED and any(map(_removes_labels, stages))


def _removes_labels(stage: ast.Stage) -> bool:
    if isinstance(stage, ast.LabelFormat):
        return any(isinstance(one, ast.LabelRename) for one in stage.assignments)
    return isinstance(stage, ast.Drop | ast.Keep)


def average_without_empty(expr: ast.MetricExpr) -> ast.MetricExpr:
    """Make `avg_over_time(…) by (…)` drop grouping labels whose value is empty."""
    match expr:
        case ast.RangeAggregation(
            RangeFunction.AVG_OVER_TIME,
            ast.LogRange(query, _, ast.Unwrap() as unwrap),
            _,
            ast.Grouping(labels, without=False),
        ) if query.stages and labels:
            filtered = frozenset().union(*map(names_of, unwrap.filters))
            if filtered.isdisjoint({"__error__", "__error_details__"}):
                empty = (Matcher(name, MatchType.EQUAL, "") for name in labels)
                drop = ast.Drop(tuple(ast.LabelTarget(m.name, m) for m in empty))
                query = replace(query, stages=(*query.stages, drop))
                return replace(expr, range=replace(expr.range, query=query))
    return expr


def long_sum_without_empty(expr: ast.MetricExpr) -> ast.MetricExpr:
    """Make the `sum` of an instant query drop empty labels if its range is long.

    This applies only if the sum's grouping was pushed down into the range aggregation.
    """
    match expr:
        case ast.VectorAggregation(
            VectorFunction.SUM, ast.RangeAggregation() as operand, _, grouping
        ) if (
            operand.function in _ADDITIVE
            and operand.range.range_ns > SPLIT_RANGE_NS
            and grouping is not None
            and operand.grouping == grouping
        ):
            return replace(expr, grouping=ast.Grouping((), without=True))
    return expr
