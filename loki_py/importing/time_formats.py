"""Timestamp formats of logs, as regular expressions with named groups. Pure.

The groups are `year`, `month` (a number or a name), `day`, `hour`, `minute`, `second`,
`fraction` or `millis`, `half` (AM or PM) and `zone`; or `epoch` and `fraction`; or the
`lead` and `digits` of a unix time with an exponent. If the order of day, month and year
is not known, the date's groups are `first`, `middle` and perhaps `last`.
"""

from dataclasses import dataclass

MONTHS = (
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
)  # fmt: skip

SEARCH_CHARS = 200
"""How far into a line a timestamp is searched for if it is not at the start."""

_MONTH_NAME = rf"(?P<month>(?i:{'|'.join(MONTHS)}))[a-z]{{0,6}}\.?"
_WEEKDAY = r"(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]{0,6},? +)?"
_YEAR = r"(?P<year>(?:19|20|21)[0-9]{2})"
_DAY = r"(?P<day>[0-9]{1,2})"
_FRACTION = r"(?:[.,](?P<fraction>[0-9]{1,12}))?"
_CLOCK = (
    r"(?P<hour>[0-9]{1,2})[:.](?P<minute>[0-9]{1,2})"
    r"(?:[:.](?P<second>[0-9]{1,2})(?::(?P<millis>[0-9]{1,3})(?-u:\b))?"
    rf"{_FRACTION})?"
)
_FULL_CLOCK = (
    rf"(?P<hour>[0-9]{{2}}):(?P<minute>[0-9]{{2}}):(?P<second>[0-9]{{2}}){_FRACTION}"
)
_DENSE_CLOCK = (
    rf"(?P<hour>[0-9]{{2}})(?P<minute>[0-9]{{2}})(?P<second>[0-9]{{2}}){_FRACTION}"
)
_HALF = r"(?:[ \u202f]?(?P<half>[AaPp][Mm])(?-u:\b))?"
# An offset after a space needs four digits, so `12:00:00 -12 degrees` has no zone.
_ZONE = (
    r"(?P<zone>(?:Z| ?(?:UTC|GMT)?[+-][01][0-9]:?[0-5][0-9]|[+-][01][0-9]"
    r"| ?(?:UTC|GMT))(?-u:\b))?"
)
_TIME = _CLOCK + _HALF + _ZONE
_DENSE_DAY = r"(?P<month>[01][0-9])(?P<day>[0-3][0-9])"

_START = r"^(?:\x1b\[[0-9;]*m)*(?:<[0-9]{1,3}>(?:1 )?)?[\[(]?"
"""Colours, syslog's priority and a bracket may precede a time at a line's start."""


@dataclass(frozen=True, slots=True)
class TimeFormat:
    """One timestamp format.

    Attributes:
        example: shown to the user.
        is_distinct: whether only timestamps match the pattern. A format that is not
            distinct is accepted only if most lines of a file match it.
    """

    example: str
    pattern: str
    is_distinct: bool = True

    @property
    def at_start(self) -> str:
        return f"{_START}(?:{self.pattern})"

    @property
    def anywhere(self) -> str:
        return rf"""(?:^|[ \t\[(="'|,;])(?:{self.pattern})"""

    @property
    def has_order(self) -> bool:
        """Whether it is known which number of the date is the day."""
        return "(?P<first>" not in self.pattern


FORMATS = (
    TimeFormat(
        "2006-01-02T15:04:05.000Z",
        rf"{_YEAR}[-/.](?P<month>[0-9]{{1,2}})[-/.]{_DAY}(?:[T_-]|,? +| - ){_TIME}",
    ),
    TimeFormat(
        "02/Jan/2006:15:04:05 -0700",
        rf"{_WEEKDAY}{_DAY}[-/ ]{_MONTH_NAME}[-/ ]{_YEAR}(?::|,? +){_TIME}",
    ),
    TimeFormat(
        "Mon Jan 2 15:04:05 2006",
        rf"{_WEEKDAY}{_MONTH_NAME} +{_DAY} {_FULL_CLOCK}{_ZONE}(?: [A-Z]{{3,4}})? "
        rf"{_YEAR}(?-u:\b)",
    ),
    TimeFormat(
        "Jan 2, 2006 3:04:05 PM",
        rf"{_WEEKDAY}{_MONTH_NAME} +{_DAY},? {_YEAR}(?:,? | @ | at ){_TIME}",
    ),
    TimeFormat("Jan 2 15:04:05", rf"{_WEEKDAY}{_MONTH_NAME} +{_DAY} {_FULL_CLOCK}"),
    TimeFormat(
        "I0102 15:04:05.000000",
        rf"[IWEF]{_YEAR}?{_DENSE_DAY} {_FULL_CLOCK}",
    ),
    TimeFormat(
        "02.01.2006 15:04:05",
        rf"{_DAY}\.(?P<month>[0-9]{{1,2}})\.{_YEAR},? +{_TIME}",
    ),
    TimeFormat(
        "01/02/2006 15:04:05",
        r"(?P<first>[0-9]{1,2})[-/.](?P<middle>[0-9]{1,2})[-/.]"
        rf"(?P<last>(?:19|20|21)?[0-9]{{2}})(?:-|,? +){_TIME}",
    ),
    TimeFormat("20060102-15:04:05", rf"{_YEAR}{_DENSE_DAY}[-T_ ]{_TIME}"),
    TimeFormat(
        "20060102T150405Z",
        rf"(?P<year>(?:19|20)?[0-9]{{2}}){_DENSE_DAY}[-T_ ]{_DENSE_CLOCK}"
        rf"{_ZONE}(?-u:\b)",
        is_distinct=False,
    ),
    TimeFormat(
        "01-02 15:04:05.000", rf"(?P<month>[01][0-9])-(?P<day>[0-3][0-9]) {_FULL_CLOCK}"
    ),
    TimeFormat(
        "01.02 15:04:05",
        rf"(?P<first>[0-9]{{2}})[./](?P<middle>[0-9]{{2}})\.? {_FULL_CLOCK}",
    ),
    TimeFormat(
        "1136214245 (seconds, or ms, µs, ns)",
        rf"(?P<epoch>[12][0-9]{{9}}(?:[0-9]{{3}}){{0,3}}){_FRACTION}(?-u:\b)",
        is_distinct=False,
    ),
    TimeFormat(
        "1.136214245e+09",
        r"(?P<lead>[12])\.(?P<digits>[0-9]+)[eE]\+?(?:0?9|12|15|18)(?-u:\b)",
        is_distinct=False,
    ),
)
"""If several formats match equally often at the same position, the first one wins."""

DATE_ONLY = TimeFormat("2006-01-02", rf"{_YEAR}-(?P<month>[0-9]{{2}})-{_DAY}$")
"""A date without a time; accepted as the value of a field, but not in a text line."""
