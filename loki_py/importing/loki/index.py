"""List the chunks in one of Loki's TSDB index files, of versions 2 to 4. Pure.

    file    := magic  version:u8  …  toc crc
    toc     := nine u64: the offsets of symbols, series and five later sections; times
    symbols := bytes:u32  count:u32  text*  crc
    series  := bytes:varint  record  crc               each at a multiple of 16
    record  := fingerprint:u64  count  (name value)*  count  [bytes:u32 markers]  chunk*
    chunk   := from:zigzag  span_ms  kilobytes  entries  checksum:u32  [number]

Numbers without a size are varints, and `from` counts from the end of the previous
chunk. `markers` exist from version 3 on, and `number` from version 4 on.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple

from loki_py.importing.loki.reader import CRC_BYTES, BigEndianReader
from loki_py.importing.options import Unreadable

_MAGIC = bytes.fromhex("baaad700")
_TOC = struct.Struct(">7Q16x")
_ALIGNMENT = 16
_TENANT_LABEL = b"__loki_tenant__"


class ChunkRef(NamedTuple):
    """Identifies a chunk of a tenant. The times are unix milliseconds, both inclusive.

    Attributes:
        checksum: the CRC-32C of the whole object.
        size_bytes: an estimate, to show progress.
    """

    fingerprint: int
    from_ms: int
    through_ms: int
    checksum: int
    size_bytes: int


def chunks_of_index(data: bytes) -> Iterator[tuple[str, ChunkRef]]:
    """Yield each chunk with its tenant; the tenant is "" in a single-tenant file.

    Raises: Unreadable.
    """
    file = BigEndianReader(data)
    if file.take(len(_MAGIC)) != _MAGIC or not 2 <= (version := file.fixed(1)) <= 4:
        raise Unreadable("it is not a TSDB index of a known version")
    toc = BigEndianReader(data, len(data) - _TOC.size - CRC_BYTES).checked(_TOC.size)
    file.at, start, *later = _TOC.unpack(toc)
    table = BigEndianReader(file.checked(file.fixed(4)))
    symbols = [table.text() for _ in range(table.fixed(4))]
    end = min((offset for offset in later if offset >= start), default=start)
    file.at = start + -start % _ALIGNMENT
    while file.at < end:
        yield from _chunks_of(
            BigEndianReader(file.checked(file.unsigned())), symbols, version
        )
        file.at += -file.at % _ALIGNMENT


def _chunks_of(
    record: BigEndianReader, symbols: list[bytes], version: int
) -> Iterator[tuple[str, ChunkRef]]:
    fingerprint, tenant = record.fixed(8), ""
    for _ in range(record.unsigned()):
        name, value = record.unsigned(), record.unsigned()
        if max(name, value) >= len(symbols):
            raise Unreadable("it has a label that is not among its symbols")
        if symbols[name] == _TENANT_LABEL:
            tenant = symbols[value].decode(errors="replace")
    count, through_ms = record.unsigned(), 0
    if version >= 3:
        record.take(record.fixed(4))
    for _ in range(count):
        from_ms = through_ms + record.signed()
        through_ms = from_ms + record.unsigned()
        size_bytes = max(record.unsigned(), 1) << 10
        record.unsigned()
        checksum = record.fixed(4)
        if version >= 4:
            record.unsigned()
        yield tenant, ChunkRef(fingerprint, from_ms, through_ms, checksum, size_bytes)
