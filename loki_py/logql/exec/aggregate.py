"""Vector aggregations, such as `sum` and `topk`, over tables of series."""

from collections.abc import Callable, Iterable
from functools import partial

import numpy as np

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql import ast
from loki_py.logql.ast import Grouping, VectorFunction
from loki_py.logql.exec.empty_labels import ignores_empty
from loki_py.logql.exec.grid import Fields, Ints
from loki_py.logql.exec.label_keys import Key, grouped_keys, numbered
from loki_py.logql.exec.reductions import AGGREGATIONS
from loki_py.logql.exec.table import StepTable, check_size, stacked

TOPS = {VectorFunction.TOPK, VectorFunction.APPROX_TOPK, VectorFunction.BOTTOMK}
SORTS = {VectorFunction.SORT, VectorFunction.SORT_DESC}
ONE_GROUP = Grouping(labels=())


def aggregated(node: ast.VectorAggregation, tables: Iterable[StepTable]) -> StepTable:
    """Return the aggregation of the series of one or more tables.

    Raises: LimitExceeded if the result has too many points.
    """
    if node.function in SORTS:
        return _sorted(tables, descending=node.function is VectorFunction.SORT_DESC)
    if node.function in TOPS:
        best: list[StepTable] = []
        for table in tables:
            best = [_top_of(stacked([*best, table]) if best else table, node)]
        return best[0]
    function = AGGREGATIONS[node.function]
    reduction = function.reduction
    groups: dict[Key, int] = {}
    parts: list[tuple[Ints, Fields]] = []
    grouping, keeps_empty = node.grouping or ONE_GROUP, not ignores_empty(node)
    for table in tables:
        group = numbered(
            grouped_keys(table.keys, grouping, keeps_empty=keeps_empty), groups
        )
        states = reduction.begin(table.value, table.start, table.value)
        parts.append(
            _spread(table.cells(group), table.length, states, reduction.by_key)
        )
        if len(parts) > 1:
            parts = [reduction.by_key(*_joined(parts))]
            check_size(len(parts[0][0]))
    ((cell, states),) = parts
    with np.errstate(all="ignore"):
        values = function.value(states, 1.0)
    return StepTable.of_points(list(groups), table.steps_count, cell, values)


def _spread(
    cell: Ints,
    length: Ints,
    fields: Fields,
    merge: Callable[[Ints, Fields], tuple[Ints, Fields]],
) -> tuple[Ints, Fields]:
    """Apply `merge` to the points in runs of steps, without materializing each point.

    A run consists of spans of 2**k steps, one span for each set bit of its length.
    Starting with the longest spans, spans that start in the same cell (group and step)
    are merged and then halved. The cost is (runs + points of the result) * log(length).
    """
    spans: list[tuple[Ints, Fields]] = []
    for bit in reversed(range(int(length.max(initial=1)).bit_length())):
        checkpoint()
        size = 1 << bit
        spans += [(start + size, states) for start, states in spans]
        has = (length & size) > 0
        runs = slice(None) if has.all() else has.nonzero()[0]
        start = cell[runs] + (length[runs] & -2 * size)
        spans.append((start, tuple(field[runs] for field in fields)))
        spans = [merge(*_joined(spans))]
        check_size(len(spans[0][0]))
    return spans[0]


def _joined(parts: list[tuple[Ints, Fields]]) -> tuple[Ints, Fields]:
    if len(parts) == 1:
        return parts[0]
    cells, fields = zip(*parts, strict=True)
    return np.concatenate(cells), tuple(map(np.concatenate, zip(*fields, strict=True)))


def _top_of(table: StepTable, node: ast.VectorAggregation) -> StepTable:
    """Keep the k largest (or smallest) values of each group at each step.

    NaN always ranks last. Ties go to the series that is first in label order.
    """
    assert node.parameter is not None
    table = table.sorted()
    group = numbered(grouped_keys(table.keys, node.grouping or ONE_GROUP), {})
    largest = node.function is not VectorFunction.BOTTOMK
    order = (-table.value if largest else table.value).argsort(kind="stable")
    cell, (rank,) = _spread(
        table.cells(group)[order],
        table.length[order],
        (np.arange(len(order), dtype=np.float64),),
        partial(_lowest_ranks, k=min(node.parameter, len(table)), bound=len(order) + 1),
    )
    run, steps_count = order[rank.astype(np.int64)], table.steps_count
    cell = table.series[run] * steps_count + cell % steps_count
    return StepTable.of_points(table.keys, steps_count, cell, table.value[run])


def _lowest_ranks(
    cell: Ints, fields: Fields, *, k: int, bound: int
) -> tuple[Ints, Fields]:
    """Keep the k best-ranked points of each cell (one group at one step).

    `fields[0]` is each point's rank by value: 0 is the best, and all are below `bound`.
    """
    cell, rank = np.divmod(np.sort(cell * bound + fields[0].astype(np.int64)), bound)
    keep = np.ones(len(cell), np.bool_)
    keep[k:] = cell[k:] != cell[: max(len(cell) - k, 0)]
    return cell[keep], (rank[keep].astype(np.float64),)


def _sorted(tables: Iterable[StepTable], *, descending: bool) -> StepTable:
    """Order the series by their first value; NaN comes last."""
    table = stacked(tables)
    first = table.value[table.series.searchsorted(np.arange(len(table)))]
    order = (-first if descending else first).argsort(kind="stable")
    return table.reordered(order.argsort())
