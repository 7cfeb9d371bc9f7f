"""Assign integer codes to the distinct values of one column, or of several."""

from collections.abc import Iterable

import numpy as np
import polars as pl
import pyarrow.compute as pc

from loki_py.model.results import Indices

type Codes = tuple[Indices, int]
"""An integer code for each row, and an exclusive upper bound on the codes.

Two rows have the same code if they have the same value.
"""

_KEY_MAX = 2**62
_NULL_AS_VALUE = pc.DictionaryEncodeOptions("encode")


def codes_of(values: pl.Series) -> Codes:
    """Return the codes of strings; null is a value like any other."""
    if values.null_count() == len(values):
        return np.zeros(len(values), dtype=np.int64), 1
    column = values.to_arrow(compat_level=pl.CompatLevel.oldest())
    encoded = pc.call_function("dictionary_encode", [column], _NULL_AS_VALUE)
    return encoded.indices.to_numpy().astype(np.int64), len(encoded.dictionary)


def keys_of(codes: Iterable[Codes], rows: int) -> Codes:
    """Return one code for each row's codes in all columns; most may be unused."""
    key, size = np.zeros(rows, np.int64), 1
    for code, count in codes:
        if size * count >= _KEY_MAX:
            distinct, key = np.unique(key, return_inverse=True)
            size = len(distinct)
        if count > 1:
            key = key * count + code if size > 1 else code.astype(np.int64, copy=False)
            size *= count
    return key, size


def combined(codes: Iterable[Codes], rows: int) -> tuple[Indices, Indices]:
    """Group rows that have the same code in every column.

    Return one representative row for each group, and the group number of each row.
    """
    key, size = keys_of(codes, rows)
    if size > 4 * rows + 1024:
        _, first, index = np.unique(key, return_index=True, return_inverse=True)
        return first, index
    # With few possible keys, a lookup table avoids the sort.
    row_of = np.full(size, -1, dtype=np.int64)
    row_of[key] = np.arange(rows)
    is_used = row_of >= 0
    return row_of[is_used], (is_used.cumsum() - 1).take(key)
