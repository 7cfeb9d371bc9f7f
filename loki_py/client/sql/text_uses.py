"""Let a statement treat a column as text, although today's values are all numbers.

In `WHERE status <> '' ORDER BY status`, only the first `status` is cast to text, and so
the order stays that of numbers. If a cast would not give the original text, as in
`version LIKE '1.10%'`, the whole column stays text.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from loki_py.client.sql.column_types import INTEGERS, Kinds, kind_of, type_of
from loki_py.client.sql.engine import Connection, rows_of
from loki_py.client.sql.syntax import (
    Node,
    constant_of,
    literal,
    nodes_in,
    path_of,
    sort_keys_of,
)

_TEXT_FUNCTIONS = re.compile(
    r"!?~~\*?|regexp_.*|(?:.*_)?(?:len|length|trim|ltrim|rtrim|lower|upper|left|right)"
    r"|strlen|substr(?:ing)?|replace|reverse|[lr]pad|contains|prefix|suffix|md5|sha256"
    r"|(?:starts|ends)_with|instr|strpos|position|.*split.*|strptime|json.*|->>?"
)
_UNEQUAL = {"COMPARE_NOTEQUAL"}
_EQUAL = {
    *("COMPARE_EQUAL", "COMPARE_IN", "COMPARE_NOT_IN", "OPERATOR_COALESCE"),
    *("COMPARE_DISTINCT_FROM", "COMPARE_NOT_DISTINCT_FROM"),
}
_ORDERING = re.compile(
    "COMPARE_(LESS|GREATER|BETWEEN).*|min|max|.*quantile.*|median|least|greatest"
)


class TextUses(NamedTuple):
    """The statement with its casts, and the columns that must stay text."""

    statement: str
    columns: set[str]


def text_uses(
    connection: Connection, statement: str, tree: Node, kinds: Mapping[str, Kinds]
) -> TextUses:
    """`kinds` has those of each column, by its lower case."""
    cast_ends, columns = set[int](), set[str]()
    for node in nodes_in(tree):
        operands = _operands_of(node)
        for column in operands:
            own = kinds.get(name := _name_of(column), Kinds.TEXT)
            if type_of(own) == "VARCHAR":
                continue
            is_exact = _is_cast_exact(connection, node, column, own)
            if is_exact and column["query_location_length"]:
                cast_ends.add(
                    column["query_location"] + column["query_location_length"]
                )
            elif is_exact is not None:
                columns.add(name)
    data = statement.encode()
    for end in sorted(cast_ends, reverse=True):
        data = data[:end] + b"::VARCHAR " + data[end:]
    return TextUses(data.decode(), columns)


def _is_cast_exact(
    connection: Connection, node: Node, column: Node, kinds: Kinds
) -> bool | None:
    """Return whether a cast serves an expression; None if that needs no text."""
    operands, function = _operands_of(node), node.get("function_name", "")
    if _TEXT_FUNCTIONS.fullmatch(function):
        return kinds in INTEGERS if column is operands[0] else None
    if node["type"] not in _EQUAL | _UNEQUAL and function != "nullif":
        return None
    texts = [text for each in operands if (text := constant_of(each)) is not None]
    tests = (f"TRY_CAST({literal(t)} AS {type_of(kinds)}) IS NULL" for t in texts)
    are_words = (
        rows_of(connection, f"SELECT [{', '.join(tests)}]")[0][0] if texts else ()
    )
    if not any(are_words):
        return None
    # A blank has become NULL, which is neither equal nor unequal to anything.
    may_be_blank = Kinds.BLANK in kinds and Kinds.BLANK in map(kind_of, texts)
    if function or (may_be_blank and node["type"] not in _UNEQUAL):
        return False
    has_only_words = all(are_words) and node["type"] != "OPERATOR_COALESCE"
    return has_only_words or (kinds & ~Kinds.BLANK) in INTEGERS


def ordered_columns(tree: Node) -> Iterator[str]:
    """Yield the columns, in lower case, whose order matters to a statement."""
    for node in nodes_in(tree):
        keys = [node["expression"]] if "null_order" in node else []
        operation = str(node.get("function_name") or node.get("type"))
        if _ORDERING.fullmatch(operation):
            keys = [*_operands_of(node)]
        elif re.fullmatch("arg_?(min|max)|(min|max)_by", operation):
            keys = [*_operands_of(node)[1:2]]
        elif "select_list" in node:
            keys = [*_selected_sort_keys(node)]
        for key in keys:
            is_wrapped = key.get("function_name") == "nullif"
            yield _name_of(_operands_of(key)[0] if is_wrapped else key)


def _selected_sort_keys(select: Node) -> Iterator[Node]:
    """Yield the selected expressions that ORDER BY names by alias, number or ALL."""
    for key in sort_keys_of(select):
        for number, each in enumerate(select["select_list"], 1):
            is_named = each["alias"] and each["alias"].lower() == _name_of(key)
            is_numbered = constant_of(key, "INTEGER") == str(number)
            if is_named or is_numbered or key["class"] == "STAR":
                yield each


def _operands_of(node: Node) -> Sequence[Node]:
    if "class" not in node:
        return ()
    below = nodes_in(
        [*node.values()], lambda each: "class" in each or "cte_map" in each
    )
    return [each for each in below if "class" in each]


def _name_of(node: Node) -> str:
    return "".join(path_of(node)[-1:]).lower()
