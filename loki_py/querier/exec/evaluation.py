"""Turn fetched scan tasks into partial results; the work of a leaf's runners."""

import time
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from itertools import groupby

import numpy as np
import pyarrow as pa

from loki_py.base.time_units import NS_PER_MS
from loki_py.logql.exec.portions import PARSED_BYTES_MAX, PARSED_RATIO, parsed_rows_of
from loki_py.model.batch import EntryBatch, concat
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.rows import TaskRows, fetch_rows
from loki_py.querier.plan.fetched_packs import decoded_together
from loki_py.querier.plan.pack_fragments import RowGroups
from loki_py.querier.plan.planner import LeafScan
from loki_py.querier.plan.tasks import AccessPath, ScanTask
from loki_py.scan.fragments import FragmentGroup
from loki_py.scan.spec import ReadStats

BATCH_NS = 25 * NS_PER_MS
"""Target time to evaluate one batch: a query can stop only between batches."""

BATCH_ROWS_MIN, BATCH_ROWS_MAX = 512, 100_000
BATCH_ROWS_FIRST, BATCH_ROWS_FIRST_BY_LINE = 65_536, 4_096
"""Rows per batch until the evaluation speed is measured. The smaller value applies if
lines are evaluated one by one."""

DECODED_ROW_BYTES = 32
"""The memory of a decoded row, beside its text."""

WORK_ROW_BYTES = 256
"""The memory that evaluating a row takes while its batch runs."""


@dataclass(slots=True, eq=False)
class StartedTask:
    """The state of a running task, from its fetch until its results are added.

    Attributes:
        fetched: the fetched rows; None if the task needs no fetch, is REMOTE, or was
            already decoded.
    """

    task: ScanTask
    fetch_bytes: int
    fetched: TaskRows | None = None
    partials: list[object] = field(default_factory=list)
    stats: ReadStats = field(default_factory=ReadStats)


