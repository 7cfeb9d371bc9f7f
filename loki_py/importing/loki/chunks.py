"""Decode one of Loki's chunks, of formats 1 to 4, into a batch. Pure.

    object  := head_bytes:u32  head  body_bytes:u32  body
    head    := JSON in framed snappy, with the labels as `metric`
    body    := magic  format:u8  codec:u8  [symbols crc]  (block crc)*  table crc  tail
    symbols := count:varint  compressed strings
    table   := count:varint  (entries min_ns max_ns offset plain_bytes stored_bytes)*
    tail    := [symbols_bytes:u64  symbols_offset:u64  table_bytes:u64] table_offset:u64

Only format 4 has the fields in brackets. Formats 1 and 2 lack `plain_bytes`, and format
1 also lacks `codec`. For the contents of blocks and symbols, see
`base/kernels/loki_entries.c`.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import cramjam
import msgspec
import numpy as np
import pyarrow as pa

from loki_py.base.encoding.compression import decompress
from loki_py.base.kernels.sandbox import Output, run
from loki_py.errors import BodyTooLarge, ValidationFailed
from loki_py.importing.loki.reader import CRC_BYTES, BigEndianReader
from loki_py.importing.options import Unreadable
from loki_py.model.batch import EntryBatch, value_bytes_of
from loki_py.model.labels import LabelSet
from loki_py.wire.metadata import metadata_columns
from loki_py.wire.push.columns import copied_texts
from loki_py.wire.text import decode_json

PLAIN_BYTES_MAX = 256 << 20
"""Maximum decompressed size of a chunk. Loki cuts a chunk at 1.5 MB, compressed."""

_MAGIC = bytes.fromhex("012ee56a")
_GZIP, _SNAPPY = 1, 4
_ENCODINGS = {0: "", 1: "gzip", 8: "deflate", 9: "zstd"}
_ENCODINGS |= dict.fromkeys([3, 5, 6, 7], "lz4")
_NO_TEXT = pa.array([""], pa.large_string())


class _ChunkHeader(msgspec.Struct):
    metric: dict[str, str]


_decode_head = msgspec.json.Decoder(_ChunkHeader).decode


@dataclass(slots=True)
class _Unpacker:
    """Decompresses the parts of one chunk, up to PLAIN_BYTES_MAX in total."""

    codec: int
    left_bytes: int

    def __call__(self, data: bytes) -> bytes:
        if self.codec != _SNAPPY and self.codec not in _ENCODINGS:
            raise Unreadable(f"its codec {self.codec} is not known")
        try:
            plain = self._plain(data) if data else b""
        except BodyTooLarge:
            plain = None
        except (ValidationFailed, cramjam.DecompressionError) as error:
            raise Unreadable(f"it cannot be unpacked: {error}") from None
        if plain is None or len(plain) > self.left_bytes:
            raise Unreadable(f"it unpacks to more than {PLAIN_BYTES_MAX >> 20} MiB")
        self.left_bytes -= len(plain)
        return plain

    def _plain(self, data: bytes) -> bytes:
        if self.codec == _SNAPPY:  # snappy expands little, so it needs no cap
            return bytes(cramjam.snappy.decompress(data))
        encoding = _ENCODINGS[self.codec]
        return decompress(data, encoding=encoding, decoded_bytes_max=self.left_bytes)


def batch_of_chunk(data: bytes) -> EntryBatch:
    """Return a chunk's entries as a batch with a single stream.

    Raises: Unreadable.
    """
    reader = BigEndianReader(data)
    labels = _labels_of(reader)
    body = BigEndianReader(reader.take(reader.fixed(4)))
    if body.take(len(_MAGIC)) != _MAGIC or not 1 <= (version := body.fixed(1)) <= 4:
        raise Unreadable("it is not a chunk of logs of a known format")
    unpack = _Unpacker(body.fixed(1) if version > 1 else _GZIP, PLAIN_BYTES_MAX)
    symbols, symbols_count = b"", 0
    if version == 4:
        size = BigEndianReader(body.data, len(body.data) - 32).fixed(8)
        stored = BigEndianReader(body.checked(size))
        symbols_count = stored.unsigned()
        symbols = unpack(stored.data[stored.at :])
    # Read the blocks consecutively, as Loki does when a stored offset is wrong.
    sizes = list(_block_sizes(body.data, version))
    blocks = [unpack(body.checked(stored_bytes)) for _, stored_bytes in sizes]
    count = sum(entries for entries, _ in sizes)
    return _decoded(
        labels, symbols, symbols_count, blocks, count, has_metadata=version == 4
    )


def _labels_of(reader: BigEndianReader) -> LabelSet:
    size = reader.fixed(4)
    # Early versions did not count the length field's own four bytes in `size`. The
    # body's length shows which convention this chunk uses.
    if BigEndianReader(reader.data, size).fixed(4) == len(reader.data) - size - 4:
        size -= 4
    unpack = _Unpacker(_SNAPPY, PLAIN_BYTES_MAX)
    try:
        head = decode_json(unpack(reader.take(size)), _decode_head)
    except msgspec.DecodeError as error:
        raise Unreadable(f"its labels cannot be read: {error}") from None
    return LabelSet.of(head.metric | {"__name__": ""})


def _block_sizes(body: bytes, version: int) -> Iterator[tuple[int, int]]:
    """Yield the entry count and the stored size of each block."""
    offset = BigEndianReader(body, len(body) - 8).fixed(8)
    end = len(body) - (32 if version == 4 else 8) - CRC_BYTES
    table = BigEndianReader(BigEndianReader(body, offset).checked(max(end - offset, 0)))
    for _ in range(table.unsigned()):
        numbers = [table.unsigned() for _ in range(6 if version >= 3 else 5)]
        yield numbers[0], numbers[-1]


def _decoded(
    labels: LabelSet,
    symbols: bytes,
    symbols_count: int,
    blocks: list[bytes],
    count: int,
    *,
    has_metadata: bool,
) -> EntryBatch:
    size = sum(map(len, blocks))
    if symbols_count > len(symbols) or count > size:
        raise Unreadable("it has fewer entries than its header declares")
    (is_valid, pairs), *texts, time, pair = run(
        "decode_loki_chunk",
        *(symbols, len(symbols), symbols_count),
        *(blocks, size, count, int(has_metadata), Output(np.uint32, 2)),
        *(Output(np.uint8, len(symbols)), Output(np.int64, symbols_count + 1)),
        *(Output(np.uint8, size), Output(np.int64, count + 1)),
        *(Output(np.int64, count), Output(np.uint32, 3 * (size // 2 + 1))),
    )
    if not is_valid:
        raise Unreadable("its entries are not in a known format")
    table, line = map(
        copied_texts, texts[::2], texts[1::2], (symbols_count, count), strict=True
    )
    # After a delete, Loki leaves out-of-range symbol indices and reads them as "".
    table = pa.concat_arrays([table, _NO_TEXT])
    pair = pair[: 3 * pairs].reshape(-1, 3).astype(np.int64)
    row, name, value = pair[value_bytes_of(table)[pair[:, 1]] > 0].T
    metadata = metadata_columns(row, table.take(name), table.take(value), count=count)
    return EntryBatch(
        [labels], np.zeros(count, np.uint32), time.copy(), line, *metadata
    )
