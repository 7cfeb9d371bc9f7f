"""Arrow batches: entries as a single Arrow record batch, as messages carry them.

An `EntryBatch` has a Python object for each column. For a few rows, handling these
objects costs more than the rows do. Here one call selects, copies or decodes all
columns. Pure.
"""

from collections.abc import Sequence
from functools import lru_cache
from itertools import chain, groupby

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.batch import (
    METADATA_COLUMNS_MAX,
    REST_TYPE,
    EntryBatch,
    Rows,
    StreamIndex,
    Timestamps,
    array_of,
    concat,
    within_columns_max,
)
from loki_py.model.labels import LabelSet

_SCHEMAS_CACHED_MAX = 256
_STREAM = pa.field("stream", pa.uint32())
_METADATA_PREFIX = "md:"


class BatchShape(msgspec.Struct, frozen=True):
    """Describes the columns of an Arrow batch; a part of message headers.

    Attributes:
        rows: the number of entries.
        names: the names of the metadata columns, in order.
        has_line: whether there is a line column.
        has_rest: whether a map column holds further metadata.
    """

    rows: int
    names: tuple[str, ...] = ()
    has_line: bool = True
    has_rest: bool = False

    @property
    def schema(self) -> pa.Schema:
        return _schema_of(self.names, line=self.has_line, rest=self.has_rest)

    def with_rows(self, count: int) -> BatchShape:
        return BatchShape(count, self.names, self.has_line, self.has_rest)


@lru_cache(maxsize=_SCHEMAS_CACHED_MAX)
def _schema_of(names: Sequence[str], *, line: bool, rest: bool) -> pa.Schema:
    fields = [_STREAM, pa.field("timestamp", pa.int64())]
    if line:
        fields.append(pa.field("line", pa.large_string()))
    fields += [pa.field(_METADATA_PREFIX + name, pa.large_string()) for name in names]
    if rest:
        fields.append(pa.field("metadata_rest", REST_TYPE))
    return pa.schema(fields)


class ArrowBatch(msgspec.Struct, frozen=True, eq=False):
    """Entries in a record batch that has the schema of `shape`.

    Attributes:
        streams, stream, timestamp_ns: as in `EntryBatch`. The two arrays are the first
            columns of `columns`.
    """

    streams: Sequence[LabelSet]
    stream: StreamIndex
    timestamp_ns: Timestamps
    shape: BatchShape
    columns: pa.RecordBatch

    @classmethod
    def of(cls, batch: EntryBatch) -> ArrowBatch:
        """Wrap the columns of a batch, without copying them."""
        batch = within_columns_max(batch)
        line = batch.line
        rest = batch.metadata_rest
        shape = BatchShape(
            len(batch), (*batch.metadata,), line is not None, rest is not None
        )
        arrays = [
            array_of(pa.uint32(), batch.stream),
            array_of(pa.int64(), batch.timestamp_ns),
            *(() if line is None else (line,)),
            *batch.metadata.values(),
            *(() if rest is None else (rest,)),
        ]
        columns = pa.RecordBatch.from_arrays(arrays, schema=shape.schema)
        return cls(batch.streams, batch.stream, batch.timestamp_ns, shape, columns)

    def entries(self) -> EntryBatch:
        """Return the same rows as an `EntryBatch`, without copying them."""
        arrays = self.columns.columns
        shape = self.shape
        return EntryBatch(
            self.streams,
            self.stream,
            self.timestamp_ns,
            arrays[2] if shape.has_line else None,
            dict(zip(shape.names, arrays[2 + shape.has_line :], strict=False)),
            arrays[-1] if shape.has_rest else None,
        )

    def take(
        self, rows: Rows, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> ArrowBatch:
        """Copy some ascending rows; `stream` has their positions in `streams`."""
        count = len(rows)
        if count and rows[-1] - rows[0] == count - 1:  # adjacent, so no index is needed
            columns = pa.concat_batches([self.columns.slice(rows[0], count)])
        else:
            index = array_of(pa.int64(), rows)
            columns = pc.call_function("take", [self.columns, index])
        return ArrowBatch(
            streams,
            stream,
            self.timestamp_ns[rows],
            self.shape.with_rows(count),
            columns.set_column(0, _STREAM, array_of(pa.uint32(), stream)),
        )


type RowRange = tuple[ArrowBatch, int, int]
"""A batch with lines, and the start and the end of some of its rows."""


def own_rows_of(ranges: Sequence[RowRange], stream: StreamIndex) -> EntryBatch:
    """Concatenate one tenant's rows, with `stream` as their stream column.

    The rows are copied: a slice would keep the bytes of other tenants in memory, and
    Arrow would write some of them as padding. Metadata names that only other tenants
    use are dropped too. The result's `streams` is empty.
    """
    names = (*dict.fromkeys(chain(*[batch.shape.names for batch, _, _ in ranges])),)
    if len(names) > METADATA_COLUMNS_MAX:  # a single batch never has so many
        half = len(ranges) // 2
        cut = sum(end - start for _, start, end in ranges[:half])
        first = own_rows_of(ranges[:half], stream[:cut])
        return concat([first, own_rows_of(ranges[half:], stream[cut:])])
    times = [batch.timestamp_ns[start:end] for batch, start, end in ranges]
    columns = _joined(ranges)
    arrays = dict(zip(columns.schema.names, columns.columns, strict=True))
    rest = arrays.get("metadata_rest")
    return EntryBatch(
        (),
        stream,
        np.concatenate(times),
        arrays["line"],
        {
            name: values
            for name in names
            if (values := arrays[_METADATA_PREFIX + name]).null_count < len(values)
        },
        rest if rest is not None and len(rest.keys) else None,
    )


def _joined(ranges: Sequence[RowRange]) -> pa.RecordBatch:
    """Copy the rows into one record batch, with nulls where a batch lacks a column."""
    batch, start, end = ranges[0]
    if len(ranges) == 1 and end - start == batch.shape.rows:
        return batch.columns
    runs = [
        pa.concat_batches([each.columns.slice(at, to - at) for each, at, to in run])
        for _, run in groupby(ranges, _columns_of)
    ]
    if len(runs) == 1:
        return runs[0]
    tables = [pa.Table.from_batches([run]) for run in runs]
    table = pa.concat_tables(tables, promote_options="default")
    return table.combine_chunks().to_batches()[0]


def _columns_of(rows: RowRange) -> tuple[Sequence[str], bool]:
    return rows[0].shape.names, rows[0].shape.has_rest
