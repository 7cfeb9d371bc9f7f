"""Read the members of a JSON object as leniently as Loki does, one line at a time.

Used if columns are not enough: for all labels of a line, and for lines that the
column-wise readers do not vouch for. Strictness would differ from Loki: bytes
after the closing brace are ignored, numbers are taken as they stand, and what
precedes an error is kept.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import count
from typing import Any, TypeAlias

OBJECT_OPEN = "Value looks like object, but can't find closing '}' symbol"
ARRAY_OPEN = "Value is array, but can't find closing ']' symbol"
STRING_OPEN = "Value is string, but can't find closing '\"' symbol"
MALFORMED = "Malformed JSON error"
UNKNOWN = "Unknown value type"
BAD_ESCAPE = "Encountered an invalid escape sequence in a string"

DEPTH_MAX = 100
"""Objects nested deeper are not looked into."""

_BLANKS = " \t\r\n"
_SPACE = re.compile(r"[ \t\r\n]*")
_STRING_REST = re.compile(r'[^"\\]*(?:\\.[^"\\]*)*"', re.DOTALL)
_SCALAR = re.compile(r"[^ \t\r\n,}\]]*")
_BRACKET = re.compile(r'["{}\[\]]')
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.|$)", re.DOTALL)
_SHORT = dict(zip('"\\/bfnrt', '"\\/\b\f\n\r\t', strict=True))
_MEMBER = re.compile(
    r'"([^"\\]*)"[ \t\r\n]*:[ \t\r\n]*'
    r'(?:"([^"\\]*)"|(-?[0-9][^ \t\r\n,}\]]*|true|false|null))'
    r"[ \t\r\n]*(?:,[ \t\r\n]*|(?=\}))"
)

Member = tuple[str, str, str]
"""(key, kind, raw text): kind is one of `" { [ n 0 t`, text without quotes."""


class JsonInvalid(ValueError):
    """Not the JSON that Loki reads; the message is Loki's."""


def members(text: str, at: int = 0) -> Iterator[Member]:
    """Yield the members of the object at `at`, then raise where it goes wrong.

    Raises: JsonInvalid.
    """
    at = _skip(text, at)
    if at >= len(text) or text[at] != "{":
        raise JsonInvalid(OBJECT_OPEN)
    at = _skip(text, at + 1)
    if at >= len(text):
        raise JsonInvalid(MALFORMED)
    while at < len(text):
        if text[at] == "}":
            return
        quick = _MEMBER.match(text, at)
        if quick is not None:
            key, string, scalar = quick.groups()
            yield (key, '"', string) if scalar is None else (key, scalar[0], scalar)
            at = quick.end()
            continue
        member, at = _member(text, at)
        yield member
        at = _skip(text, at)
        if at >= len(text):
            raise JsonInvalid(ARRAY_OPEN)
        if text[at] == "}":
            return
        if text[at] != ",":
            raise JsonInvalid(OBJECT_OPEN)
        at = _skip(text, at + 1)
        if at >= len(text):
            raise JsonInvalid(ARRAY_OPEN)
    raise JsonInvalid(OBJECT_OPEN)


def _member(text: str, at: int) -> tuple[Member, int]:
    """Return the member at `at` and where its value ends."""
    key, end = _key(text, at)
    if key is None:
        raise JsonInvalid(BAD_ESCAPE)
    kind, value, end = value_at(text, _behind_colon(text, end))
    return (key, kind, value), end


def _key(text: str, at: int) -> tuple[str | None, int]:
    """Return the key at `at`, None if it has an invalid escape, and where it ends."""
    if text[at : at + 1] != '"':
        raise JsonInvalid(OBJECT_OPEN)
    end = _string_end(text, at + 1)
    if end < 0:
        raise JsonInvalid(MALFORMED)
    return unescape(text[at + 1 : end - 1]), end


def _behind_colon(text: str, at: int) -> int:
    at = _skip(text, at)
    if text[at : at + 1] != ":":
        raise JsonInvalid(MALFORMED)
    return at + 1


def value_at(text: str, at: int) -> tuple[str, str, int]:
    """Return kind, raw text and end of the value at `at`.

    Raises: JsonInvalid.
    """
    at = _skip(text, at)
    if at >= len(text):
        raise JsonInvalid(MALFORMED)
    kind = text[at]
    if kind == '"':
        end = _string_end(text, at + 1)
        if end < 0:
            raise JsonInvalid(STRING_OPEN)
        return kind, text[at + 1 : end - 1], end
    if kind in "{[":
        end = _block_end(text, at)
        if end < 0:
            raise JsonInvalid(OBJECT_OPEN if kind == "{" else ARRAY_OPEN)
        return kind, text[at:end], end
    scalar = _SCALAR.match(text, at)
    assert scalar is not None
    value = scalar.group()
    if value in {"true", "false", "null"} or kind in "-0123456789":
        return kind, value, scalar.end()
    raise JsonInvalid(UNKNOWN)


def _skip(text: str, at: int) -> int:
    found = _SPACE.match(text, at)
    assert found is not None
    return found.end()


def _string_end(text: str, at: int) -> int:
    found = _STRING_REST.match(text, at)
    return found.end() if found is not None else -1


