r"""Remove the empty alternatives that Loki ignores from a regular expression. Pure.

Loki turns a *simple* expression into searches for text, and leaves out its empty
alternatives: `health|` finds `health`. Any other expression runs as it is, so `\d+|`
matches everything.

An expression is simple if Go's parser makes it of literals, `.*` and alternations.
That parser factors out common prefixes, and joins alternatives of one character into a
class. So `GET|PUT|POST` is `GET|P(UT|OST)`, which is simple, but `500|502` is `50[02]`.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise, takewhile
from typing import NamedTuple

GROUP_DEPTH_MAX = 20
"""An expression with deeper groups counts as not simple."""

_ANY_TEXT, _SOME_TEXT = ".*", ".+"

_TOKEN = re.compile(
    r"(?P<flags>\(\?[imU]+\))|(?P<open>\((?:\?(?:[imU]*:|P?<\w+>))?)|(?P<close>\))"
    r"|(?P<bar>\|)|(?P<text>\.[*+])\??|(?P<char>[^\\.*+?\[{^$]|\\[\W_nrt])|(?P<other>.)",
    re.DOTALL,
)
_SIMPLE_SHAPE = re.compile(r".?|\**[ac][|*]*")
"""Matches the signs (`_sign_of`) of a simple alternative, which has at most three."""

type _Item = str | tuple[_Alternative, ...]
"""A character, `_ANY_TEXT`, `_SOME_TEXT`, or the alternatives of a group."""

type _Alternative = tuple[_Item, ...]


class _Group(NamedTuple):
    """The alternatives that are not empty, and the text that has only those."""

    alternatives: tuple[_Alternative, ...]
    text_without_empty: str
    text: str


class _NotSimple(Exception):
    pass


def without_empty_alternatives(pattern: str) -> str:
    """Return a valid pattern as Loki reads it; "" if all alternatives are empty."""
    if not re.search(r"(^|[(|):>])($|[|)])", pattern):
        return pattern
    try:
        group = _read_group(_TOKEN.finditer(pattern), depth=0)
    except _NotSimple:
        return pattern
    if _is_empty((group.alternatives,)):
        return ""
    return group.text_without_empty if _is_simple(group.alternatives) else pattern


def _read_group(tokens: Iterator[re.Match[str]], *, depth: int) -> _Group:
    """Read up to the group's `)`, or to the end. Raises: _NotSimple."""
    alternatives: list[_Alternative] = []
    texts: list[str] = []
    without_empty, has_any = "", False
    is_last = False
    while not is_last:
        items, text, shortened, is_last = _read_alternative(tokens, depth=depth)
        alternatives.append(items)
        texts.append(text)
        # An empty alternative may set flags, so its text stays, but without its bar.
        needs_bar = has_any and not _is_empty(items)
        without_empty += ("|" if needs_bar else "") + shortened
        has_any |= not _is_empty(items)
    return _Group(tuple(alternatives), without_empty, "|".join(texts))


def _read_alternative(
    tokens: Iterator[re.Match[str]], *, depth: int
) -> tuple[_Alternative, str, str, bool]:
    """Return its items, its text, that without empty alternatives, and if it is last.

    Only a group that is the whole alternative loses any: `a(b|)` is `ab` or `a`.
    """
    items: list[_Item] = []
    text = shortened = ""
    kind: str | None = None
    parts_count = 0
    for token in tokens:
        if (kind := token.lastgroup) in {"bar", "close"}:
            break
        if kind == "other" or depth > GROUP_DEPTH_MAX:
            raise _NotSimple
        text, shortened = text + token[0], shortened + token[0]
        parts_count += kind != "flags"
        if kind == "open":
            group = _read_group(tokens, depth=depth + 1)
            text += f"{group.text})"
            shortened += f"{group.text_without_empty})"
            is_transparent = token[0].endswith(":") and len(group.alternatives) == 1
            items += group.alternatives[0] if is_transparent else [group.alternatives]
        elif kind == "char":
            items.append(token[0][-1])
        elif kind == "text":
            items.append(token["text"])
    return tuple(items), text, shortened if parts_count == 1 else text, kind != "bar"


def _is_empty(alternative: _Alternative) -> bool:
    return all(
        isinstance(item, tuple) and all(map(_is_empty, item)) for item in alternative
    )


def _is_simple(alternatives: Sequence[_Alternative]) -> bool:
    return not _makes_class(alternatives) and _are_simple_factors(alternatives)


def _are_simple_factors(alternatives: Sequence[_Alternative]) -> bool:
    factors: list[_Alternative] = []
    for first, run in groupby(alternatives, key=lambda each: _literal_of(each)[:1]):
        neighbours = [*run]
        if not first or len(neighbours) == 1:
            factors += neighbours
            continue
        columns = zip(*map(_literal_of, neighbours), strict=False)
        common = [*takewhile(lambda column: len({*column}) == 1, columns)]
        if not _are_simple_factors([each[len(common) :] for each in neighbours]):
            return False
        factors.append((_ANY_TEXT,))  # it is simple, and more than one character
    return not _makes_class(factors) and all(map(_has_simple_shape, factors))


def _makes_class(alternatives: Sequence[_Alternative]) -> bool:
    return any(
        one != other and all(len(e) == len(_literal_of(e)) == 1 for e in (one, other))
        for one, other in pairwise(alternatives)
    )


def _has_simple_shape(alternative: _Alternative) -> bool:
    shape = re.sub("a+", "a", "".join(map(_sign_of, alternative)))
    if len(shape) > 3 or not _SIMPLE_SHAPE.fullmatch(shape):
        return False
    return all(_is_simple(item) for item in alternative if isinstance(item, tuple))


def _sign_of(item: _Item) -> str:
    if isinstance(item, str):
        return {_ANY_TEXT: "*", _SOME_TEXT: "+"}.get(item, "a")
    if item == ((),):
        return ""
    if len(item) == 1:
        return "c" if _literal_of(item[0]) == item[0] else "?"  # a captured literal
    return "?" if (_SOME_TEXT,) in item else "|"


def _literal_of(alternative: _Alternative) -> _Alternative:
    """Return the characters at its beginning."""
    return (*takewhile(lambda i: isinstance(i, str) and len(i) == 1, alternative),)
