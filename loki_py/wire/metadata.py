"""Turn (row, name, value) pairs of structured metadata into columns."""

from collections.abc import Mapping

import numpy as np
import pyarrow as pa

from loki_py.model.batch import METADATA_COLUMNS_MAX, REST_TYPE, Rows


def metadata_columns(
    rows: Rows,
    names: "pa.LargeStringArray",
    values: "pa.LargeStringArray",
    *,
    count: int,
) -> tuple[Mapping[str, "pa.LargeStringArray"], "pa.MapArray | None"]:
    """Return a column of `count` rows per name, and a map column for the rest.

    If a row has a name twice, the last value wins. The first METADATA_COLUMNS_MAX names
    get a column each.
    """
    if not len(names):
        return {}, None
    encoded = names.dictionary_encode()
    # Codes of one byte are sorted in a single pass.
    codes = np.minimum(encoded.indices.to_numpy(), METADATA_COLUMNS_MAX).astype(
        np.uint8
    )
    order = np.argsort(codes, kind="stable")
    edges = np.searchsorted(codes[order], np.arange(METADATA_COLUMNS_MAX + 1))
    columns = {}
    for code, name in enumerate(encoded.dictionary[:METADATA_COLUMNS_MAX].to_pylist()):
        pairs = order[edges[code] : edges[code + 1]]
        pair_of = np.full(count, -1, np.int64)
        pair_of[rows[pairs]] = pairs
        validity = pa.py_buffer(np.packbits(pair_of >= 0, bitorder="little"))
        buffers = [validity, pa.py_buffer(pair_of)]
        columns[name] = values.take(pa.Array.from_buffers(pa.int64(), count, buffers))
    if len(encoded.dictionary) <= METADATA_COLUMNS_MAX:
        return columns, None
    beyond = order[edges[-1] :]
    keys = rows.astype(np.int64) * len(encoded.dictionary) + encoded.indices.to_numpy()
    beyond = beyond[::-1]  # of equal keys, `unique` finds the first
    beyond = beyond[np.unique(keys[beyond], return_index=True)[1]]
    offsets = np.searchsorted(rows[beyond], np.arange(count + 1))
    index = pa.array(beyond)
    rest = pa.MapArray.from_arrays(
        pa.array(offsets, pa.int32()), names.take(index), values.take(index)
    )
    return columns, rest.cast(REST_TYPE)
