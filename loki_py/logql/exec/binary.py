"""Binary operations between tables and numbers."""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from loki_py.errors import QueryInvalid
from loki_py.logql import ast
from loki_py.logql.ast import COMPARISONS, BinaryOp, MatchCardinality
from loki_py.logql.exec.frame import Mask
from loki_py.logql.exec.table import Table, empty_table, with_values
from loki_py.model.results import Floats, Labels

_ARITHMETIC: dict[BinaryOp, Callable[[Floats, Floats], Floats]] = {
    BinaryOp.ADD: np.add,
    BinaryOp.SUBTRACT: np.subtract,
    BinaryOp.MULTIPLY: np.multiply,
    BinaryOp.DIVIDE: lambda a, b: np.where(b == 0, np.nan, np.divide(a, b)),
    BinaryOp.MODULO: np.fmod,
    BinaryOp.POWER: np.power,
}
"""For samples, division by zero gives NaN. Constants follow IEEE 754 instead."""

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
    node: ast.BinaryOperation, left: Table | float, right: Table | float
) -> Table:
    """Return the operation's outcome; the parser has folded what has two numbers.

    Raises: QueryInvalid if series do not match one to one, or as grouped.
    """
    with np.errstate(all="ignore"):
        if not isinstance(left, Table):
            assert isinstance(right, Table)
            return _with_number(node, right, left, number_is_left=True)
        if not isinstance(right, Table):
            return _with_number(node, left, right, number_is_left=False)
        if node.op.is_set:
            return _set_operation(node, left, right)
        return _between_tables(node, left, right)


def _with_number(
    node: ast.BinaryOperation, table: Table, number: float, *, number_is_left: bool
) -> Table:
    own, other = table.values, np.full_like(table.values, number)
    left, right = (other, own) if number_is_left else (own, other)
    values, present = _applied(node, left, right, table.present, kept=own)
    return Table(table.labels, values, present).with_points()


def _signature(node: ast.BinaryOperation, labels: Labels) -> Labels:
    matching = node.matching
    labels = with_values(labels)
    if matching is None:
        return labels
    named = set(matching.labels)
    return tuple(pair for pair in labels if (pair[0] in named) == matching.on)


def _set_operation(node: ast.BinaryOperation, left: Table, right: Table) -> Table:
    if node.op is BinaryOp.OR:
        masked = right.present & ~_matched(node, right, left)
        return _joined(left, Table(right.labels, right.values, masked)).with_points()
    keep = _matched(node, left, right) == (node.op is BinaryOp.AND)
    return Table(left.labels, left.values, left.present & keep).with_points()


def _matched(node: ast.BinaryOperation, table: Table, other: Table) -> Mask:
    """Return for each point of `table` whether a matching series of `other` has it."""
    there: dict[Labels, Mask] = {}
    for labels, present in zip(other.labels, other.present, strict=True):
        key = _signature(node, labels)
        there[key] = there[key] | present if key in there else present
    nowhere = np.zeros(table.present.shape[1], dtype=np.bool_)
    found = [there.get(_signature(node, one), nowhere) for one in table.labels]
    return np.array(found, np.bool_).reshape(table.present.shape)


def _joined(left: Table, right: Table) -> Table:
    """Return the series of both; equal labels share one unless their points overlap."""
    ids = {labels: i for i, labels in enumerate(left.labels)}
    more = []
    values, present = left.values.copy(), left.present.copy()
    for i, one in enumerate(right.labels):
        at = ids.get(one)
        if at is None or (present[at] & right.present[i]).any():
            more.append(i)
            continue
        values[at] = np.where(right.present[i], right.values[i], values[at])
        present[at] |= right.present[i]
    return Table(
        [*left.labels, *(right.labels[i] for i in more)],
        np.concatenate((values, right.values[more])),
        np.concatenate((present, right.present[more])),
    )


class _Result(NamedTuple):
    """A series of the result; `matched` includes points that a comparison dropped."""

    values: Floats
    present: Mask
    matched: Mask


def _between_tables(node: ast.BinaryOperation, left: Table, right: Table) -> Table:
    swapped = (
        node.matching is not None
        and node.matching.cardinality is MatchCardinality.GROUP_RIGHT
    )
    many, one = (right, left) if swapped else (left, right)
    ones = _by_signature(node, one, side="left" if swapped else "right")
    out: dict[Labels, _Result] = {}
    for i, labels in enumerate(many.labels):
        for j in ones.get(_signature(node, labels), ()):
            both = many.present[i] & one.present[j]
            if not both.any():
                continue
            a, b = many.values[i], one.values[j]
            a, b = (b, a) if swapped else (a, b)
            values, present = _applied(node, a, b, both, kept=a)
            name = _result_labels(node, labels, one.labels[j])
            _put(node, out, name, _Result(values, present, both))
    if not out:
        return empty_table(left.values.shape[1])
    values = np.array([result.values for result in out.values()])
    present = np.array([result.present for result in out.values()])
    return Table(list(out), values, present).with_points()


def _by_signature(
    node: ast.BinaryOperation, one: Table, *, side: str
) -> dict[Labels, list[int]]:
    """Return the series of the "one" side by signature.

    Raises: QueryInvalid if two of them are present at the same time.
    """
    found: dict[Labels, list[int]] = {}
    for j, labels in enumerate(one.labels):
        rows = found.setdefault(_signature(node, labels), [])
        if any((one.present[i] & one.present[j]).any() for i in rows):
            raise QueryInvalid(_DUPLICATE.format(side))
        rows.append(j)
    return found


def _applied(
    node: ast.BinaryOperation,
    left: Floats,
    right: Floats,
    present: Mask,
    *,
    kept: Floats,
) -> tuple[Floats, Mask]:
    """Return values and where they are present.

    Args:
        kept: the values that a comparison keeps, where it is true.
    """
    if not node.op.is_comparison:
        return _ARITHMETIC[node.op](left, right), present
    true = COMPARISONS[node.op.value](left, right)
    if node.returns_bool:
        return true.astype(np.float64), present
    return kept, present & true


def _put(
    node: ast.BinaryOperation,
    out: dict[Labels, _Result],
    labels: Labels,
    new: _Result,
) -> None:
    """Add a result series; equal labels at one time are an error.

    A match counts even if a comparison drops its value, as in Loki.
    """
    old = out.get(labels)
    if old is None:
        out[labels] = new
        return
    if (old.matched & new.matched).any():
        grouped = (
            node.matching is not None
            and node.matching.cardinality is not MatchCardinality.ONE_TO_ONE
        )
        raise QueryInvalid(_NOT_UNIQUE if grouped else _MANY_TO_ONE)
    out[labels] = _Result(
        np.where(new.present, new.values, old.values),
        old.present | new.present,
        old.matched | new.matched,
    )


def _result_labels(node: ast.BinaryOperation, many: Labels, one: Labels) -> Labels:
    matching = node.matching
    if matching is None or matching.cardinality is MatchCardinality.ONE_TO_ONE:
        return _signature(node, many)
    pairs = dict(with_values(many))
    others = dict(one)
    for name in matching.include:
        pairs.pop(name, None)
        if others.get(name):
            pairs[name] = others[name]
    return tuple(sorted(pairs.items()))
