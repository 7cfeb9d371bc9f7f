"""Choose the rows that a scan which may stop early takes next. Pure.

For example, a query wants the newest 100 lines, and one row in ten has matched so far.
It takes the packs, and later the row groups, that probably have the newest 2,000 rows.
"""

from bisect import bisect_left
from collections.abc import Sequence

import numpy as np
import numpy.typing as npt

from loki_py.model.runs import run_starts
from loki_py.querier.plan.pack_fragments import PackFragment, RowGroups
from loki_py.querier.plan.step import Tasks
from loki_py.querier.plan.tasks import LeafScan, ScanTask

PACKS_MARGIN = 2
"""Packs are opened for this multiple of the rows, because each round costs requests."""

_Floats = npt.NDArray[np.float64]


def split_leading(leaf: LeafScan, tasks: Tasks, rows_count: float) -> list[Tasks]:
    """Return the tasks with about the first `rows_count` rows, and the rest."""
    spans = [_spans_of(leaf, task) for task in tasks]
    if isinstance(tasks[0].fragment, PackFragment):
        rows_count *= PACKS_MARGIN
    horizon = _horizon_of(leaf, spans, rows_count)
    # If lines are missing, a small rest is not worth another round.
    is_short = leaf.early_stop and leaf.early_stop.rows_matched < leaf.early_stop.limit
    leading: list[ScanTask] = []
    rest: list[ScanTask] = []
    for task, (near, _, _) in zip(tasks, spans, strict=True):
        groups = task.fragment
        if not isinstance(groups, RowGroups):
            (leading if near.min() <= horizon else rest).append(task)
            continue
        starts = run_starts(groups.rows.row_group)
        leads = np.minimum.reduceat(near, starts) <= horizon
        leads = leads.repeat(np.diff(starts, append=len(near)))
        first, later = groups.rows.take(leads), groups.rows.take(~leads)
        if not later or (is_short and later.line_bytes_max <= first.line_bytes_max):
            leading.append(task)
            continue
        leading += [task.of(groups.with_rows(first))] if first else []
        rest.append(task.of(groups.with_rows(later)))
    return [leading, rest]


def _spans_of(leaf: LeafScan, task: ScanTask) -> _Floats:
    """Return each run's first time, last time and rows, in the scan's direction."""
    rows = task.fragment
    runs: object = [[rows.min_ns], [rows.max_ns], [rows.rows_max]]
    if isinstance(rows, RowGroups):
        runs = rows.rows.from_ns, rows.rows.through_ns, rows.rows.rows
    low, high, counts = np.array(runs, float)
    near, far = (-high, -low) if leaf.scan.newest_first else (low, high)
    far = np.nextafter(np.maximum(near, far) + 1, np.inf)
    begin = np.clip(float(leaf.bound_of(rows)), near, far)  # the scan may cut a run
    counts *= (far - begin) / (far - near)
    return np.array([begin, np.nextafter(far + 1, np.inf), counts])


def _horizon_of(leaf: LeafScan, spans: Sequence[_Floats], rows_count: float) -> float:
    """Return the last start of a run that is likely to have one of the first rows.

    The estimate assumes that a run's rows are evenly spread over its time range.
    """
    near, far, counts = np.concatenate(spans, axis=1)
    rate = counts / (far - near)

    def rows_before(bound: float) -> float:
        return float((rate * (np.clip(bound, near, far) - near)).sum())

    ordered = np.sort(near)
    count = len(ordered)
    if rows_count < counts.sum():
        count = bisect_left(ordered, rows_count, lo=1, key=rows_before)
    return float(ordered[bisect_left(ordered, 1, 1, count, key=leaf.is_enough) - 1])
