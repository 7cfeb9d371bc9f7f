"""A metric expression over the tables of its range aggregations."""

from collections.abc import Iterator, Mapping
from typing import TypeAlias

import re2

from loki_py.errors import LimitExceeded
from loki_py.logql import ast
from loki_py.logql.ast import VectorFunction
from loki_py.logql.exec.aggregate import SORTS, aggregated
from loki_py.logql.exec.binary import binary
from loki_py.logql.exec.grid import Grid
from loki_py.logql.exec.table import (
    SlicedTable,
    Table,
    constant_table,
    stacked,
    too_many_series,
    with_values,
)
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.template.texts import REFERENCE, group_of, with_groups
from loki_py.model.results import Data, Labels, Matrix, Scalar, Vector

GROWTH_BYTES_MAX = 64 * 1024
"""How much longer label_replace may make a value; nested calls could double it
without end."""


Value: TypeAlias = Table | float
Leaves: TypeAlias = Mapping[ast.RangeAggregation, SlicedTable]


def evaluated(expr: ast.MetricExpr, leaves: Leaves, *, points: int) -> Value:
    """Return the table of an expression, or the number if it is one.

    Raises: LimitExceeded if a table on the way would be too large.
    """
    if _is_by_series(expr):
        return stacked(_slices(expr, leaves, points=points))
    match expr:
        case ast.Literal(value):
            return value
        case ast.Vector(value):
            return constant_table(value, points)
        case ast.VectorAggregation():
            return aggregated(expr, _slices(expr.operand, leaves, points=points))
        case ast.LabelReplace():
            return label_replaced(expr, _table(expr.operand, leaves, points=points))
        case ast.BinaryOperation():
            left = evaluated(expr.left, leaves, points=points)
            right = evaluated(expr.right, leaves, points=points)
            return binary(expr, left, right)
        case ast.RangeAggregation():
            raise AssertionError("ranges are valued by series")


def _is_by_series(expr: ast.MetricExpr) -> bool:
    """Return whether each series is computed from one series of a single range."""
    match expr:
        case ast.RangeAggregation():
            return True
        case ast.VectorAggregation(function, operand, _, grouping):
            # If the grouping was pushed into the range, the sum is done already.
            return (
                function is VectorFunction.SUM
                and isinstance(operand, ast.RangeAggregation)
                and operand.grouping == (grouping or ast.Grouping(labels=()))
                and not operand.grouping.without
            )
        case ast.BinaryOperation(_, ast.Literal(), other):
            return _is_by_series(other)
        case ast.BinaryOperation(_, other, ast.Literal()):
            return _is_by_series(other)
        case _:
            return False


def _slices(expr: ast.MetricExpr, leaves: Leaves, *, points: int) -> Iterator[Table]:
    """Yield the series of an expression, in several tables if possible."""
    match expr:
        case ast.RangeAggregation():
            yield from leaves[expr].slices()
        case ast.VectorAggregation() if _is_by_series(expr):
            yield from _slices(expr.operand, leaves, points=points)
        case ast.BinaryOperation(_, ast.Literal(value), right) if _is_by_series(expr):
            for table in _slices(right, leaves, points=points):
                yield binary(expr, value, table)
        case ast.BinaryOperation(_, left, ast.Literal(value)) if _is_by_series(expr):
            for table in _slices(left, leaves, points=points):
                yield binary(expr, table, value)
        case _:
            yield _table(expr, leaves, points=points)


def _table(expr: ast.MetricExpr, leaves: Leaves, *, points: int) -> Table:
    value = evaluated(expr, leaves, points=points)
    return value if isinstance(value, Table) else constant_table(value, points)


def data_of(
    expr: ast.MetricExpr,
    leaves: Leaves,
    *,
    grid: Grid,
    instant: bool,
    series_max: int,
) -> Data:
    """Return the result of a metric query.

    Raises: LimitExceeded if the result has more than `series_max` series,
        QueryInvalid if two of a range have the same labels and times.
    """
    value: Value
    if _is_by_series(expr):
        slices = _slices(expr, leaves, points=grid.count)
        value = stacked(slices, series_max=series_max)
    else:
        value = evaluated(expr, leaves, points=grid.count)
    if isinstance(value, float):
        if instant:
            return Scalar(grid.start_ns, value)
        value = constant_table(value, grid.count)
    if not instant:
        value = value.distinct()
    if len(value) > series_max > 0:
        raise too_many_series(series_max)
    if not (instant and _sorts(expr)):
        value = value.sorted()
    if instant:
        return Vector(value.labels, grid.start_ns, value.values[:, 0])
    return Matrix(value.labels, grid.times_ns, value.values, value.present)


def _sorts(expr: ast.MetricExpr) -> bool:
    match expr:
        case ast.VectorAggregation(function, operand):
            return function in SORTS or _sorts(operand)
        case ast.LabelReplace():
            return _sorts(expr.operand)
        case ast.BinaryOperation(_, left, right):
            return _sorts(left) or _sorts(right)
        case _:
            return False


def label_replaced(node: ast.LabelReplace, table: Table) -> Table:
    """Return the table with the target label rewritten if the source matches.

    Series may come to have the same labels.

    Raises: LimitExceeded if a value would be too long.
    """
    pattern = compile_regexp(f"^(?:{node.pattern})$")
    labels = [_replaced(node, pattern, one) for one in table.labels]
    return Table(labels, table.values, table.present)


def _replaced(node: ast.LabelReplace, pattern: "re2._Regexp", labels: Labels) -> Labels:
    pairs = dict(with_values(labels))
    source = pairs.get(node.source, "")
    match = pattern.match(source)
    if match is None:
        return labels
    most = len(source) + GROWTH_BYTES_MAX
    if len(source) * node.replacement.count("$") + len(node.replacement) > most:
        _check_size(node, match, most)
    value = with_groups(node.replacement, match)
    pairs.pop(node.target, None)
    if value:
        pairs[node.target] = value
    return tuple(sorted(pairs.items()))


def _check_size(node: ast.LabelReplace, match: "re2._Match", most: int) -> None:
    size = 0
    for reference in REFERENCE.finditer(node.replacement):
        size += len(group_of(match, reference))
        if size > most:
            raise LimitExceeded(
                f"label_replace makes a value of {size} or more bytes for label "
                f"'{node.target}', which is more than {most}",
                status=400,
            )
