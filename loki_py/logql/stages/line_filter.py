"""Line filters: `|= != |~ !~ |> !>`, ip() and `or` chains."""

import re
from collections.abc import Callable, Sequence
from functools import partial, reduce
from operator import or_

import numpy as np
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql import ast
from loki_py.logql.exec.frame import Frame, Mask, true_in
from loki_py.logql.patterns import PatternPart, parse_line_pattern
from loki_py.logql.shapes import parser_rules
from loki_py.logql.shapes.automata import Automaton, literal_automaton, regexp_automaton
from loki_py.logql.shapes.match_rule import samples_of
from loki_py.logql.shapes.rule import Reading, ShapeRule
from loki_py.logql.stages.addresses import addresses_in
from loki_py.logql.stages.fields import pattern_fields
from loki_py.logql.stages.regex import Regex, any_of, contains
from loki_py.logql.stages.stage import (
    NO_NAMES,
    Apply,
    Effects,
    StageKind,
    Wants,
    Writes,
)
from loki_py.shapes.texts import Doubts, Shapes

type Test = Callable[[pl.Series], Mask]

LISTED_MIN = 8
"""From this many terms on, a filter searches for all of them in one pass."""

SHAPED_TERMS_MAX = 16
"""With more terms, one pass over the lines is faster than many over their shapes."""

_WITHIN_AN_ID = re.compile(r"(?:\(\?i\))?[-.:0-9a-f]*")
"""Nearly every shape has a variable that may hold such a term, so none is tried."""


def line_filter(stage: ast.LineFilter, wants: Wants) -> Apply:  # noqa: ARG001
    test = test_of(stage)

    def apply(frame: Frame) -> None:
        frame.filter(test(frame.lines))

    return apply


def test_of(stage: ast.LineFilter) -> Test:
    """Return a function that finds which lines pass the filter."""
    tests = _tests_of(stage)
    negative = stage.op.is_negative

    def test(lines: pl.Series) -> Mask:
        found = tests[0](lines)
        for other in tests[1:]:
            checkpoint()
            found = found | other(lines)
        return ~found if negative else found

    return test


def _tests_of(stage: ast.LineFilter) -> list[Test]:
    """Return a test for each term, or one for a whole list of strings or regexes."""
    values = [term.value for term in stage.terms]
    if len(values) >= LISTED_MIN and all(t.value and not t.is_ip for t in stage.terms):
        if stage.op in {ast.LineFilterOp.CONTAINS, ast.LineFilterOp.NOT_CONTAINS}:
            return [lambda lines: true_in(lines.str.contains_any(values))]
        if stage.op in {ast.LineFilterOp.REGEXP, ast.LineFilterOp.NOT_REGEXP}:
            return [regex.found_in for regex in any_of(values)]
    return [_term_test(stage.op, term) for term in stage.terms]


def _term_test(op: ast.LineFilterOp, term: ast.LineTerm) -> Test:
    value = term.value
    if term.is_ip:
        return addresses_in(value)
    match op:
        case ast.LineFilterOp.CONTAINS | ast.LineFilterOp.NOT_CONTAINS:
            if value == "":
                return lambda lines: np.ones(len(lines), dtype=np.bool_)
            return lambda lines: contains(lines, value)
        case ast.LineFilterOp.REGEXP | ast.LineFilterOp.NOT_REGEXP:
            return Regex(value).found_in
        case ast.LineFilterOp.PATTERN | ast.LineFilterOp.NOT_PATTERN:
            parts = parse_line_pattern(value)
            return lambda lines: ~pattern_fields(lines, parts, ()).failed


def on_shapes(stage: ast.LineFilter, wants: Wants) -> ShapeRule | None:  # noqa: ARG001
    if len(stage.terms) > SHAPED_TERMS_MAX:
        return None
    tests = [_shape_test(stage.op, term) for term in stage.terms]

    def read(shapes: Shapes, _: Sequence[str]) -> Reading:
        doubts, found = zip(*(t(shapes) for t in filter(None, tests)), strict=True)
        is_rejected = reduce(or_, found) == stage.op.is_negative
        return Reading(reduce(or_, doubts), is_rejected.view(np.uint8))

    return ShapeRule(read) if all(tests) else None


def _shape_test(
    op: ast.LineFilterOp, term: ast.LineTerm
) -> Callable[[Shapes], tuple[Doubts, Mask]] | None:
    """Return a function that finds the shapes with a term; see `shapes.match_rule`."""
    if term.is_ip or _WITHIN_AN_ID.fullmatch(term.value):
        return None
    if op in {ast.LineFilterOp.PATTERN, ast.LineFilterOp.NOT_PATTERN}:
        parts = parse_line_pattern(term.value)
        return partial(_matching, parts) if parser_rules.is_ruled(parts) else None
    is_regexp = op in {ast.LineFilterOp.REGEXP, ast.LineFilterOp.NOT_REGEXP}
    automaton = (regexp_automaton if is_regexp else literal_automaton)(term.value)
    return partial(_sampled, automaton, _term_test(op, term)) if automaton else None


def _matching(parts: Sequence[PatternPart], shapes: Shapes) -> tuple[Doubts, Mask]:
    reading = parser_rules.pattern_reading(shapes, parts, None)
    return reading.doubts, reading.error == 0


def _sampled(automaton: Automaton, test: Test, shapes: Shapes) -> tuple[Doubts, Mask]:
    doubts, samples = samples_of(shapes, automaton)
    if not samples.str.len_bytes().max():  # compiling the test would be all its work
        return doubts, np.zeros(len(samples), np.bool_)
    return doubts, test(samples)


def literal_of(stage: ast.LineFilter) -> str | None:
    """Return the string of a plain `|= "…"`; None for any other filter."""
    term, *others = stage.terms
    is_plain = stage.op is ast.LineFilterOp.CONTAINS and not (others or term.is_ip)
    return term.value if is_plain and term.value else None


LINE_FILTER = StageKind(
    ast.LineFilter,
    line_filter,
    lambda _: Effects(
        reads_labels=NO_NAMES,
        is_repeatable=True,
        writes_line=Writes.NOTHING,
        writes_labels=Writes.NOTHING,
        alters_labels=False,
        is_slow=False,
    ),
    on_shapes,
)
