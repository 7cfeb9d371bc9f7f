"""Go's time.Time as templates see it: layouts, zones, printing, parsing."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import lru_cache
from zoneinfo import ZoneInfo

from loki_py.base.encoding.rfc3339 import unix_ns_of
from loki_py.base.time_units import DAY_NS, NS_PER_S
from loki_py.logql.literals import TextInvalid
from loki_py.logql.template.bounds import checked_size

ZERO_NS = -62_135_596_800 * NS_PER_S
"""The first instant of the year 1, Go's zero time."""

LOCAL = timezone(timedelta(), "UTC")
"""Go's `time.Local`. For templates it is UTC, but its location is named `Local`."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LAYOUTS_MAX = 256
_LAYOUT_CHARS_MAX = 256
"""The maximum length of a layout whose compiled form is cached."""

MONTHS = (
    "January", "February", "March", "April", "May", "June", "July", "August",
    "September", "October", "November", "December",
)  # fmt: skip
DAYS = (
    "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday",
)  # fmt: skip
_LAYOUT = re.compile(
    r"January|Jan(?![a-z])|Monday|Mon(?![a-z])|MST|002|01|02|03|04|05|06|15|1"
    r"|_?2006|__2|_2|2|3|4|5|PM|pm|[-Z]07:00:00|[-Z]070000|[-Z]07:00|[-Z]0700"
    r"|[-Z]07|[.,](?:0+|9+)(?![0-9])"
)


@dataclass(frozen=True, slots=True)
class GoTime:
    """An instant in unix nanoseconds, and the zone that it is shown in."""

    ns: int
    zone: tzinfo = LOCAL

    def __str__(self) -> str:
        return format_time(self, "2006-01-02 15:04:05.999999999 -0700 MST")

    def when(self) -> datetime:
        """Return the time as a datetime, truncated to the second.

        Years outside 1 to 9999 are clamped to that range.
        """
        seconds = self.ns // NS_PER_S
        try:
            when = _EPOCH + timedelta(seconds=seconds)
            if self.zone is LOCAL or self.zone is UTC:
                return when
            return when.astimezone(self.zone)
        except OverflowError:
            year, month, day = (9999, 12, 31) if seconds > 0 else (1, 1, 1)
            return datetime(year, month, day, tzinfo=UTC)


def zone_named(name: str) -> tzinfo:
    """Return the zone of an IANA name; UTC for "" and unknown names."""
    if name in {"", "UTC"}:
        return UTC
    if name == "Local":
        return LOCAL
    try:
        return ZoneInfo(name)
    except KeyError, OSError, ValueError:
        return UTC


def zone_text(when: datetime) -> str:
    """Return the abbreviation of a datetime's zone, its offset if it has none."""
    if isinstance(when.tzinfo, timezone) and when.utcoffset():
        return _format_offset("-0700", _offset_seconds(when))
    return when.tzname() or ""


def _offset_seconds(when: datetime) -> int:
    return int((when.utcoffset() or timedelta()).total_seconds())


type _Printer = Callable[[datetime, int], str]
"""Maps (datetime, nanoseconds within the second) to the text of a layout element."""


def format_time(time: GoTime, layout: str) -> str:
    """Format a time with a Go layout, such as `2006-01-02`.

    Raises: CallFailed if the result is too long.
    """
    when, fraction_ns = time.when(), time.ns % NS_PER_S
    is_short = len(layout) <= _LAYOUT_CHARS_MAX
    elements = _compiled(layout) if is_short else _elements_of(layout)
    parts = [p if isinstance(p, str) else p(when, fraction_ns) for p in elements]
    text = "".join(parts)
    checked_size(len(text))
    return text


@lru_cache(maxsize=_LAYOUTS_MAX)
def _compiled(layout: str) -> tuple[str | _Printer, ...]:
    return tuple(_elements_of(layout))


