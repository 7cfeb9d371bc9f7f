"""The step that decides rows by their shapes, instead of reading their lines.

It has two uses. Any query can *filter* rows: drop those that cannot pass its stages. A
metric query can also *replace* the lines of the others by their fields. Rows of a
damaged block, and rows for which a stage is unknown, are left to be read.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple, cast

import numpy as np
import numpy.typing as npt

from loki_py.chunks.pack.byte_ranges import PackRead
from loki_py.chunks.pack.decoding import metadata_names_of
from loki_py.chunks.pack.footer import ShapeBlockRef
from loki_py.chunks.pack.selection import PackSelection
from loki_py.chunks.pack.shape_reader import BlockRows, intact_shape_blocks
from loki_py.errors import CorruptData
from loki_py.logql.template.bounds import TemplatesTooLarge
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, joined_arrays
from loki_py.model.labels import LabelSet
from loki_py.querier.plan.pack_caches import BlockReads
from loki_py.querier.plan.pack_fragments import PackFragment, RowGroups, ShapedRows
from loki_py.querier.plan.sizes import line_tasks_of
from loki_py.querier.plan.step import Step, Tasks
from loki_py.querier.plan.tasks import AccessPath, LeafScan, Relabel, ScanTask
from loki_py.scan.scopes import END_NS, FIRST_NS
from loki_py.scan.shape_query import ShapeQuery
from loki_py.scan.spec import ReadStats
from loki_py.shapes import texts
from loki_py.shapes.block import ShapeBlock
from loki_py.shapes.dictionary import Dictionary
from loki_py.shapes.masked import Detail, starts_of

BLOCK_RATIO_MAX = 4
"""A block is not used if it is this many times as large as the wanted row groups."""

FILTERED_BYTES_MIN = 2 << 20
"""A log query reads fewer bytes of lines than this without filtering them by shapes."""

METADATA_BYTES_MAX = 32 << 20
VALUE_BYTES = 32
"""Lines are not replaced if a block's wanted metadata is larger, because it is decoded
at once. A value is assumed to take VALUE_BYTES more than in the pack."""

type _Mask = npt.NDArray[np.bool_]
type _Decided = dict[ScanTask, tuple[ShapedRows | None, PackSelection]]
"""For each task, the rows whose lines are not needed, and the rows to read."""

_NO_ROWS: Rows = np.zeros(0, np.int64)


class _Part(NamedTuple):
    """A task's rows that have shapes with enough detail, and those that do not."""

    task: ScanTask
    shaped: BlockRows
    unshaped: PackSelection


