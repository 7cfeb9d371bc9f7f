"""Collect the shapes of a pack's rows into blocks. Pure.

Lines are masked a *stretch* at a time: consecutive row groups of one service. A block
has consecutive stretches. A query fetches and decodes whole blocks.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa

from loki_py.base.encoding import string_views as views
from loki_py.base.time_units import NS_PER_S
from loki_py.chunks.pack.footer import ShapeBlockRef
from loki_py.chunks.pack.schema import SERVICE
from loki_py.model.batch import EntryBatch, Rows, total_bytes_of
from loki_py.shapes.encoding import encode_block
from loki_py.shapes.masked import Detail, MaskedLines

type Shaper = Callable[[pa.LargeStringArray, int], MaskedLines]
"""Masks lines, given a budget for the compressed result in bytes."""

ROWS_MIN = 256
"""A service with fewer rows shares its stretch. A smaller pack gets no shapes."""

STRETCH_BYTES = 8 << 20
STRETCH_ROWS = 1 << 15
"""A stretch ends when its lines reach this size or number."""

STRETCH_BYTES_MAX = 32 << 20
"""A larger stretch, which needs lines of many megabytes, gets no shapes."""

BLOCK_ROWS = 1 << 16
BLOCK_BYTES = 4 << 20
"""A block ends when it has this many rows, or this size without compression."""

FLUSHED_SHARE = 0.18
MERGED_SHARE = 0.1
"""The budget of a stretch, relative to its row groups. Flushed packs get more, because
they have fewer lines for each shape, and are replaced soon."""

BUDGET_BYTES_MIN = 1 << 10


@dataclass(slots=True)
class _Stretch:
    service: str = ""
    lines: list[pa.Array] = field(default_factory=list)
    times_ns: list[Rows] = field(default_factory=list)
    rows: int = 0
    row_groups: int = 0
    line_bytes: int = 0
    stored_bytes: int = 0


class ShapeWriter:
    """Makes the blocks of shapes of one pack from its row groups, in file order.

    Attributes:
        details: for each row group, what its shapes show; complete after `close`.
    """

    def __init__(self, shaper: Shaper, *, is_merged: bool) -> None:
        self.details: list[Detail] = []
        self._shaper = shaper
        self._share = MERGED_SHARE if is_merged else FLUSHED_SHARE
        self._stretch = _Stretch()
        self._masked: list[MaskedLines] = []
        self._seconds: list[Rows] = []
        self._row_first = 0
        self._blocks: list[tuple[ShapeBlockRef, bytes]] = []

    def append(self, parts: Sequence[EntryBatch], *, stored_bytes: int) -> None:
        """Add the rows of a row group, which takes `stored_bytes` in the pack."""
        service = parts[0].streams[parts[0].stream[0]].get(SERVICE)
        if service != self._stretch.service and self._stretch.rows >= ROWS_MIN:
            self._mask()
        stretch = self._stretch
        stretch.service = service
        stretch.row_groups += 1
        stretch.stored_bytes += stored_bytes
        for part in parts:
            stretch.lines.append(part.line)
            stretch.times_ns.append(part.timestamp_ns)
            stretch.rows += len(part)
            stretch.line_bytes += part.total_line_bytes()
        if stretch.line_bytes >= STRETCH_BYTES or stretch.rows >= STRETCH_ROWS:
            self._mask()

    def close(self) -> list[tuple[ShapeBlockRef, bytes]]:
        """Return all blocks; their offsets are not set yet."""
        if self._stretch.rows >= (1 if self.details else ROWS_MIN):
            self._mask()
        self.details += [Detail.NOTHING] * self._stretch.row_groups
        self._end_block()
        return self._blocks

    def _mask(self) -> None:
        stretch = self._stretch
        self._stretch = _Stretch()
        masked = MaskedLines.without_shapes(stretch.rows)
        if stretch.line_bytes <= STRETCH_BYTES_MAX:
            lines = views.joined(stretch.lines).cast(pa.large_string())
            stretch.lines.clear()
            budget_bytes = int(self._share * stretch.stored_bytes) + BUDGET_BYTES_MIN
            masked = self._shaper(lines, budget_bytes)
        self.details += [masked.detail] * stretch.row_groups
        whole, rest = np.divmod(np.concatenate(stretch.times_ns), NS_PER_S)
        self._seconds.append(whole + (rest > 0))
        self._masked.append(masked)
        is_large = sum(map(_unpacked_bytes_of, self._masked)) >= BLOCK_BYTES
        if is_large or sum(map(len, self._seconds)) >= BLOCK_ROWS:
            self._end_block()

    def _end_block(self) -> None:
        rows = sum(map(len, self._seconds))
        if any(each.detail for each in self._masked):
            data = encode_block(self._masked, np.concatenate(self._seconds))
            unpacked_bytes = sum(map(_unpacked_bytes_of, self._masked))
            place = ShapeBlockRef(self._row_first, rows, 0, len(data), unpacked_bytes)
            self._blocks.append((place, data))
        self._row_first += rows
        self._masked.clear()
        self._seconds.clear()


def _unpacked_bytes_of(masked: MaskedLines) -> int:
    strings = masked.texts, masked.values
    return sum(map(total_bytes_of, strings)) + masked.value.nbytes + masked.code.nbytes
