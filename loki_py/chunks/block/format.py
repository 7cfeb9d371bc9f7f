"""The format of block files, shared by their writer and their reader.

Format (docs/formats/blocks.md, version 4; 2 and 3 are read too), numbers little-endian:

    file     := preamble header section* footer trailer
    preamble := magic:u8[8] version:u32le crc:u32le
    header   := frame(HEADER, seed 0) of
                generation:u64le segment_max:u64le ingester:text id:text
                segments:u32le (number:u64le seed:u32le size_bytes:u64le)[segments]
    text     := bytes:u16le u8[bytes]
    section  := frame(TIMESTAMPS | METADATA | LINES, seed)
    footer   := frame(FOOTER, seed) of tenants, series, blocks, runs; each is
                length:u64le bytes:u8[length] zeros to a multiple of 8
    trailer  := footer_offset:u64le file_bytes:u64le crc:u32le magic:u32le

Frames are those of `base.encoding.framing`. `seed` is the CRC-32C of the header's
payload. In the preamble and in the trailer, `crc` covers the preceding fields. Each
section, and each table of the footer, is one Arrow record batch message without its
schema. Schemas are fixed, except that the `blocks` table names the METADATA columns.

A block holds about BLOCK_BYTES of one tenant's lines and metadata, in file order (see
`sorting`). It is stored as up to three sections, so that a reader touches only what it
needs. Only the `runs` table records which rows belong to which stream.

Pure: the caller writes to a temporary name, fsyncs, renames and maps the file.

Invariants:
- The trailer is written last: a file without a valid trailer is incomplete.
- Every byte is covered by a checksum that is verified before the byte is used.
  Usually that is its section's checksum. Lines can instead be verified by the checksums
  of the section's head (the bytes before the lines) and of the runs that are read.
"""

import struct
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import lru_cache

import pyarrow as pa

from loki_py.base.encoding.checksum import Buffer, crc32c
from loki_py.base.encoding.decbuf import Decbuf
from loki_py.base.encoding.framing import decode_frame, encode_frame
from loki_py.errors import BadChecksum, BadMagic, TruncatedData, UnknownVersion
from loki_py.model.batch import REST_TYPE
from loki_py.model.segment_refs import SegmentRef

MAGIC = b"LOKIBLK\n"
VERSION = 4
VERSION_OF_PAIRS = 2
"""The oldest supported version; it stores label sets as lists of names and values."""
VERSION_OF_IDS = 4
"""The first version whose header has a file id and lists the WAL segments covered."""
TRAILER_MAGIC = 0x4B4C425A

BLOCK_BYTES = 1 << 20
"""A block ends with the row at which its lines and metadata reach this size."""

BLOCK_ROWS_MAX = 1 << 16
"""The maximum number of rows in a block, however short its lines are."""

SCHEMAS_CACHED_MAX = 64
"""The maximum number of cached METADATA schemas; most blocks share one schema."""

RUN_CHECKED_BYTES = 4 << 10
"""A block gets per-run checksums if its runs average at least this many line bytes."""

FRAMES_SEED_OF_HEADER = 0

_PREAMBLE = struct.Struct("<8sI")
_U32 = struct.Struct("<I")
_U64 = struct.Struct("<Q")
_U16 = struct.Struct("<H")
_HEADER = struct.Struct("<QQ")
_SEGMENT = struct.Struct("<QIQ")
_TRAILER = struct.Struct("<QQ")
_TRAILER_END = struct.Struct("<II")
PREAMBLE_BYTES = _PREAMBLE.size + _U32.size
TRAILER_BYTES = _TRAILER.size + _TRAILER_END.size


class FrameKind(IntEnum):
    """What a frame of a block file holds; numbers are never reused."""

    HEADER = 1
    TIMESTAMPS = 2
    METADATA = 3
    LINES = 4
    FOOTER = 5


TIMESTAMPS_SCHEMA = pa.schema([pa.field("timestamp", pa.int64(), nullable=False)])
LINES_SCHEMA = pa.schema([pa.field("line", pa.large_string(), nullable=False)])
REST_FIELD = pa.field("metadata", REST_TYPE)
METADATA_PREFIX = "md:"

