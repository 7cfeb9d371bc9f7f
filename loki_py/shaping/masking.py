"""Mask the variables of lines, with the kernel `shape_masking.c`.

Numbers and ids are always variables. A word, a quoted string or the value of a field is
one if its *key*, a hash of its name or position, is chosen.
"""

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.kernels.sandbox import Output, run
from loki_py.model.batch import Rows, buffers_of, strings_of, total_bytes_of
from loki_py.shapes.alphabets import CLASS_OF

KEYS = 1 << 16
NO_KEYS = np.zeros(0, np.int64)

SURVEYED_ROWS_MAX = 512
PARTS_MAX = 1 << 15
COLUMNS_MAX = 1 << 10
VALUES_MAX = 1 << 18
"""The most distinct parts in a survey, columns, and values of all columns."""

VARIABLES_MAX = 1 << 20
"""The most variables in one call; further lines get no shape."""

_NUMBERS = ("name", "name_size", "word", "word_size", "value_bytes", "values")
_COLUMN = np.dtype(
    [("alphabet", "<u8", 3), *((name, "<u4") for name in _NUMBERS), ("seen", "V16")]
)
_ENTRY = np.dtype([(name, "<u4") for name in ("at", "size", "tag", "count")])
_SHAPE_WORDS = 3
_PLACE_WORDS = 5


class Masking(NamedTuple):
    """The shapes of some lines, with the values of all variables that may be stored.

    Attributes:
        code: the shape of each line, or NO_SHAPE.
        column, rows: for each slot, its column and the number of its shape's lines.
        columns: a `struct column` for each.
        values: a `struct entry` for each distinct value; its tag is its column.
        value: for each slot and each of its lines, a position in `values`.
    """

    lines: pa.LargeStringArray
    texts: pa.LargeBinaryArray
    code: Rows
    column: Rows
    rows: Rows
    columns: npt.NDArray[np.void]
    values: npt.NDArray[np.void]
    value: npt.NDArray[np.uint32]


class Limits(NamedTuple):
    """The most shapes, their total size, and the size of a column's distinct values."""

    shapes_max: int
    shape_bytes_max: int
    column_bytes_max: int


def sample_of(lines: pa.LargeStringArray) -> pa.LargeStringArray:
    """Return some of the lines. An irrational step avoids the period of any loop."""
    if len(lines) <= SURVEYED_ROWS_MAX:
        return lines
    shares = np.arange(SURVEYED_ROWS_MAX) * (5**0.5 - 1) / 2 % 1
    return lines.take(np.unique((shares * len(lines)).astype(np.int64)))


def variety_of(lines: pa.LargeStringArray) -> tuple[Rows, npt.NDArray[np.float64]]:
    """Return the keys in a sample, and the entropy of each one's text, in bits."""
    sample = sample_of(lines)
    _, entries, _, (count,) = run(
        "survey_parts",
        *buffers_of(sample),
        len(sample),
        _flags_of(NO_KEYS),
        *_set_of(PARTS_MAX),
        Output(np.uint8, total_bytes_of(sample)),
        Output(np.uint32, 1),
    )
    parts = entries.view(_ENTRY)[:count]
    keys, key = np.unique(parts["tag"], return_inverse=True)
    shares = parts["count"] / np.bincount(key, parts["count"])[key]
    bits = np.bincount(key, -shares * np.log2(shares))
    return keys.astype(np.int64), bits.astype(np.float64)


def masking_of(
    lines: pa.LargeStringArray, text_keys: Rows, limits: Limits
) -> Masking | None:
    """Return the shapes of the lines; None if they exceed the limits."""
    size_bytes = total_bytes_of(lines)
    shapes_max = min(limits.shapes_max, len(lines))
    variables_max = min(size_bytes, VARIABLES_MAX)
    is_text = _flags_of(text_keys) if len(text_keys) else 0
    places_max = min(variables_max, limits.shape_bytes_max)
    *_, values, _, _, _, _, code, text, offsets, slots, columns, value, totals = run(
        "mask_lines",
        *buffers_of(lines),
        len(lines),
        is_text,
        CLASS_OF,
        shapes_max,
        limits.shape_bytes_max,
        variables_max,
        limits.column_bytes_max,
        *_set_of(shapes_max + 1),
        *_set_of(COLUMNS_MAX),
        *_set_of(
            min(2 * limits.column_bytes_max + COLUMNS_MAX, size_bytes + 1, VALUES_MAX)
        ),
        Output(np.uint8, size_bytes),
        Output(np.uint32, _SHAPE_WORDS * shapes_max),
        Output(np.uint32, _PLACE_WORDS * places_max),
        Output(np.uint32, 2 * variables_max),
        Output(np.int32, len(lines)),
        Output(np.uint8, size_bytes),
        Output(np.int64, shapes_max + 1),
        Output(np.uint32, 2 * places_max),
        Output(np.uint8, _COLUMN.itemsize * COLUMNS_MAX),
        Output(np.uint32, variables_max),
        Output(np.uint32, 4),
    )
    shapes_count, slots_count, columns_count, values_count = totals.tolist()
    if not shapes_count:
        return None
    column, rows = slots[: 2 * slots_count].astype(np.int64).reshape(-1, 2).T
    return Masking(
        lines,
        strings_of(text, offsets[: shapes_count + 1]).view(pa.large_binary()),
        code.astype(np.int64),
        column,
        rows,
        columns.view(_COLUMN)[:columns_count].copy(),
        values[: _ENTRY.itemsize * values_count].copy().view(_ENTRY),
        value[: rows.sum()].copy(),
    )


def _flags_of(keys: Rows) -> npt.NDArray[np.bool_]:
    flags = np.zeros(KEYS, np.bool_)
    flags[keys] = True
    return flags


def _set_of(count_max: int) -> tuple[Any, ...]:
    """Return an empty `struct set`."""
    capacity = 1 << (count_max - 1).bit_length()
    entries = Output(np.uint8, _ENTRY.itemsize * capacity)
    return capacity, Output(np.uint32, 2 * capacity), entries, 0
