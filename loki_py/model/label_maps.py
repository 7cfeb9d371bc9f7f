"""Labels and metadata as Arrow maps, for programs that need a fixed schema."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from loki_py.model.batch import Rows, null_mask_of
from loki_py.model.results import Labels

MAP_TYPE = pa.map_(pa.large_string(), pa.large_string())

_NO_STRINGS = pa.array([], pa.large_string())


class Pairs(NamedTuple):
    """Names and values, each with the row that it belongs to."""

    rows: Rows
    names: pa.LargeStringArray
    values: pa.LargeStringArray


def pairs_of_columns(columns: Mapping[str, pa.LargeStringArray]) -> list[Pairs]:
    """Return each column's non-null values as `Pairs`, named after the column."""
    found = []
    for name, values in columns.items():
        rows = np.flatnonzero(~null_mask_of(values))
        names = pa.repeat(pa.scalar(name, pa.large_string()), len(rows))
        found.append(Pairs(rows, names, values.drop_null()))
    return found


def joined_pairs(parts: Iterable[Pairs]) -> Pairs:
    none = Pairs(np.zeros(0, np.int64), _NO_STRINGS, _NO_STRINGS)
    rows, names, values = zip(none, *parts, strict=True)
    return Pairs(np.concatenate(rows), *map(pa.concat_arrays, (names, values)))


def map_of_pairs(parts: Iterable[Pairs], rows_count: int) -> pa.MapArray:
    rows, names, values = joined_pairs(parts)
    order = pa.array(np.argsort(rows, kind="stable"))
    counts = np.bincount(rows, minlength=rows_count)
    return _map_of(counts, names.take(order), values.take(order))


def map_of_labels(labels: Sequence[Labels], index: Rows) -> pa.MapArray:
    """Return a map column with one row, `labels[i]`, for each i in `index`."""
    used, place = np.unique(index, return_inverse=True)
    chosen = [labels[i] for i in used.tolist()]
    names, values = (
        pa.array([pair[side] for each in chosen for pair in each], pa.large_string())
        for side in (0, 1)
    )
    counts = np.array(list(map(len, chosen)), np.int64)
    return _map_of(counts, names, values).take(pa.array(place))


def _map_of(counts: Rows, names: pa.Array, values: pa.Array) -> pa.MapArray:
    offsets = pa.array(np.append(0, counts.cumsum()), pa.int32())
    return pa.MapArray.from_arrays(offsets, names, values, type=MAP_TYPE)
