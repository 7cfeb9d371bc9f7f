"""The syntax of timestamps, as regular expressions with named groups.

    first, middle, last   the date's three parts, in the order of the text
    hour, minute, second, fraction or millis
    half, early_half      AM or PM, after or before the time of day
    zone                  an offset or name that can be nothing else
    doubtful_zone         one that may be the first word of the message instead
    epoch, fraction       a unix time; or its `lead` and `digits`, if it has an exponent

A format whose order is fixed numbers its groups as day, month, year instead, wherever
they stand. `last` is missing if there is no year.
"""

from dataclasses import dataclass

from loki_py.importing.options import DateOrder
from loki_py.importing.times.names import OTHER_WEEKDAYS, ZONE_ABBREVIATIONS

SEARCH_CHARS = 200
"""How far into a line a timestamp is searched for."""

END = r"(?-u:\b)"
LETTER = r"[^\x00-@\[-`{-\x7f]"
"""An ASCII letter or any other character; Unicode's class of letters compiles
slowly."""
COLOUR = r"\x1b\[[0-9;]*m"
AT_START = r'(?:<[0-9]{1,3}>(?:1 )?)?[\[(<"*#]*'
"""Syslog's priority and brackets may precede a time at the start of a line."""

HINT = r"[0-9](?:[:时時][0-9]|\.[0-9]{1,2}\.[0-9]|[- ][0-9]{1,2}[-.][0-9]{2})|[0-9]{6}"
"""Matches every timestamp; it excludes most other text with one quick search."""

_YEAR = r"(?P<last>(?:19|20|21)[0-9]{2})"
_SHORT_YEAR = r"(?P<last>[0-9]{2})"
_MONTH = r"(?P<middle>[0-9]{1,2})"
_MONTH_NAME = rf"(?P<middle>{LETTER}{{3,12}}|(?:[0-9]{{1,2}}|{LETTER})[月월])\.?"
_DAY = r"(?P<first>[0-9]{1,2})"
_ORDINAL_DAY = rf"{_DAY}(?:st|nd|rd|th)?"
_DENSE_DAY = r"(?P<middle>[01][0-9])(?P<first>[0-3][0-9])"
_ENGLISH_WEEKDAY = r"(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]{0,6}"
_WEEKDAY = rf"(?:{_ENGLISH_WEEKDAY},? +)?"
_ANY_WEEKDAY = rf"(?:(?:{_ENGLISH_WEEKDAY}|(?i:{OTHER_WEEKDAYS}))\.?,? +)?"

_FRACTION = r"(?:[.,](?P<fraction>[0-9]{1,12}))?"
_SUBSECOND = rf"(?::(?P<millis>[0-9]{{6}}|[0-9]{{1,3}}){END})?{_FRACTION}"
_CLOCK = (
    r"(?P<hour>[0-9]{1,2})[:.时時](?P<minute>[0-9]{1,2})"
    rf"(?:[:.分](?P<second>[0-9]{{1,2}})秒?{_SUBSECOND})?"
)
_FULL_CLOCK = (
    r"(?P<hour>[0-9]{1,2}):(?P<minute>[0-9]{2}):(?P<second>[0-9]{2})" + _SUBSECOND
)
_DENSE_CLOCK = (
    r"(?P<hour>[0-9]{2})-?(?P<minute>[0-9]{2})-?(?P<second>[0-9]{2})" + _FRACTION
)
_ASIAN_HALF = "[上下]午|午[前後]|오[전후]"
_HALF = (
    rf"(?:[ \x{{a0}}\x{{202f}}]?(?P<half>[AaPp][Mm]{END}|[AaPp]\.[ \x{{a0}}]?[Mm]\."
    rf"|(?i-u:vorm|nachm)\.|{_ASIAN_HALF}))?"
)
# ModSecurity doubles the minus sign.
_OFFSET = r"(?:\+|--?)(?:0[0-9]|1[0-4]):?(?:00|30|45)|[+-][0-9]:(?:00|30|45)"
AREAS = "Africa|America|Asia|Atlantic|Australia|Canada|Etc|Europe|Indian|Pacific|US"
_SURE_ZONE = (
    rf"Z| ?(?:{_OFFSET})|[+-][01][0-9]| (?:{AREAS})/[A-Za-z0-9_/+-]+"
    rf"|(?: \(| )?(?:UTC|GMT)(?: ?(?:{_OFFSET})|[+-][01]?[0-9])?"
)
_OTHER_NAMES = "|".join(sorted(name for name in ZONE_ABBREVIATIONS if name[-1] != "T"))
# PostgreSQL writes hours after a space, and Db2 writes minutes, such as `+060`.
_DOUBTFUL_ZONE = (
    rf" [+-][01][0-9]|[+-][0-8][0-9][05]|(?: \(| )?(?:[A-Z]{{2,4}}T|{_OTHER_NAMES})"
)
_ZONE = rf"(?:(?P<zone>{_SURE_ZONE})|(?P<doubtful_zone>{_DOUBTFUL_ZONE})){END}"
_TAIL = f"{_HALF}(?:{_ZONE})?"
_TIME = rf"(?:(?P<early_half>{_ASIAN_HALF}) ?)?{_CLOCK}{_TAIL}"
# With two digits for the year, dots in the time would also match versions:
# `2.2.40-1.10`.
_TIME_WITH_COLONS = _TIME.replace("[:.", "[:")
_SEPARATOR = r'(?:[T_@|,;\t-]|,? +| [-|@] | at | um | à |\] ?\[| \[|"[,;]")'
# In syslog a host name follows the time, so the tail must be whole words: the hosts
# `pm-1` and `2001:db8::1` are neither an afternoon nor a year.
_TAIL_WITH_YEAR = rf"(?:{_TAIL}(?: {_YEAR})?[-.:]?(?:$|[^-.:0-9A-Za-z_]))?"

