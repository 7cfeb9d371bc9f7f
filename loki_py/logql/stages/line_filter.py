"""Line filters: `|= != |~ !~ |> !>`, ip() and `or` chains."""

from collections.abc import Callable
from typing import TypeAlias

import numpy as np
import polars as pl

from loki_py.logql import ast
from loki_py.logql.exec.frame import Frame, Mask
from loki_py.logql.patterns import parse_line_pattern
from loki_py.logql.stages.addresses import addresses_in
from loki_py.logql.stages.fields import pattern_fields
from loki_py.logql.stages.regex import Regex, contains
from loki_py.logql.stages.stage import (
    NO_NAMES,
    Apply,
    Effects,
    StageKind,
    Wants,
    Writes,
)

Test: TypeAlias = Callable[[pl.Series], Mask]


def line_filter(stage: ast.LineFilter, wants: Wants) -> Apply:  # noqa: ARG001
    test = test_of(stage)

    def apply(frame: Frame) -> None:
        frame.filter(test(frame.lines))

    return apply


def test_of(stage: ast.LineFilter) -> Test:
    """Return a function that finds which lines pass the filter."""
    tests = [_term_test(stage.op, term) for term in stage.terms]
    negative = stage.op.is_negative

    def test(lines: pl.Series) -> Mask:
        found = tests[0](lines)
        for other in tests[1:]:
            found = found | other(lines)
        return ~found if negative else found

    return test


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
)
