"""Encode small tables as text for Parquet metadata, and convert their columns."""

import base64
import binascii
from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.base.encoding.writer_options import ipc_options
from loki_py.errors import Undecodable

_ON_THIS_THREAD = pa.ipc.IpcReadOptions(use_threads=False)


def text_of_table(table: pl.DataFrame) -> str:
    """Return the table as base64 of a zstd-compressed Arrow IPC stream."""
    sink = pa.BufferOutputStream()
    arrow = table.to_arrow(compat_level=pl.CompatLevel.oldest())
    with pa.ipc.new_stream(sink, arrow.schema, options=ipc_options("zstd")) as writer:
        writer.write_table(arrow)
    return base64.b64encode(sink.getvalue()).decode()


def table_of_text(text: str, columns: dict[str, type[pl.DataType]]) -> pl.DataFrame:
    """Decode the output of `text_of_table`; the table must have these columns.

    Raises: Undecodable.
    """
    try:
        data = base64.b64decode(text, validate=True)
        with pa.ipc.open_stream(data, options=_ON_THIS_THREAD) as reader:
            table = pl.from_arrow(reader.read_all())
    except (pa.ArrowException, OSError, binascii.Error) as error:
        raise Undecodable(f"table of {len(text)} characters: {error}") from error
    assert isinstance(table, pl.DataFrame)
    if dict(table.schema) != columns:
        raise Undecodable(f"table has columns {dict(table.schema)}, not {columns}")
    return table


def texts_of_lists(lists: pa.ListArray) -> list[list[str]]:
    # Three times faster than to_pylist of the lists themselves.
    texts = lists.flatten().to_pylist()
    ends = np.cumsum(lists.value_lengths().to_numpy()).tolist()
    return [texts[a:b] for a, b in zip([0, *ends], ends, strict=False)]


def numbers_of(
    table: pa.RecordBatch, names: Sequence[str]
) -> dict[str, npt.NDArray[Any]]:
    return {name: table[name].to_numpy(zero_copy_only=False) for name in names}


def starts_of(number: pa.Array, count: int) -> npt.NDArray[np.int64]:
    """Return the row at which each value in range(count) starts, then the end row.

    Args:
        number: a column sorted in ascending order.
    """
    starts: npt.NDArray[np.int64] = np.searchsorted(
        number.to_numpy(), np.arange(count + 1)
    )
    return starts
