"""The planning step that decides rows by their shapes, instead of reading their lines.

It has two uses. Any query can *sift* rows: drop those that cannot pass its filters. A
metric query can also *replace* the lines of the others by their fields. Rows of a
damaged block, and rows for which a stage is unknown, are left to be read.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, groupby, pairwise
from typing import NamedTuple, TypeAlias

import numpy as np
import numpy.typing as npt

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.chunks.pack.decoding import metadata_names_of
from loki_py.chunks.pack.footer import ShapeBlockRef
from loki_py.chunks.pack.selection import PackSelection
from loki_py.chunks.pack.shape_reader import BlockRows
from loki_py.chunks.pack.shape_writer import FLUSHED_SHARE
from loki_py.errors import CorruptData
from loki_py.logql.template.bounds import TemplatesTooLarge
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, joined_arrays
from loki_py.model.labels import LabelSet
from loki_py.querier.plan.pack_fragments import PackFragment, RowGroups
from loki_py.querier.plan.shaped_rows import ShapedRows
from loki_py.scan.scopes import END_NS, FIRST_NS
from loki_py.scan.shape_query import ShapeQuery
from loki_py.scan.spec import Columns, ReadStats
from loki_py.shapes.dictionary import Dictionary
from loki_py.shapes.masked import Detail, starts_of
from loki_py.shapes.texts import Shapes

BLOCKS_RATIO_MAX = 4
"""Blocks are not used if they are this many times as large as the wanted row groups."""

SEARCHED_RATIO_MAX = 8
REPEATS_MIN = 10
"""In the hot tier, searching for one string is faster up to this many times the size of
the shapes. Any query is faster on lines with fewer rows for each shape."""

AHEAD_BYTES_MAX = 1 << 20
AHEAD_SHARE_MAX = 1 / 4
"""Shapes are fetched with the footer if their budget is at most this large, and this
share of the wanted lines."""

JOINED_ROWS_MAX = 150_000
JOINED_BYTES_MAX = 24 << 20
"""Blocks are fetched and decided together up to this many wanted rows, and this size
without compression."""

METADATA_BYTES_MAX = 32 << 20
VALUE_BYTES = 32
"""Lines are not replaced if a block's wanted metadata is larger, because it is decoded
at once. A value is assumed to take VALUE_BYTES more than in the pack."""


class Shaped(NamedTuple):
    """Some rows, and the block that has their shapes.

    Attributes:
        rest: rows near them that must be read, so that requests can include both.
    """

    ref: ShapeBlockRef
    groups: RowGroups
    rest: PackSelection


Left: TypeAlias = dict[Shaped, PackSelection]
"""For each part, those of its `groups` that must still be read."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What shapes have shown of some parts.

    Attributes:
        found: the rows whose lines are not needed.
        partials: their partial results instead, if another process has found them.
    """

    left: Left = field(default_factory=dict)
    found: dict[Shaped, ShapedRows] = field(default_factory=dict)
    partials: dict[Shaped, Sequence[object]] = field(default_factory=dict)

    def update(self, other: "Outcome") -> None:
        self.left.update(other.left)
        self.found.update(other.found)
        self.partials.update(other.partials)


@dataclass(frozen=True, slots=True)
class ShapeStep:
    """Decides the rows of one scan. Blocking; raises DataUnreadable or Unavailable.

    Attributes:
        columns: those of the scan, without lines.
        is_relabelled: whether the query sees other labels than the stored ones.
        searched_strings: see `Prefilter.searched_strings`.
        is_needed: see `Scan.needs_shapes`.
    """

    query: ShapeQuery
    columns: Columns
    is_relabelled: bool
    searched_strings: int
    is_needed: bool

    @property
    def replaces_lines(self) -> bool:
        return self.query.replaces_lines and not self.is_relabelled

    @property
    def is_useful(self) -> bool:
        query = self.query
        return query.searches or query.parses(replaces_lines=self.replaces_lines)

    def ahead_bytes_of(self, pack: PackFragment) -> int:
        """Return how much to fetch with a pack's footer, to get its shapes too."""
        size_bytes = int(FLUSHED_SHARE * pack.ref.object_bytes)
        if size_bytes > min(AHEAD_BYTES_MAX, AHEAD_SHARE_MAX * pack.line_bytes):
            return 0
        return size_bytes if self.is_useful else 0

    def divided(
        self,
        groups: RowGroups,
        *,
        replaces_lines: bool = False,
        excluded: npt.NDArray[np.bool_] | None = None,
    ) -> list[Shaped]:
        """Divide all rows among the blocks whose shapes show enough, if any do.

        Args:
            excluded: marks runs that must be read.
        """
        rows = groups.rows
        footer = rows.footer
        if not (footer.shapes and rows):
            return []
        parses = self.query.parses(replaces_lines=replaces_lines)
        if not (parses or self.query.searches):
            return []
        strings_count = self.searched_strings
        may_search = groups.copy and strings_count and not (parses or self.is_needed)
        if may_search and _is_search_faster(rows, strings_count):
            return []
        detail = footer.shape_details.take(rows.row_group)
        is_shaped = detail >= int(Detail.FIELDS if parses else Detail.WORDS)
        if excluded is not None:
            is_shaped &= ~excluded
        by_block = _by_block(rows, is_shaped.nonzero()[0], footer.shapes)
        parts = {
            ref: groups.with_rows(rows.take(runs))
            for ref, runs in zip(footer.shapes, by_block, strict=True)
            if len(runs)
        }
        rests = map(rows.take, _by_block(rows, (~is_shaped).nonzero()[0], [*parts]))
        return [*map(Shaped, parts, parts.values(), rests)]

    def sifted(self, parts: Sequence[Shaped], stats: ReadStats) -> Left:
        """Return the rows that may pass the query's filters."""
        left, located = _located(parts, stats, is_needed=self.is_needed)
        if not located:
            return left
        selections = [part.groups.rows for part in located]
        names = None
        if not (self.is_relabelled or any(s.footer.has_rest for s in selections)):
            names = {name for each in selections for name in each.metadata_columns}
        try:
            found = self.query.candidates(*_joined(located.values()), names)
        except (CorruptData, TemplatesTooLarge):
            return left
        each_part = _apart(found, located.values())
        for (part, own), row in zip(located.items(), each_part, strict=True):
            left[part], _ = own.to_read(row)
            stats.rows_sifted += part.groups.rows_max - left[part].rows_max
        return left

    def replaced(self, parts: Sequence[Shaped], stats: ReadStats) -> Outcome:
        """Return the rows whose lines are not needed, and the rows to read."""
        sizes = (self._metadata_bytes_of(part.groups.rows) for part in parts)
        if max(sizes, default=0) > METADATA_BYTES_MAX:
            return Outcome(self.sifted(parts, stats))
        left, located = _located(parts, stats, is_needed=self.is_needed)
        if not located:
            return Outcome(left)
        shapes, streams, stream = _joined(located.values())
        try:
            known, fields, unknown = self.query.decided(shapes, streams, stream)
        except (CorruptData, TemplatesTooLarge):
            return Outcome(left)
        # `_shaped_rows` sets the times.
        whole = EntryBatch(streams, stream.take(known), known, None, fields=fields)
        found = {}
        start = 0
        each_part = (_apart(rows, located.values()) for rows in (known, unknown))
        for (part, own), row, unread in zip(located.items(), *each_part, strict=True):
            batch = whole.slice(start, start + len(row))
            start += len(row)
            left[part], is_read = own.to_read(unread)
            if self.query.is_ordered and (left[part] or part.rest):
                left[part], _ = own.to_read(np.union1d(row, unread))
            else:
                found[part] = self._shaped_rows(part, own, batch, row, is_read)
                stats.rows_sifted -= found[part].rows_max
            stats.rows_sifted += part.groups.rows_max - left[part].rows_max
        return Outcome(left, found)

    def by_pack(self, left: Left) -> Iterator[RowGroups]:
        """Yield what is left of each pack, with the `rest` of its parts."""
        for _, same in groupby(left, lambda part: part.groups.origin):
            parts = [*same]
            rows = PackSelection.joined([s for p in parts for s in (left[p], p.rest)])
            if self.query.is_ordered:  # the bounds order equal timestamps of two packs
                rows = rows.widened(
                    min_ns=min(part.groups.min_ns for part in parts),
                    max_ns=max(part.groups.max_ns for part in parts),
                )
            yield parts[0].groups.with_rows(rows)

    def _shaped_rows(
        self,
        part: Shaped,
        own: BlockRows,
        batch: EntryBatch,
        row: Rows,
        is_read: npt.NDArray[np.bool_],
    ) -> ShapedRows:
        """Return the fragment for decided rows, except for the runs that are read."""
        if is_read.any():
            is_kept = ~is_read.repeat(own.counts_by_run(row))
            row = row[is_kept]
            batch = batch.filter(is_kept)
        batch = replace(batch, timestamp_ns=own.rounded_ns(row))
        rows = part.groups.rows
        has_times = self.query.takes_seconds and own.has_whole_seconds
        if not len(row) or (has_times and not metadata_names_of([rows], self.columns)):
            return ShapedRows(part.groups, batch)
        counts = own.counts_by_run(row)
        runs = replace(rows.take(counts > 0), start_ns=FIRST_NS, end_ns=END_NS + 1)
        copy = part.groups.copy
        exact = copy.in_pack_order(runs) if copy else part.groups.with_rows(runs)
        return ShapedRows(part.groups, batch, exact, own.positions_of(row, counts))

    def _metadata_bytes_of(self, rows: PackSelection) -> int:
        if not (names := metadata_names_of([rows], self.columns)):
            return 0
        excerpt = rows.footer.parquet.excerpt(rows.row_groups, names)
        return excerpt.plain_bytes + VALUE_BYTES * len(names) * rows.rows_stored


