"""Parse and print times and durations of the command line."""

from datetime import UTC, datetime, tzinfo

from loki_py.base.encoding.rfc3339 import parse_rfc3339
from loki_py.base.time_units import NS_PER_MS, NS_PER_S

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
    try:
        return parse_rfc3339(text, zone=zone)
    except ValueError:
        raise ValueError(f"not an RFC 3339 or unix time: {text!r}") from None


def print_clock(time_ns: int, zone: tzinfo | None) -> str:
    """Format the time of day, with milliseconds, in `zone` (None: local time)."""
    seconds, fraction_ns = divmod(time_ns, NS_PER_S)
    when = datetime.fromtimestamp(seconds, UTC).astimezone(zone)
    return f"{when:%H:%M:%S}.{fraction_ns // NS_PER_MS:03}"
