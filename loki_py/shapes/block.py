"""A decoded block of shapes: the dictionary, and each row's code and second."""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.kernels.sandbox import Output, run
from loki_py.errors import Undecodable
from loki_py.model.batch import Rows, array_of, strings_of
from loki_py.shapes.alphabets import MARK
from loki_py.shapes.encoding import StoredBlock, check
from loki_py.shapes.masked import NO_SHAPE, in_ranges, starts_of

type Indices = npt.NDArray[np.uint32]

MARK_BYTES = 4
"""The size of a mark in memory; see `base/kernels/shapes.h`."""

_SECOND_MAX = 1 << 34


class Values(NamedTuple):
    """Stored variables. A row has `distinct[value[start[slot] + rank[row]]]`."""

    start: Indices
    value: npt.NDArray[np.unsignedinteger]
    distinct: pa.LargeStringArray
    rank: Indices


class ShapeBlock:
    """The shapes of consecutive rows of a pack; immutable, meant to be cached.

    Attributes:
        texts, first_slot, logfmt_names, outline, classes: for each shape. `outline` is
            a position in `outlines`, and `classes` are those of all its variables.
        code, seconds: for each row. Its time is `second_min + seconds`, rounded up.
        slot_alphabet: for each slot, a position in `alphabets` and `is_stored`.

    Raises: Undecodable.
    """

    def __init__(self, stored: StoredBlock, *, rows_count: int) -> None:
        check(stored.code.count == stored.seconds.count == rows_count > 0, "rows")
        self._stored = stored
        self._values: tuple[Values, Indices] | None = None
        self._column = stored.column.decode(np.uint32)
        self.texts, self.first_slot = _numbered(stored)
        code = stored.code.decode(np.uint32)
        check(code.max() <= len(self.texts), "codes")
        self.code = code.view(np.int32) + NO_SHAPE
        self.second_min = stored.second_min
        self.seconds = _seconds_of(stored)
        self.second_max = self.second_min + int(self.seconds.max())
        self.has_shapeless = not code.all()
        self.logfmt_names = stored.logfmt_names.decode(np.uint64)
        counts = [count for count, _ in stored.outlines]
        check(sum(counts) == len(self.logfmt_names) == len(self.texts), "shapes")
        check(counts and min(counts) >= 0, "outlines")
        self.outlines = [outline for _, outline in stored.outlines]
        self.outline = np.arange(len(counts)).repeat(counts)
        self._read_columns(stored)

    def _read_columns(self, stored: StoredBlock) -> None:
        self._values_counts = stored.values_counts.decode(np.uint32).astype(np.int64)
        alphabet = stored.alphabet.decode(np.uint32)
        alphabets = stored.alphabets.decode(np.uint64)
        check(len(alphabet) == len(self._values_counts), "columns")
        check((self._column < len(alphabet)).all(), "slots")
        check(len(alphabets) % 3 == 0 and alphabets.all(), "alphabets")
        check((alphabet < len(alphabets) // 3).all(), "alphabets")
        # Each alphabet is listed twice: for other variables, and for stored ones.
        self.alphabets = alphabets.reshape(-1, 3).repeat(2, axis=0)
        self.is_stored = np.arange(len(self.alphabets)) % 2 == 1
        self.slot_alphabet = (2 * alphabet + (self._values_counts > 0))[self._column]
        of_slots = np.append(
            alphabets[::3].take(alphabet).take(self._column), np.uint64(0)
        )
        self.classes = np.bitwise_or.reduceat(of_slots, self.first_slot[:-1])

    @property
    def memory_bytes(self) -> int:
        """The approximate size in memory once the values are decoded."""
        stored = self._stored
        numbers = 4 * (len(self.code) + len(self._column)) + stored.value.count
        strings = 4 * len(self.texts) + stored.values.lengths.count
        text_bytes: int = self.texts.nbytes + 2 * stored.values.size_bytes
        return 4 * numbers + 8 * strings + text_bytes

    def values_of(self, slots: Rows) -> Values:
        """Return some stored slots, numbered from 0. Raises: Undecodable."""
        if self._values is None:  # most searches need none
            self._values = self._decoded_values()
        every, slot_rows = self._values
        if not len(slots):
            return Values(
                every.start[:0], every.start[:0], every.distinct[:0], every.rank
            )
        starts, rows = (
            n.take(slots).astype(np.int64) for n in (every.start, slot_rows)
        )
        column = self._column.take(slots)
        counts = np.zeros_like(self._values_counts)
        counts[column] = self._values_counts.take(column)
        value = starts_of(counts).astype(np.uint32).take(column).repeat(rows)
        value += every.value.take(in_ranges(starts, rows))
        used = array_of(pa.int64(), in_ranges(starts_of(self._values_counts), counts))
        distinct = pc.call_function("array_take", [every.distinct, used])
        return Values(starts_of(rows).astype(np.uint32), value, distinct, every.rank)

    def _decoded_values(self) -> tuple[Values, Indices]:
        """Return all values, numbered within their columns, and each slot's rows."""
        counts = self._values_counts
        column = self._column
        text, offsets = self._stored.values.decode()
        check(counts.sum() == len(offsets) - 1 and not (text == MARK).any(), "values")
        code = self.code - NO_SHAPE
        rows = np.bincount(code, minlength=len(self.texts) + 1)
        rank = np.empty(len(code), np.uint32)
        rank[sorted_order(code)] = np.arange(len(code)) - starts_of(rows).repeat(rows)
        slots = np.flatnonzero((counts > 0)[column])
        slots = slots[sorted_order(column[slots])]
        check(rows[1:].all(), "codes")
        all_rows = rows[1:].repeat(np.diff(self.first_slot))
        slot_rows = all_rows[slots]
        start = np.zeros(len(column), np.uint32)
        start[slots] = starts_of(slot_rows)
        check(self._stored.value.count == slot_rows.sum(), "values")
        value = self._stored.value.decode(np.uint16)
        highest = np.maximum.reduceat(value, start[slots])
        check((highest < counts[column[slots]]).all(), "values")
        distinct = _validated(strings_of(text, offsets))
        return Values(start, value, distinct, rank), all_rows.astype(np.uint32)


def sorted_order(numbers: npt.NDArray[np.integer]) -> Rows:
    """Return a stable `argsort`; NumPy uses a radix sort for small integer types."""
    narrow = numbers.astype(np.min_scalar_type(numbers.max(initial=0)))
    return narrow.argsort(kind="stable")


def _numbered(stored: StoredBlock) -> tuple[pa.LargeStringArray, Indices]:
    text, offsets = stored.texts.decode()
    slots_count = stored.column.count
    text, offsets, first_slot = run(
        "number_marks",
        text,
        offsets,
        len(offsets) - 1,
        slots_count,
        Output(np.uint8, len(text) + (MARK_BYTES - 1) * slots_count),
        Output(np.int64, len(offsets)),
        Output(np.uint32, len(offsets)),
    )
    check(first_slot[-1] == slots_count, "marks")
    return _validated(strings_of(text, offsets)), first_slot.copy()


def _seconds_of(stored: StoredBlock) -> npt.NDArray[np.signedinteger]:
    steps = stored.seconds.decode(np.uint64).view(np.int64)
    seconds: Rows = (steps >> 1 ^ -(steps & 1)).cumsum()
    last = int(seconds.max())
    check(seconds.min() == 0, "times")
    check(-_SECOND_MAX < stored.second_min < _SECOND_MAX - last, "times")
    return seconds.astype(np.min_scalar_type(-last - 1))


def _validated(strings: pa.LargeStringArray) -> pa.LargeStringArray:
    try:
        strings.validate(full=True)
    except pa.ArrowException as error:
        raise Undecodable(f"block of shapes: {error}") from error
    return strings
