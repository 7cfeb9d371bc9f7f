"""Every example of the Python client's page returns the documented result."""

import ast
import logging
import re
from pathlib import Path

import pytest

PAGE = Path(__file__).parents[2] / "docs/send/python-client.md"
DEFAULT_URL = "http://127.0.0.1:3100"
ARROW = re.compile(r"#\s*→\s*(.*)$")


@pytest.fixture(autouse=True)
def remove_handlers():
    yield
    for name in ("shop", "billing"):
        for handler in logging.getLogger(name).handlers[:]:
            logging.getLogger(name).removeHandler(handler)
            handler.close()


def blocks():
    return re.findall(r"(?ms)^```python\n(.*?)^```", PAGE.read_text())


def run(block, names):
    """Run a code block, check its `expression  # → result` lines, and count them."""
    lines = block.splitlines()
    checked = 0
    for statement in ast.parse(block).body:
        documented = ARROW.search(lines[statement.end_lineno - 1])
        module = ast.Module([statement], [])
        if documented is None:
            exec(compile(module, PAGE.name, "exec"), names)
            continue
        assert isinstance(statement, ast.Expr), lines[statement.lineno - 1]
        expression = compile(ast.Expression(statement.value), PAGE.name, "eval")
        assert repr(eval(expression, names)) == documented[1], ast.unparse(statement)
        checked += 1
    return checked


def test_every_example_returns_the_documented_result(fresh_server):
    names = {}
    imports = re.search(r"(?m)^    (from loki_py.client .*)$", PAGE.read_text())
    exec(imports[1], names)

    try:
        checked = [
            run(block.replace(DEFAULT_URL, fresh_server.url), names)
            for block in blocks()
        ]
    finally:
        names["client"].close()

    assert sum(checked) == PAGE.read_text().count("# →") > 15