class Shapes(Step[list[ShapeBlock]]):
    """Takes the tasks for which `split` has named a block.

    Attributes:
        query: None if the leaf has no use for shapes.
    """

    name = "shapes"

    def __init__(self, leaf: LeafScan) -> None:
        self._leaf, self._columns = leaf, replace(leaf.scan.columns, line=False)
        self._blocks = BlockReads(intact_shape_blocks)
        query = leaf.scan.shapes if leaf.scan.columns.line else None
        is_sampled = query and leaf.sampling and not query.replaces_lines
        self.query: ShapeQuery | None = None if is_sampled else query

    def is_useful(self, relabel: Relabel | None) -> bool:
        if (query := self.query) is None:
            return False
        replaces_lines = query.replaces_lines and not relabel
        return query.searches or query.parses(replaces_lines=replaces_lines)

    def by_block(
        self, groups: RowGroups, relabel: Relabel | None
    ) -> Iterator[tuple[ShapeBlockRef | None, RowGroups]]:
        """Divide all rows by the block of their shapes; None if no block would help."""
        rows = groups.rows
        blocks = rows.footer.shapes
        blocks = blocks if blocks and self.is_useful(relabel) else []
        edges = [at for b in blocks for at in (b.row_first, b.row_first + b.rows)]
        cuts = [0, *rows.row_first.searchsorted(edges).tolist(), len(rows.rows)]
        for at, (start, end) in enumerate(pairwise(cuts)):
            if start < end:
                part = groups.with_rows(rows.take(slice(start, end)))
                block = blocks[at // 2] if at % 2 else None
                yield (block if block and self._pays(block, part) else None), part

    def shaped_rows(self, pack: PackFragment) -> int:
        """Estimate for how many rows of an open pack shapes will be used."""
        assert self.query is not None
        if self._leaf.stops_early and pack.line_bytes < FILTERED_BYTES_MIN:
            return 0
        chunks = pack.chunks()
        footer, rows = chunks.footer, chunks.rows
        row_group = footer.row_ends.searchsorted(chunks.row_first, "right")
        detail = self._detail_needed(replaces_lines=self.query.replaces_lines)
        return int(rows[footer.shape_details.take(row_group) >= detail].sum())

    def may_replace(
        self, groups: RowGroups, is_filtered: _Mask, relabel: Relabel | None
    ) -> bool:
        """Return whether shapes can replace the lines of the runs without filters."""
        assert self.query is not None
        if not self.query.replaces_lines or relabel or is_filtered.all():
            return False
        if self.query.is_ordered and is_filtered.any():
            return False
        rows = groups.rows
        if not (names := metadata_names_of([rows], self._columns)):
            return True
        size_bytes = rows.footer.parquet.excerpt(rows.row_groups, names).plain_bytes
        size_bytes += VALUE_BYTES * len(names) * rows.rows_stored
        return size_bytes <= METADATA_BYTES_MAX

    def takes(self, task: ScanTask) -> bool:
        return task.shapes is not None

    def reads_of(self, tasks: Tasks) -> list[PackRead[list[ShapeBlock]]]:
        return [
            self._blocks.read_of(
                groups.reader.caches.shapes, groups.origin, groups.rows.footer, [block]
            )
            for groups, block in map(_rows_and_block_of, tasks)
        ]

    def apply(
        self, tasks: Tasks, found: Sequence[list[ShapeBlock]], stats: ReadStats
    ) -> Iterator[Tasks]:
        by_use: dict[bool, list[_Part]] = {False: [], True: []}
        for task, blocks in zip(tasks, found, strict=True):
            for part in filter(None, (self._part_of(task, each) for each in blocks)):
                by_use[task.access is AccessPath.SHAPES].append(part)
        decided: _Decided = {}
        with suppress(CorruptData, TemplatesTooLarge):  # then the lines are read
            decided |= self._filtered(by_use[False]) if by_use[False] else {}
            decided |= self._replaced(by_use[True]) if by_use[True] else {}
        for task in tasks:
            groups, _ = _rows_and_block_of(task)
            shaped, left = decided.get(task, (None, groups.rows))
            stats.rows_sifted += groups.rows_max - left.rows_max
            made = self._line_tasks(task, left)
            if shaped and shaped.rows_max:
                stats.rows_sifted -= shaped.rows_max
                own = replace(task, fragment=shaped, columns=self._columns, shapes=None)
                made.insert(0, own)
            yield made

    def _pays(self, block: ShapeBlockRef, groups: RowGroups) -> bool:
        assert self.query is not None
        if self._leaf.stops_early and groups.line_bytes_max < FILTERED_BYTES_MIN:
            return False
        if block.length >= BLOCK_RATIO_MAX * groups.stored_bytes:
            return False
        replaces_lines = self.query.replaces_lines
        return bool(self._is_shaped(groups.rows, replaces_lines=replaces_lines).any())

    def _is_shaped(self, rows: PackSelection, *, replaces_lines: bool) -> _Mask:
        detail = rows.footer.shape_details.take(rows.row_group)
        return detail >= self._detail_needed(replaces_lines=replaces_lines)

    def _detail_needed(self, *, replaces_lines: bool) -> int:
        assert self.query is not None
        parses = self.query.parses(replaces_lines=replaces_lines)
        return int(Detail.FIELDS if parses else Detail.WORDS)

    def _part_of(self, task: ScanTask, block: ShapeBlock) -> _Part | None:
        groups, ref = _rows_and_block_of(task)
        rows, replaces_lines = groups.rows, task.access is AccessPath.SHAPES
        is_shaped = self._is_shaped(rows, replaces_lines=replaces_lines)
        if not is_shaped.any():
            return None
        shaped = rows if is_shaped.all() else rows.take(is_shaped)
        return _Part(task, BlockRows(shaped, ref, block), rows.take(~is_shaped))

    def _filtered(self, parts: Sequence[_Part]) -> _Decided:
        """Return each task's rows that may pass the query's filters."""
        assert self.query is not None
        selections = [part.shaped.selection for part in parts]
        names = None
        if not (parts[0].task.relabel or any(s.footer.has_rest for s in selections)):
            names = {name for each in selections for name in each.metadata_columns}
        candidates = _NO_ROWS
        if any(len(part.shaped.row) for part in parts):
            candidates = self.query.candidates(*_joined(parts), names)
        return {
            task: (None, PackSelection.joined([shaped.to_read(row)[0], unshaped]))
            for (task, shaped, unshaped), row in zip(
                parts, _apart(candidates, parts), strict=True
            )
        }

    def _replaced(self, parts: Sequence[_Part]) -> _Decided:
        """Replace the lines of the rows for which all stages are known."""
        assert self.query is not None
        if not any(len(part.shaped.row) for part in parts):
            return self._filtered(parts)
        shapes, streams, stream = _joined(parts)
        known, fields, unknown = self.query.decided(shapes, streams, stream)
        # `_shaped_rows` sets the times.
        whole = EntryBatch(streams, stream.take(known), known, None, fields=fields)
        decided = {}
        start = 0
        each_part = _apart(known, parts), _apart(unknown, parts)
        for part, row, unread in zip(parts, *each_part, strict=True):
            task, shaped, unshaped = part
            batch = whole.slice(start, start + len(row))
            start += len(row)
            left, is_read = shaped.to_read(unread)
            replaced = None
            if self.query.is_ordered and (left or unshaped):
                left, _ = shaped.to_read(np.union1d(row, unread))
            else:
                replaced = self._shaped_rows(part, batch, row, is_read)
            decided[task] = replaced, PackSelection.joined([left, unshaped])
        return decided

    def _shaped_rows(
        self, part: _Part, batch: EntryBatch, row: Rows, is_read: _Mask
    ) -> ShapedRows:
        """Return the fragment for decided rows, except for the runs that are read."""
        assert self.query is not None
        task, own, _ = part
        if is_read.any():
            is_kept = ~is_read.repeat(own.counts_by_run(row))
            row = row[is_kept]
            batch = batch.filter(is_kept)
        batch = replace(batch, timestamp_ns=own.rounded_ns(row))
        groups, rows = cast("RowGroups", task.fragment), own.selection
        has_times = self.query.takes_seconds and own.has_whole_seconds
        if not len(row) or (has_times and not metadata_names_of([rows], self._columns)):
            return ShapedRows(groups, batch)
        counts = own.counts_by_run(row)
        runs = replace(rows.take(counts > 0), start_ns=FIRST_NS, end_ns=END_NS + 1)
        exact = groups.with_rows(runs)
        return ShapedRows(groups, batch, exact, own.positions_of(row, counts))

    def _line_tasks(self, task: ScanTask, rows: PackSelection) -> list[ScanTask]:
        if not rows:
            return []
        groups = cast("RowGroups", task.fragment).with_rows(rows)
        whole = replace(task, fragment=groups, access=AccessPath.LINES, shapes=None)
        is_reversed = self._leaf.stops_early and self._leaf.scan.newest_first
        return line_tasks_of(self._leaf, whole)[:: -1 if is_reversed else 1]


def _rows_and_block_of(task: ScanTask) -> tuple[RowGroups, ShapeBlockRef]:
    assert task.shapes is not None
    return cast("RowGroups", task.fragment), task.shapes


def _joined(
    parts: Collection[_Part],
) -> tuple[texts.Shapes, Sequence[LabelSet], StreamIndex]:
    used = [part.shaped for part in parts if len(part.shaped.row)]
    shapes = texts.Shapes.of(Dictionary([(each.block, each.row) for each in used]))
    stream = joined_arrays([each.stream for each in used])
    return shapes, used[0].selection.streams, stream


def _apart(positions: Rows, parts: Collection[_Part]) -> Iterator[Rows]:
    """Yield each part's rows that are at some ascending positions of `_joined`."""
    rows = [part.shaped.row for part in parts]
    firsts = starts_of([*map(len, rows)])
    edges = pairwise([*positions.searchsorted(firsts).tolist(), len(positions)])
    for row, first, (start, end) in zip(rows, firsts.tolist(), edges, strict=True):
        is_all = end - start == len(row)
        yield row if is_all else row.take(positions[start:end] - first)