@dataclass(frozen=True, slots=True)
class Decision:
    """The work of sifting some parts, or of replacing their lines."""

    step: ShapeStep
    parts: Sequence[Shaped]
    replaces_lines: bool = False

    def split(self, rows_max: int) -> "list[Decision]":
        groups = decided_together(self.parts, rows_max)
        return [replace(self, parts=some) for some in groups]

    def run(self, stats: ReadStats) -> Outcome:
        """Blocking; raises DataUnreadable or Unavailable."""
        outcome = Outcome()
        for some in decided_together(self.parts):
            checkpoint()
            if self.replaces_lines:
                outcome.update(self.step.replaced(some, stats))
            else:
                outcome.left.update(self.step.sifted(some, stats))
        return outcome


def decided_together(
    parts: Sequence[Shaped], rows_max: int | None = None
) -> Iterator[list[Shaped]]:
    """Yield consecutive parts in groups of limited size."""
    rows_max = rows_max or JOINED_ROWS_MAX
    group: list[Shaped] = []
    rows = size_bytes = 0
    for part in parts:
        rows += part.groups.rows_max
        size_bytes += part.ref.unpacked_bytes
        if group and (rows > rows_max or size_bytes > JOINED_BYTES_MAX):
            yield group
            group = []
            rows = part.groups.rows_max
            size_bytes = part.ref.unpacked_bytes
        group.append(part)
    if group:
        yield group


