"""Label filters on strings, numbers, units, IPs and patterns, with `and` and `or`."""

from collections.abc import Callable

import numpy as np
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql import ast
from loki_py.logql.exec.frame import LINE, Frame, Mask, present_in, true_in
from loki_py.logql.stages.addresses import addresses_in
from loki_py.logql.stages.conversions import (
    Converted,
    durations_ns_of,
    floats_of,
    sizes_of,
)
from loki_py.logql.stages.pattern_filter import OF_LINES, pattern_test
from loki_py.logql.stages.regex import anchored
from loki_py.logql.stages.stage import (
    Apply,
    Effects,
    StageKind,
    Test,
    Wants,
    Writes,
)
from loki_py.model.matchers import Matcher, MatchType

LABEL_FILTER_ERROR = "LabelFilterErr"


def label_filter(stage: ast.LabelFilterStage, wants: Wants) -> Apply:  # noqa: ARG001
    test = test_of(stage.filter)

    def apply(frame: Frame) -> None:
        frame.filter(test(frame, np.ones(len(frame), dtype=np.bool_)))

    return apply


def names_of(node: ast.LabelFilter, *, with_error: bool = False) -> frozenset[str]:
    """Return the label names that a filter reads, as written.

    Args:
        with_error: also return `__error__` for an IP filter, which lets all rows with
            an error pass.
    """
    match node:
        case ast.AndFilter(left, right) | ast.OrFilter(left, right):
            names = names_of(left, with_error=with_error)
            return names | names_of(right, with_error=with_error)
        case ast.StringFilter(matcher):
            return frozenset({matcher.name})
        case ast.IpFilter() if with_error:
            return frozenset({node.name, "__error__"})
        case _:
            return frozenset({node.name})


def test_of(node: ast.LabelFilter) -> Test:
    match node:
        case ast.AndFilter(left, right):
            first, second = test_of(left), test_of(right)
            # No short-circuit: later stages may depend on errors that either side sets.
            return lambda frame, rows: first(frame, rows) & second(frame, rows)
        case ast.OrFilter(left, right):
            one, other = test_of(left), test_of(right)
            # The right side tests only the rows that the left side rejected, so it sets
            # no errors on rows that have already passed.
            return lambda frame, rows: (
                (passed := one(frame, rows)) | other(frame, rows & ~passed)
            )
        case ast.StringFilter(matcher):
            return _string_test(matcher)
        case ast.IpFilter(name, pattern, is_negative):
            return _ip_test(name, pattern, is_negative=is_negative)
        case ast.PatternFilter():
            return pattern_test(node)
        case _:
            return _numeric_test(node, sets_errors=True)


def early_test_of(node: ast.LabelFilter) -> Test | None:
    """Return a version of the filter that is safe to run earlier in the pipeline.

    That test keeps every row that the filter keeps, and sets no errors. Return None for
    `and`, `or` and IP filters, which may pass a row because of an error that is set
    later, and for patterns.
    """
    match node:
        case ast.AndFilter() | ast.OrFilter() | ast.IpFilter() | ast.PatternFilter():
            return None
        case ast.StringFilter(matcher):
            return _string_test(matcher)
        case _:
            return _numeric_test(node, sets_errors=False)


def value_test(matcher: Matcher) -> Callable[[pl.Series | None, int], Mask]:
    """Return a function that finds which values of a label column match."""
    empty = matcher.matches("")
    value = matcher.value
    negative = matcher.type in {MatchType.NOT_EQUAL, MatchType.NOT_REGEXP}
    if matcher.type in {MatchType.EQUAL, MatchType.NOT_EQUAL}:
        regex = None
    else:
        regex = anchored(value)

    def test(values: pl.Series | None, count: int) -> Mask:
        checkpoint()
        if values is None:
            return np.full(count, empty)
        found = true_in(values == value) if regex is None else regex.found_in(values)
        passed = ~found if negative else found
        if values.null_count():
            return np.where(present_in(values), passed, empty)
        return passed

    return test


def _string_test(matcher: Matcher) -> Test:
    test = value_test(matcher)
    return lambda frame, rows: rows & test(frame.value(matcher.name), len(frame))


def _numeric_test(
    node: ast.NumberFilter | ast.DurationFilter | ast.BytesFilter, *, sets_errors: bool
) -> Test:
    name, compare = node.name, ast.COMPARISONS[node.op.value]
    bound, convert = _bound_of(node)

    def test(frame: Frame, rows: Mask) -> Mask:
        checkpoint()
        values = frame.value(name)
        if values is None:
            return np.zeros_like(rows)
        converted = convert(values)
        with np.errstate(invalid="ignore"):
            passed = compare(converted.values, bound)
        if sets_errors and converted.details is not None:
            bad = rows & converted.bad & ~frame.has_error()
            frame.set_error(bad, LABEL_FILTER_ERROR, converted.details)
        present = present_in(values)
        passing: Mask = rows & present & (passed | converted.bad)
        return passing

    return test


def _bound_of(
    node: ast.NumberFilter | ast.DurationFilter | ast.BytesFilter,
) -> tuple[float, Callable[[pl.Series], Converted]]:
    """Return the number to compare with, and the conversion of label values."""
    match node:
        case ast.NumberFilter():
            return node.value, floats_of
        case ast.DurationFilter():
            return node.value_ns, durations_ns_of
        case ast.BytesFilter():
            return node.value_bytes, sizes_of


def _ip_test(name: str, pattern: str, *, is_negative: bool) -> Test:
    found_in = addresses_in(pattern)

    def test(frame: Frame, rows: Mask) -> Mask:
        failed = frame.has_error()
        values = frame.value(name)
        if values is None:
            return rows & failed
        passed: Mask = found_in(values) != is_negative
        present = present_in(values)
        return rows & (failed | (present & passed))

    return test


def _effects_of(stage: ast.LabelFilterStage) -> Effects:
    masked = {each.name for each in ast.patterns_in(stage.filter)}
    return Effects(
        # Any metadata may hold the error of a line.
        reads_labels=None
        if LINE in masked
        else names_of(stage.filter, with_error=True),
        is_repeatable=True,
        reads_entry=not masked.isdisjoint(OF_LINES),
        writes_line=Writes.NOTHING,
        writes_labels=Writes.NOTHING,
        alters_labels=False,
        is_slow=LINE in masked,
    )


LABEL_FILTER = StageKind(ast.LabelFilterStage, label_filter, _effects_of)
