"""Split bytes into checksummed frames and join frames into bytes.

Format (docs/formats/README.md):

    frame  := length:u32le  kind:u32le  payload_crc:u32le  header_crc:u32le
              payload:u8[length]  zeros:u8[to a multiple of 8]

`length` counts the payload without the zeros. `payload_crc` is the CRC-32C of
payload and zeros. `header_crc` is the CRC-32C of the 12 bytes before it,
continued from `seed`, which differs from file to file. So neither a frame of another
file nor a log line that looks like a frame passes as one.

Because the header has a checksum of its own, a reader that finds a corrupt payload
knows where the next frame starts, and a reader that finds a corrupt header knows not to
trust its length.

Pure: bytes in, bytes out. Shared by the WAL and by block files.

Invariants:
- Frames start at multiples of 8 from where the first one starts, so that Arrow columns
  inside can be used in place.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from loki_py.base.encoding.checksum import Buffer, crc32c, crc32c_of_all
from loki_py.errors import BadChecksum, CorruptData, TruncatedData

FRAME_ALIGNMENT = 8
FRAME_HEADER_BYTES = 16
FRAME_PAYLOAD_BYTES_MAX = 256 << 20
"""The maximum payload size; a header that declares more is rejected as corrupt."""

FRAME_KIND_MIN = 1
"""Kind 0 is never used, so that zeros cannot pass as a frame."""

FRAME_KIND_MAX = 255

_CHECKED = struct.Struct("<III")
_HEADER = struct.Struct("<IIII")
_U32 = struct.Struct("<I")
_SEARCH_STEP_BYTES = 1 << 20


class ValidFrame(NamedTuple):
    """A frame that was decoded successfully.

    Attributes:
        offset: where its header starts.
        kind: the type of its payload; defined by the format that uses frames.
        payload: a slice of the input buffer (a pyarrow Buffer), not a copy.
        end: where the next frame starts.
    """

    offset: int
    kind: int
    payload: Buffer
    end: int


class DamagedRange(NamedTuple):
    """A range of invalid bytes, between valid frames or at the end of the input.

    Attributes:
        offset: where the range starts.
        end: the offset of the next frame, or the end of the input.
        reason: the error message.
        torn: whether the input ends inside the frame or has only zeros left, as after
            an interrupted write. No frame follows a torn range.
    """

    offset: int
    end: int
    reason: str
    torn: bool


def frame_bytes(payload_bytes: int) -> int:
    return FRAME_HEADER_BYTES + payload_bytes + -payload_bytes % FRAME_ALIGNMENT


def encode_frame(kind: int, payload: Sequence[Buffer], *, seed: int) -> list[Buffer]:
    """Return the buffers of one frame; the payload's buffers are not copied."""
    assert FRAME_KIND_MIN <= kind <= FRAME_KIND_MAX
    length = sum(map(len, payload))
    assert length <= FRAME_PAYLOAD_BYTES_MAX
    buffers = list(payload)
    if length % FRAME_ALIGNMENT:
        buffers.append(bytes(-length % FRAME_ALIGNMENT))
    checked = _CHECKED.pack(length, kind, crc32c_of_all(buffers))
    header = checked + _U32.pack(crc32c(checked, seed=seed))
    return [header, *buffers]


def decode_frame(buffer: Buffer, offset: int, *, seed: int) -> ValidFrame:
    """Return the frame that starts at `offset` of a pyarrow Buffer.

    Raises:
        TruncatedData: the buffer ends inside the frame.
        BadChecksum: the header or payload is corrupt; `iter_frames_or_damage` continues
            after either.
    """
    frame, payload_crc = frame_at(buffer, offset, seed=seed)
    start = offset + FRAME_HEADER_BYTES
    found = crc32c(buffer.slice(start, frame.end - start))
    if found != payload_crc:
        raise BadChecksum(
            f"frame at byte {offset} has checksum {found:08x}, not {payload_crc:08x}"
        )
    return frame


