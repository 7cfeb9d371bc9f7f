"""Turn a string or a regular expression into an automaton with a state for each atom.

An *atom* matches one character: a literal, a class or `.`. Each use of an atom is a
*position*, and the automaton says which positions can follow which (Glushkov's
construction). It may accept more than the expression does, because it ignores most
assertions, and knows little of characters beyond ASCII. It never accepts less.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache, reduce
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.logql.stages.regex import tokens_of

POSITIONS_MAX = 128
DEPTH_MAX = 32
"""An expression with more positions, or groups nested deeper, gets no automaton."""

_ATOMS_CACHED_MAX = 256
_ASCII = 128
_PROBES = pa.array([*map(chr, range(_ASCII)), "\u00e9", "\u212a", "\u017f"])
"""To an atom that is written in ASCII, all other characters are like one of the last
three. The Kelvin sign and the long s are cases of ASCII letters."""

_FLAGS = re.compile(r"\(\?([ims]*)-?([ims]*)[:)]")
_COUNTS = {"*": "0,", "+": "1,", "?": "0,1"}


class Automaton(NamedTuple):
    """An expression as `shape_matches.c` takes it.

    Attributes:
        tables: a `struct automaton`.
        is_anchored: whether a match must start at the start of the line.
        has_boundaries: whether the expression tests for word boundaries.
    """

    tables: bytes
    is_anchored: bool
    has_boundaries: bool


class _Unsupported(Exception):
    pass


class _Part(NamedTuple):
    """A part of an expression. Sets of positions have one bit for each."""

    first: int = 0
    last: int = 0
    may_be_empty: bool = True


def literal_automaton(text: str) -> Automaton | None:
    """Return the automaton of a string; None if it is empty or too long."""
    if not 0 < len(text) <= POSITIONS_MAX:
        return None
    builder = _Builder((), ())
    atoms = [builder.atom(_literal_bytes(char)) for char in text]
    return builder.automaton(reduce(builder.joined, atoms), is_anchored=False)


def regexp_automaton(pattern: str, captured: tuple[str, ...] = ()) -> Automaton | None:
    """Return the automaton of a valid expression, whose named groups are wanted.

    Return None if it can match an empty string, or has syntax that is not known here.
    """
    if (tokens := tokens_of(pattern)) is None:
        return None
    try:
        return _Builder(tokens, captured).whole()
    except _Unsupported:
        return None


class _Builder:
    """A recursive-descent parser that adds positions and their links."""

    def __init__(
        self, tokens: Sequence[tuple[str, str]], captured: Collection[str]
    ) -> None:
        self._tokens = [*tokens, ("close", ")")]
        self._captured = {f"(?P<{name}>" for name in captured}
        self._at = 0
        self._depth = 0
        self._flags = frozenset[str]()
        self._bytes: list[npt.NDArray[np.bool_]] = []
        self._follow: list[int] = []
        self._skipping = 0
        self._lazy = 0
        self._assertions: list[str] = []

    def whole(self) -> Automaton:
        while self._set_flags():
            pass
        has_anchor = self._tokens[self._at][1] in {"^", r"\A"}
        choices = [*self._choices()]
        if is_anchored := has_anchor and len(choices) == 1:
            del self._assertions[0]
        part = reduce(_either, choices)
        if part.may_be_empty:
            raise _Unsupported
        return self.automaton(part, is_anchored=is_anchored)

    def automaton(self, part: _Part, *, is_anchored: bool) -> Automaton:
        matches = np.zeros((2, 256, POSITIONS_MAX), np.bool_)
        matches[:, :, : len(self._bytes)] = np.stack(self._bytes, axis=-1)
        certain_ends = 0 if self._assertions else part.last
        skipping = self._skipping & ~(self._lazy & part.last)
        tables = (
            _encoded([part.first, part.last, certain_ends, skipping]),
            np.packbits(matches, axis=-1, bitorder="little").tobytes(),
            _encoded(self._follow + [0] * (POSITIONS_MAX - len(self._follow))),
        )
        return Automaton(b"".join(tables), is_anchored, r"\b" in self._assertions)

    def atom(self, matches: npt.NDArray[np.bool_]) -> _Part:
        if len(self._bytes) == POSITIONS_MAX:
            raise _Unsupported
        position = 1 << len(self._bytes)
        self._bytes.append(matches)
        self._follow.append(0)
        return _Part(position, position, may_be_empty=False)

    def joined(self, left: _Part, right: _Part) -> _Part:
        self._link(left.last, right.first)
        return _Part(
            left.first | (right.first if left.may_be_empty else 0),
            right.last | (left.last if right.may_be_empty else 0),
            left.may_be_empty and right.may_be_empty,
        )

    def _link(self, sources: int, targets: int) -> None:
        while sources:
            position = sources.bit_length() - 1
            self._follow[position] |= targets
            sources ^= 1 << position

    def _take(self, text: str) -> bool:
        is_next = self._tokens[self._at][1] == text
        self._at += is_next
        return is_next

    def _set_flags(self, *, ending: str = ")") -> bool:
        """Read `(?i)`, or else `(?i:`, if that is next."""
        text = self._tokens[self._at][1]
        found = _FLAGS.fullmatch(text)
        if not (found and text.endswith(ending)):
            return False
        self._flags = self._flags.union(found[1]).difference(found[2])
        self._at += 1
        return True

    def _choices(self) -> Iterator[_Part]:
        """Yield the alternatives of a group, and read its end."""
        part = _Part()
        while not self._take(")"):
            if self._take("|"):
                yield part
                part = _Part()
            elif not self._set_flags():
                part = self.joined(part, self._repeated())
        yield part

    def _repeated(self) -> _Part:
        start = self._at
        copies = [self._item()]
        kind, text = self._tokens[self._at]
        if kind != "repeat" and text not in _COUNTS:
            return copies[0]
        least, *most = _COUNTS.get(text, text[1:-1]).split(",")
        count = max(int(least), 1) if most == [""] else int(most[0] if most else least)
        # RE2 takes a count with a leading zero as literal text.
        if copies[0].may_be_empty or not count or re.search(r"\b0\d", text):
            raise _Unsupported
        for _ in range(count - 1):
            self._at = start
            copies.append(self._item())
        is_atom = self._at == start + 1
        self._at += 1
        is_lazy = self._take("?")
        if most == [""]:
            self._loop(copies[-1], is_atom=is_atom, is_lazy=is_lazy)
        optional = (each._replace(may_be_empty=True) for each in copies[int(least) :])
        return reduce(self.joined, [*copies[: int(least)], *optional])

    def _loop(self, part: _Part, *, is_atom: bool, is_lazy: bool) -> None:
        self._link(part.last, part.first)
        if is_atom:
            self._skipping |= part.first
            self._lazy |= part.first if is_lazy else 0
        else:  # such a position can follow itself in two ways
            self._skipping &= ~(part.first & part.last)

    def _item(self) -> _Part:
        kind, text = self._tokens[self._at]
        if kind == "group":
            return self._group(text)
        self._at += 1
        if kind == "repeat" or text in {*_COUNTS, r"\B"} or "m" in self._flags:
            raise _Unsupported
        if text in {"^", "$", r"\A", r"\z", r"\b"}:
            self._assertions.append(text)
            return _Part()
        return self.atom(_atom_bytes(f"(?{''.join(sorted(self._flags))}:{text})"))

    def _group(self, opening: str) -> _Part:
        if self._depth == DEPTH_MAX:
            raise _Unsupported
        flags = self._flags
        before = (1 << len(self._bytes)) - 1
        if not self._set_flags(ending=":"):
            self._at += 1
        self._depth += 1
        part = reduce(_either, self._choices())
        self._depth -= 1
        self._flags = flags
        if opening in self._captured:
            self._skipping &= before
        return part


def _either(one: _Part, other: _Part) -> _Part:
    may_be_empty = one.may_be_empty or other.may_be_empty
    return _Part(one.first | other.first, one.last | other.last, may_be_empty)


def _encoded(sets: Sequence[int]) -> bytes:
    return b"".join(each.to_bytes(POSITIONS_MAX // 8, "little") for each in sets)


def _literal_bytes(char: str) -> npt.NDArray[np.bool_]:
    """Return by first byte which characters may match, and which surely do."""
    matches = np.zeros((2, 256), np.bool_)
    if char.isascii():
        matches[:, ord(char)] = True
    else:
        matches[0, _ASCII:] = True
    return matches


@lru_cache(maxsize=_ATOMS_CACHED_MAX)
def _atom_bytes(atom: str) -> npt.NDArray[np.bool_]:
    """Return the same as `_literal_bytes`, as RE2 decides it."""
    try:
        found = pc.match_substring_regex(_PROBES, atom).to_numpy(zero_copy_only=False)
    except pa.ArrowException as error:
        raise _Unsupported from error
    matches = np.zeros((2, 256), np.bool_)
    matches[:, :_ASCII] = found[:_ASCII]
    matches[0, _ASCII:] = found[_ASCII:].any() or not atom.isascii()
    matches[1, _ASCII:] = found[_ASCII:].all() and atom.isascii()
    return matches
