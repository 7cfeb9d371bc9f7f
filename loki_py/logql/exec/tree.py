"""Evaluate a metric expression from the tables of its range aggregations."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace

import numpy as np

from loki_py.errors import LimitExceeded
from loki_py.logql import ast
from loki_py.logql.ast import RangeFunction, VectorFunction
from loki_py.logql.exec.aggregate import ONE_GROUP, SORTS, aggregated
from loki_py.logql.exec.binary import binary
from loki_py.logql.exec.empty_labels import ignores_empty
from loki_py.logql.exec.grid import Grid
from loki_py.logql.exec.label_keys import Key, key_of, labels_of
from loki_py.logql.exec.range_leaf import ProjectedRange
from loki_py.logql.exec.reductions import AGGREGATIONS
from loki_py.logql.exec.table import (
    SlicedTable,
    StepTable,
    check_series,
    check_size,
    stacked,
)
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.template.replacing import expanded, replacement_of
from loki_py.model.results import Data, Matrix, Scalar, Vector

GROWTH_BYTES_MAX = 64 * 1024
"""The maximum by which `label_replace` may lengthen a value.

Without a limit, each nested call could double the value's length.
"""


type Leaves = Mapping[ast.RangeAggregation, SlicedTable]


def data_of(
    expr: ast.MetricExpr,
    leaves: Leaves,
    *,
    grid: Grid,
    instant: bool,
    series_max: int,
    warn: Callable[[str], None] | None = None,
) -> Data:
    """Return the result of a metric query.

    Args:
        warn: if given, a result with too many series is cut to the greatest ones
            instead of being refused, and this is called with Loki's warning.

    Raises: LimitExceeded if the result has more than `series_max` series, or a table is
        too large; QueryInvalid if two series have the same labels and times.
    """
    if instant and isinstance(expr, ast.Literal):
        return Scalar(grid.start_ns, expr.value)
    tables: list[StepTable] = []
    series_count = points_count = 0
    slices = _slices(expr, leaves, grid)
    if warn is not None and series_max:
        slices = iter([_truncated(slices, series_max, warn)])
    for table in slices:
        # In a range query, series with equal labels are merged.
        series_count += len(table.keys if instant else set(table.keys))
        check_series(series_count, series_max)
        check_size(points_count := points_count + int(table.length.sum()))
        tables.append(table if instant else table.distinct())
    table = stacked(tables)
    if not (instant and _sorts(expr)):
        table = table.sorted()
    labels = list(map(labels_of, table.keys))
    if instant:
        return Vector(labels, grid.start_ns, table.value)
    offsets = table.series.searchsorted(np.arange(len(table) + 1))
    return Matrix(labels, grid.times_ns, offsets, table.start, table.value)


def _truncated(
    slices: Iterator[StepTable], series_max: int, warn: Callable[[str], None]
) -> StepTable:
    """Return the greatest `series_max` series; warn if there are more."""
    greatest: list[StepTable] = []
    series_count = 0
    for table in slices:
        series_count += len(table)
        greatest = [stacked([*greatest, table]).greatest(series_max)]
    if series_count > len(greatest[0]):
        warn(
            f"maximum number of series ({series_max}) reached for a single query; "
            "returning partial results"
        )
    return greatest[0]


def result_range_of(expr: ast.MetricExpr) -> ast.RangeAggregation | None:
    """Return the range whose label sets map one to one to result series, if any."""
    match expr:
        case ast.RangeAggregation():
            return None if expr.function is RangeFunction.ABSENT_OVER_TIME else expr
        case ast.VectorAggregation(
            function, ast.RangeAggregation() as operand, _, ast.Grouping(without=False)
        ) if function in AGGREGATIONS and not ignores_empty(expr):
            is_grouped = isinstance(operand, ProjectedRange) or _is_summed_already(expr)
            return operand if is_grouped else None
        case _:
            return None


def _slices(expr: ast.MetricExpr, leaves: Leaves, grid: Grid) -> Iterator[StepTable]:
    """Yield the series of an expression; in slices if the range's table is sliced."""
    match expr:
        case ast.RangeAggregation():
            yield from leaves[expr].slices()
        case ast.Literal(value) | ast.Vector(value):
            yield StepTable.constant(value, grid.count)
        case ast.VectorAggregation() if _is_summed_already(expr):
            yield from _slices(expr.operand, leaves, grid)
        case ast.VectorAggregation():
            yield aggregated(expr, _slices(expr.operand, leaves, grid))
        case ast.LabelReplace():
            yield label_replaced(expr, stacked(_slices(expr.operand, leaves, grid)))
        case ast.BinaryOperation(_, ast.Literal(value), right):
            yield from (binary(expr, value, t) for t in _slices(right, leaves, grid))
        case ast.BinaryOperation(_, left, ast.Literal(value)):
            yield from (binary(expr, t, value) for t in _slices(left, leaves, grid))
        case ast.BinaryOperation(_, left, right):
            sides = (stacked(_slices(side, leaves, grid)) for side in (left, right))
            yield binary(expr, *sides)


def _is_summed_already(node: ast.VectorAggregation) -> bool:
    """Return whether this `sum` is a no-op because its range has the same grouping."""
    grouping = node.grouping or ONE_GROUP
    return (
        node.function is VectorFunction.SUM
        and isinstance(node.operand, ast.RangeAggregation)
        and node.operand.grouping == grouping
        and not grouping.without
    )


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


def label_replaced(node: ast.LabelReplace, table: StepTable) -> StepTable:
    """Return the table with the target label rewritten if the source matches.

    Series may end up with the same labels.

    Raises: LimitExceeded if a value would be too long.
    """
    pattern = compile_regexp(f"^(?:{node.pattern})$")
    parts = replacement_of(node.replacement, pattern)

    def replaced(key: Key) -> Key:
        pairs = {name: value for name, value in labels_of(key) if value}
        source = pairs.get(node.source, "")
        match = pattern.match(source)
        if match is None:
            return key
        size_max = len(source) + GROWTH_BYTES_MAX
        pairs[node.target] = _joined(expanded(parts, match), size_max, node.target)
        return key_of(tuple(sorted(pair for pair in pairs.items() if pair[1])))

    keys = {key: replaced(key) for key in dict.fromkeys(table.keys)}
    return replace(table, keys=[keys[key] for key in table.keys])


def _joined(parts: Iterable[str], size_max: int, label: str) -> str:
    value = ""
    for part in parts:
        value += part
        if len(value) > size_max:
            raise LimitExceeded(
                f"label_replace produces a value of {len(value)} or more bytes for "
                f"label '{label}', which is more than {size_max}",
                status=400,
            )
    return value
