"""Encode a batch as the JSON body of a push, column by column. Pure."""

import msgspec
import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.model.batch import EntryBatch, bytes_of, offsets_of


def encode_push(batch: EntryBatch) -> bytes:
    """Return a body that decodes to the same entries, grouped by stream."""
    if (np.diff(batch.stream.astype(np.int64)) < 0).any():
        batch = batch.take(np.argsort(batch.stream, kind="stable"))
    values = _values_of(batch).to_arrow(compat_level=pl.CompatLevel.oldest())
    text = bytes_of(values)
    offsets = offsets_of(values)
    used, starts = np.unique(batch.stream, return_index=True)
    edges = (offsets[np.append(starts, len(batch))] - offsets[0]).tolist()
    streams = [
        b'{"stream":%s,"values":[%s]}'
        % (
            msgspec.json.encode(dict(batch.streams[at].pairs)),
            text[start : end - 1].data,
        )
        for at, start, end in zip(used.tolist(), edges, edges[1:], strict=False)
    ]
    return b'{"streams":[%s]}' % b",".join(streams)


def _values_of(batch: EntryBatch) -> pl.Series:
    """Return each entry as JSON, followed by a comma."""
    pairs = [
        msgspec.json.encode(name).decode() + ":" + _quoted(values)
        for name, values in batch.metadata.items()
    ]
    if batch.metadata_rest is not None:
        pairs.append(_pairs_of_map(batch.metadata_rest))
    parts = [
        '["' + pl.Series(batch.timestamp_ns).cast(pl.String) + '",',
        _quoted(batch.line),
    ]
    if pairs:
        frame = pl.DataFrame({str(at): each for at, each in enumerate(pairs)})
        joined = pl.concat_str(pl.all(), separator=",", ignore_nulls=True)
        parts.append(",{" + frame.select(joined).to_series() + "}")
    frame = pl.DataFrame({str(at): each for at, each in enumerate(parts)})
    return frame.select(pl.concat_str(pl.all(), pl.lit("],"))).to_series().rechunk()


def _quoted(texts: pa.Array) -> pl.Series:
    """Return JSON strings; null stays null."""
    column = pl.Series("", texts)
    encoded = column.to_frame().to_struct().struct.json_encode()
    quoted = encoded.str.strip_prefix('{"":').str.strip_suffix("}")
    return quoted.replace("null", None) if column.null_count() else quoted


def _pairs_of_map(rest: pa.MapArray) -> pl.Series:
    pairs = (_quoted(rest.keys) + ":" + _quoted(rest.items)).rechunk()
    lists = pa.ListArray.from_arrays(rest.offsets, pairs.to_arrow())
    return pl.Series(lists).list.join(",").replace("", None)
