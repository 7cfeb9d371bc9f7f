"""Remove `.*` from the ends of a regular expression that is searched for. Pure.

`.*a.*|.*b.*` finds the same lines as `a|b`. But an engine cannot skip ahead to its
literals, and must follow all alternatives at each byte.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

DEPTH_MAX = 20
"""A pattern with more levels of groups is left as it is."""

type Token = tuple[str, str]
"""A kind and a text; see `regex.tokens_of`."""

_ANY = {".*", ".*?"}


@dataclass(slots=True)
class _Item:
    """A character, class or group with its repetition; or flags, such as `(?i)`."""

    text: str
    group: list[list[_Item]] | None = None
    repetition: str = ""

    @property
    def is_flags(self) -> bool:
        return self.group is None and self.text.startswith("(")

    def __str__(self) -> str:
        inner = "" if self.group is None else _text_of(self.group) + ")"
        return self.text + inner + self.repetition


class Trimmed(NamedTuple):
    """The shorter pattern, and at which ends all its alternatives had a `.*`."""

    pattern: str
    is_open_left: bool
    is_open_right: bool


class _TooDeep(Exception):
    pass


def trimmed(tokens: Sequence[Token]) -> Trimmed:
    try:
        alternatives = _read_group(iter(tokens), depth=0)
    except _TooDeep:
        return Trimmed("".join(text for _, text in tokens), False, False)
    left, right = _trim(alternatives, end=0), _trim(alternatives, end=-1)
    return Trimmed(_text_of(alternatives), left, right)


def _read_group(tokens: Iterator[Token], *, depth: int) -> list[list[_Item]]:
    if depth > DEPTH_MAX:
        raise _TooDeep
    alternatives: list[list[_Item]] = [[]]
    for kind, text in tokens:
        items = alternatives[-1]
        if kind == "close":
            break
        if text == "|":
            alternatives.append([])
        elif items and (kind == "repeat" or text in {"*", "+", "?"}):
            items[-1].repetition += text
        elif kind == "group" and not text.endswith(")"):
            items.append(_Item(text, _read_group(tokens, depth=depth + 1)))
        else:
            items.append(_Item(text))
    return alternatives


def _trim(alternatives: list[list[_Item]], *, end: int) -> bool:
    """Trim the first or the last item of each; return whether all had a `.*` there."""
    are_open = True
    for items in alternatives:
        places = [at for at, item in enumerate(items) if not item.is_flags]
        is_open = False
        if places and (item := items[places[end]]).group is not None:
            is_open = not item.repetition and _trim(item.group, end=end)
        elif places and str(item) in _ANY:
            is_open = True
            del items[places[end]]
        are_open &= is_open
    return are_open


def _text_of(alternatives: Sequence[Sequence[_Item]]) -> str:
    return "|".join("".join(map(str, items)) for items in alternatives)
