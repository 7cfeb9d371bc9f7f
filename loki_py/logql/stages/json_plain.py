"""Fields of plain JSON lines as columns, found by searching for their keys.

Plain is an object of strings, numbers, true, false and null, with no white space
but a space behind colons and commas, and with keys of printable ASCII characters
without escapes. There, `"name":` is nothing but a key. The first one counts.
"""

import re
from collections.abc import Sequence

import polars as pl

from loki_py.logql.exec.frame import Mask
from loki_py.logql.stages.line_bytes import LineBytes, bytes_below, bytes_equal, find
from loki_py.model.words import Words

_SCALAR = r'(?:"(?:[^"\\]|\\.)*"|-?[0-9][-.0-9eE]*|true|false|null)'
_MEMBER = rf'"[!#-\[\]-~]+": ?{_SCALAR}'
_PLAIN = rf"(?s)^\{{{_MEMBER}(?:, ?{_MEMBER})*\}}$"
_OTHER = r"[!-/:-@\[-`{-~]"
"""What becomes `_` in a label name."""

_PLAIN_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9_]*")

_SPACE, _QUOTE, _COMMA, _BACKSLASH, _NULL = b' ",\\n'


def are_plain(lines: pl.Series) -> Mask:
    return lines.str.contains(_PLAIN).to_numpy()


def plain_fields(
    lines: pl.Series, names: Sequence[str], plain: Mask
) -> tuple[dict[str, pl.Series], Mask]:
    """Return the fields' values, and the rows where they are sure to be right.

    Missing fields and null are null.

    Args:
        names: of letters, digits and `_`, beginning with a letter.
        plain: which lines are plain; others are not sure.
    """
    there = LineBytes.of(lines)
    sure = plain.copy()
    columns = {}
    for name in names:
        place = find(lines, _key(name), literal="_" not in name)
        has = plain & (place >= 0)
        start = there.start + (place + len(name) + 3) * has
        first = there.bytes_at(start)
        if (first == _SPACE).any():
            start += first == _SPACE
            first = there.bytes_at(start)
        is_null, quoted = has & (first == _NULL), first == _QUOTE
        columns[name], end = there.values(
            start + quoted, has & ~is_null, quoted, _separators
        )
        sure &= there.bytes_at(end) != _BACKSLASH
        if is_null.any():
            # The next field of the name counts.
            often = lines.str.count_matches(_key(name)).to_numpy() > 1
            sure &= ~(is_null & often)
    return columns, sure


def is_plain_name(name: str | int) -> bool:
    """Return whether a key becomes a label name as it is, and is spelled in one way."""
    return isinstance(name, str) and _PLAIN_NAME.fullmatch(name) is not None


def _key(name: str) -> str:
    """Return a pattern for all keys, equally long, that become this label name."""
    return f'"{name.replace("_", _OTHER)}":'


def _separators(words: Words) -> Words:
    return bytes_below(words, _COMMA + 1) | bytes_equal(words, b"}")
