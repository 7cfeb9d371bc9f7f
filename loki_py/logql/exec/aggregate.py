"""Aggregations over series: tables in, a table out.

The input may come in slices, each with some of the series.
"""

from collections.abc import Iterable

import numpy as np

from loki_py.logql import ast
from loki_py.logql.ast import Grouping, VectorFunction
from loki_py.logql.exec.frame import Mask
from loki_py.logql.exec.grid import Fields
from loki_py.logql.exec.reductions import AGGREGATIONS
from loki_py.logql.exec.table import Table, check_size, stacked, with_values
from loki_py.model.results import Floats, Labels

_TOP = {VectorFunction.TOPK, VectorFunction.APPROX_TOPK, VectorFunction.BOTTOMK}
SORTS = {VectorFunction.SORT, VectorFunction.SORT_DESC}


def grouped_labels(labels: Labels, grouping: Grouping | None) -> Labels:
    """Return the labels of the group that a series belongs to."""
    if grouping is None:
        return ()
    named = set(grouping.labels)
    if grouping.without:
        return tuple(pair for pair in with_values(labels) if pair[0] not in named)
    return tuple(pair for pair in labels if pair[0] in named)


def aggregated(node: ast.VectorAggregation, tables: Iterable[Table]) -> Table:
    """Return the aggregation of the series of all tables.

    Args:
        tables: one or more, in label order.

    Raises: LimitExceeded if they are too many to be held.
    """
    if node.function in SORTS:
        return _sorted(tables, descending=node.function is VectorFunction.SORT_DESC)
    if node.function in _TOP:
        best: list[Table] = []
        for table in tables:
            best = [_top_of(stacked([*best, table]) if best else table, node)]
        return best[0]
    function = AGGREGATIONS[node.function]
    reduction = function.reduction
    ids: dict[Labels, int] = {}
    state: Fields = ()
    points = 0
    # Rounding depends on the order, so use label order and not storage order.
    for table in map(Table.sorted, tables):
        points = table.values.shape[1]
        group = np.array(
            [
                ids.setdefault(grouped_labels(labels, node.grouping), len(ids))
                for labels in table.labels
            ],
            dtype=np.int64,
        )
        check_size(len(ids), points)
        cells = len(ids) * points
        there = table.present
        cell = ((group * points).reshape(-1, 1) + np.arange(points))[there]
        samples = table.values[there]
        with np.errstate(all="ignore"):
            more = reduction.fold(cell, cells, reduction.begin(samples, cell, samples))
            if state:
                before = tuple(np.append(f, np.zeros(cells - len(f))) for f in state)
                more = reduction.combine(before, more)
        state = more
    with np.errstate(all="ignore"):
        values = function.value(state, 1.0)
    shape = (len(ids), points)
    present = (state[0] > 0).reshape(shape)
    return Table(list(ids), values.reshape(shape), present).with_points()


def _top_of(table: Table, node: ast.VectorAggregation) -> Table:
    """Keep the k largest (or smallest) of each group at each time.

    Ties go to the series that is first in label order, whatever was read first.
    """
    largest = node.function is not VectorFunction.BOTTOMK
    assert node.parameter is not None
    table = table.sorted()
    groups: dict[Labels, list[int]] = {}
    for row, labels in enumerate(table.labels):
        groups.setdefault(grouped_labels(labels, node.grouping), []).append(row)
    present = np.zeros_like(table.present)
    for rows in groups.values():
        present[rows] = _best(
            table.values[rows], table.present[rows], node.parameter, largest=largest
        )
    return Table(table.labels, table.values, present).with_points()


def _best(values: Floats, present: Mask, k: int, *, largest: bool) -> Mask:
    """Return where a value is among the k best present ones of its column.

    NaN is the worst value. Of equal ones the upper rows' are better.
    """
    count = len(values)
    if count <= k:
        return present
    unknown = present & np.isnan(values)
    there = present & ~unknown
    rank = np.where(there, values if largest else -values, -np.inf)
    last = np.partition(rank, count - k, axis=0)[count - k]
    best: Mask = rank > last
    for others in ((rank == last) & there, unknown):
        if others.any():
            room = k - best.sum(axis=0)
            best |= others & (np.cumsum(others, axis=0) <= room)
    return best


def _sorted(tables: Iterable[Table], *, descending: bool) -> Table:
    """Order the series by their (only) value; NaN comes last."""
    table = stacked(tables)
    column = table.values[:, 0] if table.values.shape[1] else np.zeros(len(table))
    order = np.argsort(-column if descending else column, kind="stable")
    return table.take(order)
