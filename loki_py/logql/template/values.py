"""Values inside a template: how Go types, tests, prints and compares them.

A value is a str, int, float, bool, None (nil), a time or the result of its methods,
or a JSON container: lists and dicts of values.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import tzinfo
from typing import Any

from loki_py.logql.literals import print_float, print_go_duration
from loki_py.logql.template.bounds import collected
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.gotime import DAYS, MONTHS, GoTime

type Value = Any


class Duration(int):
    """Nanoseconds, printed as `1m30s`."""

    __slots__ = ()

    def __str__(self) -> str:
        return print_go_duration(int(self))


class Month(int):
    """1 to 12, printed as the month's name."""

    __slots__ = ()

    def __str__(self) -> str:
        return MONTHS[self - 1]


class Weekday(int):
    """0 for Sunday to 6, printed as the day's name."""

    __slots__ = ()

    def __str__(self) -> str:
        return DAYS[self - 1]


@dataclass(frozen=True, slots=True)
class Location:
    """A time zone, printed as its name."""

    name: str
    zone: tzinfo

    def __str__(self) -> str:
        return self.name


class TextMap(dict[str, str]):
    """A map of strings; a missing key gives an empty string, not nil."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class GoStruct:
    """A Go struct of the type `kind`."""

    kind: str
    fields: Mapping[str, Value]


TYPE_NAMES = {
    str: "string",
    bool: "bool",
    int: "int",
    float: "float64",
    GoTime: "time.Time",
    Duration: "time.Duration",
    Month: "time.Month",
    Weekday: "time.Weekday",
    Location: "*time.Location",
    list: "[]interface {}",
    dict: "map[string]interface {}",
    TextMap: "map[string]string",
}
_BASIC = (str, bool, int, float)
_NAMED_INTS = (Duration, Month, Weekday)
PRINTED_BY_NAME = (GoTime, Location, *_NAMED_INTS)
"""Types that have a `String` method in Go."""


def type_name(value: Value) -> str:
    if isinstance(value, GoStruct):
        return value.kind
    return TYPE_NAMES.get(type(value), "<nil>")


def is_true(value: Value) -> bool:
    """Return whether `if` treats the value as true: not zero, not empty."""
    return isinstance(value, GoTime | Location) or bool(value)


def shown(value: Value) -> str:
    """Return the value as Go's %v prints it."""
    match value:
        case None:
            return "<nil>"
        case bool():
            return "true" if value else "false"
        case float():
            return print_float(value)
        case list():
            return f"[{collected(map(shown, value), ' ')}]"
        case dict():
            pairs = (f"{key}:{shown(value[key])}" for key in sorted(value))
            return f"map[{collected(pairs, ' ')}]"
        case GoStruct():
            return f"{{{collected(map(shown, value.fields.values()), ' ')}}}"
        case _:
            return str(value)


def printed(value: Value) -> str:
    """Return the value as an action prints it."""
    return "<no value>" if value is None else shown(value)


def joined(values: Iterable[Value]) -> str:
    """Return values as Go's Sprint does: a space between two non-strings.

    Raises: CallFailed.
    """
    return collected(_spaced(values))


def _spaced(values: Iterable[Value]) -> Iterator[str]:
    previous: Value = ""
    for value in values:
        if not isinstance(previous, str) and not isinstance(value, str):
            yield " "
        yield shown(value)
        previous = value


def is_equal(left: Value, right: Value) -> bool:
    """Return Go's `eq`; raise CallFailed if the values cannot be compared."""
    if left is None or right is None:
        return left is right
    for value in (left, right):
        if isinstance(value, list | dict):
            raise CallFailed(f"non-comparable type {shown(value)}: {type_name(value)}")
    if _kind(left) is not _kind(right):
        raise CallFailed("incompatible types for comparison")
    return bool(left == right)


def _kind(value: Value) -> type:
    """Return the type by which a value is compared."""
    return int if isinstance(value, _NAMED_INTS) else type(value)


def is_less(left: Value, right: Value) -> bool:
    """Return Go's `lt`; raise CallFailed if the values have no order."""
    for value in (left, right):
        if _kind(value) not in _BASIC:
            raise CallFailed("invalid type for comparison")
    if _kind(left) is not _kind(right):
        raise CallFailed("incompatible types for comparison")
    if isinstance(left, bool):
        raise CallFailed("invalid type for comparison")
    return bool(left < right)
