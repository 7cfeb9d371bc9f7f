"""Sidecars: a pack without its row groups, and where block files have its rows.

Format (docs/formats/sidecar.md, version 1), numbers little-endian:

    sidecar := magic:u8[8] start:u64 object_bytes:u64 footer_bytes:u64 segments:u64
               crc:u32 run:i64* first:i64* rows:i64* the pack from byte `start` on

`crc` covers what precedes the pack's bytes, which have their own checksums. Pure.
"""

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from loki_py.base.encoding.checksum import crc32c
from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.reader import Pack, RangeReader
from loki_py.errors import BadChecksum, BadMagic, TruncatedData
from loki_py.model.batch import Rows
from loki_py.shapes.masked import in_ranges, starts_of

MAGIC = b"lokisid1"
FILE_SHIFT = 32

_HEADER = struct.Struct("<8s4Q")
_CRC = struct.Struct("<I")
_SEGMENT_BYTES = 3 * 8


class Segments(NamedTuple):
    """Rows of block files. The rows of a *segment* are adjacent in one run.

    Attributes:
        run: the run's number in its file, plus the file's number << FILE_SHIFT.
        first, rows: the first row, numbered within the run's block, and the length.
    """

    run: Rows
    first: Rows
    rows: Rows

    @classmethod
    def joined(cls, parts: "Sequence[Segments]") -> "Segments":
        return cls(*map(np.concatenate, zip(*parts, strict=True)))

    def of_rows(self, positions: Rows) -> "Segments":
        """Return the rows at one or more positions, in that order."""
        run = self.run.repeat(self.rows).take(positions)
        row = in_ranges(self.first, self.rows).take(positions)
        is_start = np.append(True, (np.diff(run) != 0) | (np.diff(row) != 1))
        starts = is_start.nonzero()[0]
        return Segments(run[starts], row[starts], np.diff(starts, append=len(row)))


@dataclass(frozen=True, slots=True)
class Sidecar(Pack):
    """An open sidecar; only the sections after the row groups can be read.

    Attributes:
        segments: all rows of the pack, in its order.
        row_first: where each segment begins in the pack.
    """

    segments: Segments
    row_first: Rows


def encode_sidecar_head(
    segments: Segments, *, start: int, object_bytes: int, footer_bytes: int
) -> bytes:
    """Return what precedes the pack's bytes."""
    header = _HEADER.pack(MAGIC, start, object_bytes, footer_bytes, len(segments.run))
    table = np.array(segments, "<i8").tobytes()
    return header + _CRC.pack(crc32c(header + table)) + table


def open_sidecar(read: RangeReader, size_bytes: int) -> Sidecar:
    """Raises: CorruptData."""
    head = bytes(read(0, _HEADER.size + _CRC.size))
    magic, start, object_bytes, footer_bytes, count = _HEADER.unpack_from(head)
    if magic != MAGIC:
        raise BadMagic(f"sidecar starts with {magic!r}, not {MAGIC!r}")
    table_bytes = _SEGMENT_BYTES * count
    shift = len(head) + table_bytes - start
    if object_bytes + shift != size_bytes or table_bytes > size_bytes:
        raise TruncatedData(f"sidecar has {size_bytes} of {object_bytes + shift} bytes")
    table = read(len(head), table_bytes)
    crc = crc32c(table, seed=crc32c(head[: _HEADER.size]))
    if not head.endswith(_CRC.pack(crc)):
        raise BadChecksum("the segments of a sidecar do not match their checksum")
    segments = Segments(*np.frombuffer(table, "<i8").reshape(3, count))
    tail = read(size_bytes - footer_bytes, footer_bytes)
    return Sidecar(
        PackFooter.decode(tail, object_bytes=object_bytes),
        lambda offset, length: read(offset + shift, length),
        segments,
        starts_of(segments.rows),
    )
