"""Encode and decode the protobuf messages of Arrow Flight's `DoGet` and `DoPut`.

    Ticket           := ticket=1: bytes
    FlightDescriptor := cmd=2: bytes
    FlightData       := descriptor=1  header=2: bytes  notes=3: bytes  body=1000: bytes

Header and body are those of an Arrow IPC message. pyarrow decodes them, but does not
limit their decompressed size. So we read that first; the header is a flatbuffer.
"""

import struct
from collections import deque
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import pyarrow as pa

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.encoding.decbuf import Decbuf
from loki_py.base.encoding.expansion import Expansion
from loki_py.errors import TruncatedData, ValidationFailed
from loki_py.wire.label_text import check_count
from loki_py.wire.proto_parts import bytes_field, bytes_prefix

HEADER_BYTES_MAX = 1 << 20

_TICKET, _COMMAND = 1, 2
_DESCRIPTOR, _HEADER, _NOTES, _BODY = 1, 2, 3, 1000
_FIELDS_MAX = 16
_HAS_BYTES = 2
_INVALID = "invalid Flight message"

# The positions of fields in the tables of Arrow's `Message.fbs`.
_MESSAGE_KIND, _MESSAGE_CONTENT, _MESSAGE_BODY_BYTES = 1, 2, 3
_DICTIONARY_BATCH, _BATCH_BUFFERS, _BATCH_COMPRESSION = 1, 2, 3
_IS_DICTIONARY, _IS_BATCH = 2, 3
_OLD_COMPRESSION = b"ARROW:experimental_compression"
_ALIGNMENT_BYTES = 8


def ticket_of(message: bytes) -> bytes:
    return bytes(_fields_of(message).get(_TICKET, b""))


def command_of(first: bytes) -> bytes:
    """Return the command in the first `FlightData` of a `DoPut`."""
    return bytes(_fields_of(_fields_of(first).get(_DESCRIPTOR, b"")).get(_COMMAND, b""))


def encode_data(content: pa.Schema | pa.RecordBatch, notes: bytes = b"") -> bytes:
    """Return the `FlightData` of a schema, or of a batch without dictionaries."""
    message = pa.ipc.read_message(content.serialize())
    parts = [bytes_field(_HEADER, message.metadata.to_pybytes())]
    parts += [bytes_field(_NOTES, notes)] if notes else []
    if message.body:
        parts += [bytes_prefix(_BODY, len(message.body)), message.body]
    return b"".join(parts)


class BatchReader:
    """Decodes a stream of `FlightData`. To pyarrow, it is a file with an IPC stream."""

    closed = False

    def __init__(self, messages: Iterator[bytes]) -> None:
        self._messages = messages
        self._parts: deque[Buffer] = deque()
        self._expansion = Expansion()
        self._batches: pa.RecordBatchStreamReader | None = None

    def next_batch(self, expansion: Expansion) -> pa.RecordBatch | None:
        """Return the next batch; None at the end.

        Raises: ValidationFailed, BodyTooLarge; what `expansion` and the messages raise.
        """
        self._expansion = expansion
        try:
            self._batches = self._batches or pa.ipc.open_stream(self)
            return self._batches.read_next_batch()
        except StopIteration:
            return None
        except (pa.ArrowException, OSError, TruncatedData) as error:
            raise ValidationFailed(f"invalid batch: {error}") from None

    def close(self) -> None:
        """Break the cycle through pyarrow, which the garbage collector cannot see."""
        self._batches = None

    def read(self, size_bytes: int) -> Buffer:
        """Return the next part of a message; pyarrow reads each part in one call."""
        while size_bytes and not self._parts:
            if (message := next(self._messages, None)) is None:
                return b""
            self._add(_fields_of(message))
        part = self._parts.popleft() if size_bytes else b""
        if len(part) != size_bytes:
            raise ValidationFailed("invalid batch: the body does not match its header")
        return part

    def _add(self, fields: Mapping[int, memoryview]) -> None:
        if header := _aligned(fields.get(_HEADER, b"")):
            check_count(len(header), what="bytes", count_max=HEADER_BYTES_MAX)
            message = _Table(header, Decbuf(header).u32le())
            at = message.position_of(_MESSAGE_BODY_BYTES)
            body = _aligned(fields.get(_BODY, b""))[: at and Decbuf(header, at).u64le()]
            self._expansion.add(len(body) + _decompressed_bytes(message, body))
            prefix = struct.pack("<i", -1), struct.pack("<i", len(header))
            self._parts += filter(None, (*prefix, header, body))


class _Table(NamedTuple):
    """A table in a flatbuffer. Methods raise TruncatedData."""

    data: bytes
    start: int

    def position_of(self, field: int) -> int:
        """Return where a field's value is; 0 if it is absent."""
        offsets = (self.start - Decbuf(self.data, self.start).u32le()) % (1 << 32)
        if (at := 4 + 2 * field) >= Decbuf(self.data, offsets).u16le():
            return 0
        offset = Decbuf(self.data, offsets + at).u16le()
        return offset and self.start + offset

    def child(self, field: int) -> _Table:
        """Return the table or vector that a field refers to."""
        if not (at := self.position_of(field)):
            raise TruncatedData("its header lacks a field")
        return _Table(self.data, at + Decbuf(self.data, at).u32le())


def _decompressed_bytes(message: _Table, body: bytes) -> int:
    """Return the total size that the compressed buffers of a message state."""
    at = message.position_of(_MESSAGE_KIND)
    kind = at and int.from_bytes(message.data[at : at + 1])
    if kind not in {_IS_DICTIONARY, _IS_BATCH}:
        return 0
    batch = message.child(_MESSAGE_CONTENT)
    batch = batch.child(_DICTIONARY_BATCH) if kind == _IS_DICTIONARY else batch
    if not (batch.position_of(_BATCH_COMPRESSION) or _OLD_COMPRESSION in message.data):
        return 0
    buffers, total_bytes = Decbuf(*batch.child(_BATCH_BUFFERS)), 0
    for _ in range(buffers.u32le()):
        start, length = buffers.u64le(), buffers.u64le()
        # Each buffer begins with its size, or with -1 if it is not compressed.
        size = body[start : start + 8] if length else b""
        total_bytes += max(int.from_bytes(size, "little", signed=True), 0)
    return total_bytes


def _aligned(data: Buffer) -> bytes:
    return b"".join((data, bytes(-len(data) % _ALIGNMENT_BYTES)))


def _fields_of(message: Buffer) -> dict[int, memoryview]:
    """Return the fields with bytes, by number. Raises: ValidationFailed."""
    found: dict[int, memoryview] = {}
    rest = memoryview(message)
    for _ in range(_FIELDS_MAX):
        if not rest:
            return found
        tag, rest = _take_varint(rest)
        number, rest = _take_varint(rest)
        if tag & 7 == _HAS_BYTES and number <= len(rest):
            found[tag >> 3], rest = rest[:number], rest[number:]
        elif tag & 7:
            break
    raise ValidationFailed(_INVALID)


def _take_varint(data: memoryview) -> tuple[int, memoryview]:
    value = 0
    for at, byte in enumerate(data[:10]):
        value |= (byte & 0x7F) << 7 * at
        if byte < 0x80:
            return value, data[at + 1 :]
    raise ValidationFailed(_INVALID)
