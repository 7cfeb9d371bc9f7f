"""Find the tables of a statement, and what it needs of each.

In `SELECT a.pod FROM logs a WHERE service_name = 'cart'`, that is two columns of one
service. Wherever the need is not plain, a table is needed whole.
"""

from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple, TypeAlias

from loki_py.client.sql.conditions import TIMESTAMP, Bounds, Conditions
from loki_py.client.sql.engine import Connection, rows_of
from loki_py.client.sql.failure import SqlFailed
from loki_py.client.sql.syntax import (
    Node,
    Token,
    constant_of,
    is_query,
    nodes_in,
    path_of,
    sort_keys_of,
)

LOGS, LOGQL = "logs", "logql"

QUERIES_MAX = 2_000
"""Of SELECTs in a statement; that of a WITH counts each time that it is used."""

_ONE_LITERAL = """logql takes one query in single quotes, as in logql('{app="a"}')"""
_DIRECTIONS = {"DESCENDING": "backward"}


@dataclass(slots=True, eq=False)
class Need:
    """What one mention of a table needs.

    Attributes:
        query: the argument of `logql`; None for `logs`.
        names: those that may be its columns; some may be aliases, or other tables'.
        own_names: those of a subquery that has only this table. If it lacked one, SQL
            would silently take the column of the outer query.
        is_whole: whether it needs all columns.
        is_unchanged: whether the current SELECT sees just the table's rows, so that
            its conditions hold for them.
        rows_max: this many rows suffice: the first in `direction`.
    """

    query: str | None
    names: set[str] = field(default_factory=set)
    own_names: set[str] = field(default_factory=set)
    is_whole: bool = False
    is_unchanged: bool = True
    bounds: Bounds = field(default_factory=Bounds)
    rows_max: int | None = None
    direction: str = ""


class _With(NamedTuple):
    """The query of a WITH, and those that it may use."""

    query: Node
    earlier: "Mapping[str, _With]"


_Withs: TypeAlias = Mapping[str, _With]
_Scope: TypeAlias = ChainMap[str, list[Need]]
"""The items of each FROM by their aliases, from the innermost query outwards."""


def needs_of_tokens(connection: Connection, tokens: Sequence[Token]) -> list[Need]:
    """Return the needs of a statement without a tree, such as COPY or PIVOT."""
    code = [token for token in tokens if token.kind != "comment"]
    names = {token.text.strip().strip('"') for token in code}
    queries: list[str | None] = [None] if any(t.word == LOGS for t in code) else []
    for name, bracket, argument in zip(code, code[1:], code[2:], strict=False):
        if (name.word, bracket.word) == (LOGQL, "("):
            if argument.kind != "string_const":
                raise SqlFailed(_ONE_LITERAL)
            queries.append(rows_of(connection, f"SELECT {argument.text}")[0][0])
    return [Need(query, names, is_whole=True) for query in queries]


def needs_of_tree(connection: Connection, tree: Node) -> list[Need]:
    """Return the needs of a SELECT. Raises: SqlFailed."""
    walk = _Walk(connection)
    _need_whole(walk.query(tree, {}, ChainMap()))
    return walk.needs


