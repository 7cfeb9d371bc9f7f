"""Parse and print times and durations of the command line."""

import re
from datetime import UTC, datetime, tzinfo

from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.config.units import unix_ns_of

_RFC3339 = re.compile(
    r"(\d{4}-\d\d-\d\d)"
    r"(?:[T ](\d\d:\d\d(?::\d\d)?)(?:(?<=:\d\d:\d\d)[.,](\d{1,9})\d*)?"
    r"(Z|[+-]\d\d:?\d\d)?)?",
    re.ASCII,
)
_EPOCH_UNITS_NS = {10: NS_PER_S, 13: NS_PER_MS, 16: 1_000, 19: 1}


def parse_timestamp(text: str, *, zone: tzinfo | None = UTC) -> int:
    """Parse an RFC 3339 time or a unix time into unix nanoseconds.

    A unix time of 10, 13, 16 or 19 digits is in seconds, milliseconds, microseconds or
    nanoseconds, respectively. A time without an offset is in `zone`; None means local
    time. A date without a time means midnight.

    Raises: ValueError.
    """
    if text.isdecimal() and text.isascii():
        unit_ns = _EPOCH_UNITS_NS.get(len(text))
        if unit_ns is None:
            raise ValueError(f"not a time of 10, 13, 16 or 19 digits: {text!r}")
        return int(text) * unit_ns
    found = _RFC3339.fullmatch(text)
    if found is None:
        raise ValueError(f"not an RFC 3339 or unix time: {text!r}")
    day, clock, fraction, offset = found.groups(default="")
    when = datetime.fromisoformat(f"{day}T{clock or '00:00'}{offset}")
    if when.tzinfo is None:
        when = when.replace(tzinfo=zone) if zone else when.astimezone()
    return unix_ns_of(when) + int((fraction or "0").ljust(9, "0"))


def print_clock(time_ns: int, zone: tzinfo | None) -> str:
    """Format the time of day, with milliseconds, in `zone` (None: local time)."""
    seconds, fraction_ns = divmod(time_ns, NS_PER_S)
    when = datetime.fromtimestamp(seconds, UTC).astimezone(zone)
    return f"{when:%H:%M:%S}.{fraction_ns // NS_PER_MS:03}"


def print_timestamp(time_ns: int, zone: tzinfo | None, *, digits: bool = False) -> str:
    """Format a time as RFC 3339 in `zone` (None: local time).

    Args:
        digits: show the fraction of the second, without trailing zeros.
    """
    seconds, fraction_ns = divmod(time_ns, NS_PER_S)
    when = datetime.fromtimestamp(seconds, UTC).astimezone(zone)
    offset = when.strftime("%z")
    shown_offset = "Z" if offset in {"+0000", ""} else f"{offset[:3]}:{offset[3:5]}"
    fraction = f".{fraction_ns:09d}".rstrip("0") if digits and fraction_ns else ""
    return f"{when:%Y-%m-%dT%H:%M:%S}{fraction}{shown_offset}"
