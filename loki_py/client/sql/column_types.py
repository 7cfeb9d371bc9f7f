"""Choose the types of columns, whose values arrive as text.

A column is a number or an interval only if all its values are. So `200` and `503` make
a BIGINT, but `007`, `1e5` and `0x1f` stay text, because they may be ids.
"""

import re
from enum import IntFlag

from loki_py.client.sql.engine import Connection, rows_of
from loki_py.client.sql.syntax import literal


class Kinds(IntFlag):
    """The kinds of value that occur in a column."""

    BLANK = 1
    INTEGER = 2
    DECIMAL = 4
    DURATION = 8
    TEXT = 16
    LONG = 32
    """An integer that a DOUBLE would round."""


INTEGERS = Kinds.INTEGER | Kinds.LONG
NUMBERS = INTEGERS | Kinds.DECIMAL

_TYPES = {
    "BIGINT": INTEGERS,
    "DOUBLE": Kinds.INTEGER | Kinds.DECIMAL,
    "INTERVAL": Kinds.DURATION,
}
_UNITS_US = {"ns": 1e-3, "us": 1, "µs": 1, "ms": 1e3, "s": 1e6, "m": 6e7, "h": 3.6e9}
_PART = rf"([0-9]{{1,9}}(?:\.[0-9]+)?)({'|'.join(_UNITS_US)})"
_PATTERNS = {
    Kinds.INTEGER: r"0|-?[1-9][0-9]{0,14}",
    Kinds.LONG: r"-?(?:[1-9][0-9]{15,17}|[1-8][0-9]{18})",
    Kinds.DECIMAL: r"-?(?:0|[1-9][0-9]{0,14})"
    r"(?:\.[0-9]+(?:[eE][+-]?[0-9]+)?|[eE][+-][0-9]+)",
    Kinds.DURATION: f"(?:{_PART})+",
    Kinds.BLANK: r"(?i:|-|null|none|nil|<nil>|n/a|undefined)",
}
"""The first that matches a value decides; programs write a BLANK for no number."""


def kind_of(value: str) -> Kinds:
    found = (kind for kind, regex in _PATTERNS.items() if re.fullmatch(regex, value))
    return next(found, Kinds.TEXT)


def kinds_in(connection: Connection, cells: str) -> dict[str, Kinds]:
    """Return the kinds of each column that has a value.

    A column's least and greatest value tell most text from the others. It then counts
    as only TEXT, without a look at all its values.

    Args:
        cells: a query of `name` and `value`.
    """
    ends = f"""SELECT name, min(value), max(value), any_value(value) FROM ({cells})
        WHERE value IS NOT NULL GROUP BY name"""
    kinds = {
        name: Kinds(sum({*map(kind_of, values)}))
        for name, *values in rows_of(connection, ends)
    }
    if names := [literal(name) for name, own in kinds.items() if own != Kinds.TEXT]:
        cases = " ".join(
            f"WHEN regexp_full_match(value, {literal(regex)}) THEN {kind.value}"
            for kind, regex in _PATTERNS.items()
        )
        every = f"""SELECT name, bit_or(CASE {cases} ELSE {Kinds.TEXT.value} END)
            FROM (SELECT DISTINCT name, value FROM ({cells}) WHERE value IS NOT NULL
                AND name IN ({", ".join(names)})) GROUP BY name"""
        kinds |= {name: Kinds(bits) for name, bits in rows_of(connection, every)}
    return kinds


def type_of(kinds: Kinds) -> str:
    """Return the SQL type of a column with these kinds of value."""
    if found := kinds & ~Kinds.BLANK:
        for name, allowed in _TYPES.items():
            if found in allowed:
                return name
    return "VARCHAR"


def typed(value: str, kinds: Kinds) -> str:
    """Return the SQL that converts a column's text to its type."""
    match type_of(kinds):
        case "BIGINT" | "DOUBLE" as name:
            return f"TRY_CAST({value} AS {name})"
        case "INTERVAL":
            numbers, units = (
                f"regexp_extract_all({value}, '{_PART}', {group})" for group in (1, 2)
            )
            cases = " ".join(f"WHEN '{u}' THEN {us:e}" for u, us in _UNITS_US.items())
            us = f"lambda part: part[1]::DOUBLE * CASE part[2] {cases} END"
            parts = f"list_transform(list_zip({numbers}, {units}), {us})"
            return f"to_microseconds(list_sum({parts})::BIGINT)"
    return value