class Evaluation:
    """Evaluates the tasks of one leaf. May be used from any thread.

    Args:
        after_batch: is called between the batches of a long task.

    Attributes:
        is_over: set when no more results are wanted.
    """

    def __init__(
        self, leaf: LeafScan, context: QueryContext, after_batch: Callable[[], None]
    ) -> None:
        self._leaf, self._context, self._after_batch = leaf, context, after_batch
        self._shortcuts = leaf.evaluator.shortcuts
        self.is_over = False
        by_line = leaf.evaluator.by_line
        self._batch_rows = BATCH_ROWS_FIRST_BY_LINE if by_line else BATCH_ROWS_FIRST

    def joins(self, task: ScanTask) -> bool:
        """Return whether a task gains from being evaluated together with others."""
        if not self._leaf.stops_early:
            return self._shortcuts.of_parts is not None
        # Packs share their decoding and one limit, which must count no entry twice.
        may_repeat = task.columns.limit and task.duplicates
        return isinstance(task.fragment, RowGroups) and not may_repeat

    def run(self, group: Sequence[StartedTask]) -> None:
        """Set the partial results of one task, or of several that it `joins`."""
        # Only neighbours are joined, and each pack may have a task of either kind.
        by_kind = sorted(group, key=lambda each: each.task.access is AccessPath.SHAPES)
        decoded = self._rows_of(by_kind)
        for _, alike in groupby(decoded, lambda pair: _layout_of(pair[1])):
            tasks, batches = zip(*alike, strict=True)
            if self._leaf.stops_early:
                # The first task gets all results, of rows in the order of arrival.
                tasks = tasks[:1]
                batches = batches[::-1] if self._leaf.scan.newest_first else batches
            self._map(tasks, batches)
        if not self.is_over:  # otherwise the results may be incomplete
            self.keep(group)

    def keep(self, group: Sequence[StartedTask]) -> None:
        """Reserve the memory of the tasks' partial results, and cache them."""
        leaf = self._leaf
        for each in group:
            if each.task.partial is None:
                size_bytes = sum(map(leaf.evaluator.bytes_of, each.partials))
                self._context.memory.set(each, size_bytes)
                if each.task.cache_key and leaf.cache:
                    leaf.cache.store(each.task, each.partials, each.stats)

    def _rows_of(
        self, group: Sequence[StartedTask]
    ) -> list[tuple[StartedTask, EntryBatch]]:
        """Return the tasks that have rows to evaluate, with these rows."""
        fetched = {each: rows for each in group if (rows := self._fetched(each))}
        for each in fetched:
            self._context.memory.set(
                each, each.fetch_bytes + _decoded_bytes_of(each.task)
            )
        batches = decoded_together([rows.decode for rows in fetched.values()])
        found = []
        for (started, rows), decoded in zip(fetched.items(), batches, strict=True):
            self._context.checkpoint()
            batch = rows.filtered(decoded)
            self._note_rows(started, batch)
            if batch:
                found.append((started, batch))
        return found

    def _fetched(self, started: StartedTask) -> TaskRows | None:
        """Return a task's rows; None if its partial results were set without them."""
        task, stats, leaf = started.task, started.stats, self._leaf
        fetched, started.fetched = started.fetched, None
        self._context.checkpoint()
        if task.access is AccessPath.REMOTE:
            return None
        if task.partial is not None:
            started.partials.append(task.partial())
            return None
        if task.access is AccessPath.TIMESTAMPS and (
            (runs := task.fragment.read_timestamps(task.columns, stats)) is not None
        ):
            assert self._shortcuts.from_times is not None
            stats.units_timed += 1
            started.partials.append(self._shortcuts.from_times(runs))
            return None
        return fetched or fetch_rows(task, leaf.scan.columns, stats)

    def _note_rows(self, started: StartedTask, batch: EntryBatch) -> None:
        task, stats = started.task, started.stats
        if isinstance(task.fragment, FragmentGroup):
            stats.units_read += len(task.fragment.members)
        elif not stats.units_repeated:
            stats.units_read += 1
        self._context.decoded_bytes += stats.head_bytes + stats.block_bytes
        self._context.memory.set(started, started.fetch_bytes + batch.held_bytes)

    def _map(self, tasks: Sequence[StartedTask], batches: Sequence[EntryBatch]) -> None:
        """Evaluate the rows of the tasks together, in batches of about BATCH_NS."""
        leaf, rows = self._leaf, concat(batches)
        ends = np.cumsum([*map(len, batches)])
        start, memory = 0, self._context.memory
        rows_max, row_bytes = BATCH_ROWS_MAX, WORK_ROW_BYTES
        if leaf.evaluator.by_line and rows.line is not None:
            rows_max = parsed_rows_of(rows)
            row_bytes += PARSED_RATIO * PARSED_BYTES_MAX // rows_max
        while start < len(rows) and not self.is_over:
            count = min(self._batch_rows, rows_max)
            end = start + count if len(rows) - start >= count * 3 // 2 else len(rows)
            self._context.checkpoint()
            memory.set(id(tasks), (end - start) * row_bytes)
            began_ns, batch = time.thread_time_ns(), rows.slice(start, end)
            if len(tasks) == 1:
                partials = [leaf.evaluator.map(batch)]
            else:
                assert self._shortcuts.of_parts is not None
                partials = [*self._shortcuts.of_parts(batch, ends - start)]
            for started, partial in zip(tasks, partials, strict=True):
                started.partials.append(partial)
            target_rows = (
                len(batch) * BATCH_NS // max(time.thread_time_ns() - began_ns, 1)
            )
            # After a slow batch, shrink the next by at most half: part of the time is a
            # fixed cost per batch, which a smaller batch does not save.
            least = max(BATCH_ROWS_MIN, self._batch_rows // 2)
            self._batch_rows = max(least, min(target_rows, BATCH_ROWS_MAX))
            if (start := end) < len(rows):
                self._after_batch()
        memory.set(id(tasks), 0)
        if leaf.stops_early and leaf.scan.newest_first:
            # Among rows with equal timestamps, the last row must come first.
            tasks[0].partials.reverse()


def _decoded_bytes_of(task: ScanTask) -> int:
    """Estimate the size of a task's rows.

    Only the lines of packs are copies, and of a search only the hits.
    """
    fragment = task.fragment
    has_text = isinstance(fragment, RowGroups) and task.access is AccessPath.LINES
    has_text &= not task.columns.search
    return DECODED_ROW_BYTES * fragment.rows_max + has_text * fragment.line_bytes_max


def _layout_of(batch: EntryBatch) -> Hashable:
    """Return a key that is equal for batches that can be joined without conversion."""
    fields = None
    if batch.fields is not None:
        fields = (*batch.fields, *map(_dictionary_id_of, batch.fields.values()))
    return id(batch.streams), type(batch.line), fields, batch.found


def _dictionary_id_of(column: "pa.Array") -> int:
    """Return a number that is equal for any parts of one dictionary-encoded column."""
    if not isinstance(column, pa.DictionaryArray):
        return 0
    return int(column.dictionary.buffers()[1].address)
