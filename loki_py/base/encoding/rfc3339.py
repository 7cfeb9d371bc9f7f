"""Convert between unix nanoseconds and times in RFC 3339. Pure.

`datetime` does the work, except for the fraction, of which it keeps only six digits.
"""

import re
from datetime import UTC, datetime, timedelta, tzinfo

from loki_py.base.time_units import NS_PER_S

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_FRACTION_DIGITS = 9
_TIME = re.compile(
    r"(?P<whole>\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d)?)?)"
    r"(?:(?<=:\d\d:\d\d)[.,](?P<fraction>\d+))?"
    r"(?:(?<!-\d\d)(?P<offset>Z|[+-]\d\d:?\d\d))?",
    re.ASCII,
)


def unix_ns_of(when: datetime) -> int:
    """Return unix nanoseconds of a time with a zone."""
    return (when - _EPOCH) // timedelta(microseconds=1) * 1_000


def parse_rfc3339(text: str, *, zone: tzinfo | None = UTC) -> int:
    """Return the unix nanoseconds of a time. Its seconds or its clock may be left out.

    Args:
        zone: that of a time without an offset; None for local time.

    Raises: ValueError.
    """
    found = _TIME.fullmatch(text)
    if found is None:
        raise ValueError(f"not an RFC 3339 time: {text!r}")
    whole, fraction, offset = found.groups(default="")
    when = datetime.fromisoformat(whole + offset)
    if when.tzinfo is None:
        when = when.replace(tzinfo=zone) if zone else when.astimezone()
    fraction_ns = int(fraction[:_FRACTION_DIGITS].ljust(_FRACTION_DIGITS, "0"))
    return unix_ns_of(when) + fraction_ns


def print_time(
    time_ns: int, zone: tzinfo | None = UTC, *, fraction: bool = False
) -> str:
    """Return a time such as `2026-11-13T21:45:53Z`.

    Args:
        zone: None for local time.
        fraction: show fractional seconds, without trailing zeros, as Go does.
    """
    seconds, rest_ns = divmod(time_ns, NS_PER_S)
    when = datetime.fromtimestamp(seconds, UTC).astimezone(zone)
    shown = f".{rest_ns:09d}".rstrip("0") if fraction and rest_ns else ""
    text = when.isoformat()  # such as 2026-11-13T22:45:53+01:00
    return text[:19] + shown + (text[19:25] if when.utcoffset() else "Z")
