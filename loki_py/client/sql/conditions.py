"""Derive from a WHERE clause which times and services a table must have.

DuckDB still applies the whole clause, so the bounds may be wider than it.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import reduce

from loki_py.client.entries import NS_PER_S
from loki_py.client.export import NEWEST_NS, OLDEST_NS
from loki_py.client.sql.engine import Connection, duckdb
from loki_py.client.sql.syntax import (
    Node,
    constant_of,
    is_query,
    nodes_in,
    path_of,
    value_of,
)

TIMESTAMP, SERVICE = "timestamp", "service_name"

ROUNDING_NS = 2_000
"""SQL compares microseconds."""

CLOCK_SLACK_NS = 3_600 * NS_PER_S
"""A computed end is this much later, because `now()` moves on while we fetch."""

_AFTER = {"COMPARE_GREATERTHAN", "COMPARE_GREATERTHANOREQUALTO", "COMPARE_EQUAL"}
_BEFORE = {"COMPARE_LESSTHAN", "COMPARE_LESSTHANOREQUALTO", "COMPARE_EQUAL"}
_CLOCKS = {"current_timestamp", "current_date", "localtimestamp"}
"""These are parsed as columns."""


@dataclass(frozen=True, slots=True)
class Bounds:
    """The entries of [start_ns, end_ns), of some services or with None of all."""

    start_ns: int = OLDEST_NS
    end_ns: int = NEWEST_NS
    services: frozenset[str] | None = None

    def __and__(self, other: "Bounds") -> "Bounds":
        given = [each.services for each in (self, other) if each.services is not None]
        return Bounds(
            max(self.start_ns, other.start_ns),
            min(self.end_ns, other.end_ns),
            frozenset.intersection(*given) if given else None,
        )

    def __or__(self, other: "Bounds") -> "Bounds":
        own, others = self.services, other.services
        return Bounds(
            min(self.start_ns, other.start_ns),
            max(self.end_ns, other.end_ns),
            None if own is None or others is None else own | others,
        )


@dataclass(frozen=True, slots=True)
class Conditions:
    """Reads the conditions on one table.

    Attributes:
        column_of: returns the table's column that an expression is, or "".
    """

    connection: Connection
    column_of: Callable[[Node], str]

    def bounds_of(self, node: Node) -> Bounds:
        match node:
            case {"type": "CONJUNCTION_AND", "children": children}:
                return reduce(Bounds.__and__, map(self.bounds_of, children))
            case {"type": "CONJUNCTION_OR", "children": children}:
                return reduce(Bounds.__or__, map(self.bounds_of, children))
            case {"type": "COMPARE_IN", "children": [column, *values]}:
                return self._one_of(column, values)
            case {"class": "BETWEEN", "input": column, "lower": low, "upper": high}:
                return self._after(column, low) & self._before(column, high)
            case {"class": "COMPARISON", "type": kind, "left": left, "right": right}:
                bounds = Bounds()
                if kind in _AFTER:
                    bounds &= self._after(left, right) & self._before(right, left)
                if kind in _BEFORE:
                    bounds &= self._before(left, right) & self._after(right, left)
                if kind == "COMPARE_EQUAL":
                    bounds &= self._one_of(left, [right]) & self._one_of(right, [left])
                return bounds
        return Bounds()

    def _one_of(self, column: Node, values: list[Node]) -> Bounds:
        texts = [text for value in values if (text := constant_of(value))]
        is_known = self.column_of(column) == SERVICE and len(texts) == len(values)
        return Bounds(services=frozenset(texts) if is_known else None)

    def _after(self, column: Node, value: Node) -> Bounds:
        time_ns = self._time_ns(column, value)
        return Bounds() if time_ns is None else Bounds(start_ns=time_ns - ROUNDING_NS)

    def _before(self, column: Node, value: Node) -> Bounds:
        if (time_ns := self._time_ns(column, value)) is None:
            return Bounds()
        is_literal = constant_of(value.get("child", value)) is not None
        return Bounds(end_ns=time_ns + (ROUNDING_NS if is_literal else CLOCK_SLACK_NS))

    def _time_ns(self, column: Node, value: Node) -> int | None:
        """Return the constant time with which the timestamp is compared, if it is."""
        if self.column_of(column) != TIMESTAMP or any(map(_varies, nodes_in(value))):
            return None
        with suppress(duckdb.Error):  # the statement itself will report it
            time_us = value_of(self.connection, value, "epoch_us({}::TIMESTAMPTZ)")
            return None if time_us is None else 1_000 * int(time_us)
        return None


def _varies(node: Node) -> bool:
    is_column = any(name.lower() not in _CLOCKS for name in path_of(node))
    return is_column or is_query(node) or node.get("function_name") == "random"
