"""The last step of every plan: decode the rows, filter them, and evaluate the leaf."""

import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from typing import cast

import numpy as np
import pyarrow as pa

from loki_py.base.time_units import NS_PER_MS
from loki_py.chunks.pack.byte_ranges import PackRead, SparseFile
from loki_py.chunks.pack.decoding import FetchedRows
from loki_py.chunks.pack.reader import row_read
from loki_py.chunks.pack.scan import Scanned, scanned
from loki_py.errors import CorruptData
from loki_py.logql.exec.portions import PARSED_BYTES_MAX, PARSED_RATIO, parsed_rows_of
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.runs import run_starts
from loki_py.querier.context import QueryContext
from loki_py.querier.plan.pack_fragments import RowGroups, ShapedRows
from loki_py.querier.plan.peers import ReceivedRows
from loki_py.querier.plan.step import NO_READ, Step, Tasks
from loki_py.querier.plan.tasks import AccessPath, LeafScan, ScanTask
from loki_py.scan.fragments import projected
from loki_py.scan.spec import ReadStats

SLICE_NS = 25 * NS_PER_MS
"""Target time to evaluate one slice of rows: a query can stop only between slices."""

SLICE_ROWS_MIN, SLICE_ROWS_MAX = 512, 100_000
SLICE_ROWS_FIRST, SLICE_ROWS_FIRST_BY_LINE = 65_536, 4_096
"""Rows per slice until the evaluation speed is measured. The smaller value applies if
lines are evaluated one by one. Rows with fields for their lines are always fast."""

DECODED_ROW_BYTES = 32
"""The memory of a decoded row, beside its text."""

WORK_ROW_BYTES = 256
"""The memory that evaluating a row takes while its slice runs."""

type _Partials = dict[ScanTask, list[object]]


