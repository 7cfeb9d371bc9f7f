"""Durations, sizes, numbers and strings as LogQL, Prometheus and Go write them.

Parsers raise TextInvalid with Loki's message for the same input.
"""

import math
import re
from decimal import Decimal

from loki_py.base.time_units import HOUR_NS, MINUTE_NS, NS_PER_MS, NS_PER_S
from loki_py.model.labels import quote

NS_PER = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,
    "μs": 1_000,
    "ms": NS_PER_MS,
    "s": NS_PER_S,
    "m": MINUTE_NS,
    "h": HOUR_NS,
}
DURATION_NS_MAX = 2**63 - 1
FLOAT_EXPONENT_MIN = 6
"""Numbers with at least this decimal exponent are printed like `1e+06`."""
DURATION_TEXT_MAX = 128
"""The maximum length of a duration, in characters."""

_PROMETHEUS_UNITS = (
    ("y", 365 * 24 * 3600 * 1000),
    ("w", 7 * 24 * 3600 * 1000),
    ("d", 24 * 3600 * 1000),
    ("h", 3600 * 1000),
    ("m", 60 * 1000),
    ("s", 1000),
    ("ms", 1),
)
_PROMETHEUS_UNIT_RANK = {unit: rank for rank, (unit, _) in enumerate(_PROMETHEUS_UNITS)}
_PROMETHEUS_TERM = re.compile(r"(?=.)([0-9]*)([^0-9]*)", re.DOTALL)
_GO_TERM = re.compile(r"([0-9]*)(\.[0-9]*)?([^0-9.]*)")
_BYTES = re.compile(r"([0-9]+\.?[0-9]*|\.[0-9]+)(B|[kKMGTP]B|[KMGTP]iB)")
_SIZE = re.compile(r"([0-9.,]*)(.*)", re.DOTALL)
SIZE_UNITS = {"": 1, "b": 1}
for _power, _prefix in enumerate("kmgtpe", start=1):
    SIZE_UNITS[_prefix] = SIZE_UNITS[f"{_prefix}b"] = 1000**_power
    SIZE_UNITS[f"{_prefix}i"] = SIZE_UNITS[f"{_prefix}ib"] = 1024**_power
_GO_FLOAT = re.compile(
    r"[+-]?(?:(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?"
    r"|0[xX](?:[0-9a-fA-F]+\.?[0-9a-fA-F]*|\.[0-9a-fA-F]+)[pP][+-]?[0-9]+"
    r"|(?i:inf|infinity)|(?i:nan))"
)


class TextInvalid(ValueError):
    """Text that cannot be parsed; the message is Go's or Loki's."""


def parse_prometheus_duration(text: str) -> int:
    """Parse a Prometheus duration such as `1h30m` into nanoseconds.

    The units are y, w, d, h, m, s and ms, and must appear in that order.
    """
    if text == "0":
        return 0
    if text == "":
        raise TextInvalid("empty duration string")
    total_ms, last_rank = 0, -1
    for count, unit in _PROMETHEUS_TERM.findall(text):
        rank = _PROMETHEUS_UNIT_RANK.get(unit)
        if not count or not unit or (rank is not None and rank <= last_rank):
            raise TextInvalid(f"not a valid duration string: {quote(text)}")
        if rank is None:
            raise TextInvalid(f"unknown unit {quote(unit)} in duration {quote(text)}")
        last_rank = rank
        if len(count) <= len(str(DURATION_NS_MAX)):
            total_ms += int(count) * _PROMETHEUS_UNITS[rank][1]
        else:
            total_ms = DURATION_NS_MAX
        if total_ms * NS_PER["ms"] > DURATION_NS_MAX:
            raise TextInvalid("duration out of range")
    return total_ms * NS_PER["ms"]


def print_prometheus_duration(duration_ns: int) -> str:
    """Format a duration like `1h30m`, truncated to milliseconds as in Prometheus."""
    total = rest = duration_ns // NS_PER["ms"]
    if rest == 0:
        return "0s"
    parts = []
    for unit, size in _PROMETHEUS_UNITS:
        # Years and weeks are used only if they leave no remainder.
        if unit in {"y", "w"} and total % size:
            continue
        count, rest = divmod(rest, size)
        if count:
            parts.append(f"{count}{unit}")
    return "".join(parts)


def parse_go_duration(text: str) -> int:
    """Parse a Go duration such as `-1.5h`, `1m30s` or `100us` into nanoseconds."""
    invalid = TextInvalid(f"time: invalid duration {quote(text)}")
    sign, rest = (-1, text[1:]) if text[:1] == "-" else (1, text.removeprefix("+"))
    if rest == "0":
        return 0
    if not rest or len(rest) > DURATION_TEXT_MAX:
        raise invalid
    total = 0
    for whole, fraction, unit in _GO_TERM.findall(rest)[:-1]:  # the last match is empty
        if not whole and fraction in {"", "."}:
            raise invalid
        if not unit:
            raise TextInvalid(f"time: missing unit in duration {quote(text)}")
        size = NS_PER.get(unit)
        if size is None:
            raise TextInvalid(
                f"time: unknown unit {quote(unit)} in duration {quote(text)}"
            )
        digits = fraction[1:]
        total += int(whole + digits) * size // 10 ** len(digits)
        if total > DURATION_NS_MAX + (sign < 0):
            raise invalid
    return sign * total


