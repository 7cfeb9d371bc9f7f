"""The end of a pack: checksums, and a summary of everything but the rows.

Format (docs/formats/pack.md, version 3), numbers little-endian:

    pack      := "PAR1" row_group* sections footer size:u32 "PAR1"
    sections  := (partition* shapes* | shapes* partition*) rollups*
    footer    := Parquet's FileMetaData, whose last field (32767, binary) is `extension`
    extension := zstd(summary) packed_bytes:u32 summary_bytes:u32 crc:u32 magic:u8[8]
    summary   := properties_bytes:u32 ranges:u32 properties length:u32* crc:u32* copy

The summary lists checksummed byte ranges, which cover the file from byte 0 to
`extension` without gaps. Row groups, Bloom filter partitions and blocks of rollups or
shapes begin and end at range boundaries. So do column chunks, except in some packs with
version 2 data pages.

Parquet's own page checksums (written too, for other readers) cover neither page headers
nor the footer. `copy` is the Parquet footer without the extension; it is repeated in
the summary so that readers can fetch the footer compressed.

Versions 1 and 2 end with `(length:u32 crc:u32)* ranges:u32 crc:u32 magic:u8[8]` and a
plain footer, which has the properties as key-value metadata. Pure.
"""

import json
import struct
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.encoding.parquet_check import PARQUET_MAGIC
from loki_py.base.encoding.varint import varint
from loki_py.chunks.pack.byte_ranges import ByteRange, Fetched, coalesce
from loki_py.errors import BadChecksum, BadMagic, TruncatedData, Undecodable

FORMAT_VERSION = 3
SUMMARY_MAGIC = b"lokisum1"
CHECKS_MAGIC = b"lokichk1"

KEY_VERSION = "loki_py.pack.version"
KEY_CHUNKS = "loki_py.chunks"
KEY_ROW_GROUPS = "loki_py.row_groups"
KEY_METADATA = "loki_py.metadata"
KEY_FILTERS = "loki_py.bloom_filters"
KEY_ROLLUPS = "loki_py.rollups"
KEY_SHAPES = "loki_py.shapes"
KEY_DIGESTS = "loki_py.digests"
KEY_METADATA_USED = "loki_py.metadata_used"
KEY_MERGED = "loki_py.merged"

ROW_GROUP_COLUMNS: dict[str, type[pl.DataType]] = {
    "rows": pl.Int64,
    "line_bytes": pl.Int64,
    "min_ns": pl.Int64,
    "max_ns": pl.Int64,
}
"""Columns of the table of row groups: sizes, and inclusive bounds of times."""

_CHECKS_END = struct.Struct("<II8s")
_FOOTER_END = struct.Struct("<I4s")
_EXTENSION_END = struct.Struct("<III8s")
_SUMMARY_HEAD = struct.Struct("<II")
_EXTENSION_FIELD = b"\x08\xfe\xff\x03"  # Thrift, compact: type binary, id 32767
_STOP = b"\x00"  # ends a Thrift structure
_FIXED_BYTES = _EXTENSION_END.size + len(_STOP) + _FOOTER_END.size


@dataclass(frozen=True, slots=True)
class Checksums:
    """The checksummed byte ranges of an object, from byte 0 on.

    Attributes:
        ends: int64, where each range ends, ascending.
        crcs: uint32, the CRC-32C of each range.
    """

    ends: npt.NDArray[np.int64]
    crcs: npt.NDArray[np.uint32]

    def covering(self, ranges: Sequence[ByteRange]) -> list[ByteRange]:
        """Widen ascending ranges to checksum boundaries, as `checked` requires.

        Raises: Undecodable.
        """
        ends = self.ends.data
        spans = [
            (first and ends[first - 1], ends[last - 1])
            for first, last in self._numbers_of(ranges)
        ]
        return coalesce(((start, end - start) for start, end in spans), gap_bytes_max=0)

    def checked(self, fetched: Fetched, ranges: Sequence[ByteRange]) -> list[pa.Buffer]:
        """Return these bytes, verified; `fetched` must include their `covering` ranges.

        Raises: CorruptData.
        """
        ends, crcs = self.ends.data, self.crcs.data
        found = []
        for (offset, length), (first, last) in zip(
            ranges, self._numbers_of(ranges), strict=True
        ):
            at = start = first and ends[first - 1]
            data = fetched.slice(start, ends[last - 1] - start)
            for end, crc in zip(ends[first:last], crcs[first:last], strict=True):
                if crc32c(data.slice(at - start, end - at)) != crc:
                    raise BadChecksum(
                        f"{end - at} bytes at byte {at} do not match checksum {crc:08x}"
                    )
                at = end
            is_whole = len(data) == length
            found.append(data if is_whole else data.slice(offset - start, length))
        return found

    def _numbers_of(self, ranges: Sequence[ByteRange]) -> Iterator[tuple[int, int]]:
        """Yield, for each range, the indices [first, last) of the checksums over it."""
        bounds = [at for start, size in ranges for at in (start, start + size - 1)]
        numbers = self.ends.searchsorted(bounds, side="right").tolist()
        for first, last in zip(numbers[::2], numbers[1::2], strict=True):
            if last == len(self.ends):
                raise Undecodable(f"bytes up to {max(bounds)} have no checksum")
            yield first, last + 1


class PackTrailer(NamedTuple):
    """What the end of a pack holds.

    Attributes:
        footer: Parquet's footer with its length and magic.
        properties: key-value pairs that supplement the footer's key-value metadata.
    """

    checksums: Checksums
    footer: pa.Buffer
    properties: Mapping[str, str]


