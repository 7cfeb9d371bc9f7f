"""The methods of Go's times, durations, months, weekdays and zones.

A template calls them as fields: `{{__timestamp__.Format "15:04"}}`. To add one, add a
row to METHODS; its function gets the value first, then the arguments.
"""

from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo

from loki_py.base.encoding.rfc3339 import unix_ns_of
from loki_py.base.time_units import HOUR_NS, NS_PER_MS, NS_PER_S
from loki_py.logql.literals import DURATION_NS_MAX
from loki_py.logql.template.gotime import LOCAL, MONTHS, ZERO_NS, GoTime, format_time
from loki_py.logql.template.signatures import Signature
from loki_py.logql.template.values import Duration, Location, Month, Value, Weekday

_RFC3339_NANO = "2006-01-02T15:04:05.999999999Z07:00"


def _uncallable(name: str, second: str = "") -> Signature:
    """Return the signature of a Go method that templates cannot call.

    The method has three results, or a second result of type `second` instead of error.
    """
    fault = f"function {name} has 3 return values; should be 1 or 2"
    if second:
        fault = f"invalid function signature for {name}: second return value should "
        fault += f"be error; is {second}"
    return Signature("", str, fault=fault)


def _sub(time: GoTime, other: GoTime) -> Duration:
    delta = time.ns - other.ns
    return Duration(max(-DURATION_NS_MAX - 1, min(delta, DURATION_NS_MAX)))


def _add_date(time: GoTime, years: int, months: int, days: int) -> GoTime:
    """Return the time with its date moved; excess days roll into the next month."""
    when = time.when()
    year, month = divmod(when.year * 12 + when.month - 1 + years * 12 + months, 12)
    try:
        first = datetime(year, month + 1, 1, tzinfo=when.tzinfo)
        day = first + timedelta(days=when.day - 1 + days)
    except ValueError, OverflowError:
        return GoTime(ZERO_NS, UTC)
    moved = datetime.combine(day.date(), when.timetz())
    return GoTime(unix_ns_of(moved) + time.ns % NS_PER_S, time.zone)


def _rest(time: GoTime, unit: int) -> int:
    """Return how far the time is past a multiple of the unit since the year 1."""
    return (time.ns - ZERO_NS) % unit if unit > 0 else 0


def _round(time: GoTime, unit: int) -> GoTime:
    rest = _rest(time, unit)
    return GoTime(time.ns - rest + (unit if 0 < unit <= 2 * rest else 0), time.zone)


def _location(zone: tzinfo) -> Location:
    if zone is LOCAL:
        return Location("Local", zone)
    if zone is UTC:
        return Location("UTC", zone)
    return Location(zone.key if isinstance(zone, ZoneInfo) else "", zone)


def _go_string(time: GoTime) -> str:
    at = time.when()
    name = _location(time.zone).name
    zone = f"time.{name}" if name in {"UTC", "Local"} else f'time.Location("{name}")'
    return (
        f"time.Date({at.year}, time.{MONTHS[at.month - 1]}, {at.day}, {at.hour}, "
        f"{at.minute}, {at.second}, {time.ns % NS_PER_S}, {zone})"
    )


def _marshalled(time: GoTime, quote: str = "") -> list[int]:
    return list(f"{quote}{format_time(time, _RFC3339_NANO)}{quote}".encode())


def _truncated(duration: int, unit: int) -> Duration:
    return Duration(_whole(duration, unit) * unit if unit > 0 else duration)


def _whole(duration: int, unit: int) -> int:
    return abs(duration) // unit * (1 if duration >= 0 else -1)


def _rounded(duration: int, unit: int) -> Duration:
    """Return the nearest multiple of the unit; halves are rounded away from zero."""
    half = unit // 2 if duration >= 0 else -(unit // 2)
    return _truncated(duration + half, unit) if unit > 0 else Duration(duration)