@dataclass(slots=True)
class _Walk:
    connection: Connection
    needs: list[Need] = field(default_factory=list)
    queries_count: int = 0

    def query(self, node: Node, withs: _Withs, outer: _Scope) -> list[Need]:
        """Visit a query; return the tables whose columns its `*` passes on."""
        self.queries_count += 1
        if self.queries_count > QUERIES_MAX:
            raise SqlFailed(f"the statement has over {QUERIES_MAX} subqueries")
        for each in node["cte_map"]["map"]:
            found = _With(each["value"]["query_node"], withs)
            withs = {**withs, each["key"].lower(): found}
        scope = outer.new_child()
        clauses = [v for k, v in node.items() if k not in {"cte_map", "from_table"}]
        if source := node.get("from_table"):
            clauses += self._from(source, withs, scope)
        for each in nodes_in(clauses, is_query):
            if is_query(each):
                passed = self.query(each, withs, scope)
                _need_whole(passed)
            else:
                _note_names(each, node, scope)
        return self._passed_on(node, scope) if source else []

    def _from(self, item: Node, withs: _Withs, scope: _Scope) -> list[object]:
        """Add an item of FROM to the scope; return its expressions."""
        if item["type"] == "JOIN":
            left = self._from(item["left"], withs, scope)
            right = self._from(item["right"], withs, scope)
            for need in _needs_in(scope):
                need.names.update(item["using_columns"])
                need.is_whole |= item["ref_type"] == "NATURAL"
                need.is_unchanged &= item["ref_type"] in {"REGULAR", "CROSS"}
            return [left, right, item["condition"]]
        alias = item["alias"] or item.get("table_name") or str(len(scope.maps[0]))
        needs = self._table(item, withs, scope)
        if needs is None:  # such as PIVOT, VALUES or unnest
            clauses = [value for key, value in item.items() if key != "source"]
            if source := item.get("source"):
                clauses += self._from(source, withs, inner := scope.new_child())
                paths = [*map(path_of, nodes_in(clauses)), item.get("groups", [])]
                _need_whole(_needs_in(inner))
                for need in _needs_in(inner):
                    need.names.update(*paths)
            scope[alias.lower()] = []
            return clauses
        for need in needs:
            need.is_whole |= bool(item["column_name_alias"])
            need.is_unchanged &= not (item["column_name_alias"] or item["sample"])
        scope[alias.lower()] = [*scope.maps[0].get(alias.lower(), ()), *needs]
        return []

    def _table(self, item: Node, withs: _Withs, scope: _Scope) -> list[Need] | None:
        """Return the tables whose columns an item of FROM shows; None if unknown."""
        match item:
            case {"type": "SUBQUERY", "subquery": {"node": query}}:
                return self.query(query, withs, scope)
            case {"type": "BASE_TABLE", "qualified_name": {"path": [name]}} if (
                name.lower() in withs
            ):
                return self.query(*withs[name.lower()], scope)
            case {"type": "BASE_TABLE", "table_name": name} if name.lower() == LOGS:
                self.needs.append(Need(None))
            case {"function": {"function_name": "logql", "arguments": arguments}}:
                texts = [constant_of(each["expression"]) for each in arguments]
                if len(texts) != 1 or texts[0] is None:
                    raise SqlFailed(_ONE_LITERAL)
                self.needs.append(Need(texts[0]))
            case _:
                return None
        return self.needs[-1:]

    def _passed_on(self, select: Node, scope: _Scope) -> list[Need]:
        """Note what a SELECT needs of its tables' rows; see `query`."""
        needs, items = _needs_in(scope), scope.maps[0]
        for alias, own in items.items():
            for need in (each for each in own if each.is_unchanged):
                column_of = partial(_column_of, alias, is_alone=len(items) == 1)
                if select["where_clause"] and not select["sample"]:
                    conditions = Conditions(self.connection, column_of)
                    need.bounds &= conditions.bounds_of(select["where_clause"])
                if len(items) == 1 and select["from_table"].get("type") != "SUBQUERY":
                    _note_limit(need, select)
        listed = select["select_list"]
        is_plain = len(items) == len(listed) == 1 and _is_plain_star(listed[0])
        for need in needs:
            need.is_unchanged &= is_plain and not _has_more_than_where(select)
        stars = [each for each in listed if each["class"] == "STAR"]
        if stars and _compares_rows(select):
            _need_whole(needs)
        return needs if stars else []


def _needs_in(scope: _Scope) -> list[Need]:
    return [need for needs in scope.maps[0].values() for need in needs]


def _need_whole(needs: Iterable[Need]) -> None:
    for need in needs:
        need.is_whole, need.is_unchanged = True, False


