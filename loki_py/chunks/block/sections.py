"""The sections of a block file as columns, with verified checksums."""

from bisect import bisect_right
from collections.abc import Hashable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, Protocol

import pyarrow as pa

from loki_py.base.encoding.framing import (
    FRAME_HEADER_BYTES,
    ValidFrame,
    decode_frame,
    frame_at,
)
from loki_py.chunks.block import format as blocks
from loki_py.chunks.block.format import FrameKind
from loki_py.chunks.block.line_checks import LineChecks
from loki_py.chunks.block.parts import BlockPart, some_of
from loki_py.errors import BadMagic, CorruptData
from loki_py.model.batch import Rows, Timestamps, offsets_of

DECODED_MAX = 128
"""The maximum number of decoded sections cached per file; they point into the file."""

OFFSET_COLUMNS = {
    FrameKind.TIMESTAMPS: "timestamps_offset",
    FrameKind.METADATA: "metadata_offset",
    FrameKind.LINES: "lines_offset",
}


class Medium(Protocol):
    """The storage that backs a file; see `base.system.mapped_file.MappedFile`."""

    def state(self) -> Hashable:
        """Return a value that changes when checksums must be verified again."""
        ...

    def check(self, offset: int, length: int) -> None:
        """Raise CorruptData if these bytes cannot be read."""
        ...

    def check_again(self, offset: int, length: int) -> None:
        """A faster `check`, for bytes already checked since `state` last changed."""
        ...


class InMemory:
    """Bytes that can always be read, and whose checksums are verified on every read."""

    def state(self) -> Hashable:
        return object()

    def check(self, offset: int, length: int) -> None: ...

    def check_again(self, offset: int, length: int) -> None: ...


class BlockEntry(NamedTuple):
    """The footer's entry for a block: a row of `format.BLOCKS_SCHEMA`."""

    tenant: int
    timestamps_offset: int
    metadata_offset: int
    lines_offset: int
    rows: int
    line_bytes: int
    metadata_bytes: int
    min_ns: int
    max_ns: int
    metadata_names: Sequence[str]
    has_rest: bool
    lines_head_bytes: int
    lines_head_crc: int


class Lines(NamedTuple):
    """The lines of a block.

    Attributes:
        offsets: the column's Arrow offsets: where each line starts, then the end.
        start: the position in the file that `offsets` are relative to.
    """

    column: pa.LargeStringArray
    offsets: Rows
    start: int


