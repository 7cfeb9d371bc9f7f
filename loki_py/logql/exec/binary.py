"""Binary operations between tables and numbers."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from loki_py.errors import QueryInvalid
from loki_py.logql import ast
from loki_py.logql.ast import COMPARISONS, BinaryOp, Grouping, MatchCardinality
from loki_py.logql.exec.grid import Ints
from loki_py.logql.exec.label_keys import Key, grouped_keys, key_of, labels_of, numbered
from loki_py.logql.exec.table import StepTable, has_duplicates, stacked
from loki_py.model.results import Floats, Mask

_ARITHMETIC: dict[BinaryOp, Callable[[Floats, Floats], Floats]] = {
    BinaryOp.ADD: np.add,
    BinaryOp.SUBTRACT: np.subtract,
    BinaryOp.MULTIPLY: np.multiply,
    BinaryOp.DIVIDE: lambda a, b: np.where(b == 0, np.nan, np.divide(a, b)),
    BinaryOp.MODULO: np.fmod,
    BinaryOp.POWER: np.power,
}
"""The function of each arithmetic operator.

Dividing a sample by zero gives NaN; dividing two constants follows IEEE 754 instead.
"""

_DUPLICATE = (
    "found duplicate series on the {} hand-side;many-to-many matching not "
    "allowed: matching labels must be unique on one side"
)
_MANY_TO_ONE = (
    "multiple matches for labels: many-to-one matching must be explicit "
    "(group_left/group_right)"
)
_NOT_UNIQUE = "multiple matches for labels: grouping labels must ensure unique matches"


def binary(
    node: ast.BinaryOperation, left: StepTable | float, right: StepTable | float
) -> StepTable:
    """Return the result of a binary operation; at least one operand is a table.

    The parser has already folded operations on two constants.

    Raises: QueryInvalid if series have more matches than the operation allows.
    """
    with np.errstate(all="ignore"):
        if not isinstance(left, StepTable):
            assert isinstance(right, StepTable)
            return _with_number(node, right, left, number_is_left=True)
        if not isinstance(right, StepTable):
            return _with_number(node, left, right, number_is_left=False)
        left, right = left.points(), right.points()
        if node.op.is_set:
            return _set_operation(node, left, right)
        return _between_tables(node, left, right)


def _with_number(
    node: ast.BinaryOperation, table: StepTable, number: float, *, number_is_left: bool
) -> StepTable:
    own, other = table.value, np.full_like(table.value, number)
    left, right = (other, own) if number_is_left else (own, other)
    values, keep = _applied(node, left, right, compared=own)
    return replace(table, value=values).filter(keep)


def _signatures(node: ast.BinaryOperation, table: StepTable) -> list[Key]:
    """Return the labels by which each series is matched; empty values do not count."""
    matching = node.matching
    keys = grouped_keys(table.keys, Grouping((), without=True))
    if matching is None:
        return keys
    return grouped_keys(keys, Grouping(matching.labels, without=not matching.on))


def _set_operation(
    node: ast.BinaryOperation, left: StepTable, right: StepTable
) -> StepTable:
    numbers: dict[Key, int] = {}
    a, b = (t.cells(numbered(_signatures(node, t), numbers)) for t in (left, right))
    if node.op is BinaryOp.OR:
        return stacked([left, right.filter(~np.isin(b, a))])
    return left.filter(np.isin(a, b) == (node.op is BinaryOp.AND))


def _between_tables(
    node: ast.BinaryOperation, left: StepTable, right: StepTable
) -> StepTable:
    matching = node.matching
    cardinality = matching.cardinality if matching else MatchCardinality.ONE_TO_ONE
    swapped = cardinality is MatchCardinality.GROUP_RIGHT
    many, one = (right, left) if swapped else (left, right)
    numbers: dict[Key, int] = {}
    signatures = _signatures(node, many)
    many_cell = many.cells(numbered(signatures, numbers))
    one_cell = one.cells(numbered(_signatures(node, one), numbers))
    if has_duplicates(one_cell):
        raise QueryInvalid(_DUPLICATE.format("left" if swapped else "right"))
    order = one_cell.argsort(kind="stable")
    place = one_cell[order].searchsorted(many_cell)
    i = (np.append(one_cell[order], -1)[place] == many_cell).nonzero()[0]
    j = order[place[i]]
    keys, series = signatures, many.series[i]
    if matching and cardinality is not MatchCardinality.ONE_TO_ONE:
        keys, series = _with_included(
            matching.include, many, series, one, one.series[j]
        )
    results: dict[Key, int] = {}
    cell = numbered(keys, results)[series] * many.steps_count + many.start[i]
    # As in Loki, duplicate matches fail even if a comparison would drop their values.
    if has_duplicates(cell):
        is_grouped = cardinality is not MatchCardinality.ONE_TO_ONE
        raise QueryInvalid(_NOT_UNIQUE if is_grouped else _MANY_TO_ONE)
    a, b = (one.value[j], many.value[i]) if swapped else (many.value[i], one.value[j])
    values, keep = _applied(node, a, b, compared=a)
    return StepTable.of_points(
        list(results), many.steps_count, cell[keep], values[keep]
    )


def _with_included(
    names: tuple[str, ...],
    many: StepTable,
    many_series: Ints,
    one: StepTable,
    one_series: Ints,
) -> tuple[list[Key], Ints]:
    """Return the keys of the distinct pairs of matched series, and an index array.

    The index array gives, for each match, the position of its pair's key.

    A pair has the labels of the "many" side, plus `names` from the "one" side.
    """
    pairs, pair = np.unique(many_series * len(one) + one_series, return_inverse=True)
    own = grouped_keys(many.keys, Grouping(names, without=True))
    included = [
        tuple(label for label in labels_of(key) if label[1])
        for key in grouped_keys(one.keys, Grouping(names))
    ]
    keys = []
    for each in pairs.tolist():
        key, more = own[each // len(one)], included[each % len(one)]
        keys.append(key_of(tuple(sorted(labels_of(key) + more))) if more else key)
    return keys, pair


def _applied(
    node: ast.BinaryOperation, left: Floats, right: Floats, *, compared: Floats
) -> tuple[Floats, Mask]:
    """Apply the operator; return the results and a mask of the results to keep.

    Args:
        compared: the values that a comparison returns where it is true.
    """
    every = np.ones(len(left), np.bool_)
    if not node.op.is_comparison:
        return _ARITHMETIC[node.op](left, right), every
    true = COMPARISONS[node.op.value](left, right)
    return (true.astype(np.float64), every) if node.returns_bool else (compared, true)