def encode_end(
    footer: bytes,
    properties: Mapping[str, str],
    lengths: Sequence[int],
    crcs: Sequence[int],
) -> tuple[bytes, int]:
    """Return the end of a pack, and how many of its last bytes readers need.

    Args:
        footer: the standard Parquet footer, with its length and magic.
        lengths, crcs: the length and checksum of each byte range before the footer.
    """
    assert len(_footer_of(pa.py_buffer(footer))) == len(footer)
    fields = footer[: -len(_STOP) - _FOOTER_END.size] + _EXTENSION_FIELD
    text = json.dumps(properties).encode()
    table = np.array([[*lengths, len(fields)], [*crcs, crc32c(fields)]], "<u4")
    head = _SUMMARY_HEAD.pack(len(text), table.shape[1])
    summary = b"".join((head, text, table.tobytes(), footer))
    packed = pa.compress(summary, codec="zstd", asbytes=True)
    size = varint(len(packed) + _EXTENSION_END.size)
    checked = size + packed + struct.pack("<II", len(packed), len(summary))
    footer_bytes = len(fields) + len(size) + len(packed) + _FIXED_BYTES
    last = SUMMARY_MAGIC + _STOP
    last += _FOOTER_END.pack(footer_bytes - _FOOTER_END.size, PARQUET_MAGIC)
    end = checked + struct.pack("<I", crc32c(last, seed=crc32c(checked))) + last
    return fields + end, len(end)


def decode_end(tail: pa.Buffer, *, object_bytes: int) -> PackTrailer:
    """Return the summary at the end of an object, verified.

    Raises:
        TruncatedData: the object is truncated, or the tail is too short.
        BadMagic, BadChecksum.
    """
    fixed = len(tail) - _FIXED_BYTES
    is_extended = fixed >= 0 and (
        _EXTENSION_END.unpack_from(tail, fixed)[-1] == SUMMARY_MAGIC
    )
    summary, start = _extension_of(tail) if is_extended else _checks_of(tail)
    covered = int(summary.checksums.ends[-1:].sum())
    if covered + len(tail) - start != object_bytes:
        raise TruncatedData(f"pack is not the {object_bytes} bytes it was written as")
    return summary


def _extension_of(tail: pa.Buffer) -> tuple[PackTrailer, int]:
    """Return the summary of version 3, and where it begins in the tail."""
    end = len(tail) - _FIXED_BYTES
    packed_bytes, size_bytes, crc, _ = _EXTENSION_END.unpack_from(tail, end)
    start = end - packed_bytes - len(varint(packed_bytes + _EXTENSION_END.size))
    if start < 0:
        raise TruncatedData(f"{len(tail)} bytes hold no summary of {packed_bytes}")
    if crc32c(tail[end + 12 :], seed=crc32c(tail[start : end + 8])) != crc:
        raise BadChecksum("its footer does not match its checksum")
    summary = pa.decompress(tail[end - packed_bytes : end], size_bytes, codec="zstd")
    text_bytes, count = _SUMMARY_HEAD.unpack_from(summary)
    at = _SUMMARY_HEAD.size + text_bytes
    properties = json.loads(bytes(summary[_SUMMARY_HEAD.size : at]))
    table = np.frombuffer(summary, "<u4", 2 * count, at).reshape(2, count)
    footer = pa.py_buffer(bytes(summary[at + 8 * count :]))  # lets the summary be freed
    return PackTrailer(_checksums_of(*table), footer, properties), start


def _checks_of(tail: pa.Buffer) -> tuple[PackTrailer, int]:
    """Return the trailer of a version 1 or 2 pack, and where it begins in the tail."""
    footer = _footer_of(tail)
    end = len(tail) - len(footer) - _CHECKS_END.size
    if end < 0:
        raise TruncatedData(f"{len(tail)} bytes do not hold the checksums of a pack")
    count, crc, magic = _CHECKS_END.unpack_from(tail, end)
    if magic != CHECKS_MAGIC:
        raise BadMagic(f"checksums of pack end with {magic!r}, not {CHECKS_MAGIC!r}")
    start = end - 8 * count
    if start < 0:
        raise TruncatedData(f"{len(tail)} bytes do not hold {count} checksums")
    if crc32c(footer, seed=crc32c(tail[start : end + 4])) != crc:
        raise BadChecksum("its footer does not match its checksum")
    table = np.frombuffer(tail, "<u4", 2 * count, start).reshape(count, 2)
    return PackTrailer(_checksums_of(*table.T), footer, {}), start


def _checksums_of(
    lengths: npt.NDArray[np.uint32], crcs: npt.NDArray[np.uint32]
) -> Checksums:
    return Checksums(np.cumsum(lengths, dtype=np.int64), crcs.astype(np.uint32))


def _footer_of(tail: pa.Buffer) -> pa.Buffer:
    start = len(tail) - _FOOTER_END.size
    if start < 0:
        raise TruncatedData(f"{len(tail)} bytes do not hold the end of a pack")
    footer_bytes, magic = _FOOTER_END.unpack_from(tail, start)
    if magic != PARQUET_MAGIC:
        raise TruncatedData("it does not end like a Parquet file; it may be truncated")
    if footer_bytes > start:
        raise TruncatedData(f"{len(tail)} bytes do not hold a footer of {footer_bytes}")
    return tail.slice(start - footer_bytes)