def frame_at(buffer: Buffer, offset: int, *, seed: int) -> tuple[ValidFrame, int]:
    """Return the frame that starts at `offset`, and its payload's expected CRC.

    The payload is not verified; this is for readers that verify only parts of it.

    Raises:
        TruncatedData: the buffer ends inside the frame.
        BadChecksum: the header is corrupt.
    """
    length, kind, payload_crc = _checked_header(buffer, offset, seed=seed)
    start, end = offset + FRAME_HEADER_BYTES, offset + frame_bytes(length)
    if end > len(buffer):
        raise TruncatedData(
            f"frame at byte {offset} needs {end - offset} bytes, "
            f"{len(buffer) - offset} remain"
        )
    return ValidFrame(offset, kind, buffer.slice(start, length), end), payload_crc


def iter_frames_or_damage(
    buffer: Buffer, *, offset: int = 0, seed: int
) -> Iterator[ValidFrame | DamagedRange]:
    """Yield every valid frame from `offset` on, and the damaged ranges between them.

    The yielded spans [offset, end) cover the bytes without gap or overlap.
    """
    buffer = pa.py_buffer(buffer)
    while offset < len(buffer):
        try:
            item: ValidFrame | DamagedRange = decode_frame(buffer, offset, seed=seed)
        except CorruptData as error:
            item = _damage(buffer, offset, str(error), seed=seed)
        yield item
        offset = item.end


def find_frame(buffer: Buffer, offset: int, *, seed: int) -> int | None:
    """Return where the first good frame at or after `offset` starts.

    `offset` must be aligned like a frame (FRAME_ALIGNMENT). The search makes a few
    vectorised passes over the bytes instead of looping over them in Python.
    """
    buffer = pa.py_buffer(buffer)
    while len(buffer) - offset >= FRAME_HEADER_BYTES:
        end = min(offset + _SEARCH_STEP_BYTES, len(buffer) - 8)
        words = np.frombuffer(buffer, "<u4", 2 * ((end - offset) // 8), offset)
        lengths, kinds = words[0::2], words[1::2]
        likely = lengths <= len(buffer) - offset
        likely &= (kinds >= FRAME_KIND_MIN) & (kinds <= FRAME_KIND_MAX)
        for position in (np.flatnonzero(likely) * 8 + offset).tolist():
            try:
                decode_frame(buffer, position, seed=seed)
            except CorruptData:
                continue
            return int(position)
        offset += len(lengths) * 8
    return None


def _checked_header(buffer: Buffer, offset: int, *, seed: int) -> tuple[int, int, int]:
    """Return length, kind and payload checksum of the header at `offset`."""
    if len(buffer) - offset < FRAME_HEADER_BYTES:
        raise TruncatedData(
            f"frame header at byte {offset} needs {FRAME_HEADER_BYTES} bytes, "
            f"{len(buffer) - offset} remain"
        )
    length, kind, payload_crc, header_crc = _HEADER.unpack_from(buffer, offset)
    found = crc32c(buffer.slice(offset, _CHECKED.size), seed=seed)
    if found != header_crc:
        raise BadChecksum(
            f"frame header at byte {offset} has checksum {found:08x}, "
            f"not {header_crc:08x}"
        )
    if length > FRAME_PAYLOAD_BYTES_MAX:
        raise CorruptData(
            f"frame at byte {offset} is {length} bytes; "
            f"limit is {FRAME_PAYLOAD_BYTES_MAX}"
        )
    return length, kind, payload_crc


def _damage(buffer: Buffer, offset: int, reason: str, *, seed: int) -> DamagedRange:
    try:
        length, _, _ = _checked_header(buffer, offset, seed=seed)
    except CorruptData:
        pass
    else:
        # The header is valid, so the damage ends with this frame.
        end = offset + frame_bytes(length)
        return DamagedRange(offset, min(end, len(buffer)), reason, end > len(buffer))
    found = find_frame(buffer, offset + FRAME_ALIGNMENT, seed=seed)
    if found is not None:
        return DamagedRange(offset, found, reason, torn=False)
    cut_short = len(buffer) - offset < FRAME_HEADER_BYTES
    torn = cut_short or not np.frombuffer(buffer, np.uint8, offset=offset).any()
    return DamagedRange(offset, len(buffer), reason, torn)
