"""A regexp's weight estimates its cost, to reject expensive ones before compiling."""

import pytest

from loki_py.errors import QueryInvalid
from loki_py.logql.parser import parse
from loki_py.logql.regexps import WEIGHT_MAX, weight_of

USUAL = {
    "words": "|".join(f"pod-{number}" for number in range(2_000)),
    "date": r"\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(?:\.\d{1,9})?Z",
    "address": r"(\d{1,3}\.){3}\d{1,3}",
    "uuid": "(?:[0-9a-f]{4}:){7}[0-9a-f]{4}",
    "anything": ".*error.{0,200}timeout.*",
    "letters": r"^\p{Lu}\p{Ll}+\s+(\pL+)\s\p{^Greek}$",
}
EXPENSIVE = {
    "letters": r"\pL" * 150,
    "many letters": r"\pL{100}" * 2,
    "up to many letters": r"\p{L}{1,200}",
    "copies of letters": r"(a\pL){200}",
    "copies": "(" + "x" * 3_000 + "){1000}",
    "copies of copies": "(((" + "x" * 3_000 + "){10}){10}){10}",
    "characters": "." * 16_384,
    "length": "x" * (WEIGHT_MAX + 1),
}


@pytest.mark.parametrize("pattern", USUAL.values(), ids=USUAL)
def test_common_patterns_are_far_below_the_weight_limit(pattern):
    assert weight_of(pattern) < WEIGHT_MAX / 10


@pytest.mark.parametrize("pattern", EXPENSIVE.values(), ids=EXPENSIVE)
def test_expensive_patterns_exceed_the_weight_limit(pattern):
    assert weight_of(pattern) > WEIGHT_MAX


@pytest.mark.parametrize(
    "query",
    [
        '{a="b"} |~ `%s`',
        '{a="b"} !~ `%s`',
        '{a="b"} |~ "x" or `%s`',
        '{a="b",c=~`%s`}',
        '{a="b"} | c!~`%s`',
        '{a="b"} | regexp `(?P<c>%s)`',
        '{a="b"} | drop c=~`%s`',
        'label_replace(rate({a="b"}[1m]), "c", "$1", "d", `%s`)',
    ],
)
def test_an_expensive_pattern_is_rejected_anywhere_in_a_query(query):
    with pytest.raises(QueryInvalid, match="expression too large"):
        parse(query % EXPENSIVE["letters"])


def test_weights_of_all_patterns_in_a_query_are_summed():
    """Many patterns are rejected together although each one is below the bound."""
    one = "|~ `x{3}%s\\pL{9}`"

    parse('{a="b"}' + one % 0)
    with pytest.raises(QueryInvalid, match="expression too large: weight"):
        parse('{a="b"}' + "".join(one % number for number in range(20)))


def test_a_literal_line_filter_has_no_weight():
    query = parse('{a="b"} |= `' + EXPENSIVE["letters"] + "`")

    assert query.stages[0].terms[0].value == EXPENSIVE["letters"]