def _note_names(node: Node, select: Node, scope: _Scope) -> None:
    """Note the columns to which one node of an expression refers."""
    if node.get("class") in {"STAR", "POSITIONAL_REFERENCE"}:
        is_listed = any(node is each for each in select.get("select_list", ()))
        if not (_is_order_by_all(node, select) or (is_listed and _is_plain_star(node))):
            for need in _needs_in(scope):
                need.is_whole = True
    path = path_of(node)
    if "function_name" in node:  # as in `line.lower()`
        path = node["qualified_name"]["path"][:-1]
    for at, name in enumerate(path):
        for need in scope.get(name.lower(), ()):
            need.names.update(path[at + 1 : at + 2])
            need.is_whole |= len(path) == 1  # the row as a struct
    if path and not (path[1:] and path[0].lower() in scope):
        _note_unqualified(path[0], select, scope)


def _note_unqualified(name: str, select: Node, scope: _Scope) -> None:
    """Give a name to the tables of the innermost query that has any."""
    nearest = next((each for each in scope.maps if any(each.values())), {})
    aliases = {each["alias"].lower() for each in select.get("select_list", ())}
    is_alone = nearest is scope.maps[0] and len(nearest) == 1
    is_own = is_alone and any(scope.maps[1:]) and name.lower() not in aliases
    for needs in nearest.values():
        for need in needs:
            need.names.add(name)
            if is_own and need.is_unchanged:
                need.own_names.add(name)


def _column_of(alias: str, node: Node, *, is_alone: bool) -> str:
    path = [name.lower() for name in path_of(node)]
    return path[-1] if path[:-1] == [alias] or (is_alone and len(path) == 1) else ""


def _note_limit(need: Need, select: Node) -> None:
    """Note the rows of `SELECT columns FROM table [ORDER BY timestamp] LIMIT n`."""
    listed = select["select_list"]
    are_columns = all(path_of(each) or _is_plain_star(each) for each in listed)
    if need.rows_max or need.bounds != Bounds() or select["where_clause"]:
        return
    if not are_columns or _has_more_than_where(select | {"modifiers": []}):
        return
    match select["modifiers"]:
        case [{"type": "LIMIT_MODIFIER"} as limit]:
            direction = "backward"  # in any order, the store would read far ahead
        case [{"orders": [order]}, {"type": "LIMIT_MODIFIER"} as limit] if path_of(
            order["expression"]
        ) == [TIMESTAMP] and all(e["alias"].lower() != TIMESTAMP for e in listed):
            direction = _DIRECTIONS.get(order["type"], "forward")
        case _:
            return
    count = constant_of(limit["limit"], "INTEGER")
    if count and limit["limit_type"] == "ROW_COUNT" and not limit["offset"]:
        need.rows_max, need.direction = int(count), direction


def _is_plain_star(node: Node) -> bool:
    options = "columns", "expr", "exclude_list", "replace_list", "rename_list"
    return node["class"] == "STAR" and not any(map(node.get, options))


def _is_order_by_all(node: Node, select: Node) -> bool:
    """`ORDER BY ALL` is parsed as a star, but means the selected columns."""
    keys = sort_keys_of(select)
    return len(keys) == 1 and keys[0] is node and not node.get("expr")


def _has_more_than_where(select: Node) -> bool:
    clauses = "modifiers", "group_expressions", "having", "qualify", "sample"
    is_grouped = select["aggregate_handling"] != "STANDARD_HANDLING"
    return is_grouped or any(map(select.get, clauses))


def _compares_rows(select: Node) -> bool:
    """Return whether the result of a SELECT with `*` depends on all its columns."""
    modifiers, keys = select["modifiers"], sort_keys_of(select)
    return (
        bool(select["group_expressions"])
        or select["aggregate_handling"] != "STANDARD_HANDLING"
        or any(each["type"] == "DISTINCT_MODIFIER" for each in modifiers)
        or any(key["class"] in {"STAR", "CONSTANT"} for key in keys)
    )
