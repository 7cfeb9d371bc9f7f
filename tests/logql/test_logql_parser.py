"""Parsing, checked against the canonical form of a query or its syntax tree."""

import pytest

from loki_py.logql import ast
from loki_py.logql.parser import parse, parse_selector
from loki_py.logql.printer import print_expr
from loki_py.model.matchers import Matcher, MatchType

EQUAL = [
    # Spacing, comments, quotes, case of keywords.
    ('{a="b"}', " { a\n=\t`b` } # comment"),
    ('{a="b"} | json', '{a="b"} /* x */ | JSON // y'),
    ('sum by (c)(rate({a="b"}[1m]))', 'SUM BY (c) (Rate({a="b"}[1m]))'),
    # Parentheses that change nothing.
    ('{a="b"}', '(({a="b"}))'),
    ('rate({a="b"} | json[1m])', 'rate(({a="b"} | json)[1m])'),
    ('rate({a="b"}[1m] offset 5m)', 'rate((({a="b"}[1m] offset 5m)))'),
    ('sum_over_time({a="b"} | unwrap c[1m])', 'sum_over_time(({a="b"}|unwrap c)[1m])'),
    # The range may come before the pipeline.
    ('rate({a="b"} |= "x" | json[1m])', 'rate({a="b"}[1m] |= "x" | json)'),
    (
        'sum_over_time({a="b"} | json | unwrap c[1m] offset 1s)',
        'sum_over_time({a="b"}[1m] offset 1s | json | unwrap c)',
    ),
    # The grouping may come before or after the arguments.
    ('topk by (c)(2, rate({a="b"}[1m]))', 'topk(2, rate({a="b"}[1m])) by (c)'),
    # Function names are plain identifiers unless arguments follow.
    ('{sum="x", rate="y"} | count=1', '{sum="x",rate="y"}|count=1'),
    # Numbers, durations and sizes.
    ('{a="b"} | c>90m', '{a="b"} | c > 1.5h'),
    ('{a="b"} | c>1000B', '{a="b"} | c > 1KB'),
    ('{a="b"} | c==-1.5', '{a="b"} | c = -1.5'),
    ('{a="b"} | c==5', '{a="b"} | c = +5'),
    # Flags in any order.
    (
        '{a="b"} | logfmt --strict --keep-empty',
        '{a="b"} | logfmt --keep-empty --strict',
    ),
]

PRECEDENCE = [
    ("x=1 or y=2 and z=3", "( x==1 or ( y==2 , z==3 ) )"),
    ("x=1 and y=2 or z=3", "( ( x==1 , y==2 ) or z==3 )"),
    ("x=1 or y=2 or z=3", "( ( x==1 or y==2 ) or z==3 )"),
    ("(x=1 or y=2) and z=3", "( ( x==1 or y==2 ) , z==3 )"),
    ("x=1 or y=2, z=3", "( x==1 or ( y==2 , z==3 ) )"),
    # After a comma or a space, everything that follows is the right operand.
    ("x=1, y=2 or z=3", "( x==1 , ( y==2 or z==3 ) )"),
    ("x=1 y=2 or z=3", "( x==1 , ( y==2 or z==3 ) )"),
    ("x=1 and y=2, z=3 or w=4", "( x==1 , ( y==2 , ( z==3 or w==4 ) ) )"),
]

OPERATORS = [
    ("a or b and c", "(a or (b and c))"),
    ("a unless b and c", "((a unless b) and c)"),
    ("a and b == c", "(a and (b == c))"),
    ("a == b + c", "(a == (b + c))"),
    ("a - b - c", "((a - b) - c)"),
    ("a + b * c", "(a + (b * c))"),
    ("a * b ^ c", "(a * (b ^ c))"),
    ("a ^ b ^ c", "(a ^ (b ^ c))"),
    ("(a - b) - (c - a)", "((a - b) - (c - a))"),
]


@pytest.mark.parametrize(("left", "right"), EQUAL)
def test_equivalent_spellings_parse_to_the_same_tree(left, right):
    assert parse(left) == parse(right)


@pytest.mark.parametrize(("text", "grouped"), PRECEDENCE)
def test_label_filter_precedence_matches_loki(text, grouped):
    assert print_expr(parse('{a="b"} | ' + text)) == '{a="b"} | ' + grouped


@pytest.mark.parametrize(("text", "grouped"), OPERATORS)
def test_operator_precedence_matches_loki(text, grouped):
    def with_legs(pattern):
        for name, value in (("a", 1), ("b", 2), ("c", 3)):
            leg = f"vector({value}.000000)"
            pattern = " ".join(
                word.replace(name, leg) if word.strip("()") == name else word
                for word in pattern.split(" ")
            )
        return pattern

    assert print_expr(parse(with_legs(text))) == with_legs(grouped)


def test_log_query_is_parsed_into_matchers_and_stages():
    query = parse('{a!~"b.*", c="d"} |= "x" or ip("::1") | json e="f[0]" | drop g="h"')

    assert query == ast.LogQuery(
        (Matcher("a", MatchType.NOT_REGEXP, "b.*"), Matcher("c", MatchType.EQUAL, "d")),
        (
            ast.LineFilter(
                ast.LineFilterOp.CONTAINS,
                (ast.LineTerm("x"), ast.LineTerm("::1", is_ip=True)),
            ),
            ast.JsonParser((ast.Extraction("e", "f[0]"),)),
            ast.Drop((ast.LabelTarget("g", Matcher("g", MatchType.EQUAL, "h")),)),
        ),
    )
    assert query.stages[1].extractions[0].path == ("f", 0)


def test_metric_query_is_parsed_into_a_syntax_tree():
    query = parse(
        'quantile_over_time(0.9, {a="b"} | unwrap duration(c) | d>1KB [5m] offset -1h) '
        "by () > bool on (e) group_right (f) vector(1)"
    )

    log_range = ast.LogRange(
        ast.LogQuery((Matcher("a", MatchType.EQUAL, "b"),)),
        300 * 10**9,
        ast.Unwrap(
            "c",
            ast.UnwrapConversion.DURATION,
            (ast.BytesFilter("d", ast.BinaryOp.GREATER, 1000),),
        ),
        -3600 * 10**9,
    )
    assert query == ast.BinaryOperation(
        ast.BinaryOp.GREATER,
        ast.RangeAggregation(
            ast.RangeFunction.QUANTILE_OVER_TIME,
            log_range,
            0.9,
            ast.Grouping(()),
        ),
        ast.Vector(1),
        returns_bool=True,
        matching=ast.VectorMatching(
            ("e",),
            on=True,
            cardinality=ast.MatchCardinality.GROUP_RIGHT,
            include=("f",),
        ),
    )


def test_is_negative_is_true_for_exactly_the_negated_line_filters():
    negative = {op.value for op in ast.LineFilterOp if op.is_negative}

    assert negative == {"!=", "!~", "!>"}


def test_sort_of_a_number_and_sum_of_a_number_times_a_rate_are_accepted():
    """An aggregation needs a selector in some operand; `sort` accepts anything."""
    assert print_expr(parse("sort(1)")) == "sort(1)"
    assert parse('sum(2 * rate({a="b"}[1m]))')


def test_parse_selector_returns_the_matchers():
    assert parse_selector('{a="b"}') == (Matcher("a", MatchType.EQUAL, "b"),)
