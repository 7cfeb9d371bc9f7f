"""Durations, byte sizes and times as configuration files write them.

They are written as in Loki's configuration: `1w`, `30d1h`, `90m`, `256KB`, `4MB`.
Numbers without a unit are accepted if Loki accepts them. Bytes are powers of 1,024:
`1MB` is 1,048,576 here and 1,000,000 in LogQL (`logql/literals.py`), as in Loki.
"""

import re
from contextlib import suppress
from datetime import UTC, date, datetime

from loki_py.base.encoding.rfc3339 import unix_ns_of
from loki_py.base.time_units import (
    DAY_NS,
    HOUR_NS,
    MINUTE_NS,
    NS_PER_MS,
    NS_PER_S,
)
from loki_py.config.redaction import WrongValue

MIB = 1 << 20

_DURATION_NS = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,
    "ms": NS_PER_MS,
    "s": NS_PER_S,
    "m": MINUTE_NS,
    "h": HOUR_NS,
    "d": DAY_NS,
    "w": 7 * DAY_NS,
    "y": 365 * DAY_NS,
}
_DURATION_PART = re.compile(r"(\d+)(?:\.(\d+))?(ns|us|µs|ms|s|m|h|d|w|y)")
_PRINTED = ("w", "d", "h", "m", "s", "ms", "us", "ns")

_BYTES_PER = {"": 1, "B": 1}
for _power, _prefix in enumerate("KMGTPE", start=1):
    _BYTES_PER[_prefix] = _BYTES_PER[f"{_prefix}B"] = 1024**_power
_BYTES = re.compile(r"(\d+)\s*([A-Za-z]*)")


def parse_duration_ns(value: object) -> int:
    """Return the nanoseconds of `1w`, `30d1h`, `1.5h` or `0`.

    Raises: ValueError.
    """
    if value == 0 and not isinstance(value, bool):
        return 0
    text = value.strip() if isinstance(value, str) else ""
    if text != "0" and not re.fullmatch(f"(?:{_DURATION_PART.pattern})+", text):
        raise WrongValue("not a duration", value)
    return sum(
        int(whole + fraction) * _DURATION_NS[unit] // 10 ** len(fraction)
        for whole, fraction, unit in _DURATION_PART.findall(text)
    )


def print_duration(duration_ns: int) -> str:
    """Return a text that `parse_duration_ns` reads back, `0s` for 0."""
    parts = []
    for unit in _PRINTED:
        if unit in {"y", "w"} and duration_ns % _DURATION_NS[unit]:
            continue  # as in Loki: 90d, not 12w6d
        count, duration_ns = divmod(duration_ns, _DURATION_NS[unit])
        if count:
            parts.append(f"{count}{unit}")
    return "".join(parts) or "0s"


def parse_bytes(value: object) -> int:
    """Return the bytes of `256KB`, `4MB`, `4MiB` or a bare whole number.

    As in Loki all units are powers of 1,024; `MiB` is the same as `MB`.

    Raises: ValueError.
    """
    if isinstance(value, int) and not isinstance(value, bool) and value >= 0:
        return value
    if isinstance(value, str):
        found = _BYTES.fullmatch(value.strip())
        factor = _BYTES_PER.get(found[2].upper().replace("IB", "B")) if found else None
        if found is not None and factor is not None:
            return int(found[1]) * factor
    raise WrongValue("not a byte size", value)


def print_bytes(size_bytes: int) -> str:
    """Format a byte size in the largest unit that gives a whole number."""
    for unit in ("EB", "PB", "TB", "GB", "MB", "KB"):
        count, rest = divmod(size_bytes, _BYTES_PER[unit])
        if count and not rest:
            return f"{count}{unit}"
    return f"{size_bytes}B"


def parse_time_ns(value: object) -> int:
    """Return the unix nanoseconds of an RFC 3339 time; 0 and "" mean never.

    Raises: ValueError.
    """
    if value in (0, "", "0") or value is None:
        return 0
    if isinstance(value, str):
        with suppress(ValueError):
            value = datetime.fromisoformat(value)
    if isinstance(value, date) and not isinstance(value, datetime):
        value = datetime(value.year, value.month, value.day, tzinfo=UTC)
    if not isinstance(value, datetime):
        raise WrongValue("not an RFC 3339 time", value)
    if value.tzinfo is None:
        value = value.replace(tzinfo=UTC)
    return unix_ns_of(value)