_TIME = {
    "Add": Signature("d", lambda time, delta: GoTime(time.ns + delta, time.zone)),
    "AddDate": Signature("iii", _add_date),
    "After": Signature("t", lambda time, other: time.ns > other.ns),
    "Before": Signature("t", lambda time, other: time.ns < other.ns),
    "Clock": _uncallable("Clock"),
    "Compare": Signature(
        "t", lambda time, other: (time.ns > other.ns) - (time.ns < other.ns)
    ),
    "Date": _uncallable("Date"),
    "Day": Signature("", lambda time: time.when().day),
    "Equal": Signature("t", lambda time, other: time.ns == other.ns),
    "Format": Signature("s", format_time, grows=True),
    "GoString": Signature("", _go_string),
    "Hour": Signature("", lambda time: time.when().hour),
    "ISOWeek": _uncallable("ISOWeek", "int"),
    "In": Signature("l", lambda time, location: GoTime(time.ns, location.zone)),
    "IsDST": Signature("", lambda time: bool(time.when().dst())),
    "IsZero": Signature("", lambda time: time.ns == ZERO_NS),
    "Local": Signature("", lambda time: GoTime(time.ns, LOCAL)),
    "Location": Signature("", lambda time: _location(time.zone)),
    "MarshalJSON": Signature("", lambda time: _marshalled(time, '"')),
    "MarshalText": Signature("", _marshalled),
    "Minute": Signature("", lambda time: time.when().minute),
    "Month": Signature("", lambda time: Month(time.when().month)),
    "Nanosecond": Signature("", lambda time: time.ns % NS_PER_S),
    "Round": Signature("d", _round),
    "Second": Signature("", lambda time: time.when().second),
    "String": Signature("", str),
    "Sub": Signature("t", _sub),
    "Truncate": Signature(
        "d", lambda time, unit: GoTime(time.ns - _rest(time, unit), time.zone)
    ),
    "UTC": Signature("", lambda time: GoTime(time.ns, UTC)),
    "Unix": Signature("", lambda time: time.ns // NS_PER_S),
    "UnixMicro": Signature("", lambda time: time.ns // 1_000),
    "UnixMilli": Signature("", lambda time: time.ns // NS_PER_MS),
    "UnixNano": Signature("", lambda time: time.ns),
    "Weekday": Signature("", lambda time: Weekday(time.when().isoweekday() % 7)),
    "Year": Signature("", lambda time: time.when().year),
    "YearDay": Signature("", lambda time: time.when().timetuple().tm_yday),
    "Zone": _uncallable("Zone", "int"),
    "ZoneBounds": _uncallable("ZoneBounds", "time.Time"),
}
_DURATION = {
    "Abs": Signature(
        "", lambda duration: Duration(min(abs(duration), DURATION_NS_MAX))
    ),
    "Hours": Signature("", lambda duration: duration / HOUR_NS),
    "Microseconds": Signature("", lambda duration: _whole(duration, 1_000)),
    "Milliseconds": Signature("", lambda duration: _whole(duration, NS_PER_MS)),
    "Minutes": Signature("", lambda duration: duration / (60 * NS_PER_S)),
    "Nanoseconds": Signature("", int),
    "Round": Signature("d", _rounded),
    "Seconds": Signature("", lambda duration: duration / NS_PER_S),
    "String": Signature("", str),
    "Truncate": Signature("d", _truncated),
}
_STRING = {"String": Signature("", str)}

METHODS: dict[type, dict[str, Signature]] = {
    GoTime: _TIME,
    Duration: _DURATION,
    Month: _STRING,
    Weekday: _STRING,
    Location: _STRING,
}
"""Methods by the type of the value that has them."""

_HIDDEN_FIELDS = {GoTime: {"wall", "ext", "loc"}}


def field_fault(value: Value, name: str, kind: str) -> str:
    """Return the error for a name that is neither a method nor a field of the value."""
    if name in _HIDDEN_FIELDS.get(type(value), ()):
        return f"{name} is an unexported field of struct type {kind}"
    return f"can't evaluate field {name} in type {kind}"