def _elements_of(layout: str) -> Iterator[str | _Printer]:
    at = 0
    for match in _LAYOUT.finditer(layout):
        if match.start() > at:
            yield layout[at : match.start()]
        element = match.group()
        yield (_ELEMENTS[element][2] if element in _ELEMENTS else _printer_of(element))
        at = match.end()
    if at < len(layout):
        yield layout[at:]


_TWO, _ONE_OR_TWO = "[0-9]{2}", "[0-9]{1,2}"
_SHORT_MONTHS, _SHORT_DAYS = ([name[:3] for name in each] for each in (MONTHS, DAYS))

_ELEMENTS: dict[str, tuple[str, str, _Printer]] = {
    "January": ("month_name", "|".join(MONTHS), lambda at, _: MONTHS[at.month - 1]),
    "Jan": (
        "month_name",
        "|".join(_SHORT_MONTHS),
        lambda at, _: _SHORT_MONTHS[at.month - 1],
    ),
    "Monday": ("", "|".join(DAYS), lambda at, _: DAYS[at.weekday()]),
    "Mon": ("", "|".join(_SHORT_DAYS), lambda at, _: _SHORT_DAYS[at.weekday()]),
    "MST": ("", "[A-Z]{3,4}|[+-][0-9]{2}", lambda at, _: zone_text(at)),
    "002": ("year_day", "[0-9]{3}", lambda at, _: f"{at.timetuple().tm_yday:03d}"),
    "__2": (
        "year_day",
        " {0,2}[0-9]{1,3}",
        lambda at, _: f"{at.timetuple().tm_yday:3d}",
    ),
    "01": ("month", _TWO, lambda at, _: f"{at.month:02d}"),
    "1": ("month", _ONE_OR_TWO, lambda at, _: str(at.month)),
    "02": ("day", _TWO, lambda at, _: f"{at.day:02d}"),
    "_2": ("day", " ?[0-9]{1,2}", lambda at, _: f"{at.day:2d}"),
    "2": ("day", _ONE_OR_TWO, lambda at, _: str(at.day)),
    "15": ("hour", _TWO, lambda at, _: f"{at.hour:02d}"),
    "03": ("hour", _TWO, lambda at, _: f"{(at.hour - 1) % 12 + 1:02d}"),
    "3": ("hour", _ONE_OR_TWO, lambda at, _: str((at.hour - 1) % 12 + 1)),
    "04": ("minute", _TWO, lambda at, _: f"{at.minute:02d}"),
    "4": ("minute", _ONE_OR_TWO, lambda at, _: str(at.minute)),
    "05": ("second", _TWO, lambda at, _: f"{at.second:02d}"),
    "5": ("second", _ONE_OR_TWO, lambda at, _: str(at.second)),
    "06": ("short_year", _TWO, lambda at, _: f"{at.year % 100:02d}"),
    "2006": ("year", "[0-9]{4}", lambda at, _: f"{at.year:04d}"),
    "_2006": ("year", "_[0-9]{4}", lambda at, _: f"_{at.year:04d}"),
    "PM": ("half", "AM|PM", lambda at, _: "PM" if at.hour >= 12 else "AM"),
    "pm": ("half", "am|pm", lambda at, _: "pm" if at.hour >= 12 else "am"),
}
"""For each element of a layout: the field that it sets, its pattern for parsing, and
its printer. Zones are parsed only as abbreviations such as UTC and CEST."""


def _printer_of(element: str) -> _Printer:
    """Return the printer for a zone offset or for fractional seconds."""
    if element[0] in "-Z":
        return lambda when, _: _format_offset(element, _offset_seconds(when))
    count = len(element) - 1

    def fraction(_: datetime, fraction_ns: int) -> str:
        digits = f"{fraction_ns:09d}"[:count]
        if element[1] == "9":
            digits = digits.rstrip("0")
            return element[0] + digits if digits else ""
        return element[0] + digits.ljust(count, "0")

    return fraction


