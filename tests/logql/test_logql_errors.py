"""Query errors: the messages that Loki's clients expect, byte for byte."""

import json
import re
from pathlib import Path

import pytest

from loki_py.errors import QueryInvalid
from loki_py.logql.checks import SELECTOR_TOO_WIDE
from loki_py.logql.cursor import DEPTH_MAX
from loki_py.logql.parser import (
    QUERY_BYTES_MAX,
    parse,
    parse_log_query,
    parse_selector,
    parse_syntax,
)
from loki_py.logql.printer import pretty, print_expr

HERE = Path(__file__).parent


def recorded():
    """Yield (query, is_form, status, body) from the recorded conformance cases.

    `is_form` says whether the request went to the `format_query` endpoint.
    """
    seen = set()
    for path in sorted((HERE.parent / "conformance" / "cases").glob("*.jsonl")):
        for text in path.read_text().splitlines():
            case = json.loads(text)
            is_form = case["path"].endswith("/format_query")
            query = case["params"].get("query")
            if query is not None and (query, is_form) not in seen:
                seen.add((query, is_form))
                yield query, is_form, case["status"], case["body"]


def listed():
    lines = (HERE / "query_errors.txt").read_text().splitlines()
    content = [line for line in lines if line and not line.startswith("# ")]
    for query, message in zip(content[::2], content[1::2], strict=True):
        yield query.replace("\\n", "\n"), f"parse error {message.strip()}"


def error_of(query, parse=parse):
    with pytest.raises(QueryInvalid) as caught:
        parse(query)
    assert caught.value.status == 400
    return str(caught.value)


@pytest.mark.parametrize(("query", "message"), list(listed()))
def test_error_has_the_listed_message_and_position(query, message):
    assert error_of(query).rstrip() == message


def test_parser_agrees_with_the_recorded_responses():
    """Every query of the corpus parses, or fails with the recorded message."""
    differing = []
    for query, is_form, status, body in recorded():
        try:
            expr = (parse_syntax if is_form else parse)(query)
            got = pretty(expr) if is_form else None
        except QueryInvalid as error:
            got = str(error)
        if status == 200:
            expected = body["data"] if is_form else None
        else:
            expected = body["error"] if is_form else body
        # Errors raised during evaluation or before parsing are not checked here.
        is_ours = status == 200 or expected.startswith("parse error")
        if got != (expected if is_ours else None) and query:
            differing.append((query, got, expected))

    assert differing == []


@pytest.mark.parametrize(
    "query",
    [
        '{app="web"} | line_format "{{.x"',
        '{app="web"} | json x="a["',
        '{app="web"} | x=ip("bad")',
        '{app="web"} | label_format a=b,a=c',
    ],
)
def test_parse_syntax_accepts_a_query_with_an_invalid_stage(query):
    """Formatting a query does not validate its stages; running it does."""
    parse_syntax(query)

    assert error_of(query).startswith("parse error : stage '")


def test_outer_error_hides_inner_ones():
    """Of two nested semantic errors, the outer one is reported."""
    query = 'sum(1, sum_over_time({a="b"}[1m])) + rate({}[1m])'

    assert error_of(query) == "parse error : unsupported parameter for operation sum(1,"


@pytest.mark.parametrize("word", ["or", "and"])
def test_long_list_of_filters_is_not_nested(word):
    query = parse('{a="b"} | ' + f" {word} ".join(f"x={n}" for n in range(900)))

    printed = print_expr(query)

    assert re.findall(r"x==(\d+)", printed) == [*map(str, range(900))]


def test_query_that_reaches_the_size_limit_is_refused():
    """The limit is exclusive and counts bytes, not characters."""
    query = "#" + "é" * (QUERY_BYTES_MAX // 2)

    assert error_of(query) == "parse error : input size too long (131073 > 131072)"


@pytest.mark.parametrize(
    "query",
    [
        "(" * 4_000,
        "1" + "^2" * 1_900,
        "sum(" * 1_900,
        "rate(" + "(" * 3_900,
        '{a="b"} | ' + "(" * 3_900,
        '{a="b"} | ' + "x=1," * 900 + "x=1",
        "vector(1)" + " + vector(1)" * 700,
        "sum(" * DEPTH_MAX + 'rate({a="b"}[1m])' + ")" * DEPTH_MAX,
    ],
    ids=lambda query: query[:20],
)
def test_deeply_nested_query_is_refused(query):
    """An explicit limit bounds nesting, so the interpreter's stack never overflows."""
    assert (
        error_of(query) == f"parse error : query nests deeper than {DEPTH_MAX} levels"
    )


@pytest.mark.parametrize(
    ("query", "error"),
    [
        ('{a="b"}' + '|="x"' * 2_000, "query has more than 4000 tokens"),
        ('{a="b"}|drop ' + "a," * 5_000 + "a", "query has more than 4000 tokens"),
        (
            '{a="b"}|line_format "' + "{{.a}}" * 3_000 + '"',
            "line template has 18000 characters; limit is 16384",
        ),
        (
            '{a="b"}|pattern "' + "<a> " * 5_000 + '"',
            "20000 characters; limit is 16384",
        ),
        (
            '{a="b"} |> "' + "<_> " * 5_000 + '"',
            "20000 characters; limit is 16384",
        ),
    ],
    ids=["stages", "names", "template", "pattern", "line pattern"],
)
def test_query_that_is_slow_to_parse_is_rejected(query, error):
    """This limit is ours, not Loki's: parsing a query blocks all other requests."""
    assert error in error_of(query)


def test_query_with_invalid_unicode_is_rejected():
    assert error_of('{a="\ud800"}') == "parse error : invalid UTF-8 encoding"


def test_each_parse_function_accepts_only_its_kind_of_query():
    log, metric = '{a="b"} |= "x"', 'rate({a="b"}[1m])'

    assert error_of(metric, parse_log_query) == "only log selector is supported"
    assert error_of(log, parse_selector) == "only label matchers is supported"
    assert parse_log_query(log) == parse(log)


def test_match_all_selector_is_accepted_only_with_allows_any():
    assert error_of('{a=~".*"}', parse_selector) == f"parse error : {SELECTOR_TOO_WIDE}"
    assert parse_selector("{}", allows_any=True) == ()


def test_topk_accepts_thousands_of_leading_zeros_but_not_a_huge_count():
    zeros = "0" * 5_000

    assert parse(f"topk({zeros}1, vector(1))") == parse("topk(1, vector(1))")
    assert "invalid parameter" in error_of(f"topk({zeros}{'7' * 30}, vector(1))")


def test_json_index_with_thousands_of_digits_is_out_of_range():
    query = '{a="b"} | json x="y[' + "9" * 5_000 + ']"'

    assert error_of(query).endswith("value out of range")
