"""Decode a pack's blocks of shapes, and relate their rows to a selection. Pure."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

import numpy as np
import numpy.typing as npt

from loki_py.base.time_units import NS_PER_S
from loki_py.chunks.pack.byte_ranges import Fetched
from loki_py.chunks.pack.footer import PackFooter, ShapeBlockRef
from loki_py.chunks.pack.selection import PackSelection
from loki_py.errors import CorruptData
from loki_py.model.batch import Rows, Timestamps
from loki_py.shapes.block import ShapeBlock
from loki_py.shapes.encoding import decode_block
from loki_py.shapes.masked import NO_SHAPE, in_ranges, starts_of

PICKED_SHARE_MAX = 1 / 4
"""If more of a row group's lines must be read, all of them are: picking costs more."""

_SECOND_MAX = (1 << 63) // NS_PER_S - 1


def shape_block_of(
    footer: PackFooter, fetched: Fetched, ref: ShapeBlockRef
) -> ShapeBlock:
    """Raises: CorruptData."""
    [data] = footer.checksums.checked(fetched, [(ref.offset, ref.length)])
    return ShapeBlock(decode_block(data), rows_count=ref.rows)


def intact_shape_blocks(
    footer: PackFooter, fetched: Fetched, refs: Iterable[ShapeBlockRef]
) -> Iterator[tuple[ShapeBlockRef, ShapeBlock]]:
    """Yield the blocks that are not damaged; the lines of the others can be read."""
    for ref in refs:
        with suppress(CorruptData):
            yield ref, shape_block_of(footer, fetched, ref)


class BlockRows:
    """A selection that lies within one block. Rows are numbered within the block.

    Attributes:
        row, stream: the selected rows that have a shape, and whose second is in the
            range; and their streams.
    """

    def __init__(
        self, selection: PackSelection, ref: ShapeBlockRef, block: ShapeBlock
    ) -> None:
        self.selection = selection
        self._first = ref.row_first
        self.block = block
        self._starts = selection.row_first - ref.row_first
        row = in_ranges(self._starts, selection.rows)
        stream = selection.stream.repeat(selection.rows)
        self._is_in_time = selection.is_in_time
        if not self._is_in_time:
            seconds = self._seconds_of(row)
            low, high = (
                -(-t // NS_PER_S) for t in (selection.min_ns, selection.max_ns)
            )
            is_inside = (seconds >= low) & (seconds <= high)
            row = row[is_inside]
            stream = stream[is_inside]
        self._shapeless = row[:0]
        if block.has_shapeless:
            has_shape = block.code.take(row) != NO_SHAPE
            self._shapeless = row[~has_shape]
            row = row[has_shape]
            stream = stream[has_shape]
        self.row = row
        self.stream = stream

    @property
    def has_whole_seconds(self) -> bool:
        """Whether a row is in the selection's range if its second is."""
        rows = self.selection
        is_aligned = rows.start_ns % NS_PER_S == rows.end_ns % NS_PER_S == 1
        may_overflow = max(-self.block.second_min, self.block.second_max) >= _SECOND_MAX
        return (is_aligned or self._is_in_time) and not may_overflow

    def rounded_ns(self, row: Rows) -> Timestamps:
        """Return the times of some rows, rounded up to seconds."""
        return self._seconds_of(row) * NS_PER_S

    def _seconds_of(self, row: Rows) -> Rows:
        seconds: Rows = (
            self.block.seconds.take(row).astype(np.int64) + self.block.second_min
        )
        return seconds

    def counts_by_run(self, row: Rows) -> Rows:
        """Return how many of some ascending rows each run of the selection has."""
        starts = self._starts
        return row.searchsorted(starts + self.selection.rows) - row.searchsorted(starts)

    def positions_of(self, row: Rows, counts: Rows) -> Rows:
        """Return where some rows are among all rows of the runs that have any."""
        skipped = self._starts - starts_of(self.selection.rows * (counts > 0))
        return row - skipped.repeat(counts)

    def to_read(self, row: Rows) -> tuple[PackSelection, npt.NDArray[np.bool_]]:
        """Select some rows and the shapeless ones; mark the runs taken whole."""
        rows = self.selection
        row = np.append(row, self._shapeless)
        if not len(row):
            return rows.take(row), np.zeros(len(rows.rows), np.bool_)
        if len(self._shapeless):
            row.sort(kind="stable")
        counts = self.counts_by_run(row)
        wanted, every = (np.bincount(rows.row_group, n) for n in (counts, rows.rows))
        is_whole = (wanted > PICKED_SHARE_MAX * every).take(rows.row_group)
        if not counts[~is_whole].any():
            return rows.take(is_whole), is_whole
        picked = rows.of_rows(row[~is_whole.repeat(counts)] + self._first)
        return PackSelection.joined([picked, rows.take(is_whole)]), is_whole
