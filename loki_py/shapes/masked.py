"""Masked lines: distinct shapes, a code for each line, and the values of variables.

Each variable of each shape is a *slot*. Slots that mean the same, such as the status in
several kinds of lines, belong to one *column*. A column has an alphabet, and its values
are stored or not.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import IntEnum

import msgspec
import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.checksum import crc32c
from loki_py.model.batch import Rows
from loki_py.shapes.alphabets import Alphabets

JSON = "json"
LOGFMT = "logfmt"

NO_SHAPE = -1
"""The code of a line that must always be read."""

EVERY_NAME = (1 << 64) - 1


class Detail(IntEnum):
    """How much of some lines their shapes show."""

    NOTHING = 0
    FIELDS = 1
    """Some text is masked, so any word may be in the lines."""
    WORDS = 2
    """Only numbers and ids are masked."""


class Outline(msgspec.Struct, frozen=True, array_like=True):
    """Says that shapes were made of only some fields of their lines.

    Attributes:
        parser: JSON or LOGFMT.
        kept, others: the names of those fields, and of all others; None if too many.
    """

    parser: str
    kept: tuple[str, ...]
    others: tuple[str, ...] | None

    def hides(self, names: Collection[str], *, is_expression: bool) -> bool:
        """Return whether a line may have one of these fields, and its shape not.

        `others` lacks the arrays and empty values that only expressions can read.
        """
        rest = set(names).difference(self.kept)
        if is_expression or self.others is None:
            return bool(rest)
        return not rest.isdisjoint(self.others)


def name_bits_of(name: str) -> int:
    """Return the bits that a name sets in `MaskedLines.logfmt_names`."""
    crc = crc32c(name.encode())
    return 1 << crc % 64 | 1 << crc // 64 % 64


@dataclass(frozen=True, slots=True)
class MaskedLines:
    """Some consecutive lines of a pack, normally those of one service.

    Attributes:
        texts: the shapes, with one byte for each mark.
        logfmt_names: for each shape, a Bloom filter of the names that `| logfmt` finds
            in its lines.
        code: the shape of each line, or NO_SHAPE.
        column: the column of each slot, in the order of `texts`.
        alphabets, values_counts: for each column; the count is 0 unless it is stored.
        values: the distinct values of the stored columns, one column after the other.
        value: for each stored column, each of its slots and each line of that slot's
            shape: the position of the value among those of the column.
    """

    detail: Detail
    outline: Outline | None
    texts: pa.LargeBinaryArray
    logfmt_names: npt.NDArray[np.uint64]
    code: Rows
    column: Rows
    alphabets: Alphabets
    values_counts: Rows
    values: pa.LargeStringArray
    value: npt.NDArray[np.uint16]

    @classmethod
    def without_shapes(cls, rows_count: int) -> MaskedLines:
        return cls(
            detail=Detail.NOTHING,
            outline=None,
            texts=pa.nulls(0, pa.large_binary()),
            logfmt_names=np.zeros(0, np.uint64),
            code=np.full(rows_count, NO_SHAPE),
            column=np.zeros(0, np.int64),
            alphabets=np.zeros((0, 3), np.uint64),
            values_counts=np.zeros(0, np.int64),
            values=pa.nulls(0, pa.large_string()),
            value=np.zeros(0, np.uint16),
        )


def starts_of(counts: Sequence[int] | Rows) -> Rows:
    """Return where consecutive ranges of these lengths begin."""
    starts: Rows = np.cumsum(counts, dtype=np.int64) - np.asarray(counts, np.int64)
    return starts


def in_ranges(starts: Rows, counts: Rows) -> Rows:
    """Return all numbers of the ranges [start, start + count), one after the other."""
    numbers: Rows = (starts - starts_of(counts)).repeat(counts)
    numbers += np.arange(len(numbers))
    return numbers
