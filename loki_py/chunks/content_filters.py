"""Content filters: which pieces of text the lines of a row group hold.

Whoever looks for a text looks for the pieces of it, and skips the row groups that lack
one. Pieces are `GRAM_BYTES` long, upper and lower case are the same in them, and only
some are noted. Which ones depends on the bytes around them alone, and so they are the
same in the text that is sought and wherever it occurs:

- each piece has a rank, a number made of its first four bytes;
- noted are pieces with a rank below 4,096, and of any `WINDOW` neighbouring pieces
  those with the lowest rank.

So every text of `SURE_BYTES` has a noted piece, whatever it is, and of shorter ones
many have. Lines are looked at as one text; pieces across their ends do no harm.

Packs that are merged soon have a grid instead, which is faster to make:
noted is each piece that begins at a multiple of `GRID_BYTES`. Where that is in a text
that is sought is not known, and so there are `GRID_BYTES` alternatives.

The pieces of a row group are bits in `SHELVES` parts, see `GroupFilter`. The shelves of
all row groups of a pack lie together, so that a search reads few of them.

Pure. The kernel `filter_keys.c` finds the pieces.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TypeAlias

import numpy as np
import numpy.typing as npt

from loki_py.kernels.sandbox import Output, run
from loki_py.model.scan import Needles

GRAM_BYTES = 6
WINDOW = 11
SURE_BYTES = GRAM_BYTES + WINDOW - 1

GRID_BYTES = 8

SHELVES = 64
BITS_PER_KEY = 4
"""Of a text that is not there, a piece seems to be in one of seven row groups; with 6
bits it would be one of thirteen, and filters would take half as much again."""

_SHELF_SHIFT = np.uint64(26)
_ESCAPE = ord("\\")
_HALF = np.uint64(32)
_LOW_HALF = np.uint64(0xFFFFFFFF)
_PROBES = (np.uint64(0x85EBCA6B), np.uint64(0xC2B2AE35))

SPELT = (1 << 32) - 1
"""Stands in row groups with a line that spells a plain character by an escape, such as
`\\u0061`: a field's value may be there though its text is not."""

_SPELT_OTHERWISE = re.compile(
    rb"\\u00(?:2[de]|3[0-9a]|4[1-9a-f]|5[0-9af]|6[1-9a-f]|7[0-9a])", re.IGNORECASE
)

Bytes: TypeAlias = npt.NDArray[np.uint8]
Keys: TypeAlias = npt.NDArray[np.uint64]
"""32-bit hashes of pieces, ascending, each once."""
Mask: TypeAlias = npt.NDArray[np.bool_]


def keys_of(texts: Iterable[Bytes], *, in_grid: bool = False) -> Keys:
    """Return the keys of the noted pieces of some texts.

    SPELT is one of them if a text spells a plain character in another way.
    """
    found = [np.zeros(0, np.uint32)]
    for text in texts:
        kernel = "grid_keys" if in_grid else "ranked_keys"
        outputs = Output(np.uint32, len(text)), Output(np.uint32, 1)
        key, count = run(kernel, text, len(text), *outputs)
        found.append(key[: count[0]].copy())
        if (text == _ESCAPE).any() and _SPELT_OTHERWISE.search(text.data):
            found.append(np.array([SPELT], np.uint32))
    keys = np.concatenate(found)
    keys.sort()
    is_first = np.ones(len(keys), np.bool_)
    np.not_equal(keys[1:], keys[:-1], out=is_first[1:])
    return keys[is_first].astype(np.uint64)