class Evaluate(Step[SparseFile]):
    """Leaves every task done.

    Args:
        after_slice: is called between the slices of a long task.

    Attributes:
        is_over: set when no more results are wanted.
    """

    name = "evaluate"
    reads_rows = True

    def __init__(
        self, leaf: LeafScan, context: QueryContext, after_slice: Callable[[], None]
    ) -> None:
        self._leaf, self._context, self._after_slice = leaf, context, after_slice
        self._shortcuts = leaf.evaluator.shortcuts
        self.is_over = False
        by_line = leaf.evaluator.by_line
        self._slice_rows = SLICE_ROWS_FIRST_BY_LINE if by_line else SLICE_ROWS_FIRST

    def takes(self, _: ScanTask) -> bool:
        return True

    def reads_of(self, tasks: Tasks) -> list[PackRead[SparseFile]]:
        return [*map(_read_of, tasks)]

    def apply(
        self, tasks: Tasks, found: Sequence[SparseFile], stats: ReadStats
    ) -> list[Tasks]:
        memory, read_bytes = self._context.memory, stats.head_bytes + stats.block_bytes
        memory.set(id(tasks), sum(map(_decoded_bytes_of, tasks)))
        fetched = dict(zip(tasks, found, strict=True))
        partials = {task: self._from_timestamps(task, stats) for task in tasks}
        unread = [task for task in tasks if not partials[task]]
        if not self._leaf.is_ordered:
            # Only neighbours are joined, and each pack may have a task of either kind.
            unread.sort(key=lambda task: task.access is AccessPath.SHAPES)
        rows = {}
        for task, batch in zip(unread, _decoded(unread, fetched, stats), strict=True):
            self._context.checkpoint()
            rows[task] = self._filtered(task, batch, stats)
        self._context.decoded_bytes += stats.head_bytes + stats.block_bytes - read_bytes
        memory.set(id(tasks), sum(batch.held_bytes for batch in rows.values()))
        with_rows = (task for task, batch in rows.items() if batch)
        for _, alike in groupby(with_rows, lambda task: _layout_of(rows[task])):
            self._map({task: rows[task] for task in alike}, partials)
        memory.set(id(tasks), 0)
        return [
            [
                replace(
                    task,
                    ranges=fetched[task].ranges if task.pack else (),
                    fetched=None,
                    partials=partials[task],
                    rows_evaluated=len(rows[task]) if task in rows else 0,
                )
            ]
            for task in tasks
        ]

    def _from_timestamps(self, task: ScanTask, stats: ReadStats) -> list[object]:
        if task.access is AccessPath.TIMESTAMPS and (
            (runs := task.fragment.read_timestamps(task.columns, stats)) is not None
        ):
            assert self._shortcuts.from_times is not None
            stats.units_timed += 1
            return [self._shortcuts.from_times(runs)]
        return []

    def _filtered(
        self, task: ScanTask, batch: EntryBatch, stats: ReadStats
    ) -> EntryBatch:
        """Drop the duplicate, deleted and expired rows."""
        columns = self._leaf.scan.columns
        stats.units_read += 1
        if task.duplicates:
            batch = task.duplicates.unique(batch, task.origin, stats)
        if task.tombstones:
            batch = batch.filter(task.tombstones.live(batch))
        if task.has_filters and task.columns != columns:
            batch = projected(batch, columns)
        if task.relabel:
            batch = replace(batch, streams=task.relabel(batch.streams))
        return batch

    def _map(self, rows_of: dict[ScanTask, EntryBatch], partials: _Partials) -> None:
        """Evaluate the rows of some tasks together, in slices of about SLICE_NS."""
        leaf, tasks, batches = self._leaf, [*rows_of], [*rows_of.values()]
        is_reversed = leaf.stops_early and leaf.scan.newest_first
        if not any(task.cache_key for task in tasks):  # the first gets all results
            tasks = tasks[:1]
        # Rows are evaluated in their order of arrival.
        rows = concat(batches[::-1] if is_reversed else batches)
        ends = np.cumsum([*map(len, batches)])
        results: list[list[object]] = [[] for _ in tasks]
        for start, batch in self._slices_of(rows):
            if len(tasks) == 1:
                mapped = [leaf.evaluator.map(batch)]
            else:
                assert self._shortcuts.of_parts is not None
                mapped = [*self._shortcuts.of_parts(batch, ends - start)]
            for own, partial in zip(results, mapped, strict=True):
                own.append(partial)
        for task, own in zip(tasks, results, strict=True):
            # Among rows with equal timestamps, the last row must come first.
            partials[task] += own[::-1] if is_reversed else own

    def _slices_of(self, rows: EntryBatch) -> Iterator[tuple[int, EntryBatch]]:
        """Yield slices with their first row, sized by how long the last one took."""
        start, memory = 0, self._context.memory
        rows_max, row_bytes = SLICE_ROWS_MAX, WORK_ROW_BYTES
        if self._leaf.evaluator.by_line and rows.line is not None:
            rows_max = parsed_rows_of(rows)
            row_bytes += PARSED_RATIO * PARSED_BYTES_MAX // rows_max
        while start < len(rows) and not self.is_over:
            count = rows_max if rows.fields else min(self._slice_rows, rows_max)
            end = start + count if len(rows) - start >= count * 3 // 2 else len(rows)
            self._context.checkpoint()
            memory.set(id(rows), (end - start) * row_bytes)
            began_ns = time.thread_time_ns()
            yield start, rows.slice(start, end)
            spent_ns = max(time.thread_time_ns() - began_ns, 1)
            # After a slow slice, shrink the next by at most half: part of the time is a
            # fixed cost, which a smaller slice does not save.
            least = max(SLICE_ROWS_MIN, self._slice_rows // 2)
            target = min((end - start) * SLICE_NS // spent_ns, SLICE_ROWS_MAX)
            self._slice_rows = max(least, target)
            if (start := end) < len(rows):
                self._after_slice()
        memory.set(id(rows), 0)


def held_bytes_of(leaf: LeafScan, tasks: Tasks) -> int:
    """Return about how much memory tasks take between two steps."""
    size_bytes = 0
    for task in tasks:
        size_bytes += sum(map(leaf.evaluator.bytes_of, task.partials or ()))
        size_bytes += task.fetched.size_bytes if task.fetched else 0
        if not task.is_done and isinstance(task.fragment, ShapedRows | ReceivedRows):
            size_bytes += task.fragment.batch.held_bytes
    return size_bytes


def _read_of(task: ScanTask) -> PackRead[SparseFile]:
    """Return a read of a pack's columns, except for what an earlier step has left."""
    if not isinstance(pack := task.pack, RowGroups):
        return NO_READ
    known = task.fetched or SparseFile([])
    missing = [r for r in row_read(pack.rows, task.columns).ranges if not known.has(r)]
    return PackRead(missing, lambda more: known.joined(cast("SparseFile", more)))


def _decoded(
    tasks: Tasks, fetched: dict[ScanTask, SparseFile], stats: ReadStats
) -> Iterator[EntryBatch]:
    """Yield each task's rows; consecutive packs are decoded together.

    Raises: DataUnreadable, Unavailable.
    """
    for key, group in groupby(tasks, _decoding_key_of):
        alike = [*group]
        found = _scanned(alike, fetched) if key else [None] * len(alike)
        for task, own in zip(alike, found, strict=True):
            yield _rows_of(task, own, stats)


def _decoding_key_of(task: ScanTask) -> Hashable:
    columns = task.columns
    return task.pack and (columns, columns.limit, id(columns.search))


def _scanned(tasks: Tasks, fetched: dict[ScanTask, SparseFile]) -> Sequence[Scanned]:
    packs = [cast("RowGroups", task.pack) for task in tasks]
    parts = [FetchedRows(p.rows, fetched[t]) for p, t in zip(packs, tasks, strict=True)]
    if len(tasks) == 1:
        with packs[0].reader.errors_of(packs[0].ref):
            return [*scanned(parts, tasks[0].columns)]
    try:
        return [*scanned(parts, tasks[0].columns)]
    except CorruptData:  # decode them one by one, so that the error names its pack
        return [each for task in tasks for each in _scanned([task], fetched)]


def _rows_of(task: ScanTask, found: Scanned | None, stats: ReadStats) -> EntryBatch:
    rows, pack = task.fragment, task.pack
    if found:
        stats.block_rows += found.rows
        stats.block_bytes += found.line_bytes
        stats.metadata_bytes += found.batch.total_metadata_bytes()
        if isinstance(pack, RowGroups) and not task.fetched:  # else they are counted
            stats.chunks_read += len(run_starts(pack.rows.stream))
    if not isinstance(rows, ShapedRows):
        return found.batch if found else rows.read(task.columns, stats)
    batch = rows.with_fields(found.batch) if found else rows.batch
    stats.block_rows += 0 if found else len(batch)
    stats.rows_promoted += len(batch)
    return batch


def _decoded_bytes_of(task: ScanTask) -> int:
    """Estimate the size of a task's rows.

    Only the lines of packs are copies, and of a search only the hits.
    """
    fragment = task.fragment
    if task.access is AccessPath.TIMESTAMPS:
        return 0
    has_text = isinstance(fragment, RowGroups) and task.access is AccessPath.LINES
    has_text &= not task.columns.search
    return DECODED_ROW_BYTES * fragment.rows_max + has_text * fragment.line_bytes_max


def _layout_of(batch: EntryBatch) -> tuple[object, ...]:
    """Return a key that is equal for batches that can be joined without conversion."""
    fields = None
    if batch.fields is not None:
        fields = (*batch.fields, *map(_dictionary_id_of, batch.fields.values()))
    return id(batch.streams), type(batch.line), fields, batch.found


def _dictionary_id_of(column: pa.Array) -> int:
    """Return a number that is equal for any parts of one dictionary-encoded column."""
    if not isinstance(column, pa.DictionaryArray):
        return 0
    return int(column.dictionary.buffers()[1].address)
