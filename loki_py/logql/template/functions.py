"""The template functions that line_format and label_format add to Go's built-ins.

Functions with capitalised names take the input string as their first argument; all
other functions take it last.
"""

import json
from datetime import UTC, tzinfo

from loki_py.base.time_units import DAY_NS, NS_PER_MS, NS_PER_S
from loki_py.logql.literals import TextInvalid
from loki_py.logql.template import numbers, strings
from loki_py.logql.template.bounds import INTERMEDIATE_BYTES_MAX, memory_of
from loki_py.logql.template.builtins import BUILTINS
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.gotime import (
    LOCAL,
    ZERO_NS,
    GoTime,
    format_time,
    parse_time,
    zone_named,
)
from loki_py.logql.template.signatures import Signature
from loki_py.logql.template.values import Value, is_true

JSON_DEPTH_MAX = 100
"""The maximum nesting depth for `fromJson`; a deeper document counts as invalid."""

_VALUE_BYTES = 64
"""The memory size of an empty list or a number, including its slot in a list."""

_UNIX_SIZES = {5: DAY_NS, 10: NS_PER_S, 13: NS_PER_MS, 16: 1_000, 19: 1}
"""The unit of a Unix timestamp in nanoseconds, keyed by its number of digits."""


def _default(fallback: Value, *given: Value) -> Value:
    return given[0] if given and is_true(given[0]) else fallback


def _from_json(text: str) -> Value:
    """Parse a JSON document; return nil if it is invalid.

    Raises: CallFailed if the result would take too much memory.
    """
    weight = _json_weight(text)
    if weight > INTERMEDIATE_BYTES_MAX:
        raise CallFailed(
            f"values of {weight} bytes are more than {INTERMEDIATE_BYTES_MAX}"
        )
    try:
        value = json.loads(text, parse_int=float, parse_constant=_reject_constant)
    except ValueError, RecursionError:
        return None
    return value if _is_shallow(value) else None


def _json_weight(text: str) -> int:
    """Return about how much memory the values of a document take."""
    values = text.count(",") + text.count("[") + text.count("{")
    return memory_of(text) + _VALUE_BYTES * values


def _is_shallow(value: Value) -> bool:
    level = [value]
    for _ in range(JSON_DEPTH_MAX):
        level = [
            item
            for outer in level
            if isinstance(outer, list | dict)
            for item in (outer.values() if isinstance(outer, dict) else outer)
        ]
        if not level:
            return True
    return False


def _reject_constant(name: str) -> None:
    raise ValueError(name)


def _date(layout: str, value: Value) -> str:
    if isinstance(value, GoTime):
        return format_time(GoTime(value.ns), layout)
    if isinstance(value, int):
        return format_time(GoTime(value * NS_PER_S), layout)
    raise CallFailed("date of a value that is not a time")


def _to_date(layout: str, text: str, zone: tzinfo) -> GoTime:
    try:
        return parse_time(layout, text, zone)
    except TextInvalid:
        return GoTime(ZERO_NS, UTC)


def _unix_to_time(text: str) -> GoTime:
    size = _UNIX_SIZES.get(len(text))
    if size is None or not text.isascii() or not text.isdigit():
        raise CallFailed(
            f"unable to parse time '{text}': supported formats are days (5), seconds "
            "(10), milliseconds (13), microseconds (16) and nanoseconds (19)"
        )
    return GoTime(int(text) * size)


_TIME = {
    "date": Signature("sa", _date, grows=True),
    "toDate": Signature("ss", lambda layout, text: _to_date(layout, text, LOCAL)),
    "toDateInZone": Signature(
        "sss", lambda layout, zone, text: _to_date(layout, text, zone_named(zone))
    ),
    "unixToTime": Signature("s", _unix_to_time),
    "unixEpoch": Signature("t", lambda time: str(time.ns // NS_PER_S)),
    "unixEpochMillis": Signature("t", lambda time: str(time.ns // NS_PER_MS)),
    "unixEpochNanos": Signature("t", lambda time: str(time.ns)),
}

FUNCTIONS: dict[str, Signature] = {
    **BUILTINS,
    **strings.FUNCTIONS,
    **numbers.FUNCTIONS,
    "default": Signature("a*a", _default),
    "fromJson": Signature("s", _from_json, _json_weight, grows=True),
    **_TIME,
    # Placeholders: `Execution` gets these functions' values from `TemplateInputs`.
    **dict.fromkeys(("__line__", "__timestamp__", "now"), Signature("", lambda: None)),
}
"""Every function of line_format and label_format by name."""
