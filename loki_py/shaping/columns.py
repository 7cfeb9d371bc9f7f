"""Choose the variables whose values are stored, within a budget.

Those that people group and measure by come first, by their names. Then come those that
are cheap for the number of lines that have them.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import Rows, bytes_of, strings_of
from loki_py.shapes.block import sorted_order
from loki_py.shapes.masked import NO_SHAPE, in_ranges, starts_of
from loki_py.shaping.masking import Masking
from loki_py.shaping.names import UNTELLING, rank_of

VALUES_MAX = 1 << 16
"""The most distinct values of a stored column."""

TELLING_SHARE_MIN = 0.6
"""Columns with a telling name get this share of the budget, even if less is left."""

UNTELLING_SHARE_MIN = 0.15
UNTELLING_SHARE_MAX = 0.4
"""The other columns get what is left then, within these shares."""

UNTELLING_BYTES_MAX = 2
RARE_SHARE = 0.01
"""They may also take only this much for each value, which excludes ids and times. The
columns of rare lines are exempt: such lines would make queries read every row group."""

_INCOMPLETE = 2**32 - 1
_TEXT_RATIO = 0.5
"""The assumed size of distinct values after compression."""


class StoredValues(NamedTuple):
    """The fields of `MaskedLines` that have these names."""

    values_counts: Rows
    values: pa.LargeStringArray
    value: npt.NDArray[np.uint16]


def stored_values_of(
    masking: Masking, *, budget_bytes: int, left_bytes: int
) -> StoredValues:
    """Return the chosen values; `left_bytes` is what the shapes leave of the budget."""
    rows = np.bincount(masking.code - NO_SHAPE).clip(min=1)
    codes_bytes = float((rows * np.log2(len(masking.code) / rows)).sum()) / 8
    is_stored = _chosen(masking, budget_bytes, left_bytes - codes_bytes)
    counts = masking.columns["values"].astype(np.int64) * is_stored
    column = masking.values["tag"]
    kept = np.flatnonzero(is_stored.take(column))
    kept = kept[sorted_order(column[kept])]
    position = np.zeros(len(column), np.uint16)
    position[kept] = in_ranges(np.zeros_like(counts), counts)
    at, size = (masking.values[name][kept].astype(np.int64) for name in ("at", "size"))
    text = bytes_of(masking.lines).take(in_ranges(at, size))
    slots = np.flatnonzero(is_stored.take(masking.column))
    slots = slots[sorted_order(masking.column[slots])]
    cells = in_ranges(starts_of(masking.rows)[slots], masking.rows[slots])
    values = strings_of(text, np.append(0, size.cumsum()))
    return StoredValues(counts, values, position.take(masking.value.take(cells)))


def _chosen(
    masking: Masking, budget_bytes: int, left_bytes: float
) -> npt.NDArray[np.bool_]:
    columns = masking.columns
    uses = np.bincount(masking.column, masking.rows, len(columns))
    column = masking.values["tag"]
    count = masking.values["count"]
    bits = np.bincount(column, count * np.log2(uses[column] / count), len(columns))
    costs = bits / 8 + _TEXT_RATIO * columns["value_bytes"]
    fits = (columns["value_bytes"] != _INCOMPLETE) & (columns["values"] <= VALUES_MAX)
    numbers = np.flatnonzero(fits & (costs <= budget_bytes))
    ranks = np.full(len(columns), UNTELLING + 1)
    ranks[numbers] = _ranks_of(masking, numbers)
    order = np.lexsort((costs / np.sqrt(uses), ranks))
    is_rare = uses <= RARE_SHARE * len(masking.code)
    is_useful = (ranks == UNTELLING) & (is_rare | (costs <= UNTELLING_BYTES_MAX * uses))
    room_bytes = max(left_bytes, TELLING_SHARE_MIN * budget_bytes)
    is_stored = _fitting(order[ranks[order] < UNTELLING], costs, room_bytes)
    left_bytes -= costs.sum(where=is_stored)
    room_bytes = max(left_bytes, UNTELLING_SHARE_MIN * budget_bytes)
    room_bytes = min(room_bytes, UNTELLING_SHARE_MAX * budget_bytes)
    return is_stored | _fitting(order[is_useful[order]], costs, room_bytes)


def _fitting(
    numbers: Rows, costs: npt.NDArray[np.float64], room_bytes: float
) -> npt.NDArray[np.bool_]:
    """Take the columns in order, and mark each for which there is still room."""
    is_taken = np.zeros(len(costs), np.bool_)
    for number, cost in zip(numbers.tolist(), costs[numbers].tolist(), strict=True):
        if cost <= room_bytes:
            room_bytes -= cost
            is_taken[number] = True
    return is_taken


def _ranks_of(masking: Masking, numbers: Rows) -> Rows:
    """Rank columns by the name of their field, or by the word before them."""
    text = bytes_of(masking.lines).data

    def rank_at(at: int, size: int) -> int:
        return rank_of(str(text[at : at + size], "utf-8"))

    spans = masking.columns[["name", "name_size", "word", "word_size"]][
        numbers
    ].tolist()
    return np.array([min(rank_at(*s[:2]), rank_at(*s[2:])) for s in spans], np.int64)
