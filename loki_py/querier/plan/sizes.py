"""How large the tasks and batches are that are read.

A task or batch has a fixed cost, and threads with small ones mostly wait for the GIL.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from typing import cast

import numpy as np

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.querier.plan.pack_fragments import RowGroups, ShapedRows
from loki_py.querier.plan.step import Tasks
from loki_py.querier.plan.tasks import AccessPath, LeafScan, ScanTask

TASK_LINE_BYTES = 8 << 20
"""The target line bytes of a task or batch. A task has twice as many if it only
searches the lines or does not read them, and half as many in a small pack."""

BATCH_ROWS = 32_768
SHAPED_ROWS = 150_000
"""The target rows of a batch: with lines, and with shapes in their place."""

DIVIDED_RATIO = 4
"""A batch of shapes is this much smaller if workers share the reading. Threads gain
nothing from that, because deciding by shapes holds the GIL for much of its time."""

SEARCHED_RATIO = 4
"""A batch is this much larger if its lines are searched in place."""

LIMITED_RATIO = 32
"""A batch of packs is this much larger if only its first rows by time are copied."""


def line_tasks_of(leaf: LeafScan, task: ScanTask) -> list[ScanTask]:
    """Split the task of a pack into adjacent row groups, or into their sample."""
    groups = cast("RowGroups", task.fragment)
    parts = [groups.rows]
    if leaf.sampling:
        may_repeat = np.zeros(len(groups.rows.rows), np.bool_)
        if task.duplicates:
            may_repeat = task.duplicates.overlaps.touched(groups.streams, groups.runs)
        parts = [*leaf.sampling.of_pack(groups.rows, may_repeat)]
    copies_lines = task.columns.line and not task.columns.search
    size_bytes = TASK_LINE_BYTES * (1 if copies_lines else 2)
    if groups.line_bytes_max < 2 * TASK_LINE_BYTES:
        size_bytes //= 2
    pieces = (piece for part in parts for piece in part.split(size_bytes))
    return [task.of(groups.with_rows(piece)) for piece in pieces]


def share_of_reading(leaf: LeafScan, task: ScanTask, *, is_divided: bool) -> float:
    """Return the fraction of a batch that a task fills; infinite if it is alone."""
    rows = task.fragment
    if task.shapes:
        size_share = task.shapes.unpacked_bytes / (3 * TASK_LINE_BYTES)
        share = max(rows.rows_max / SHAPED_ROWS, size_share)
        return share * DIVIDED_RATIO if is_divided else share
    if leaf.stops_early:
        # Packs share their decoding and one limit, which must count no entry twice.
        may_repeat = task.columns.limit and task.duplicates
        joins = isinstance(rows, RowGroups) and not may_repeat
    else:
        joins = not (task.access is AccessPath.REMOTE or isinstance(rows, PeerFragment))
    share = size_of(task) if joins else math.inf
    if not (joins and isinstance(rows, RowGroups) and task.columns.limit):
        return share
    # Only the timestamps of all rows are decoded, but all of their bytes are fetched.
    ratio = min(LIMITED_RATIO, max(BATCH_ROWS / task.columns.limit, 1))
    return max(share / ratio, rows.stored_bytes / (2 * TASK_LINE_BYTES))


def size_of(task: ScanTask) -> float:
    """Return the work of evaluating a task, relative to that of a full batch."""
    rows = task.fragment
    if isinstance(rows, ShapedRows) and not rows.exact:
        return rows.rows_max / SHAPED_ROWS
    size_bytes: float = rows.line_bytes_max if task.access is AccessPath.LINES else 0
    if isinstance(rows, RowGroups):
        size_bytes = max(size_bytes, rows.stored_bytes)
    size = max(size_bytes / TASK_LINE_BYTES, rows.rows_max / BATCH_ROWS)
    return size / SEARCHED_RATIO if rows.is_local and task.columns.search else size


def batches_of(
    tasks: Tasks, share_of: Callable[[ScanTask], float]
) -> Iterator[Sequence[ScanTask]]:
    """Yield consecutive tasks whose shares add up to at most 1, or single tasks."""
    start, filled = 0, 0.0
    for at, task in enumerate(tasks):
        share = 0 if task.is_done else share_of(task)
        if filled and share and filled + share > 1:
            yield tasks[start:at]
            start, filled = at, 0
        filled += share
    yield tasks[start:]