def _block_end(text: str, at: int) -> int:
    """Return the end of the bracketed block, -1 if it does not end.

    Only brackets of the block's own kind count, as in Loki.
    """
    opening = text[at]
    closing = "}" if opening == "{" else "]"
    level = 0
    while True:
        found = _BRACKET.search(text, at)
        if found is None:
            return -1
        at = found.end()
        char = found.group()
        if char == '"':
            at = _string_end(text, at)
            if at < 0:
                return -1
        elif char == opening:
            level += 1
        elif char == closing:
            level -= 1
            if level == 0:
                return at


def unescape(text: str) -> str | None:
    """Return a JSON string's meaning, None if an escape is invalid."""
    if "\\" not in text:
        return text
    try:
        out = _ESCAPE.sub(_unescaped, text)
        if any(0xD800 <= ord(char) < 0xE000 for char in out):
            out = out.encode("utf-16", "surrogatepass").decode("utf-16")
    except (KeyError, UnicodeDecodeError):
        return None
    return out


def _unescaped(match: "re.Match[str]") -> str:
    body = match[1]
    if len(body) == 5:
        return chr(int(body[1:], 16))
    return _SHORT[body]


_Pairs: TypeAlias = Iterable[tuple[str, Any]]
"""Keys and values: texts, None or a list for what is none, pairs for an object."""


def flatten(text: str, put: Callable[[str, str], bool]) -> None:
    """Put each scalar of a line's object, nested keys joined with `_`.

    Args:
        put: takes (raw key, value); true if nothing more is needed.

    Raises: JsonInvalid.
    """
    if not text.lstrip(_BLANKS).startswith("{"):
        raise JsonInvalid(OBJECT_OPEN)
    _flatten(_sound_pairs(text) or _pairs(text), "", put, 0)


def _flatten(
    pairs: _Pairs, prefix: str, put: Callable[[str, str], bool], depth: int
) -> bool:
    for key, value in pairs:
        name = sanitized(key, first=not prefix)
        if prefix:
            name = f"{prefix}_{name}"
        match value:
            case str():
                enough = bool(name) and put(name, value)
            case bool():
                enough = bool(name) and put(name, "true" if value else "false")
            case None | list():
                continue
            case _:
                enough = depth < DEPTH_MAX and _flatten(value, name, put, depth + 1)
        if enough:
            return True
    return False


def _sound_pairs(text: str) -> _Pairs | None:
    """Return the pairs of a line that is valid JSON, decoded in C; None if not sure."""
    if not text.endswith("}") or _MAYBE_SURROGATE.search(text):
        return None
    try:
        return _DECODER.decode(text)  # type: ignore[no-any-return]
    except (ValueError, RecursionError):
        return None


def _pairs(text: str) -> _Pairs:
    """Yield the pairs of an object up to where it goes wrong.

    Raises: JsonInvalid.
    """
    for key, kind, raw in members(text):
        if kind == "{":
            yield key, _pairs(raw)
        elif kind == '"':
            yield key, unescape(raw) or ""
        else:
            yield key, None if kind in "[n" else raw


def _refused(name: str) -> None:
    raise ValueError(name)


_MAYBE_SURROGATE = re.compile(r"\\u[dD]")
_DECODER = json.JSONDecoder(
    object_pairs_hook=tuple, parse_float=str, parse_int=str, parse_constant=_refused
)


_NAMES: dict[tuple[str, bool], str] = {}
_NAMES_MAX = 10_000
_NOT_NAME = re.compile(r"[^a-zA-Z0-9_]")


def sanitized(key: str, *, first: bool = True) -> str:
    """Return the label name that a key becomes, "" if it becomes none.

    Args:
        first: whether the key begins the name, where a digit may not.
    """
    known = _NAMES.get((key, first))
    if known is not None:
        return known
    name = key.strip()
    if name and first and name[0] in "0123456789":
        name = "_" + name
    name = _NOT_NAME.sub("_", name)
    if len(_NAMES) < _NAMES_MAX:
        _NAMES[key, first] = name
    return name


def value_of(text: str, path: Sequence[str | int]) -> str | None:
    """Return the value at a path, None if there is none; that of null is "".

    Errors outside the path are ignored. An error on the way to the value means that
    there is no value.

    Raises: JsonInvalid if the value itself is broken.
    """
    at = 0
    try:
        for step in path:
            at = _place_of(text, _skip(text, at), step)
    except JsonInvalid:
        return None
    kind, raw, _ = value_at(text, at)
    if kind == "n":
        return ""
    return (unescape(raw) or "") if kind == '"' else raw


def _place_of(text: str, at: int, step: str | int) -> int:
    """Return where an object's field, or an array's element, begins.

    Raises: JsonInvalid if there is none, or if something before it is broken.
    """
    if text[at : at + 1] != ("[" if isinstance(step, int) else "{"):
        raise JsonInvalid(UNKNOWN)
    for index in count():
        at = _skip(text, at + 1)
        if text[at : at + 1] in {"", "]"}:
            raise JsonInvalid(UNKNOWN)
        key: str | int | None = index
        if isinstance(step, str):
            key, at = _key(text, at)
            at = _behind_colon(text, at)
        if key == step:
            break
        _, _, at = value_at(text, at)
        at = _skip(text, at)
        if text[at : at + 1] != ",":
            raise JsonInvalid(UNKNOWN)
    return at
