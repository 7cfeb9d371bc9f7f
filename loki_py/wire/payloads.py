"""The payloads of messages: label sets, batches, selections and patterns.

    labels    := the canonical text of each label set, joined by newlines
                 (newlines in values are escaped)
    batch     := one Arrow IPC record batch message without its schema: `stream`
                 u32, `timestamp` i64, `line` large_string, `md:<name>` nullable
                 large_string each, `metadata_rest` map; its shape is in the header
    selection := runs  labels*  digests
    runs      := min_ns:i64*  max_ns:i64*  stream:u32*            of all fragments
    digests     := slice:i64*  count:i64*  total:u64*  stream:u32*
    patterns  := an Arrow IPC stream

Pure. Decoders raise CorruptData, and their columns share the payload's memory.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, pairwise
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.decbuf import Decbuf
from loki_py.errors import CorruptData, RequestRejected
from loki_py.model.arrow_batch import ArrowBatch, BatchShape
from loki_py.model.batch import METADATA_COLUMNS_MAX, EntryBatch, numbers_of
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.scan.fragments import Fragment
from loki_py.scan.range_digests import NO_DIGESTS, SHIFT_MIN, RangeDigests
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.label_text import parse_labels
from loki_py.wire.messages import (
    FragmentDesc,
    SelectResponse,
    TailUpdate,
    encode_message,
)

MESSAGE_BYTES = 2 << 20
"""A batch is split into messages with about this many bytes of lines and metadata."""

_RUN_COLUMNS = {"min_ns": "i8", "max_ns": "i8", "stream": "u4"}
_DIGEST_COLUMNS = {"slice": "i8", "count": "i8", "total": "u8", "stream": "u4"}


def encode_labels(streams: Sequence[LabelSet]) -> bytes:
    return "\n".join([labels.text for labels in streams]).encode()


def decode_labels(payload: memoryview, cache: LabelCache) -> list[LabelSet]:
    """Return the label sets in a payload; those seen before are the same objects."""
    if not len(payload):
        return []
    try:
        return cache.get_all(
            bytes(payload).split(b"\n"), lambda text: parse_labels(text.decode())
        )
    except (RequestRejected, UnicodeDecodeError) as error:
        raise CorruptData(f"label text does not parse: {error}") from error


def encode_batch(
    batch: EntryBatch, stream: npt.NDArray[np.uint32]
) -> tuple[BatchShape, pa.Buffer]:
    """Return shape and bytes of a batch, with `stream` as its stream column."""
    rows = ArrowBatch.of(batch.with_streams((), stream))
    return rows.shape, rows.columns.serialize()


def split_batch(batch: EntryBatch) -> Iterator[EntryBatch]:
    """Yield the rows in batches that fit into messages, at least one."""
    weight = batch.total_metadata_bytes() + 12 * len(batch)
    if batch.line is not None:
        weight += batch.total_line_bytes()
    count = max(-(-weight // MESSAGE_BYTES), 1)
    edges = np.linspace(0, len(batch), count + 1).astype(int).tolist()
    for start, end in pairwise(edges):
        yield batch.slice(start, end)


def encode_update(batch: EntryBatch, **fields: Any) -> bytes:
    """Return a `TailUpdate` with a batch and the label sets that its rows use."""
    used = np.zeros(len(batch.streams), np.bool_)
    used[batch.stream] = True
    present = np.flatnonzero(used)
    number_of = np.zeros(len(used), np.uint32)
    number_of[present] = np.arange(len(present), dtype=np.uint32)
    shape, columns = encode_batch(batch, number_of[batch.stream])
    labels = encode_labels([batch.streams[n] for n in present.tolist()])
    header = TailUpdate(batch_bytes=len(columns), batch=shape, **fields)
    return encode_message(header, [columns, labels])


def decode_update(
    header: TailUpdate, payload: memoryview, cache: LabelCache
) -> EntryBatch:
    streams = decode_labels(payload[header.batch_bytes :], cache)
    return decode_batch(payload[: header.batch_bytes], header.batch, streams)


def decode_batch(
    payload: memoryview, shape: BatchShape, streams: Sequence[LabelSet]
) -> EntryBatch:
    return decode_arrow_batch(payload, shape, streams).entries()


def decode_arrow_batch(
    payload: memoryview, shape: BatchShape, streams: Sequence[LabelSet]
) -> ArrowBatch:
    if len(shape.names) > METADATA_COLUMNS_MAX:
        raise CorruptData(
            f"batch has {len(shape.names)} names; limit is {METADATA_COLUMNS_MAX}"
        )
    if len(set(shape.names)) < len(shape.names):
        raise CorruptData("batch has two metadata columns of one name")
    try:
        found = pa.ipc.read_record_batch(pa.py_buffer(payload), shape.schema)
        found.validate()
    except (pa.ArrowException, OSError, EOFError) as error:
        raise CorruptData(f"message holds no record batch: {error}") from error
    stream = numbers_of(found.column(0), np.uint32)
    if len(stream) != shape.rows:
        raise CorruptData(f"batch has {len(stream)} rows; its header {shape.rows}")
    _check_streams("row", stream, streams)
    times = numbers_of(found.column(1), np.int64)
    return ArrowBatch(streams, stream, times, shape, found)


def encode_selection(
    header: SelectResponse,
    fragments: Sequence[Fragment],
    digests: RangeDigests | None,
    arrivals: RangeDigests,
) -> bytes:
    """Fill in the header, and return a message that describes the fragments."""
    tables = {id(fragment.streams): fragment.streams for fragment in fragments}
    number_of = {key: number for number, key in enumerate(tables)}
    texts = [encode_labels(streams) for streams in tables.values()]
    header.tables = [len(text) for text in texts]
    runs = [fragment.runs for fragment in fragments]
    for fragment, own in zip(fragments, runs, strict=True):
        table, bounds = (
            number_of[id(fragment.streams)],
            (fragment.min_ns, fragment.max_ns),
        )
        header.units.append(
            FragmentDesc(
                table, *bounds, fragment.rows_max, fragment.origin, len(own.stream)
            )
        )
    payload = [*_encode_columns(runs, _RUN_COLUMNS), *texts]
    if digests is not None:
        header.cells, header.shift = len(digests), digests.shift
        header.arrivals = len(arrivals)
        payload += _encode_columns([digests], _DIGEST_COLUMNS)
        payload += _encode_columns([arrivals], _DIGEST_COLUMNS)
    return encode_message(header, payload)


def decode_selection(
    header: SelectResponse, payload: memoryview, cache: LabelCache
) -> tuple[list[list[LabelSet]], list[StreamRuns], RangeDigests | None, RangeDigests]:
    """Return the tables of label sets, each fragment's runs, digests and arrivals."""
    source = Decbuf(payload)
    edges = [0, *accumulate(fragment.runs for fragment in header.units)]
    low, high, stream = _decode_columns(source, _RUN_COLUMNS, edges[-1]).values()
    runs = [StreamRuns(stream[a:b], low[a:b], high[a:b]) for a, b in pairwise(edges)]
    tables = [decode_labels(source.view(size), cache) for size in header.tables]
    highest = int(stream.max(initial=0))
    for fragment, own in zip(header.units, runs, strict=True):
        if fragment.table >= len(tables) or not fragment.runs:
            raise CorruptData(
                f"fragment of {fragment.runs} runs refers to table {fragment.table}"
            )
        if highest >= len(tables[fragment.table]):
            _check_streams("run", own.stream, tables[fragment.table])
    digests, arrivals = None, NO_DIGESTS
    if header.cells >= 0:
        digests = _decode_digests(source, header.shift, header.cells, tables[0])
        arrivals = _decode_digests(source, SHIFT_MIN, header.arrivals, tables[0])
    if source.remaining:
        raise CorruptData(f"selection has {source.remaining} bytes too many")
    return tables, runs, digests, arrivals


def _decode_digests(
    source: Decbuf, shift: int, count: int, streams: Sequence[LabelSet]
) -> RangeDigests:
    digests = RangeDigests(shift, **_decode_columns(source, _DIGEST_COLUMNS, count))
    _check_streams("range digest", digests.stream, streams)
    return digests


def _encode_columns(parts: Sequence[Any], types: Mapping[str, str]) -> Iterator[Any]:
    for name, kind in types.items():
        yield np.asarray(np.concatenate([getattr(part, name) for part in parts]), kind)


def _decode_columns(
    source: Decbuf, types: Mapping[str, str], count: int
) -> dict[str, Any]:
    return {
        name: np.frombuffer(source.view(count * np.dtype(kind).itemsize), kind)
        for name, kind in types.items()
    }


def _check_streams(what: str, stream: Any, streams: Sequence[LabelSet]) -> None:
    if len(stream) and np.maximum.reduce(stream) >= len(streams):
        raise CorruptData(f"{what} refers to stream {stream.max()} of {len(streams)}")
