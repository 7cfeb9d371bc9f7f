"""Decode an Arrow batch of a push: `timestamp`, `line`, labels, and metadata."""

from collections.abc import Sequence

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.base.encoding.expansion import (
    LABEL_SET_BYTES,
    Expansion,
    Reserve,
    unreserved,
)
from loki_py.errors import ValidationFailed
from loki_py.model.batch import EntryBatch, StreamIndex
from loki_py.model.label_maps import joined_pairs, pairs_of_columns
from loki_py.model.labels import LabelSet
from loki_py.wire.bodies import DecodedPush
from loki_py.wire.label_text import check_count, check_labels_bytes, labels_of_json
from loki_py.wire.metadata import metadata_columns
from loki_py.wire.push.columns import COUNTS_MAX

FORMAT = "arrow"

_TIME = "timestamp"
_LINE = "line"


def decode_batch(
    batch: pa.RecordBatch,
    labels: Sequence[str],
    *,
    decoded_bytes_max: int,
    reserve: Reserve = unreserved,
) -> DecodedPush:
    """Return the entries; the columns that are not `labels` are structured metadata.

    Raises: ValidationFailed, BodyTooLarge; what `reserve` raises.
    """
    names = batch.schema.names
    rows = len(batch)
    check_count(rows, what="entries", count_max=COUNTS_MAX["entries"])
    check_count(rows * len(names), what="fields", count_max=COUNTS_MAX["fields"])
    if missing := {_TIME, _LINE, *labels}.difference(names):
        raise ValidationFailed(f"the batch has no column {min(missing)!r}")
    if len(set(names)) < len(names) or {_TIME, _LINE}.intersection(labels):
        raise ValidationFailed("a column of the batch is named twice")
    try:
        batch.validate(full=True)
        times = _times_of(batch[_TIME])
        texts = {name: _texts_of(name, batch[name]) for name in names if name != _TIME}
    except (pa.ArrowException, pl.exceptions.PolarsError) as error:
        raise ValidationFailed(f"invalid batch: {error}") from None
    if times.null_count or texts[_LINE].null_count():
        raise ValidationFailed("some rows have no timestamp or no line")
    # In Arrow's dictionary and view columns, many rows can share one long string. So
    # check the total size before the string is copied for each row.
    size_bytes = sum(
        int(each.str.len_bytes().cast(pl.Int64).sum())
        + (0 if name == _LINE else len(name) * each.count())
        for name, each in texts.items()
    )
    Expansion(decoded_bytes_max, reserve).add(size_bytes)
    streams, stream = _streams_of({n: texts.pop(n) for n in set(labels)}, rows, reserve)
    oldest = pl.CompatLevel.oldest()
    columns = {name: each.to_arrow(compat_level=oldest) for name, each in texts.items()}
    line = columns.pop(_LINE)
    metadata = metadata_columns(*joined_pairs(pairs_of_columns(columns)), count=rows)
    entries = EntryBatch(streams, stream, times.to_numpy().copy(), line, *metadata)
    return DecodedPush(entries, size_bytes)


def _times_of(column: pa.Array) -> pa.Int64Array:
    if pa.types.is_timestamp(column.type):
        column = column.cast(pa.timestamp("ns", column.type.tz))
    elif not pa.types.is_integer(column.type):
        raise ValidationFailed(f"{_TIME} is {column.type}, not a timestamp or ns")
    return column.cast(pa.int64())


def _texts_of(name: str, column: pa.Array) -> pl.Series:
    if pa.types.is_dictionary(column.type):
        return _texts_of(name, column.dictionary).gather(pl.Series(column.indices))
    kind = column.type
    types = pa.types
    if types.is_primitive(kind) or types.is_decimal(kind) or types.is_null(kind):
        return pl.Series(column.cast(pa.large_string()))
    if kind not in {pa.string(), pa.large_string(), pa.string_view()}:
        raise ValidationFailed(f"column {name!r} is {kind}, not text or a number")
    return pl.Series(column)


def _streams_of(
    labels: dict[str, pl.Series], rows: int, reserve: Reserve
) -> tuple[list[LabelSet], StreamIndex]:
    stream = np.zeros(rows, np.uint32)
    if not labels:
        return [labels_of_json({})], stream
    frame = pl.DataFrame(list(labels.values()), schema=[f"c{n}" for n in labels])
    numbered = frame.with_row_index("row")
    first = numbered.select(pl.col("row").min().over(frame.columns)).to_series()
    used, stream_of_row = np.unique(first.to_numpy(), return_inverse=True)
    reserve(LABEL_SET_BYTES * len(used))
    streams = []
    for values in frame[used].rows():
        pairs = {n: v for n, v in zip(labels, values, strict=True) if v is not None}
        check_labels_bytes(sum(len(name) + len(text) for name, text in pairs.items()))
        streams.append(labels_of_json(pairs))
    return streams, stream_of_row.astype(np.uint32)