def _is_search_faster(rows: PackSelection, strings_count: int) -> bool:
    footer = rows.footer
    row_bytes = sum(ref.unpacked_bytes for ref in footer.shapes) / footer.rows
    # Copying the lines for the kernel costs as much as its pass for each string.
    searched_bytes = rows.line_bytes_max * (1 + strings_count) / 2
    return searched_bytes < SEARCHED_RATIO_MAX * row_bytes * rows.rows_stored


def _by_block(
    rows: PackSelection, runs: Rows, refs: Sequence[ShapeBlockRef]
) -> list[Rows]:
    """Split ascending runs where each block but the first begins."""
    if len(refs) < 2:
        return [runs]
    cuts = rows.row_first[runs].searchsorted([ref.row_first for ref in refs[1:]])
    return [runs[start:end] for start, end in pairwise([0, *cuts.tolist(), len(runs)])]


def _located(
    parts: Sequence[Shaped], stats: ReadStats, *, is_needed: bool
) -> tuple[Left, dict[Shaped, BlockRows]]:
    """Fetch the blocks; return all rows, and the parts that have useful shapes."""
    left = {part: part.groups.rows for part in parts}
    located = {}
    stored_bytes = sum(_stored_bytes_of(part.groups.rows) for part in parts)
    if sum(part.ref.length for part in parts) >= BLOCKS_RATIO_MAX * stored_bytes:
        return left, {}
    wanted = [
        (pack, [part.ref for part in same])
        for pack, same in groupby(parts, lambda part: part.groups.ref)
    ]
    found = parts[0].groups.reader.shapes(wanted, stats)
    for part, block in zip(parts, chain(*found), strict=True):
        repeats_min = REPEATS_MIN if part.groups.copy and not is_needed else 0
        if block is None or part.ref.rows < repeats_min * len(block.texts):
            continue
        own = BlockRows(part.groups.rows, part.ref, block)
        if len(own.row):
            located[part] = own
        else:
            left[part], _ = own.to_read(own.row)
    return left, located


def _stored_bytes_of(rows: PackSelection) -> float:
    """Estimate the size of the row groups; the other sections follow the last one."""
    footer = rows.footer
    end = min(footer.filters.start, footer.shapes[0].offset)
    return end * rows.rows_stored / footer.rows


def _joined(
    parts: Collection[BlockRows],
) -> tuple[Shapes, Sequence[LabelSet], StreamIndex]:
    shapes = Shapes.of(Dictionary([(each.block, each.row) for each in parts]))
    streams = next(iter(parts)).selection.streams
    return shapes, streams, joined_arrays([each.stream for each in parts])


def _apart(positions: Rows, parts: Collection[BlockRows]) -> Iterator[Rows]:
    """Yield each part's rows that are at some ascending positions of `_joined`."""
    firsts = starts_of([len(each.row) for each in parts])
    edges = pairwise([*positions.searchsorted(firsts).tolist(), len(positions)])
    for own, first, (start, end) in zip(parts, firsts.tolist(), edges, strict=True):
        is_all = end - start == len(own.row)
        yield own.row if is_all else own.row.take(positions[start:end] - first)
