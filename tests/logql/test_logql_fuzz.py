"""Fuzzing: every mutated query or template is either accepted or cleanly rejected."""

import gc
import json
import random
import resource
import time
from contextlib import suppress
from pathlib import Path

import pytest
from fakes.machine_speed import slowness
from fakes.templates import render_template

from loki_py.errors import QueryInvalid
from loki_py.logql.parser import parse
from loki_py.logql.printer import pretty, print_expr
from loki_py.logql.template.errors import TemplateError, TemplateInvalid

CASES = Path(__file__).parent.parent / "conformance" / "cases"
ROUNDS = 500
ROUNDS_NIGHTLY = 100_000
QUERIES_NIGHTLY = 1_000_000
QUERY_NS_MAX = 50_000_000
QUERIES_BYTES_MAX = 200 * 2**20
"""The maximum growth of the process's peak memory over all queries."""
INSERTED = "{}()[]|\"`'=~!<>,.+-*/%^#\\ \n\tx5mé\0\ud800"
LOSSY = ("B", "us", "ns")
"""Units whose values are printed rounded."""
NO_LITERAL = ("NaN", "Inf")
"""Results of constant folding that print as in Loki but cannot be parsed back."""


def known_queries():
    found = set()
    for path in sorted(CASES.glob("*.jsonl")):
        for text in path.read_text().splitlines():
            found.add(json.loads(text)["params"].get("query") or "1")
    return sorted(found)


def damaged(query, donors, rng):
    for _ in range(rng.randint(1, 3)):
        start = rng.randint(0, len(query))
        end = min(len(query), start + rng.randint(1, 12))
        donor = rng.choice(donors)
        cut = rng.randrange(len(donor))
        query = rng.choice(
            [
                query[:start] + query[end:],
                query[:start] + rng.choice(INSERTED) + query[start:],
                query[:start] + donor[cut : cut + 20] + query[end:],
                query[:start] + query[start:end] * 3 + query[end:],
            ]
        )
    return query


def parse_damaged(rounds, *, seed):
    """Parse mutated queries; return how many were valid, and the slowest (ns, query).

    The time is the thread's CPU time, so a busy machine does not affect it.
    """
    rng = random.Random(seed)
    donors = known_queries()
    parsed, slowest = 0, (0, "")
    for _ in range(rounds):
        query = damaged(rng.choice(donors), donors, rng)
        began_ns = time.thread_time_ns()
        try:
            expr = parse(query)
        except QueryInvalid:
            expr = None
        slowest = max(slowest, (time.thread_time_ns() - began_ns, query))
        if expr is None:
            continue
        parsed += 1
        printed = print_expr(expr)
        if not any(part in query + printed for part in (*LOSSY, *NO_LITERAL)):
            assert parse(printed) == expr, query
            assert parse(pretty(expr)) == expr, query
    return parsed, slowest


def test_damaged_query_is_parsed_or_refused():
    """Only `QueryInvalid` is raised; a valid query prints and parses back equal."""
    parsed, _ = parse_damaged(ROUNDS, seed=1)

    assert parsed


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_a_million_damaged_queries_are_parsed_or_refused_quickly():
    """No query takes 50 ms, and memory does not leak.

    A measured run took 95 s on one core, and the process used at most 80 MB.
    """
    # A full collection of what earlier tests have left would count as a query's time.
    gc.collect()
    gc.freeze()
    before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024

    parsed, slowest = parse_damaged(QUERIES_NIGHTLY, seed=3)

    after = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
    assert parsed
    assert slowest[0] < QUERY_NS_MAX * slowness(), slowest
    assert after - before < QUERIES_BYTES_MAX


@pytest.mark.parametrize(
    "opened",
    [
        "(", "sum(", "-", "!", "{", "[", '{a="b"} | (', "1+(", "1^", "label_replace(",
        '{a="b"} | a="1" or (', 'rate(({a="b"}', "sum by (a) (topk(1, ", "1 or ",
    ],
)  # fmt: skip
@pytest.mark.parametrize("times", [10, 1_000, 20_000])
def test_deeply_nested_query_is_parsed_or_refused(opened, times):
    """However deep, a query never runs the parser out of stack."""
    text = (opened * times)[:131_000]

    with pytest.raises(QueryInvalid):
        parse(text)
    for query in (text + '{a="b"}' + ")" * times, text + "1" + ")" * times):
        try:
            expr = parse(query)
        except QueryInvalid:
            continue
        assert parse(print_expr(expr)) == expr


def test_damaged_template_is_rendered_or_refused(nightly):
    """Only template errors are raised, however the template was mutated."""
    rng = random.Random(2)
    text = (Path(__file__).parent / "templates.txt").read_text()
    donors = [line for line in text.split("\n") if line and line[0] not in "#=!?"]
    printed = 0
    for _ in range(ROUNDS_NIGHTLY if nightly else ROUNDS):
        source = damaged(rng.choice(donors), donors, rng)
        with suppress(TemplateInvalid, TemplateError):
            render_template(source, {"a": "1", "b": "x y"}, "line", 10**18)
            printed += 1

    assert printed
