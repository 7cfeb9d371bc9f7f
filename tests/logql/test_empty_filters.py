"""Empty expressions and alternatives mean what they mean in Loki."""

import pytest
from fakes.entry_batches import batch_of

from loki_py.deletion.requests import DeleteRequest, deleting_query, tombstone_of
from loki_py.errors import ValidationFailed
from loki_py.logql.empty_alternatives import without_empty_alternatives
from loki_py.logql.parser import parse, parse_syntax
from loki_py.logql.printer import print_expr


# Loki pkg/logql/log/filter.go, `RegexSimplifier`
@pytest.mark.parametrize(
    ("pattern", "meant"),
    [
        ("health|", "health"),
        ("|health", "health"),
        ("health||ready", "health|ready"),
        ("(health|)", "(health)"),
        ("(?i)|health", "(?i)health"),
        ("(?i:(health|ready)|)", "(?i:(health|ready))"),
        ("GET|PUT|POST|", "GET|PUT|POST"),
        (r"api\.v1|.*time.*|", r"api\.v1|.*time.*"),
        ("/(health|ready)|", "/(health|ready)"),
        ("(500)|(502)|", "(500)|(502)"),
        *((each, "") for each in ("", "|", "()", "(?i)", "(|)|")),
    ],
)
def test_simple_expression_loses_its_empty_alternatives(pattern, meant):
    assert without_empty_alternatives(pattern) == meant


@pytest.mark.parametrize(
    "pattern",
    [
        *(r"\d+|", "^a|", "h.alth|", "a.*b|", "a|b|", "500|502|", "/(health)|"),
        *("health(z|)", r"health\|", "[|]", r"\Q||\E"),
        "(" * 500 + "a|" + ")" * 500,
    ],
)
def test_other_expression_stays_as_it_is(pattern):
    assert without_empty_alternatives(pattern) == pattern


@pytest.mark.parametrize(
    "query",
    [
        '{{a="b"}} | n > 1 or (a="b" and route=~"{}")',
        '1 + sum(rate({{a="b"}} | route!~"{}" [1m]))',
        'sum_over_time({{a="b"}} | unwrap n | route=~"{}" [1m])',
    ],
)
def test_empty_label_filter_is_read_as_any_value_but_formatted_as_written(query):
    assert parse(query.format("")) == parse(query.format(".*"))
    assert ".*" not in print_expr(parse_syntax(query.format("")))


def test_backquotes_keep_carriage_returns():
    assert parse('{a="b"} |= `x\r\n`') == parse(r'{a="b"} |= "x\r\n"')


@pytest.mark.parametrize(
    ("stages", "reason"),
    [
        ('| user=~""', r'write \{a="b"\} \| user=~"\.\*"'),
        ('|~ "secret|"', "empty expression or alternative"),
        ("|= `secret\r`", "carriage return"),
    ],
)
def test_delete_request_that_a_query_reads_differently_is_refused(stages, reason):
    with pytest.raises(ValidationFailed, match=reason):
        deleting_query(f'{{a="b"}} {stages}')


@pytest.mark.parametrize(
    ("stages", "deleted"),
    [
        ('| logfmt | user=~""', [False, True]),
        ('!~ "user|"', [False, False]),
        ("!= `user\r`", [False, True]),
        ('!= "`" != "user\r" != "`"', [True, True]),
    ],
)
def test_stored_delete_request_keeps_its_meaning(stages, deleted):
    query = f'{{a="b"}} {stages}'
    request = DeleteRequest(id="0", query=query, start_ns=0, end_ns=9, created_ns=9)
    batch = batch_of([({"a": "b"}, 1, "user=ann"), ({"a": "b"}, 2, "other=1")])

    assert tombstone_of(request).passes(batch).tolist() == deleted
