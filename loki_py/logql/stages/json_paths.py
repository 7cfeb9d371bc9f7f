"""Read values at paths of JSON lines as columns, and report doubtful lines.

One level of the documents after the other: the wanted members of all objects are
cut out in C, those that are objects or arrays themselves are the next level.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from operator import attrgetter
from typing import Any, TypeAlias

import msgspec
import numpy as np
import polars as pl

from loki_py.logql.exec.frame import Mask, constant, with_nulls
from loki_py.logql.stages.json_scan import unescape
from loki_py.logql.stages.line_bytes import LineBytes
from loki_py.model.batch import Rows
from loki_py.model.words import WORD_BYTES, Bytes

Path: TypeAlias = tuple[str | int, ...]
"""Keys, and places in arrays."""

Source: TypeAlias = str | msgspec.Raw

_ABSENT = msgspec.Raw(b"")
_ELEMENTS = msgspec.json.Decoder(list[msgspec.Raw]).decode
_UNREADABLE = (msgspec.DecodeError, UnicodeEncodeError, RecursionError)
_NO_SCALARS = np.frombuffer(b"\0n[{", np.uint8)
_QUOTE, _BACKSLASH, _OBJECT, _ARRAY, _NULL = b'"\\{[n'

_PIECES_MAX = 3
_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9]*(?:_[a-zA-Z0-9]+)*")
_SPACE = r"(?:\s|\\[bfnrtu])"
_OTHER = r"(?:\\u[0-9a-fA-F]{4}|\\.|[^a-zA-Z0-9_\\\"])"
"""A character of a key, other than `_`, that becomes `_` in a label name."""


@dataclass(slots=True)
class _Level:
    """The wanted members of the objects and arrays at one place of the documents."""

    members: dict[str | int, "_Level"] = field(default_factory=dict)
    paths: list[int] = field(default_factory=list)


@dataclass(slots=True)
class _Found:
    """What was found so far.

    Attributes:
        sure: bool[n], lines that are sure to be read right.
        values: per path, None if no line has it.
        scalars: see `PathReader`.
    """

    sure: Mask
    values: list[pl.Series | None]
    scalars: bool

    def missing(self) -> pl.Series:
        """Return the values of a path that no line has."""
        return constant(None if self.scalars else "", len(self.sure))


class PathReader:
    """Read the same paths of many documents.

    Args:
        scalars: treat arrays, objects and null as missing; return null for missing.

    Attributes:
        is_usable: false if JSON may write one of the keys with escapes.
    """

    def __init__(self, paths: Sequence[Path], *, scalars: bool = False) -> None:
        self._count = len(paths)
        self._scalars = scalars
        self._root = _Level()
        for number, path in enumerate(paths):
            level = self._root
            for step in path:
                level = level.members.setdefault(step, _Level())
            level.paths.append(number)
        keys = [step for path in paths for step in path if isinstance(step, str)]
        self.is_usable = all(key.isprintable() and _is_plain(key) for key in keys)

    def values(self, lines: pl.Series) -> tuple[list[pl.Series], Mask]:
        """Return the values at each path, and the rows where they are sure.

        A value is the text of a string, or the JSON of anything else; "" if
        there is none, and for null. A sure row is a sound JSON object.
        """
        sure = lines.str.starts_with("{").to_numpy()
        sure &= ~may_be_spelled_otherwise(lines)
        rows = np.flatnonzero(sure)
        found = _Found(sure, [None] * self._count, self._scalars)
        whole = lines if len(rows) == len(lines) else lines.gather(pl.Series(rows))
        _read_members(whole, whole.to_list(), rows, self._root, found)
        return [found.missing() if one is None else one for one in found.values], sure


def _is_plain(key: str) -> bool:
    return not set(key) & set('"\\<>&')


def _read_members(
    texts: pl.Series,
    sources: Sequence[Source],
    rows: Rows,
    level: _Level,
    found: _Found,
) -> None:
    """Read the wanted members of objects; `rows` has the line of each."""
    keys = [step for step in level.members if isinstance(step, str)]
    if not sources:
        return
    fields = [
        (f"f{i}", msgspec.Raw, msgspec.field(default=_ABSENT, name=key))
        for i, key in enumerate(keys)
    ]
    struct = msgspec.defstruct("Members", fields, gc=False)
    objects, bad = decoded(msgspec.json.Decoder(struct).decode, sources, struct())
    found.sure[rows[bad]] = False
    for i, key in enumerate(keys):
        repeated = texts.str.count_matches(f'"{key}"', literal=True) > 1
        found.sure[rows[repeated.to_numpy()]] = False
        raw = list(map(attrgetter(f"f{i}"), objects))
        _take(raw, rows, level.members[key], found)


def _read_elements(
    sources: Sequence[Source], rows: Rows, level: _Level, found: _Found
) -> None:
    """Read the wanted elements of arrays; `rows` has the line of each."""
    places = [step for step in level.members if isinstance(step, int)]
    if not places or not sources:
        return
    arrays, bad = decoded(_ELEMENTS, sources, [])
    found.sure[rows[bad]] = False
    for place in places:
        raw = [array[place] if len(array) > place else _ABSENT for array in arrays]
        _take(raw, rows, level.members[place], found)


def may_be_spelled_otherwise(lines: pl.Series) -> Mask:
    """Return the lines where a key may be spelled with escapes.

    Counting the plain spelling would then miss a repeated key.
    """
    found = lines.str.contains("\\u", literal=True)
    if not found.any():
        return found.to_numpy()
    # Clients escape what HTML would mistake; that is in no plain key.
    plain = lines.str.replace_all(r"\\u00(?:3[cCeE]|26)", "")
    return plain.str.contains("\\u", literal=True).to_numpy()


def decoded(
    decode: Callable[[Source], Any], sources: Sequence[Source], empty: object
) -> tuple[list[Any], list[int]]:
    """Return the decoded texts, and which texts are not valid JSON."""
    try:
        return list(map(decode, sources)), []
    except _UNREADABLE:
        pass
    decoded, bad = [], []
    for row, source in enumerate(sources):
        try:
            decoded.append(decode(source))
        except _UNREADABLE:
            bad.append(row)
            decoded.append(empty)
    return decoded, bad


def _take(raw: Sequence[msgspec.Raw], rows: Rows, level: _Level, found: _Found) -> None:
    """Store the values of paths that end here, and follow the others.

    Args:
        raw: the JSON of each row at this level; empty if the row has none.
    """
    length = np.fromiter(map(len, raw), np.int64, len(raw))
    end = np.cumsum(length)
    data = np.frombuffer(b"".join([*raw, bytes(2 * WORD_BYTES)]), np.uint8)
    pieces = LineBytes(data, end - length, end)
    first = np.where(length > 0, data[pieces.start], 0)
    for number in level.paths:
        values = _values_of(pieces, first)
        if found.scalars:
            values = with_nulls(values, np.isin(first, _NO_SCALARS))
        if len(rows) < len(found.sure):
            values = found.missing().scatter(pl.Series(rows), values)
        found.values[number] = values
    if not level.members:
        return
    at = np.flatnonzero(first == _OBJECT)
    texts = pieces.texts(pieces.start[at], end[at])
    _read_members(texts, [raw[i] for i in at.tolist()], rows[at], level, found)
    at = np.flatnonzero(first == _ARRAY)
    _read_elements([raw[i] for i in at.tolist()], rows[at], level, found)


def _values_of(pieces: LineBytes, first: Bytes) -> pl.Series:
    """Return pieces of JSON as label values, given the first byte of each."""
    quoted = first == _QUOTE
    end = np.where(first == _NULL, pieces.start, pieces.end)
    values = pieces.texts(pieces.start + quoted, end - quoted)
    if not (pieces.raw == _BACKSLASH).any():
        return values
    escaped = values.str.contains("\\", literal=True).to_numpy() & quoted
    if not escaped.any():
        return values
    rows = pl.Series(np.flatnonzero(escaped))
    meant = [unescape(text) or "" for text in values.gather(rows).to_list()]
    return values.scatter(rows, pl.Series(meant, dtype=pl.String))


class NestedFields:
    """Read the same fields of many lines.

    Attributes:
        is_usable: false if too many different keys are flattened to one of the names.
    """

    def __init__(self, names: Sequence[str]) -> None:
        self.is_usable = all(
            _NAME.fullmatch(name) and name.count("_") < _PIECES_MAX for name in names
        )
        # The number of paths doubles with each `_`.
        self._paths = {name: list(_paths_of(name)) for name in names if self.is_usable}
        every = [path for paths in self._paths.values() for path in paths]
        self._reader = PathReader(every, scalars=True)
        pieces = sorted({piece for name in names for piece in name.split("_")})
        edge = "|".join(pieces)
        odd = [rf'"\s*"\s*:|"{_SPACE}+(?:{edge})|(?:{edge}){_SPACE}+"']
        for name in names:
            # Keys that have another character in place of a `_` of the name.
            odd += map(_OTHER.join, pairwise(name.split("_")))
        self._odd = "|".join(dict.fromkeys(odd))

    def fields(self, lines: pl.Series) -> tuple[dict[str, pl.Series], Mask]:
        """Return the fields' values, and the rows where they are sure to be right.

        A sure row is sound JSON to its end.
        """
        found, sure = self._reader.values(lines)
        if self._paths:
            sure &= ~lines.str.contains(self._odd).to_numpy()
        columns = {}
        at = iter(found)
        for name, paths in self._paths.items():
            value, *others = (next(at) for _ in paths)
            for other in others:
                has = value.is_not_null()
                sure &= ~(has & other.is_not_null()).to_numpy()
                value = value.zip_with(has, other)
            columns[name] = value
        return columns, sure


def _paths_of(name: str) -> Iterator[Path]:
    """Yield all paths of keys that are flattened to this label name."""
    pieces = name.split("_")
    gaps = len(pieces) - 1
    for cut in range(2**gaps):
        keys = [pieces[0]]
        for gap, piece in enumerate(pieces[1:]):
            if cut >> gap & 1:
                keys.append(piece)
            else:
                keys[-1] += f"_{piece}"
        yield tuple(keys)