class Sections:
    """Reads sections. Needs no lock, because racing threads cache equal values.

    Callers pass in the medium's `state`, because getting it costs a system call.
    Methods may raise CorruptData.
    """

    def __init__(
        self,
        buffer: pa.Buffer,
        medium: Medium,
        directory: Sequence[BlockEntry],
        *,
        seed: int,
        end: int,
    ) -> None:
        self.buffer, self.medium, self.directory = buffer, medium, directory
        self._seed = seed
        names = OFFSET_COLUMNS.values()
        self._edges = sorted({end, *(getattr(b, n) for b in directory for n in names)})
        self._decoded: dict[int, tuple[Hashable, Any]] = {}
        self._partly_verified: dict[int, Hashable] = {}

    def times(self, block: int, state: Hashable) -> Timestamps:
        times: Timestamps = self.section(FrameKind.TIMESTAMPS, block, state)
        return times

    def metadata(self, block: int, state: Hashable) -> dict[str, pa.Array]:
        """Return the structured metadata columns, keyed by stored column name."""
        columns: dict[str, pa.Array] = self.section(FrameKind.METADATA, block, state)
        return columns

    def lines(self, block: int, part: BlockPart, state: Hashable) -> Lines:
        """Return all lines of a block; only the part's lines are safe to use."""
        entry = self.directory[block]
        offset, own = entry.lines_offset, part.blocks[block]
        lines: Lines | None = self._cached(offset, state)
        if lines is not None:
            first, last = own.start, own.stop - 1
            row_first, rows = part.runs["row_first"], part.runs["rows"]
            self.medium.check_again(offset, lines.start - offset)
            start = int(lines.offsets[row_first[first]])
            end = int(lines.offsets[row_first[last] + rows[last]])
            self.medium.check_again(lines.start + start, end - start)
            return lines
        runs = some_of(part.runs, own)
        checks = LineChecks(
            entry.lines_head_bytes, entry.lines_head_crc, runs["lines_crc"]
        )
        line_bytes = int(runs["line_bytes"].sum())
        whole: Lines | None = None
        if not checks.are_cheaper(
            len(checks.runs), line_bytes, of_bytes=entry.line_bytes
        ):
            whole = self.section(FrameKind.LINES, block, state)
        elif self._partly_verified.get(offset) == state:
            # An earlier read verified only some runs. Now verify the whole section, so
            # that later reads need not. If that fails, our runs may still be intact.
            with suppress(CorruptData):
                whole = self.section(FrameKind.LINES, block, state)
        if whole is not None:
            return whole
        self._partly_verified[offset] = state
        # Checking the last byte detects a truncation anywhere within the lines.
        self.medium.check(offset, FRAME_HEADER_BYTES + checks.head_bytes)
        self.medium.check(offset + self._length_of(offset) - 1, 1)
        frame, _ = frame_at(self.buffer, offset, seed=self._seed)
        payload = payload_of(frame, FrameKind.LINES)
        return self._lines_of(checks.lines_of(payload, runs["row_first"], runs["rows"]))

    def section(self, kind: FrameKind, block: int, state: Hashable) -> Any:
        """Return a whole section, decoded."""
        offset = getattr(self.directory[block], OFFSET_COLUMNS[kind])
        found = self._cached(offset, state)
        if found is not None:
            self.medium.check_again(offset, self._length_of(offset))
            return found
        self.medium.check(offset, self._length_of(offset))
        frame = decode_frame(self.buffer, offset, seed=self._seed)
        found = self._decode(kind, block, payload_of(frame, kind))
        if len(self._decoded) >= DECODED_MAX:
            self._decoded.clear()
        self._decoded[offset] = state, found
        return found

    def _cached(self, offset: int, state: Hashable) -> Any:
        verified_state, found = self._decoded.get(offset, (None, None))
        return found if verified_state == state else None

    def _decode(self, kind: FrameKind, block: int, payload: pa.Buffer) -> Any:
        entry, read = self.directory[block], pa.ipc.read_record_batch
        if kind is FrameKind.LINES:
            return self._lines_of(read(payload, blocks.LINES_SCHEMA).column(0))
        if kind is FrameKind.METADATA:
            names = tuple(entry.metadata_names)
            schema = blocks.metadata_schema(names, has_rest=entry.has_rest)
            return dict(zip(schema.names, read(payload, schema).columns, strict=True))
        times = read(payload, blocks.TIMESTAMPS_SCHEMA).column(0).to_numpy()
        if len(times) != entry.rows:
            raise CorruptData(f"block {block} has {len(times)} timestamps")
        return times

    def _lines_of(self, column: pa.LargeStringArray) -> Lines:
        _, offsets, data = column.buffers()
        # If all lines are empty, `data` does not point into the file.
        address = data.address if data else offsets.address + offsets.size
        return Lines(column, offsets_of(column), address - self.buffer.address)

    def _length_of(self, offset: int) -> int:
        length: int = self._edges[bisect_right(self._edges, offset)] - offset
        return length


def payload_of(frame: ValidFrame, kind: FrameKind) -> pa.Buffer:
    """Return the frame's payload; raise BadMagic if the frame is of another kind."""
    if frame.kind != kind:
        raise BadMagic(
            f"frame at byte {frame.offset} has kind {frame.kind}, not {kind}"
        )
    return frame.payload
