"""The bytes of a column of lines in one buffer, read eight at a time.

What a stage looks for is found in all lines at once. Its value is a view into the
same buffer, so no line is copied.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import reduce
from typing import TypeAlias

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.logql.exec.frame import Mask
from loki_py.model.batch import Rows, offsets_of
from loki_py.model.views import INLINE_BYTES
from loki_py.model.words import MASKS, WORD_BYTES, Bytes, Words, words_of

_PADDING = pl.Series(["\0" * WORD_BYTES])
_ONE_BUFFER = 3
"""Buffers of a column whose long texts lie in one: validity, views, bytes."""
_EVERY_BYTE = 0x0101010101010101
_HIGH_BITS = np.uint64(0x80 * _EVERY_BYTE)
_HALF_BITS = np.uint64(32)

Stops: TypeAlias = Callable[[Words], Words]
"""Words to words whose lowest set bit is in the first byte that ends a value."""


@dataclass(frozen=True, slots=True)
class LineBytes:
    """Where the lines of a column lie.

    Attributes:
        raw: the bytes that all lines lie in, and maybe others; at least eight.
        start, end: int64[n], the range of each line in `raw`.
    """

    raw: Bytes
    start: Rows
    end: Rows

    @classmethod
    def of(cls, lines: pl.Series) -> "LineBytes":
        """Return the bytes of lines without null; copies lines that lie apart."""
        column = lines.rechunk().to_arrow(compat_level=pl.CompatLevel.newest())
        buffers = column.buffers()
        if column.type == pa.string_view() and len(buffers) == _ONE_BUFFER:
            views = np.frombuffer(buffers[1], "<u4").reshape(-1, 4)
            views = views[column.offset : column.offset + len(column)]
            length, start = views[:, 0].astype(np.int64), views[:, 3].astype(np.int64)
            raw: Bytes = np.frombuffer(buffers[2], np.uint8)
            if len(start) and int(length.min()) > INLINE_BYTES:
                return cls(raw, start, start + length)
        return cls.copied(lines)

    @classmethod
    def copied(cls, lines: pl.Series) -> "LineBytes":
        """Return the bytes of copies of lines without null, one behind the other."""
        column = pl.concat([lines, _PADDING]).to_arrow(
            compat_level=pl.CompatLevel.oldest()
        )
        offsets = offsets_of(column)
        raw: Bytes = np.frombuffer(column.buffers()[2], np.uint8)
        return cls(raw, offsets[:-2], offsets[1:-1])

    def bytes_at(self, at: Rows) -> Bytes:
        """Return the byte at each position; any byte for one outside of `raw`."""
        return self.raw.take(at, mode="clip")

    def words_at(self, at: Rows) -> Words:
        """Return the eight bytes from each position on, zeros behind `raw`."""
        words = words_of(self.raw)
        if int(at.max(initial=0)) < len(words):
            return words[at]
        inside = np.minimum(at, len(words) - 1)
        return words[inside] >> (8 * (at - inside)).view(np.uint64)

    def values(
        self, start: Rows, present: Mask, quoted: Mask, stops_of: Stops
    ) -> tuple[pl.Series, Rows]:
        """Return the values that begin at `start`, null if not present, and their ends.

        Args:
            start: int64[n], a position in each line.
            quoted: which values end at a double quote, or before that at an escape.
            stops_of: where the others end, if not with their line.
        """

        def stops(words: Words, quoted: Mask) -> Words:
            if quoted.all():
                return bytes_equal(words, b'"\\')
            hits = stops_of(words)
            if quoted.any():
                hits = np.where(quoted, bytes_equal(words, b'"\\'), hits)
            return hits

        low = self.words_at(start)
        hits = stops(low, quoted)
        end = start + first_byte(hits)
        far = np.flatnonzero((hits == 0) & (end < self.end))
        while len(far):
            hits = stops(self.words_at(end[far]), quoted[far])
            end[far] += first_byte(hits)
            far = far[(hits == 0) & (end[far] < self.end[far])]
        end = np.minimum(end, self.end)
        return self.texts(start, end, present, low), end

    def texts(
        self,
        start: Rows,
        end: Rows,
        present: Mask | None = None,
        low: Words | None = None,
    ) -> pl.Series:
        """Return `raw[start:end]` for each range, null if not present.

        Args:
            low: `words[start]`, if that is known.
        """
        length = end - start
        validity = None
        if present is not None and not present.all():
            length *= present
            validity = pa.py_buffer(np.packbits(present, bitorder="little"))
        if low is None:
            low = self.words_at(start)
        low = low & MASKS[np.minimum(length, WORD_BYTES)]
        views = np.empty((len(start), 2), "<u8")
        views[:, 0] = length.view(np.uint64) | low << _HALF_BITS
        views[:, 1] = low >> _HALF_BITS
        longer = np.flatnonzero(length > WORD_BYTES)
        if len(longer):
            at, more = start[longer], length[longer] - WORD_BYTES
            high = self.words_at(at + WORD_BYTES) & MASKS[np.minimum(more, WORD_BYTES)]
            is_long = more > INLINE_BYTES - WORD_BYTES
            high = np.where(is_long, at.view(np.uint64), high) << _HALF_BITS
            views[longer, 1] = np.where(is_long, 0, views[longer, 1]) | high
        buffers = [validity, pa.py_buffer(views), pa.py_buffer(self.raw)]
        column = pa.Array.from_buffers(pa.string_view(), len(start), buffers)
        return pl.Series(column)


def find(lines: pl.Series, text: str, *, literal: bool = True) -> Rows:
    """Return in which byte of each line the text first begins, -1 if in none."""
    places = lines.str.find(text, literal=literal)
    if places.null_count():
        return places.cast(pl.Int64).fill_null(-1).to_numpy()
    return places.to_numpy().astype(np.int64)


def bytes_equal(words: Words, wanted: bytes) -> Words:
    """Return words whose lowest set bit is in the first byte that is one wanted."""
    found = (bytes_below(words ^ np.uint64(byte * _EVERY_BYTE), 1) for byte in wanted)
    return reduce(np.bitwise_or, found)


def bytes_below(words: Words, bound: int) -> Words:
    """Return words whose lowest set bit is in the first byte below the bound."""
    # The usual trick: exact for the lowest such byte, which is the one asked for.
    return (words - np.uint64(bound * _EVERY_BYTE)) & ~words & _HIGH_BITS


def first_byte(hits: Words) -> Rows:
    """Return in which byte, counted from the lowest, each word's first bit is set.

    For a word without a set bit that is WORD_BYTES.
    """
    found: Rows = np.bitwise_count((hits - np.uint64(1)) & ~hits) >> 3
    return found.astype(np.int64)


def are_short_ascii(texts: pl.Series) -> bool:
    """Return whether all texts are ASCII and lie in their views; False if not sure."""
    views = texts.to_arrow(compat_level=pl.CompatLevel.newest()).buffers()[1]
    return not (np.frombuffer(views, np.uint64) & _HIGH_BITS).any()