def _format_offset(element: str, offset: int) -> str:
    if element[0] == "Z" and offset == 0:
        return "Z"
    sign = "-" if offset < 0 else "+"
    minutes, seconds = divmod(abs(offset), 60)
    hours, minutes = divmod(minutes, 60)
    numbers = [hours, minutes, seconds][: len(re.findall("07|00", element))]
    return sign + (":" if ":" in element else "").join(f"{n:02d}" for n in numbers)


def parse_time(layout: str, text: str, zone: tzinfo = LOCAL) -> GoTime:
    """Parse a time string according to a Go layout.

    Args:
        zone: used if the text has no offset of its own.

    Raises: TextInvalid.
    """
    roles: list[str] = []
    parts: list[str] = []
    at = 0
    for match in _LAYOUT.finditer(layout):
        parts.append(re.escape(layout[at : match.start()]))
        at = match.end()
        element = match.group()
        if element[0] in ".,":
            roles.append("fraction")
            count = f"{{{len(element) - 1}}}" if element[1] == "0" else "+"
            optional = "" if element[1] == "0" else "?"
            parts.append(f"((?:[.,][0-9]{count}){optional})")
            continue
        role, pattern, *_ = _ELEMENTS.get(element) or (
            "offset",
            _offset_pattern(element),
        )
        roles.append(role)
        parts.append(f"({pattern})")
        # A fraction after seconds is accepted even if the layout has none.
        if element in {"05", "5"} and layout[at : at + 1] not in {".", ","}:
            roles.append("fraction")
            parts.append("((?:[.,][0-9]+)?)")
    found = re.fullmatch("".join([*parts, re.escape(layout[at:])]), text, re.IGNORECASE)
    if found is None:
        raise TextInvalid(text)
    values = dict(zip(roles, found.groups(), strict=True))
    return _time_of(values, zone)


def _offset_pattern(element: str) -> str:
    colon = ":" if ":" in element else ""
    numbers = colon.join(["[0-9]{2}"] * len(re.findall("07|00", element)))
    return f"[+-]{numbers}" + ("|Z" if element[0] == "Z" else "")


def _time_of(values: dict[str, str], zone: tzinfo) -> GoTime:
    def number(role: str, default: int) -> int:
        return int(values[role].strip(" _")) if role in values else default

    year = number("year", 0)
    if "short_year" in values:
        short = number("short_year", 0)
        year = short + (1900 if short >= 69 else 2000)
    month = number("month", 1)
    if "month_name" in values:
        names = [name[:3].lower() for name in MONTHS]
        month = names.index(values["month_name"][:3].lower()) + 1
    hour = number("hour", 0)
    if "half" in values:
        hour = hour % 12 + 12 * (values["half"].lower() == "pm")
    fraction = values.get("fraction", "")[1:10].ljust(9, "0")
    try:
        # Without a year, Go uses the year 0, which datetime lacks. So use the year 1,
        # and subtract 366 days below.
        zone = _zone_of(values.get("offset"), zone)
        clock = hour, number("minute", 0), number("second", 0)
        when = datetime(year or 1, month, number("day", 1), *clock, tzinfo=zone)
        if "year_day" in values:
            days = timedelta(days=number("year_day", 1) - 1)
            when = when.replace(month=1, day=1) + days
    except ValueError, OverflowError:
        raise TextInvalid(str(values)) from None
    time_ns = unix_ns_of(when) - (0 if year else 366 * DAY_NS)
    return GoTime(time_ns + int(fraction), zone)


def _zone_of(offset: str | None, zone: tzinfo) -> tzinfo:
    if offset is None:
        return zone
    digits = offset.replace(":", "")
    if digits in {"Z", "z"}:
        return UTC
    sign = -1 if digits[0] == "-" else 1
    hours, minutes, seconds = (int(digits[i : i + 2] or 0) for i in (1, 3, 5))
    shift = timedelta(hours=hours, minutes=minutes, seconds=seconds)
    return timezone(sign * shift) if shift else LOCAL