def print_go_duration(duration_ns: int) -> str:
    """Format a duration as Go does: `1h30m0s`, `250ms`, `1.5µs`."""
    if duration_ns == 0:
        return "0s"
    sign = "-" if duration_ns < 0 else ""
    size = abs(duration_ns)
    for unit in ("ns", "µs", "ms"):
        if size < NS_PER[unit] * 1000:
            return f"{sign}{_fraction(size, NS_PER[unit])}{unit}"
    minutes, rest = divmod(size, NS_PER["m"])
    seconds = _fraction(rest, NS_PER["s"])
    hours, minutes = divmod(minutes, 60)
    if hours:
        return f"{sign}{hours}h{minutes}m{seconds}s"
    return f"{sign}{minutes}m{seconds}s" if minutes else f"{sign}{seconds}s"


def _fraction(size: int, unit: int) -> str:
    whole, rest = divmod(size, unit)
    return f"{whole}.{rest:0{len(str(unit)) - 1}}".rstrip("0").rstrip(".")


def parse_duration(text: str) -> int:
    """Parse a duration into nanoseconds, trying Prometheus syntax before Go syntax."""
    try:
        return parse_prometheus_duration(text)
    except TextInvalid:
        return parse_go_duration(text)


def parse_size_literal(text: str) -> int:
    """Return the bytes of `5KB` or `1.5MiB`; in LogQL, a `KB` is 1,000 bytes."""
    if not _BYTES.fullmatch(text) or len(text) > DURATION_TEXT_MAX:
        raise TextInvalid(f"strconv.ParseFloat: parsing {quote(text)}")
    return int(parse_size(text))


def parse_float(text: str) -> float:
    """Return the number that Go's strconv.ParseFloat reads."""
    quoted = quote(text)
    if not _GO_FLOAT.fullmatch(text):
        raise TextInvalid(f"strconv.ParseFloat: parsing {quoted}: invalid syntax")
    if text.lstrip("+-")[:2] in {"0x", "0X"}:
        try:
            return float.fromhex(text)
        except OverflowError:
            value = math.inf
    else:
        value = float(text)
    if math.isinf(value) and "n" not in text.lower():
        raise TextInvalid(f"strconv.ParseFloat: parsing {quoted}: value out of range")
    return value


def print_float(value: float, *, exponent: bool = True) -> str:
    """Format a number like Go's %v or, if `exponent` is false, Go's 'f' format."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    number = Decimal(repr(value)).normalize()
    power = number.adjusted()
    if exponent and not -4 <= power < FLOAT_EXPONENT_MIN:
        return f"{number.scaleb(-power):f}e{power:+03d}"
    return f"{number:f}"


def parse_size(text: str) -> float:
    """Return the bytes of a human-readable size: `5`, `1.5 kb`, `2 MiB`."""
    split = _SIZE.fullmatch(text)
    assert split is not None
    value = parse_float(split.group(1).replace(",", ""))
    unit = split.group(2).strip().lower()
    if unit not in SIZE_UNITS:
        raise TextInvalid(f"unhandled size name: {unit}")
    size = value * SIZE_UNITS[unit]
    if size >= 2**64:
        raise TextInvalid(f"too large: {text}")
    return float(int(size))


# Matches a double-quoted literal up to its end or its first error.
QUOTED_PREFIX = re.compile(
    r'"(?:[^"\\\n]+|\\(?:[abfnrtv\\"]|[0-7]{3}|x[0-9a-fA-F]{2}'
    r"|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}))*"
)
CHAR_PREFIX = re.compile(
    r"'(?:[^'\\\n]|\\(?:[abfnrtv\\']|[0-7]{3}|x[0-9a-fA-F]{2}"
    r"|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}))*"
)
_ESCAPE = re.compile(
    rb"\\(?:([abfnrtv\\\"'])|([0-7]{3})|x(..)|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8}))"
)
_SHORT = bytes.maketrans(b"abfnrtv", b"\a\b\f\n\r\t\v")


def unquote(literal: str) -> str:
    """Return the text in a quoted literal; escaped invalid UTF-8 becomes U+FFFD."""
    body = literal[1:-1]
    if literal[0] == "`" or "\\" not in body:
        return body
    return _ESCAPE.sub(_unescaped, body.encode()).decode(errors="replace")


def _unescaped(match: re.Match[bytes]) -> bytes:
    short, octal, byte, *points = match.groups()
    if short is not None:
        return short.translate(_SHORT)
    if octal is not None or byte is not None:
        value = int(octal, 8) if octal is not None else int(byte, 16)
        if value > 0xFF:
            raise TextInvalid("invalid syntax")
        return bytes([value])
    point = int(points[0] or points[1], 16)
    if point > 0x10FFFF or 0xD800 <= point <= 0xDFFF:
        raise TextInvalid("invalid syntax")
    return chr(point).encode()
