"""Read SQL with DuckDB's tokenizer and parser, and quote text for it."""

import json
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, TypeAlias

from loki_py.client.sql.engine import Connection, duckdb, rows_of

Node: TypeAlias = dict[str, Any]
"""A node of the tree that `json_serialize_sql` returns."""


class Token(NamedTuple):
    """Its text includes the space that follows it."""

    kind: str
    text: str

    @property
    def word(self) -> str:
        return self.text.strip().strip('"').lower()


def statements_of(text: str) -> list[list[Token]]:
    """Return the tokens of each statement, without the semicolons between them."""
    data, statements = text.encode(), [list[Token]()]
    found = duckdb.tokenize(text)
    ends = [*(start for start, _ in found[1:]), len(data)]
    for (start, kind), end in zip(found, ends, strict=False):
        token = Token(kind.name, data[start:end].decode())
        if token.text.startswith(";"):
            statements.append([])
        else:
            statements[-1].append(token)
    return [each for each in statements if any(t.kind != "comment" for t in each)]


def tree_of(connection: Connection, text: str) -> Node | None:
    """Return the tree of one statement; None unless it is a plain SELECT."""
    [(serialized,)] = rows_of(connection, f"SELECT json_serialize_sql({literal(text)})")
    statements = json.loads(serialized).get("statements")
    return statements[0]["node"] if statements else None


def value_of(connection: Connection, expression: Node, template: str) -> Any:
    """Evaluate an expression in place of the `{}` of a template.

    Raises: duckdb.Error, as for an expression that refers to a column.
    """
    select = tree_of(connection, "SELECT 1")
    assert select is not None
    tree = {"statements": [{"node": select | {"select_list": [expression]}}]}
    printing = f"SELECT json_deserialize_sql({literal(json.dumps(tree))})"
    [(text,)] = rows_of(connection, printing)
    return rows_of(connection, f"SELECT {template.format(f'({text})')}")[0][0]


def nodes_in(
    value: object, is_leaf: Callable[[Node], bool] = lambda _: False
) -> Iterator[Node]:
    """Yield the nodes of a tree from the top, but none below a leaf."""
    if isinstance(value, dict):
        yield value
        value = [] if is_leaf(value) else [*value.values()]
    for child in value if isinstance(value, list) else ():
        yield from nodes_in(child, is_leaf)


def is_query(node: Node) -> bool:
    return "cte_map" in node


def path_of(node: Node) -> list[str]:
    """Return the names of a column reference such as `a.line`; otherwise none."""
    return list(node["column_names"]) if node.get("type") == "COLUMN_REF" else []


def sort_keys_of(query: Node) -> list[Node]:
    orders = (each.get("orders", ()) for each in query["modifiers"])
    return [order["expression"] for each in orders for order in each]


def constant_of(node: Node | None, kind: str = "STRING") -> str | None:
    """Return the text of a literal of this kind; None for any other expression."""
    found = (node or {}).get("literal")
    return str(found["text"]) if found and found["kind"] == kind else None


def identifier(text: str) -> str:
    return '"' + text.replace('"', '""') + '"'


def literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