TENANTS_SCHEMA = pa.schema([("tenant", pa.string())])
SERIES_SCHEMA = pa.schema(
    [
        ("tenant", pa.uint32()),
        ("labels", pa.large_string()),
    ]
)
PAIRS_SCHEMA = pa.schema(
    [
        ("tenant", pa.uint32()),
        ("names", pa.list_(pa.large_string())),
        ("values", pa.list_(pa.large_string())),
    ]
)
BLOCKS_SCHEMA = pa.schema(
    [
        ("tenant", pa.uint32()),
        ("timestamps_offset", pa.uint64()),
        ("metadata_offset", pa.uint64()),
        ("lines_offset", pa.uint64()),
        ("rows", pa.uint32()),
        ("line_bytes", pa.uint64()),
        ("metadata_bytes", pa.uint64()),
        ("min_ns", pa.int64()),
        ("max_ns", pa.int64()),
        ("metadata_names", pa.list_(pa.large_string())),
        ("has_rest", pa.bool_()),
        ("lines_head_bytes", pa.uint64()),
        ("lines_head_crc", pa.uint32()),
    ]
)
RUNS_SCHEMA = pa.schema(
    [
        ("block", pa.uint32()),
        ("stream", pa.uint32()),
        ("row_first", pa.int64()),
        ("rows", pa.int64()),
        ("min_ns", pa.int64()),
        ("max_ns", pa.int64()),
        ("line_bytes", pa.int64()),
        ("lines_crc", pa.uint32()),
    ]
)
FOOTER_SCHEMAS = [TENANTS_SCHEMA, SERIES_SCHEMA, BLOCKS_SCHEMA, RUNS_SCHEMA]


@dataclass(frozen=True, slots=True)
class BlockFileHeader:
    """Where the entries of a block file came from.

    Attributes:
        ingester_id: the instance that wrote it.
        generation: the generation that was sealed.
        segment_max: a lower bound for numbering: new WAL segments get higher numbers.
            It does not tell which segments exist or which this file covers.
        file_id: a ULID; empty in older versions, see `BlockFile.id`.
        segments: the WAL segments whose entries are all in this file.
    """

    ingester_id: str
    generation: int
    segment_max: int
    file_id: str = ""
    segments: tuple[SegmentRef, ...] = ()


@lru_cache(maxsize=SCHEMAS_CACHED_MAX)
def metadata_schema(names: tuple[str, ...], *, has_rest: bool) -> pa.Schema:
    """Return the schema of a METADATA section that has these metadata names."""
    fields = [pa.field(METADATA_PREFIX + name, pa.large_string()) for name in names]
    return pa.schema([*fields, REST_FIELD] if has_rest else fields)


def encode_header(header: BlockFileHeader) -> tuple[bytes, int]:
    """Return preamble and header frame, and the seed of the frames after them."""
    texts = header.ingester_id.encode(), header.file_id.encode()
    payload = b"".join(
        [
            _HEADER.pack(header.generation, header.segment_max),
            *(_U16.pack(len(text)) + text for text in texts),
            _U32.pack(len(header.segments)),
            *(_SEGMENT.pack(s.number, s.seed, s.size_bytes) for s in header.segments),
        ]
    )
    preamble = _PREAMBLE.pack(MAGIC, VERSION)
    frame = encode_frame(FrameKind.HEADER, [payload], seed=FRAMES_SEED_OF_HEADER)
    joined = b"".join([preamble, _U32.pack(crc32c(preamble)), *frame])
    return joined, crc32c(payload)


