"""Decode the WAL records of earlier releases, which have one tenant each.

Format of the payloads (docs/formats/wal.md, version 1), integers little-endian:

    series  := tenant_bytes:u32  tenant:u8[tenant_bytes]  zeros:u8[to a multiple of 8]
               Arrow record batch message, without its schema
    old_series := tenant_bytes:u32  count:u32  tenant:u8[tenant_bytes]  one_series*
    one_series := ref:u32  texts:u32  text_bytes:u32[texts]  text*
    entries := tenant_bytes:u32  names:u32  flags:u32  name_bytes:u32[names]
               tenant:u8[tenant_bytes]  name*  zeros:u8[to a multiple of 8]
               Arrow record batch message, without its schema

The columns of a series record are `ref` u32 and `labels` large_string, the canonical
text. Old series records have their strings in the order of the labels: name, value,
name, value, … The columns of an entries record are `ref` u32, `timestamp` i64 (ns),
`line` large_string, one large_string `md:<name>` per name of the header, and
`metadata_rest` map<large_string, large_string> if the lowest bit of `flags` is set.

A ref identifies a stream of the tenant within one segment: a series record
comes before the first entry with its ref, in the same segment, so that every
segment can be read without the others.

Pure: bytes in, bytes out. Framing and checksums are the job of `ingester.wal.segment`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import accumulate, pairwise
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.encoding.decbuf import Decbuf
from loki_py.errors import CorruptData
from loki_py.model.batch import REST_TYPE, Timestamps
from loki_py.model.labels import LabelSet

Refs = npt.NDArray[np.uint32]

_HAS_REST = 1
_SERIES_SCHEMA = pa.schema([("ref", pa.uint32()), ("labels", pa.large_string())])
_SCHEMAS_CACHED_MAX = 256


class SeriesRecord(NamedTuple):
    """Streams of one tenant, as canonical label strings, with their refs."""

    tenant: str
    ref: Refs
    labels: Sequence[str]


@dataclass(frozen=True, slots=True)
class EntriesRecord:
    """Entries of one tenant; the columns point into the bytes they were read from.

    Attributes:
        ref: u32[n], which stream of the segment each row belongs to.
        timestamp_ns: i64[n].
        line: large_string[n].
        metadata: name to nullable large_string[n].
        metadata_rest: as in `EntryBatch`.
    """

    tenant: str
    ref: Refs
    timestamp_ns: Timestamps
    line: pa.LargeStringArray
    metadata: Mapping[str, pa.LargeStringArray]
    metadata_rest: pa.MapArray | None


def decode_series(payload: Buffer) -> SeriesRecord:
    """Decode a series record.

    Raises: CorruptData if the payload is not of the format.
    """
    buf = Decbuf(payload)
    tenant = buf.text(buf.u32le())
    buf.align(8)
    batch = _record_batch(payload, buf.offset, _SERIES_SCHEMA)
    try:
        labels = batch[1].to_pylist()
    except UnicodeDecodeError as error:
        raise CorruptData("labels of a series record are not UTF-8") from error
    return SeriesRecord(tenant, batch[0].to_numpy(), labels)


def decode_old_series(payload: Buffer) -> SeriesRecord:
    """Decode a series record in the format of the first release.

    Raises: CorruptData if the payload is not of the format.
    """
    buf = Decbuf(payload)
    tenant_bytes, count = buf.u32le(), buf.u32le()
    tenant = buf.text(tenant_bytes)
    series = [_one_series(buf) for _ in range(count)]
    refs = np.array([ref for ref, _ in series], np.uint32)
    return SeriesRecord(tenant, refs, [labels.text for _, labels in series])


def _one_series(buf: Decbuf) -> tuple[int, LabelSet]:
    ref, count = buf.u32le(), buf.u32le()
    if count % 2:
        raise CorruptData(
            f"series {ref} has {count} label strings, which is an odd number"
        )
    ends = list(accumulate(buf.u32le_array(count)))
    raw = buf.take(ends[-1] if ends else 0)
    try:
        texts = [raw[start:end].decode() for start, end in pairwise([0, *ends])]
    except UnicodeDecodeError as error:
        raise CorruptData(f"labels of series {ref} are not UTF-8") from error
    return ref, LabelSet(tuple(zip(texts[0::2], texts[1::2], strict=True)))


def decode_entries(payload: Buffer) -> EntriesRecord:
    """Return the rows of a record; columns share the payload's memory.

    Raises: CorruptData if the payload is not of the format.
    """
    buf = Decbuf(payload)
    tenant_bytes, names_count, flags = buf.u32le(), buf.u32le(), buf.u32le()
    lengths = buf.u32le_array(names_count)
    tenant = buf.text(tenant_bytes)
    names = tuple(buf.text(length) for length in lengths)
    buf.align(8)
    schema = _schema_of(names, has_rest=bool(flags & _HAS_REST))
    columns = _record_batch(payload, buf.offset, schema).columns
    return EntriesRecord(
        tenant,
        columns[0].to_numpy(),
        columns[1].to_numpy(),
        columns[2],
        dict(zip(names, columns[3:], strict=False)),
        columns[-1] if flags & _HAS_REST else None,
    )


def _record_batch(payload: Buffer, offset: int, schema: pa.Schema) -> pa.RecordBatch:
    message = pa.py_buffer(payload).slice(offset)
    try:
        return pa.ipc.read_record_batch(message, schema)
    except (pa.ArrowException, OSError, EOFError) as error:
        raise CorruptData(f"record holds no record batch: {error}") from error


@lru_cache(maxsize=_SCHEMAS_CACHED_MAX)
def _schema_of(names: tuple[str, ...], *, has_rest: bool) -> pa.Schema:
    fields = [
        pa.field("ref", pa.uint32()),
        pa.field("timestamp", pa.int64()),
        pa.field("line", pa.large_string()),
        *(pa.field(f"md:{name}", pa.large_string()) for name in names),
    ]
    if has_rest:
        fields.append(pa.field("metadata_rest", REST_TYPE))
    return pa.schema(fields)