_ISO_SEPARATOR = r"(?:[-/._:]|\. |[年년月월] ?)"
_ISO_DATE = (
    rf"{_YEAR}{_ISO_SEPARATOR}{_MONTH}{_ISO_SEPARATOR}{_DAY}[.日일]?(?: .曜日| 星期.)?"
)
_DAY_MONTH = rf"{_ORDINAL_DAY}(?:[-/ ]|\. ?| de )?{_MONTH_NAME}"
_DAY_MONTH_YEAR = rf"{_ANY_WEEKDAY}{_DAY_MONTH}(?:[-/]|,? | de )?{_YEAR}"
_MONTH_DAY_YEAR = (
    rf"{_WEEKDAY}{_MONTH_NAME}(?:[-/]| +){_ORDINAL_DAY}(?:[-/]|,? ){_YEAR}"
)
_TWO_NUMBERS = rf"{_WEEKDAY}{_DAY}[-/.]{_MONTH}"

_DMY, _MDY, _YMD = DateOrder.DMY, DateOrder.MDY, DateOrder.YMD


@dataclass(frozen=True, slots=True)
class TimeFormat:
    """One timestamp format.

    Attributes:
        example: shown to the user.
        orders: the orders in which the date's parts may stand.
        usual_order: the order that is assumed unless the dates exclude it.
        is_distinct: whether only timestamps match the pattern. A format that is not
            distinct is accepted only if most lines of a file match it.
        layout: for strptime, which is then used instead of the pattern.
    """

    example: str
    pattern: str
    orders: tuple[DateOrder, ...] = (_DMY,)
    usual_order: DateOrder | None = None
    is_distinct: bool = True
    layout: str = ""

    @property
    def has_year(self) -> bool:
        """Whether the year is a part of the date, rather than an optional last word."""
        return _TAIL_WITH_YEAR not in self.pattern


ISO = TimeFormat(
    "2006-01-02T15:04:05.000Z", rf"{_ISO_DATE}(?:[:日]|{_SEPARATOR}){_TIME}"
)
DOTTED = TimeFormat(
    "02.01.2006 15:04:05",
    rf"{_DAY}\. ?{_MONTH}\. ?{_YEAR}\.?{_SEPARATOR}{_TIME}",
    (_DMY, _MDY),
    _DMY,
)
UNIX_TIME = TimeFormat(
    "1136214245 (seconds, or ms, µs, ns)",
    rf"(?P<epoch>[12][0-9]{{9}}(?:[0-9]{{3}}){{0,3}}){_FRACTION}{END}",
    is_distinct=False,
)