def decode_header(buffer: pa.Buffer) -> tuple[BlockFileHeader, int]:
    """Return the header, and the seed of the frames after it.

    Raises:
        TruncatedData, BadMagic, BadChecksum, UnknownVersion.
    """
    fields = Decbuf(buffer.slice(0, min(PREAMBLE_BYTES, len(buffer))))
    magic, version, crc = fields.take(len(MAGIC)), fields.u32le(), fields.u32le()
    if magic != MAGIC:
        raise BadMagic(f"block file starts with {magic!r}, not {MAGIC!r}")
    if crc32c(_PREAMBLE.pack(magic, version)) != crc:
        raise BadChecksum("preamble of block file has a wrong checksum")
    if not VERSION_OF_PAIRS <= version <= VERSION:
        raise UnknownVersion(
            f"block file has version {version}; supported is {VERSION}"
        )
    frame = decode_frame(buffer, PREAMBLE_BYTES, seed=FRAMES_SEED_OF_HEADER)
    if frame.kind != FrameKind.HEADER:
        raise BadMagic(f"header of block file has kind {frame.kind}")
    payload = Decbuf(frame.payload)
    generation, segment_max = payload.u64le(), payload.u64le()
    ingester_id = payload.text(payload.u16le())
    header = BlockFileHeader(ingester_id, generation, segment_max)
    if version >= VERSION_OF_IDS:
        file_id = payload.text(payload.u16le())
        segments = tuple(
            SegmentRef(payload.u64le(), payload.u32le(), payload.u64le())
            for _ in range(payload.u32le())
        )
        header = replace(header, file_id=file_id, segments=segments)
    return header, crc32c(frame.payload)


def version_of(buffer: pa.Buffer) -> int:
    """Return the version of a file whose header was decoded."""
    return Decbuf(buffer, len(MAGIC)).u32le()


def encode_trailer(*, footer_offset: int, footer_end: int) -> bytes:
    """Return the trailer, the last bytes of a file, which follow the footer."""
    checked = _TRAILER.pack(footer_offset, footer_end + TRAILER_BYTES)
    return checked + _TRAILER_END.pack(crc32c(checked), TRAILER_MAGIC)


def decode_trailer(buffer: pa.Buffer) -> int:
    """Return where the footer starts.

    Raises:
        TruncatedData: the trailer is missing or invalid, or the file is incomplete.
    """
    start = len(buffer) - TRAILER_BYTES
    if start < PREAMBLE_BYTES:
        raise TruncatedData(f"block file is only {len(buffer)} bytes")
    fields = Decbuf(buffer.slice(start))
    footer_offset, file_bytes = fields.u64le(), fields.u64le()
    crc, magic = fields.u32le(), fields.u32le()
    if magic != TRAILER_MAGIC or crc32c(buffer.slice(start, _TRAILER.size)) != crc:
        raise TruncatedData(f"no trailer ends the {len(buffer)} bytes of a block file")
    if file_bytes != len(buffer):
        raise TruncatedData(f"block file is {len(buffer)} bytes, not {file_bytes}")
    if not PREAMBLE_BYTES <= footer_offset <= start:
        raise TruncatedData(f"footer at byte {footer_offset} is not in the file")
    return footer_offset


def encode_footer(tables: list[pa.RecordBatch]) -> list[Buffer]:
    """Return the payload of the footer: tenants, series, blocks, runs."""
    buffers: list[Buffer] = []
    for table, schema in zip(tables, FOOTER_SCHEMAS, strict=True):
        assert table.schema.equals(schema)
        part = table.serialize()
        buffers += [_U64.pack(len(part)), part, bytes(-len(part) % 8)]
    return buffers


def decode_footer(
    payload: pa.Buffer, *, version: int = VERSION
) -> list[pa.RecordBatch]:
    """Return the footer's tables (tenants, series, blocks, runs) without copying.

    Raises:
        TruncatedData: the payload, whose checksum was good, is too short.
    """
    tables = []
    offset = 0
    for newest in FOOTER_SCHEMAS:
        is_older = newest is SERIES_SCHEMA and version == VERSION_OF_PAIRS
        schema = PAIRS_SCHEMA if is_older else newest
        fields = Decbuf(payload, offset)
        length = fields.u64le()
        start = fields.offset
        if length > fields.remaining:
            raise TruncatedData(
                f"footer part needs {length} bytes, {fields.remaining} remain"
            )
        tables.append(pa.ipc.read_record_batch(payload.slice(start, length), schema))
        offset = start + length + -length % 8
    return tables
