"""Encode and decode the partial results of evaluators.

An ingester sends partial results when it evaluates rows for another process's query.
Each numeric column is sent in the smallest type that represents all its values exactly.

Pure.
"""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
import numpy as np
import numpy.typing as npt

from loki_py.base.encoding.decbuf import Decbuf
from loki_py.base.encoding.typed_json import converted
from loki_py.errors import (
    CorruptData,
    QueryInvalid,
    Unavailable,
)
from loki_py.logql.exec.log_leaf import LogPartial
from loki_py.logql.exec.range_leaf import RangePartial
from loki_py.logql.exec.summaries import SampleBlock
from loki_py.logql.query_spec import LeafSpec, QuerySpec
from loki_py.model.labels import LabelSet
from loki_py.scan.spec import ReadStats, Skipped
from loki_py.wire.messages import (
    PLANS,
    ColumnDesc,
    LeafDesc,
    MapResponse,
    RowsHeader,
    SamplesHeader,
    decode_message,
)
from loki_py.wire.payloads import decode_batch, encode_batch, split_batch

type Partial = LogPartial | tuple[RangePartial, ...]
type PartialHeader = RowsHeader | SamplesHeader
_Column = npt.NDArray[Any]


_TYPES = ("u1", "u2", "u4", "i8", "f8")
_NARROW = (("u1", 1 << 8), ("u2", 1 << 16), ("u4", 1 << 32))
_COLUMNS_MAX = 8


def encode_partial(partial: Partial) -> Iterator[tuple[PartialHeader, Sequence[Any]]]:
    """Encode a partial result as a series of (header, payload) pairs."""
    if isinstance(partial, LogPartial):
        matched = partial.matched
        for rows in split_batch(partial.rows):
            shape, batch = encode_batch(rows, rows.stream)
            yield RowsHeader(shape, len(batch), matched), [batch]
            matched = 0
        return
    for each in partial:
        columns = (each.block.series, each.block.when, *each.block.fields)
        desc, payload = zip(*map(_encoded, columns), strict=True)
        failure = "" if each.failure is None else str(each.failure)
        labels = [list(pairs) for pairs in each.labels]
        rows_count = len(each.block.series)
        header = SamplesHeader(labels, rows_count, list(desc), each.matched, failure)
        yield header, payload


def decode_partials(
    response: MapResponse, payload: memoryview, streams: Sequence[LabelSet]
) -> list[Partial]:
    """Return the partial results of a message.

    Raises: CorruptData.
    """
    source = Decbuf(payload)
    return [
        LogPartial(
            decode_batch(source.view(desc.batch_bytes), desc.batch, streams), desc.kept
        )
        if isinstance(desc, RowsHeader)
        else (_samples(desc, source),)
        for desc in response.partials
    ]


def decoded_partials(
    fetched: Sequence[bytes], streams: Sequence[LabelSet], stats: ReadStats
) -> list[Partial]:
    """Return the partial results of a response; add their cost to `stats`."""
    partials: list[Partial] = []
    for data in fetched:
        response, payload = decode_message(data, MapResponse)
        if response.partials:
            check_plans(response.evaluates)
        partials += decode_partials(response, payload, streams)
        stats.add(counts_of(ReadStats, response.stats))
    return partials


def check_plans(version: str) -> None:
    """Raise Unavailable unless a peer's partial results mean the same as ours."""
    if version != PLANS:
        raise Unavailable(f"the peer has plans of version {version}, not {PLANS}")


def counts_of[Counts: (ReadStats, Skipped)](
    kind: type[Counts], desc: dict[str, int]
) -> Counts:
    """Build `kind` from the counters in a message, ignoring unknown names."""
    known = {n: v for n, v in desc.items() if n in kind.__slots__}
    return kind(**known)


def encode_counts(counts: ReadStats | Skipped) -> dict[str, int]:
    """Return the non-zero counts by name, for a message."""
    values = {name: getattr(counts, name) for name in counts.__slots__}
    return {name: value for name, value in values.items() if value}


def leaf_desc_of(spec: LeafSpec) -> LeafDesc:
    return LeafDesc(leaf=spec.leaf, **msgspec.to_builtins(spec.query))


def leaf_spec_of(desc: LeafDesc) -> LeafSpec:
    return LeafSpec(converted(desc, QuerySpec), desc.leaf)


def _samples(desc: SamplesHeader, source: Decbuf) -> RangePartial:
    if not 2 <= len(desc.columns) <= _COLUMNS_MAX:
        raise CorruptData(f"samples have {len(desc.columns)} columns")
    columns = [_decoded(c, source.view(c.bytes), desc.rows) for c in desc.columns]
    series, when = (column.astype(np.int64) for column in columns[:2])
    if len(series) and int(series.max()) >= len(desc.labels):
        raise CorruptData(f"sample refers to series {series.max()}")
    fields = tuple(_floats(column) for column in columns[2:])
    block = SampleBlock(series, when, fields)
    labels = [tuple(pairs) for pairs in desc.labels]
    failure = QueryInvalid(desc.failure) if desc.failure else None
    return RangePartial(labels, block, desc.kept, failure)


def _encoded(column: _Column) -> tuple[ColumnDesc, bytes]:
    kind, is_constant = "i8" if column.dtype.kind in "iu" else "f8", False
    if len(column):
        is_constant = bool((column == column[0]).all())
        if is_constant:
            column = column[:1]
        kind = _narrowest(column, kind)
    data = np.ascontiguousarray(column, kind).tobytes()
    return ColumnDesc(kind, len(data), is_constant), data


def _narrowest(column: _Column, kind: str) -> str:
    """Return the smallest type that represents every number exactly."""
    low, high = column.min(), column.max()
    if not (low >= 0 and high < _NARROW[-1][1]):
        return kind
    if kind == "f8" and (np.signbit(column).any() or (column != np.rint(column)).any()):
        return kind
    return next(name for name, end in _NARROW if high < end)


def _decoded(desc: ColumnDesc, data: memoryview, rows: int) -> _Column:
    if (kind := desc.type) not in _TYPES:
        raise CorruptData(f"column of numbers has type {desc.type!r}")
    count = min(rows, 1) if desc.is_constant else rows
    if len(data) != count * np.dtype(kind).itemsize:
        raise CorruptData(f"column of {count} numbers has {len(data)} bytes")
    values = np.frombuffer(data, kind, count)
    return np.broadcast_to(values, rows) if desc.is_constant else values


def _floats(column: _Column) -> _Column:
    if column.strides == (0,):
        # The column is one value broadcast to all rows. Keep it that way, so that
        # aggregations can use the value without reading each row.
        one = column[:1].astype(np.float64)
        return np.broadcast_to(one[0], len(column))
    return column.astype(np.float64, copy=False)
