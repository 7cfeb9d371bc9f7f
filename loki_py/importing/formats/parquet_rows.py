"""Read the rows of a Parquet file as text. Pure, except that it reads that file."""

import json
from collections.abc import Iterator
from typing import BinaryIO

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.importing.formats.context import NUMBER
from loki_py.importing.formats.tables import distinct_names
from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable

BATCH_BYTES = 1_500_000
BATCH_ROWS_MAX = 20_000


def parquet_tables(file: BinaryIO, notes: Notes) -> Iterator[pl.DataFrame]:
    """Yield and count the rows; all columns but timestamps and NUMBER are text.

    Raises: Unreadable.
    """
    try:
        parquet = pq.ParquetFile(file, buffer_size=1 << 20, pre_buffer=False)
        metadata = parquet.metadata
        groups = map(metadata.row_group, range(metadata.num_row_groups))
        row_bytes = sum(each.total_byte_size for each in groups) / max(
            metadata.num_rows, 1
        )
        rows = int(np.clip(BATCH_BYTES / max(row_bytes, 1), 1, BATCH_ROWS_MAX))
        notes.unit, count = "row", 0
        for batch in parquet.iter_batches(rows, use_threads=False):
            names = distinct_names(batch.schema.names)
            columns = dict(zip(names, map(_plain, batch.columns), strict=True))
            notes.lines.read += len(batch)
            yield pl.DataFrame({**columns, NUMBER: count + 1 + np.arange(len(batch))})
            count += len(batch)
    except (pa.ArrowException, OSError) as error:
        raise Unreadable(f"its Parquet data is damaged: {error}") from None


def _plain(column: pa.Array) -> pl.Series:
    if pa.types.is_timestamp(column.type):
        # Polars knows only named zones, not offsets such as `+05:30`.
        is_named = not column.type.tz or "/" in column.type.tz
        return pl.Series(
            column if is_named else column.cast(pa.timestamp(column.type.unit, "UTC"))
        )
    if pa.types.is_nested(column.type):
        values = column.to_pylist(maps_as_pydicts="lossy")
        encode = json.JSONEncoder(ensure_ascii=False, default=str).encode
        return pl.Series(
            [(each and encode(each)) or None for each in values], dtype=pl.String
        )
    # Floats may be unix times, so Polars prints them: it uses no exponent for those.
    if pa.types.is_floating(column.type):
        return pl.Series(column).cast(pl.Float64).cast(pl.String)
    try:
        return pl.Series(column.cast(pa.large_string()))
    except pa.ArrowException:  # bytes, such as ids
        return pl.Series(column).cast(pl.Binary).bin.encode("hex")
