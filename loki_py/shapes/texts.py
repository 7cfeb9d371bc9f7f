"""The shapes of some rows while a query works on them."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.kernels.sandbox import Output, run
from loki_py.model.batch import Rows, array_of, buffers_of, strings_of, value_bytes_of
from loki_py.shapes.alphabets import CLASS_OF
from loki_py.shapes.block import MARK_BYTES
from loki_py.shapes.dictionary import Dictionary
from loki_py.shapes.masked import Outline

type Mask = npt.NDArray[np.bool_]

NEEDS_VALUES = 1
NEEDS_LINES = 2
EVERY_CLASS = (1 << 64) - 1

USED_SHARE_MIN = 0.75

_HASH_SEED = hash(__name__) % 2**32
_EMPTY = pa.scalar("", pa.large_string())


class Doubts(NamedTuple):
    """The variables that may change a result.

    Attributes:
        matters: for each slot of the dictionary, whether it is a stored one of them.
        verdict: for each text, NEEDS_VALUES if it has a stored one, plus NEEDS_LINES if
            it has another. With 0, the text's result is that of all its lines.
    """

    matters: Mask
    verdict: npt.NDArray[np.uint8]

    def __or__(self, other: Doubts) -> Doubts:
        return Doubts(self.matters | other.matters, self.verdict | other.verdict)

    @property
    def is_unknown(self) -> Mask:
        return self.verdict >= NEEDS_LINES


@dataclass(frozen=True, slots=True)
class Shapes:
    """A text for each of some rows: its shape, a part of it, or one with more values.

    Attributes:
        origin: for each text, the shape of the dictionary that its marks refer to.
        row: the rows, ascending, numbered within the dictionary.
        code: the text of each row.
    """

    dictionary: Dictionary
    texts: pa.LargeStringArray
    origin: Rows
    row: Rows
    code: Rows

    @classmethod
    def of(cls, dictionary: Dictionary) -> Shapes:
        origin = np.arange(len(dictionary.texts))
        row = np.arange(len(dictionary.code))
        return cls(
            dictionary, dictionary.texts, origin, row, dictionary.code
        ).compacted()

    @property
    def is_used(self) -> Mask:
        """For each text, whether a row has it."""
        is_used = np.zeros(len(self.texts), np.bool_)
        is_used[self.code] = True
        return is_used

    def may_have(self, classes: int) -> bool:
        """Return whether any variable may have a byte of these classes."""
        own = np.bitwise_or.reduce(self.dictionary.classes.take(self.origin))
        return bool(int(own) & classes)

    def take(self, rows: Rows) -> Shapes:
        """Return the rows at some ascending positions."""
        if len(rows) == len(self.row):
            return self
        return replace(
            self, row=self.row.take(rows), code=self.code.take(rows)
        ).compacted()

    def compacted(self) -> Shapes:
        """Drop the texts that no row has, if that is worth a copy."""
        is_used = self.is_used
        sizes = value_bytes_of(self.texts)
        if sizes.sum(where=is_used) >= USED_SHARE_MIN * sizes.sum():
            return self
        used = is_used.nonzero()[0]
        code = (is_used.cumsum() - 1).take(self.code)
        texts = pc.call_function("array_take", [self.texts, array_of(pa.int64(), used)])
        return Shapes(self.dictionary, texts, self.origin.take(used), self.row, code)

    def with_texts(self, texts: pa.LargeStringArray) -> Shapes:
        return replace(self, texts=texts)

    def emptied(self, texts: Mask) -> Shapes:
        """Return the shapes with "" in place of the marked texts."""
        if not texts.any():
            return self
        return self.with_texts(pc.if_else(pa.array(texts), _EMPTY, self.texts))

    def outlined(self, hides: Callable[[Outline], bool] = lambda _: True) -> Mask:
        """Mark the texts whose outline leaves out something that is needed."""
        hiding = [each is not None and hides(each) for each in self.dictionary.outlines]
        is_hidden: Mask = np.array(hiding).take(
            self.dictionary.outline.take(self.origin)
        )
        return is_hidden

    def doubting(self, texts: Mask) -> Doubts:
        """Return that the lines of the marked texts are needed."""
        matters = np.zeros(len(self.dictionary.slot_alphabet), np.bool_)
        return Doubts(matters, texts * np.uint8(NEEDS_LINES))

    def doubts_with(self, classes: int) -> Doubts:
        """Doubt the variables that may have a byte of these classes."""
        return self.run_rule("doubt_classes", np.array([classes], np.uint64))[0]

    def run_rule(
        self, kernel: str, *arguments: Any
    ) -> tuple[Doubts, list[npt.NDArray[Any]]]:
        """Call a kernel that begins with a `struct rule`; return its outputs too."""
        own = self.dictionary
        slots_count = len(self.dictionary.slot_alphabet)
        matters, verdict, *outputs = run(
            kernel,
            *self._arguments(),
            own.slot_alphabet,
            slots_count,
            own.alphabets.ravel(),
            own.is_stored,
            CLASS_OF,
            Output(np.bool_, slots_count),
            Output(np.uint8, len(self.texts)),
            *arguments,
        )
        return Doubts(matters.copy(), verdict.copy()), outputs

    def filled(self, slots: Mask, *, bytes_max: int) -> tuple[Shapes, Rows] | None:
        """Replace the marks of some stored slots by the values of each row.

        Return the distinct results, and the text that each was made of; None if they
        have more than `bytes_max`.

        Raises: Undecodable.
        """
        values = self.dictionary.values_of(slots)
        rows_count = len(self.row)
        own = self._arguments()
        table_size = 2 << rows_count.bit_length()
        *_, code, first_row, text, offsets, (count,) = run(
            "fill_variables",
            *own,
            slots,
            values.start,
            values.value,
            *buffers_of(values.distinct),
            len(values.distinct),
            self.code.astype(np.uint32),
            values.rank.take(self.row),
            rows_count,
            bytes_max,
            _HASH_SEED,
            table_size,
            Output(np.uint32, table_size),
            Output(np.uint32, len(self.texts) + 1),
            Output(np.uint32, len(own[0]) // MARK_BYTES),
            Output(np.uint32, rows_count),
            Output(np.uint32, rows_count),
            Output(np.uint8, bytes_max),
            Output(np.int64, rows_count + 1),
            Output(np.uint32, 1),
        )
        if count > rows_count:
            return None
        source = self.code.take(first_row[:count])
        texts = strings_of(text, offsets[: count + 1])
        origin = self.origin.take(source)
        return Shapes(
            self.dictionary, texts, origin, self.row, code.astype(np.int64)
        ), source

    def _arguments(self) -> tuple[Any, ...]:
        """Return a `struct shapes`."""
        first_slot = self.dictionary.first_slot.take(self.origin)
        return *buffers_of(self.texts), len(self.texts), first_slot
