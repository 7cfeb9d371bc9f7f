"""Parse the string arguments of stages: field paths, IP patterns and line patterns.

All parsers raise TextInvalid.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from itertools import pairwise

from loki_py.logql.literals import TextInvalid
from loki_py.model.labels import quote

_TOKEN = re.compile(
    r"\s*(?:(?P<FIELD>[a-zA-Z_][a-zA-Z0-9_]*)|(?P<INDEX>[0-9]+)"
    r'|"(?P<STRING>[^"]*)"|(?P<LSB>\[)|(?P<RSB>\])|(?P<DOT>\.))'
)
_KEY_TOKEN = re.compile(
    r"[ \t\n]*(?:(?P<KEY>[a-zA-Z_][a-zA-Z0-9_]*)|\"(?P<STRING>[^\"\]]*)[\"\]]?)"
)
_END = "$end"
_INDEX_MAX = 2**63 - 1
_DIGITS_MAX = 4_000  # `int` rejects much longer numbers


def parse_path(text: str) -> tuple[str | int, ...]:
    """Return the keys (str) and array positions (int) of `a.b["c d"][0]`."""
    tokens = _tokens_of(text)

    def expect(*kinds: str) -> tuple[str, str]:
        kind, value = next(tokens)
        if kind not in kinds:
            raise _unexpected(text, kind, "" if _END in kinds else " or ".join(kinds))
        return kind, value

    path: list[str | int] = []
    kind, value = expect("LSB", "FIELD")
    while kind != _END:
        if kind == "DOT":
            kind, value = expect("FIELD")
        elif kind == "LSB":
            kind, value = expect("STRING", "INDEX")
            expect("RSB")
        path.append(int(value) if kind == "INDEX" else value)
        kind, value = expect("DOT", "LSB", _END)
    if value:
        raise _invalid(text, value)
    return tuple(path)


def parse_key(text: str) -> str:
    """Parse the key of a logfmt extraction, written as `a` or `"a"`.

    Loki accepts several strings in a row; such a key matches no line.
    """
    parts: list[str] = []
    at, end = 0, len(text.rstrip(" \t\n"))
    while at < end:
        match = _KEY_TOKEN.match(text, at)
        if match is None and parts:
            char = text[at:].lstrip(" \t\n")[0]
            raise _invalid(text, f"unexpected char {char}")
        if match is None:
            break
        kind = match.lastgroup
        assert kind is not None
        if parts and kind == "KEY":
            raise _unexpected(text, kind, "")
        parts.append(match[kind])
        at = match.end()
    if not parts:
        raise _unexpected(text, _END, "STRING or KEY")
    return " ".join(parts)


def _tokens_of(text: str) -> Iterator[tuple[str, str]]:
    """Yield (kind, value) pairs; the last value is an error if text is left over."""
    at, end = 0, len(text.rstrip())
    while at < end:
        match = _TOKEN.match(text, at)
        if match is None:
            yield _END, f"unexpected char {text[at:].lstrip()[0]}"
            return
        kind = match.lastgroup
        assert kind is not None
        value = match[kind]
        if kind == "INDEX" and (len(value) > _DIGITS_MAX or int(value) > _INDEX_MAX):
            raise _invalid(text, f'strconv.Atoi: parsing "{value}": value out of range')
        yield kind, value
        at = match.end()
    yield _END, ""


def _unexpected(text: str, kind: str, expecting: str) -> TextInvalid:
    tail = f", expecting {expecting}" if expecting else ""
    return _invalid(text, f"syntax error: unexpected {kind}{tail}")


def _invalid(text: str, reason: str) -> TextInvalid:
    return TextInvalid(f"cannot parse expression [{text}]: {reason}")


@dataclass(frozen=True, slots=True)
class IpRange:
    """The addresses [first, last], both included, of IP version 4 or 6."""

    version: int
    first: int
    last: int

    def holds(self, address: IPv4Address | IPv6Address) -> bool:
        return (
            address.version == self.version and self.first <= int(address) <= self.last
        )


def parse_ip_pattern(text: str) -> IpRange:
    """Return the addresses that `192.168.0.1`, `10.0.0.0/8` or `::1-::9` name."""
    with suppress(ValueError):
        address, slash, bits = text.partition("/")
        if slash and bits == str(int(bits)):  # Go allows no sign and no leading 0
            network = ip_network((address, int(bits)), strict=False)
            return IpRange(network.version, int(network[0]), int(network[-1]))
        first_text, dash, last_text = text.partition("-")
        first = ip_address(first_text)
        last = ip_address(last_text) if dash else first
        if first.version == last.version and int(first) <= int(last):
            return IpRange(first.version, int(first), int(last))
    raise TextInvalid(f"ip: invalid pattern: {quote(text)}")


_CAPTURE = re.compile(r"<([a-zA-Z_][a-zA-Z0-9_]*)>")


@dataclass(frozen=True, slots=True)
class Capture:
    """`<name>`; or `<_>`, which has no name and extracts nothing."""

    name: str | None

    def __str__(self) -> str:
        return f"<{self.name or '_'}>"


PATTERN_CHARS_MAX = 16_384
"""The maximum length of a pattern, checked before it is parsed."""

type PatternPart = str | Capture
"""A literal (never empty) or a capture."""


def parse_pattern(text: str) -> tuple[PatternPart, ...]:
    """Return the parts of a `| pattern` stage.

    No two captures are adjacent, names are unique, and at least one capture is named.
    """
    parts = _parts_of(text)
    names = [part.name for part in parts if isinstance(part, Capture) and part.name]
    if not names:
        raise TextInvalid("at least one capture is required")
    _check_neighbours(parts)
    seen = set()
    for name in names:
        if name in seen:
            raise TextInvalid(f"duplicate capture name ({name}): invalid expression")
        seen.add(name)
    return parts


def parse_line_pattern(text: str) -> tuple[PatternPart, ...]:
    """Return the parts of a `|>` or `!>` filter; captures have no names.

    The empty pattern has no parts.
    """
    parts = _parts_of(text)
    _check_neighbours(parts)
    for part in parts:
        if isinstance(part, Capture) and part.name:
            raise TextInvalid(f"named captures are not allowed: found '{part}'")
    return parts


def _parts_of(text: str) -> tuple[PatternPart, ...]:
    if len(text) > PATTERN_CHARS_MAX:
        raise TextInvalid(
            f"{len(text)} characters; limit is {PATTERN_CHARS_MAX}: invalid expression"
        )
    parts: list[PatternPart] = []
    for index, segment in enumerate(_CAPTURE.split(text)):
        if index % 2:
            parts.append(Capture(None if segment == "_" else segment))
        elif segment:
            parts.append(segment)
    return tuple(parts)


def _check_neighbours(parts: Sequence[PatternPart]) -> None:
    for left, right in pairwise(parts):
        if isinstance(left, Capture) and isinstance(right, Capture):
            raise TextInvalid(
                f"found consecutive capture '{left}{right}': invalid expression"
            )
