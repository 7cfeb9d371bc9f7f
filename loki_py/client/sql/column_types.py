"""Choose the types of columns, whose values arrive as text.

A column is a number or an interval only if all its values are. So `200` and `503` make
a BIGINT, but `007`, `1e5` and `0x1f` stay text, because they may be ids.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import IntFlag

from loki_py.client.sql.engine import Connection, rows_of
from loki_py.client.sql.syntax import (
    Node,
    constant_of,
    is_query,
    literal,
    nodes_in,
    path_of,
)


class Kinds(IntFlag):
    """The kinds of value that occur in a column."""

    BLANK = 1
    INTEGER = 2
    DECIMAL = 4
    DURATION = 8
    TEXT = 16


NUMBERS = Kinds.INTEGER | Kinds.DECIMAL

_UNITS_US = {"ns": 1e-3, "us": 1, "µs": 1, "ms": 1e3, "s": 1e6, "m": 6e7, "h": 3.6e9}
_PART = rf"([0-9]{{1,9}}(?:\.[0-9]+)?)({'|'.join(_UNITS_US)})"
_PATTERNS = {
    Kinds.INTEGER: r"0|-?(?:[1-9][0-9]{0,17}|[1-8][0-9]{18})",
    Kinds.DECIMAL: r"-?(?:0|[1-9][0-9]{0,14})"
    r"(?:\.[0-9]+(?:[eE][+-]?[0-9]+)?|[eE][+-][0-9]+)",
    Kinds.DURATION: f"(?:{_PART})+",
    Kinds.BLANK: r"(?i:|-|null|none|nil|<nil>|n/a|undefined)",
}
"""The first that matches a value decides; programs write a BLANK for no number."""

_TEXT_FUNCTIONS = re.compile(
    r"!?~~\*?|regexp_.*|(?:.*_)?(?:len|length|trim|ltrim|rtrim|lower|upper|left|right)"
    r"|strlen|substr(?:ing)?|replace|reverse|[lr]pad|contains|prefix|suffix|md5|sha256"
    r"|(?:starts|ends)_with|instr|strpos|position|.*split.*|strptime|json.*|->>?"
)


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


def typed(value: str, kinds: Kinds) -> str:
    """Return the SQL that converts a column's text to its type."""
    match kinds & ~Kinds.BLANK:
        case Kinds.INTEGER:
            return f"TRY_CAST({value} AS BIGINT)"
        case found if found and found in NUMBERS:
            return f"TRY_CAST({value} AS DOUBLE)"
        case Kinds.DURATION:
            numbers, units = (
                f"regexp_extract_all({value}, '{_PART}', {group})" for group in (1, 2)
            )
            cases = " ".join(f"WHEN '{u}' THEN {us:e}" for u, us in _UNITS_US.items())
            us = f"lambda part: part[1]::DOUBLE * CASE part[2] {cases} END"
            parts = f"list_transform(list_zip({numbers}, {units}), {us})"
            return f"to_microseconds(list_sum({parts})::BIGINT)"
    return value


def used_as_text(tree: Node) -> Iterator[str]:
    """Yield the columns, in lower case, that a statement treats as text.

    Such a column must not depend on today's values: `user = 'ann'` and `code LIKE '5%'`
    must also work if all users and codes are numbers.
    """
    for node in nodes_in(tree):
        function = node.get("function_name", "")
        operands = [*_operands_of(node)]
        texts = [text for each in operands if (text := constant_of(each)) is not None]
        has_words = any(kind_of(text) in Kinds.TEXT | Kinds.BLANK for text in texts)
        if _TEXT_FUNCTIONS.fullmatch(function):
            yield from _names_of(operands[:1])
        elif has_words and not function:  # a comparison, IN or coalesce
            yield from _names_of(operands)


def sorted_by(tree: Node, names: Collection[str]) -> set[str]:
    """Return which of these columns a statement sorts, or takes the extremes of."""
    keys = [node["expression"] for node in nodes_in(tree) if "null_order" in node]
    for node in nodes_in(tree):
        if re.search("min|max|quantile|median", node.get("function_name", "")):
            keys += _operands_of(node)
    return {*_names_of(keys)} & {*names}


def _operands_of(node: Node) -> Iterator[Node]:
    if "class" in node and not is_query(node):
        below = nodes_in([*node.values()], lambda each: "class" in each)
        yield from (each for each in below if "class" in each)


def _names_of(nodes: Iterable[Node]) -> Sequence[str]:
    return [path[-1].lower() for node in nodes if (path := path_of(node))]
