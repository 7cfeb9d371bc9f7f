"""LogQL by example: each stage, filter, function and operator."""

from pathlib import Path

import pytest
from fakes.entry_batches import batch_of
from fakes.logql_engine import engine_result
from fakes.logql_scripts import cases_of, leaf_spec_of, shown
from naive.compare import are_equal, without_details
from naive.evaluate import QueryCase, QueryFailed, naive_result

from loki_py.errors import RequestRejected
from loki_py.logql import ast
from loki_py.logql.parser import parse
from loki_py.logql.printer import pretty, print_expr

HERE = Path(__file__).parent
CASES = [
    pytest.param(*case, id=f"{path.stem}-{case[2]}")
    for path in sorted(HERE.glob("*.test"))
    for case in cases_of(path.read_text(encoding="utf-8"))
]


@pytest.mark.parametrize(("entries", "numbers", "query", "expected"), CASES)
def test_script_query_returns_the_expected_result(entries, numbers, query, expected):
    """Both the engine and the naive evaluator must agree with the script."""
    batch = batch_of([(e.stream, e.timestamp_ns, e.line, e.metadata) for e in entries])
    case = found = None
    try:
        case = leaf_spec_of(numbers, query, QueryCase)
        found = engine_result(case, [batch])
    except RequestRejected as error:
        got = [f"error: {error}".split("\n")[0]]
    else:
        got = shown(found)

    assert got == expected
    if found is not None:
        naive = without_details(naive_result(case, entries))
        assert are_equal(without_details(found), naive)
    elif case is not None and not isinstance(case.expr, ast.LogQuery):
        with pytest.raises(QueryFailed):
            naive_result(case, entries)


@pytest.mark.parametrize("query", sorted({case.values[2] for case in CASES}))
def test_query_parses_to_the_same_tree_after_it_is_printed(query):
    """The canonical and the pretty form both parse to the same tree."""
    try:
        expr = parse(query)
    except RequestRejected:
        return
    if query == "1 / 0":
        return  # infinity can be printed, but not parsed

    assert parse(print_expr(expr)) == expr
    assert parse(pretty(expr)) == expr
