"""A stage that does not declare its `Effects` still gives correct results.

Such an *undeclared* stage disables the optimizations that depend on its effects.
"""

from dataclasses import dataclass, replace
from typing import get_args

import pytest
from fakes.logql_engine import fragment_source_of
from logql.engine import SECOND_NS, batch, lines

from loki_py.logql import ast
from loki_py.logql.exec.frame import constant
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of, run
from loki_py.logql.prefilter import prefilter_of
from loki_py.logql.row_test import row_test_of
from loki_py.logql.stages import registry
from loki_py.logql.stages.stage import StageKind
from loki_py.scan.prefilter import Prefilter

ROWS = batch([({"app": "a"}, n, f"user=ann n={n}", {"id": "x"}) for n in range(10)])


@dataclass(frozen=True)
class Trial:
    """The syntax node of a test stage that runs the function `apply`."""

    apply: object


def upper(frame):
    frame.line = frame.lines.str.to_uppercase()


def replace_user(frame):
    frame.set_parsed("user", constant("bob", len(frame)))


def first_three(frame):
    frame.filter(frame.timestamp_ns < 3 * SECOND_NS)


def id_as_line(frame):
    frame.line = frame.value("id")


@pytest.fixture(autouse=True)
def registered(monkeypatch):
    kind = StageKind(Trial, lambda stage, _wants: stage.apply)
    monkeypatch.setitem(registry._BY_NODE, Trial, kind)


def log_query(before, apply, after):
    first, last = (parse(f'{{app="a"}} {text}') for text in (before, after))
    return replace(first, stages=(*first.stages, Trial(apply), *last.stages))


def planned(expr, **options):
    return plan_of(expr, start_ns=0, end_ns=10 * SECOND_NS, **options)


def counting(query):
    total = parse('sum(count_over_time({app="a"}[1m]))')
    log_range = replace(total.operand.range, query=query)
    return replace(total, operand=replace(total.operand, range=log_range))


@pytest.mark.parametrize(
    ("before", "apply", "after", "count"),
    [
        ("", upper, '|= "ANN"', 10),
        ("", upper, '| logfmt | USER="ANN"', 10),
        ("| logfmt", replace_user, '| user="bob"', 10),
        ("", replace_user, '| user="bob"', 10),
        ("", id_as_line, '|= "x"', 10),
        ("", first_three, "", 3),
    ],
)
def test_filters_after_an_undeclared_stage_see_its_changes(before, apply, after, count):
    query = log_query(before, apply, after)

    entries = run(planned(query), fragment_source_of([ROWS])).data
    total = run(planned(counting(query), instant=True), fragment_source_of([ROWS])).data

    assert len(entries) == count
    assert total.values.tolist() == [count]
    assert prefilter_of(query.stages) == Prefilter()


def test_limit_counts_the_rows_that_an_undeclared_stage_lets_through():
    query = log_query("", first_three, "")

    (found,) = lines(
        run(planned(query, limit=2), fragment_source_of([ROWS])).data
    ).values()

    assert [seconds for seconds, _ in found] == [2, 1]


def test_delete_request_applies_an_undeclared_stage():
    passes = row_test_of(log_query("", first_three, "").stages)

    assert passes(ROWS).tolist() == [True] * 3 + [False] * 7


def test_undeclared_stage_reads_all_columns_and_takes_no_shortcut():
    (leaf,) = planned(counting(log_query("| json", first_three, ""))).leaves

    assert leaf.scan.columns.line
    assert leaf.scan.columns.metadata is None
    assert not leaf.scan.shapes.replaces_lines
    assert leaf.evaluator.shortcuts.from_rollups is None
    assert leaf.evaluator.shortcuts.from_times is None


def test_every_stage_of_the_syntax_is_registered():
    assert {kind.node for kind in registry.STAGES} == set(get_args(ast.Stage.__value__))