FORMATS = (
    ISO,
    TimeFormat(
        "02/Jan/2006:15:04:05 -0700", rf"{_DAY_MONTH_YEAR}(?:::?|{_SEPARATOR}){_TIME}"
    ),
    TimeFormat("Jan 2, 2006 3:04:05 PM", rf"{_MONTH_DAY_YEAR}{_SEPARATOR}{_TIME}"),
    TimeFormat(
        "Mon Jan 2 15:04:05 [2006]",
        rf"{_WEEKDAY}{_MONTH_NAME}(?:[-/]| +){_DAY},? +{_FULL_CLOCK}{_TAIL_WITH_YEAR}",
    ),
    TimeFormat(
        "2 Jan 15:04:05 [2006]",
        rf"{_ANY_WEEKDAY}{_DAY_MONTH} +{_FULL_CLOCK}{_TAIL_WITH_YEAR}",
    ),
    TimeFormat(
        "02-Jan-06 15:04:05",
        rf"{_WEEKDAY}{_DAY}[-/ ]{_MONTH_NAME}[-/ ]{_SHORT_YEAR}{_SEPARATOR}{_TIME}",
    ),
    TimeFormat(
        "2006 Jan 2 15:04:05",
        rf"{_WEEKDAY}{_YEAR}[-/ ]{_MONTH_NAME}(?:[-/]| +){_DAY}{_SEPARATOR}{_TIME}",
    ),
    TimeFormat(
        "I0102 15:04:05.000000",
        rf"[DIWEF](?P<last>(?:19|20|21)?[0-9]{{2}})??{_DENSE_DAY} {_FULL_CLOCK}",
    ),
    DOTTED,
    TimeFormat(
        "01/02/2006 15:04:05",
        rf"{_TWO_NUMBERS}[-/.]{_YEAR}(?::|{_SEPARATOR}){_TIME}",
        (_DMY, _MDY),
    ),
    TimeFormat(
        "01/02/06 15:04:05",
        rf"{_TWO_NUMBERS}[-/.]{_SHORT_YEAR}{_SEPARATOR}{_TIME_WITH_COLONS}",
        (_DMY, _MDY, _YMD),
    ),
    TimeFormat("20060102-15:04:05", rf"{_YEAR}{_DENSE_DAY}{_SEPARATOR}{_TIME}"),
    TimeFormat(
        "060102 15:04:05",
        rf"(?P<first>[0-9]{{2}})(?P<middle>[0-9]{{2}}){_SHORT_YEAR} +{_FULL_CLOCK}",
        (_YMD, _DMY, _MDY),
        _YMD,
    ),
    TimeFormat(
        "01-02 15:04:05.000",
        rf"(?P<first>[0-9]{{2}})-(?P<middle>[0-9]{{2}})[ |]{_FULL_CLOCK}"
        + _TAIL_WITH_YEAR,
        (_MDY, _DMY),
        _MDY,
    ),
    TimeFormat(
        "01/02 15:04:05",
        rf"{_DAY}[./]{_MONTH}\.?[ -]{_FULL_CLOCK}{_TAIL_WITH_YEAR}",
        (_DMY, _MDY),
    ),
    TimeFormat("15:04:05 2006-01-02", rf"{_FULL_CLOCK}{_TAIL}{_SEPARATOR}{_ISO_DATE}"),
    TimeFormat(
        "15:04:05 Jan 2 2006", rf"{_FULL_CLOCK}{_TAIL}{_SEPARATOR}{_MONTH_DAY_YEAR}"
    ),
    TimeFormat(
        "15:04:05 2 Jan 2006", rf"{_FULL_CLOCK}{_TAIL}{_SEPARATOR}{_DAY_MONTH_YEAR}"
    ),
    TimeFormat(
        "15:04:05 01/02/2006",
        rf"{_FULL_CLOCK}{_TAIL}{_SEPARATOR}{_TWO_NUMBERS}[-/.]{_YEAR}",
        (_DMY, _MDY),
    ),
    TimeFormat(
        "20060102T150405Z",
        rf"{_YEAR}-?(?P<middle>[01][0-9])-?(?P<first>[0-3][0-9])[-T_ :.]?{_DENSE_CLOCK}"
        rf"(?:{_ZONE}|{END})",
        is_distinct=False,
    ),
    TimeFormat(
        "060102 150405",
        rf"(?P<first>[0-9]{{2}})(?P<middle>[0-9]{{2}}){_SHORT_YEAR}[-T_ ]{_DENSE_CLOCK}"
        rf"(?:{_ZONE}|{END})",
        (_YMD, _DMY, _MDY),
        _YMD,
        is_distinct=False,
    ),
    TimeFormat(
        "0102/150405.000", rf"{_DENSE_DAY}/{_DENSE_CLOCK}{END}", is_distinct=False
    ),
    UNIX_TIME,
    TimeFormat(
        "1.136214245e+09",
        rf"(?P<lead>[12])\.(?P<digits>[0-9]+)[eE]\+?(?:0?9|12|15|18){END}",
        is_distinct=False,
    ),
)
"""If several formats match at the same position, the first one wins."""

DATE_ONLY = TimeFormat("2006-01-02", rf"{_YEAR}-(?P<middle>[0-9]{{2}})-{_DAY}$")
"""A date without a time; accepted as the value of a field, but not in a text line."""
