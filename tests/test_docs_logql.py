"""Run every example in docs/reference/logql.md; each LogQL feature must have one."""

import dataclasses
import re
from pathlib import Path

import pytest
from fakes.entry_batches import batch_of
from fakes.logql_engine import engine_result
from fakes.logql_scripts import cases_of, leaf_spec_of, shown
from fakes.templates import render_template
from naive.evaluate import QueryCase

from loki_py.errors import RequestRejected
from loki_py.logql import ast
from loki_py.logql.parser import parse
from loki_py.logql.stages.registry import STAGES
from loki_py.logql.template.builtins import BUILTINS
from loki_py.logql.template.functions import FUNCTIONS

PAGE = (Path(__file__).parent.parent / "docs/reference/logql.md").read_text(
    encoding="utf-8"
)
LABELS = {
    "app": "shop", "n": "7", "x": "2.5", "text": "Hello World", "took": "1m30s",
    "size": "2KB", "json": '{"a":[1,2]}', "when": "2026-01-02T03:04:05Z",
}  # fmt: skip
ROW = re.compile(r"\|.*\| `(.+)` \| `(.*)` \|")
TWO_CELLS = re.compile(r"\| `(.+)` \| `(.*)` \|")


def script_of(page):
    """Return the page's LogQL code blocks and example table rows as one test script."""
    parts = re.findall(r"```logql\n(.*?)```", page, re.DOTALL)
    rows = [row.groups() for row in map(ROW.fullmatch, page.split("\n")) if row]
    for example, result in rows:
        if not example.startswith("{{"):
            lines = result.replace("; ", "\n")
            parts.append(f"{unescaped(example)}\n----\n{lines}")
    return "\n\n".join(parts)


def unescaped(cell):
    return cell.replace("\\|", "|")


def templates_of(page):
    for row in map(TWO_CELLS.fullmatch, page.split("\n")):
        if row and row[1].startswith("{{"):
            yield unescaped(row[1]), unescaped(row[2])


def without_lines(result):
    """Reduce each log entry of a result to its timestamp, as the tables show it."""
    return [re.sub(r".*\} ([0-9.]+s) .*", r"\1", line) for line in result]


CASES = list(cases_of(script_of(PAGE)))


@pytest.mark.parametrize(
    ("entries", "numbers", "query", "expected"), CASES, ids=[case[2] for case in CASES]
)
def test_example_returns_the_documented_result(entries, numbers, query, expected):
    batch = batch_of([(e.stream, e.timestamp_ns, e.line, e.metadata) for e in entries])
    try:
        got = shown(engine_result(leaf_spec_of(numbers, query, QueryCase), [batch]))
    except RequestRejected as error:
        got = [f"error: {error}".split("\n")[0]]

    assert expected in (got, sorted(without_lines(got)))


@pytest.mark.parametrize(("template", "expected"), list(templates_of(PAGE)))
def test_template_renders_the_documented_output(template, expected):
    at_ns = 1767323045 * 10**9
    rendered = render_template(template, LABELS, "one line", at_ns, now_ns=at_ns)

    assert rendered == expected


def nodes_of(node):
    """Yield all nodes of a syntax tree."""
    yield node
    if isinstance(node, tuple):
        for child in node:
            yield from nodes_of(child)
    elif dataclasses.is_dataclass(node):
        for field in dataclasses.fields(node):
            yield from nodes_of(getattr(node, field.name))


def test_every_part_of_the_language_has_an_example():
    """No stage, function or operator is left out of the page."""
    nodes = [node for case in CASES for node in nodes_of(parse(case[2]))]

    assert {kind.node for kind in STAGES} <= {type(node) for node in nodes}
    for enum in (ast.RangeFunction, ast.VectorFunction, ast.UnwrapConversion):
        assert set(enum) <= {node for node in nodes if isinstance(node, enum)}
    assert {type(node) for node in nodes} >= {ast.LabelReplace, ast.Vector}
    rows = {row[1] for row in re.finditer(r"^\| `(\S+)` \|", PAGE, re.MULTILINE)}
    assert {op.value for op in ast.BinaryOp} <= rows


def test_every_template_function_has_an_example():
    """A function counts as covered if its name occurs in a template on the page."""
    used = {
        word
        for template, _ in templates_of(PAGE)
        for word in re.findall(r"(?<![.\w])\w+", template)
    }

    assert set(FUNCTIONS) | set(BUILTINS) <= used | {"call"}