@dataclass(frozen=True, slots=True)
class GroupFilter:
    """The noted pieces of one row group, as bits.

    A key's highest bits say in which shelf it has its two bits.

    Attributes:
        shelves: uint8[SHELVES, bytes of a shelf].
    """

    shelves: Bytes

    @classmethod
    def of(cls, keys: Keys) -> "GroupFilter":
        """Return the filter of a row group with these keys."""
        shelf_bytes = -(-len(keys) * BITS_PER_KEY // (8 * SHELVES))
        shelf_bits = 8 * shelf_bytes
        bits = np.zeros(SHELVES * shelf_bits, np.bool_)
        shelf_start = (keys >> _SHELF_SHIFT) * np.uint64(shelf_bits)
        for place in _places(keys, np.uint64(shelf_bits)):
            bits[(shelf_start + place).view(np.int64)] = True
        by_shelf = bits.reshape(SHELVES, shelf_bits)
        return cls(np.packbits(by_shelf, axis=1, bitorder="little"))


def _places(keys: Keys, shelf_bits: "Keys | np.uint64") -> list[Keys]:
    """Return where keys have their bits in a shelf of so many."""
    return [((keys * probe & _LOW_HALF) * shelf_bits) >> _HALF for probe in _PROBES]


def shelves_of(filters: Sequence[GroupFilter]) -> Iterable[bytes]:
    """Yield each shelf of a pack: that of all its row groups, one after the other."""
    if filters:
        for shelf in np.concatenate([each.shelves for each in filters], axis=1):
            yield shelf.tobytes()


_Clauses: TypeAlias = tuple[tuple[tuple[int, ...], ...], ...]
"""Of each clause alternatives, and of each of them the keys of its pieces."""


@dataclass(frozen=True, slots=True)
class Sought:
    """What lines of interest hold, as keys; equal where the same is sought.

    Attributes:
        clauses: for filters of noted pieces.
        in_grid: for those of a grid.
    """

    clauses: _Clauses
    in_grid: _Clauses

    @classmethod
    def of(cls, needles: Needles, values: Sequence[str] = ()) -> "Sought | None":
        """Return what can be asked for; None if that is nothing.

        A text without a noted piece can be anywhere, and so can its alternatives.

        Args:
            values: what a field of each line has; only plain characters.
        """
        found = cls(
            _clauses_of(needles, values, lambda text: [keys_of([text])]),
            _clauses_of(needles, values, _keys_by_place),
        )
        return found if found.clauses or found.in_grid else None

    def groups_in(
        self,
        shelf_bytes: npt.NDArray[np.int64],
        shelf: Callable[[int], Bytes],
        *,
        in_grid: bool = False,
    ) -> Mask:
        """Return which row groups of a pack may have lines of interest.

        Args:
            shelf_bytes: how much of a shelf each row group has.
            shelf: returns the shelf with a number.
            in_grid: whether the pack's filters are those of a grid.
        """
        found = np.ones(len(shelf_bytes), np.bool_)
        for texts in self.in_grid if in_grid else self.clauses:
            each = [_groups_with(keys, found, shelf_bytes, shelf) for keys in texts]
            found = np.logical_or.reduce(each)
        return found


def _clauses_of(
    needles: Needles, values: Sequence[str], keys_of_text: Callable[[Bytes], list[Keys]]
) -> _Clauses:
    def alternatives(text: str) -> list[tuple[int, ...]]:
        found = keys_of_text(np.frombuffer(text.encode(), np.uint8))
        return [tuple(keys.tolist()) for keys in found]

    clauses = [
        tuple(keys for text in texts for keys in alternatives(text))
        for texts in needles
    ]
    clauses += [(*alternatives(value), (SPELT,)) for value in values]
    return tuple(texts for texts in clauses if all(map(len, texts)))


def _keys_by_place(text: Bytes) -> list[Keys]:
    """Return the keys of the text's pieces for each place that the grid may have."""
    return [keys_of([text[at:]], in_grid=True) for at in range(GRID_BYTES)]


def _groups_with(
    keys: tuple[int, ...],
    among: Mask,
    shelf_bytes: npt.NDArray[np.int64],
    shelf: Callable[[int], Bytes],
) -> Mask:
    """Return which of some row groups may hold all pieces with these keys."""
    found = among & (shelf_bytes > 0)
    first = np.cumsum(shelf_bytes) - shelf_bytes
    # By probe, key and row group; a row group without a filter has byte 0 of it.
    columns = np.array(keys, np.uint64)[:, None]
    place = np.stack(_places(columns, 8 * shelf_bytes.astype(np.uint64)))
    byte = np.where(found, first + (place >> np.uint64(3)).view(np.int64), 0)
    bit = np.left_shift(1, (place & np.uint64(7)).astype(np.uint8), dtype=np.uint8)
    for number, key in enumerate(keys):
        if not found.any():
            break
        bits = shelf(key >> int(_SHELF_SHIFT))
        found &= (bits[byte[:, number]] & bit[:, number]).all(axis=0)
    return found
