"""Turn (row, name, value) pairs of structured metadata into columns."""

from collections.abc import Mapping

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.batch import METADATA_COLUMNS_MAX, REST_TYPE, Rows, indices_of

_CELLS_MAX = 1 << 16
"""The maximum number of values (columns times rows) built by one shared `take` call.

Each call to Arrow's `take` is expensive, so several short columns are built together.
"""

_SPARSE_CELLS_MAX, _CELLS_PER_PAIR_MAX = 1 << 21, 2
"""Columns times rows may exceed the first number only up to this multiple of the pairs.

A null takes 8 bytes, so one row with many names would make all other rows expensive.
"""


def metadata_columns(
    rows: Rows,
    names: pa.LargeStringArray,
    values: pa.LargeStringArray,
    *,
    count: int,
    columns_min: int = 1,
) -> tuple[Mapping[str, pa.LargeStringArray], pa.MapArray | None]:
    """Return a column of `count` rows per name, and a map column for the rest.

    If a row has a name twice, the last value wins. The first METADATA_COLUMNS_MAX names
    get a column each. If the columns would be long and mostly null, fewer names do, but
    at least `columns_min`.
    """
    if not len(names):
        return {}, None
    cells_max = max(_SPARSE_CELLS_MAX, _CELLS_PER_PAIR_MAX * len(names))
    columns_max = min(max(cells_max // count, columns_min), METADATA_COLUMNS_MAX)
    encoded = names.dictionary_encode()
    # Number the names with one byte each, which numpy sorts in a single pass. All names
    # that get no column share the last number.
    codes = np.minimum(encoded.indices.to_numpy(), columns_max).astype(np.uint8)
    order = np.argsort(codes, kind="stable")
    edges = np.searchsorted(codes[order], np.arange(columns_max + 1))
    distinct = encoded.dictionary[:columns_max].to_pylist()
    columns: dict[str, pa.LargeStringArray] = {}
    step = max(_CELLS_MAX // count, 1)
    for first in range(0, len(distinct), step):
        step_names = distinct[first : first + step]
        pairs = order[edges[first] : edges[first + len(step_names)]]
        pair_of = np.full((len(step_names), count), -1, np.int64)
        pair_of[codes[pairs] - first, rows[pairs]] = pairs
        columns |= zip(step_names, _taken(values, pair_of), strict=True)
    if len(encoded.dictionary) <= columns_max:
        return columns, None
    overflow = order[edges[-1] :]
    keys = rows.astype(np.int64) * len(encoded.dictionary) + encoded.indices.to_numpy()
    # `unique` keeps the first of equal keys, so reverse to let the last value win.
    overflow = overflow[::-1]
    overflow = overflow[np.unique(keys[overflow], return_index=True)[1]]
    offsets = np.searchsorted(rows[overflow], np.arange(count + 1))
    index = pa.array(overflow)
    rest = pa.MapArray.from_arrays(
        pa.array(offsets, pa.int32()), names.take(index), values.take(index)
    )
    return columns, rest.cast(REST_TYPE)


def _taken(values: pa.LargeStringArray, pair_of: Rows) -> list[pa.LargeStringArray]:
    """Build one column per row of `pair_of`, which indexes `values`; -1 gives null."""
    taken = pc.call_function("array_take", [values, indices_of(pair_of)])
    count = pair_of.shape[1]
    if len(pair_of) == 1:
        return [taken]
    # Copy each column, or pickling one would include the buffers of all others.
    starts = range(0, pair_of.size, count)
    return [pa.concat_arrays([taken.slice(start, count)]) for start in starts]
