"""Semantic checks: aggregations, and the patterns and templates of stages.

`check_stages` raises QueryInvalid; the checks for the parser raise TextInvalid.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby

from loki_py.errors import QueryInvalid
from loki_py.logql import ast
from loki_py.logql.ast import (
    Grouping,
    LogRange,
    RangeFunction,
    VectorFunction,
)
from loki_py.logql.literals import TextInvalid, parse_float
from loki_py.logql.messages.templates import parse_template
from loki_py.logql.patterns import (
    parse_ip_pattern,
    parse_key,
    parse_line_pattern,
    parse_path,
)
from loki_py.logql.printer import print_stage
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.template.errors import TemplateInvalid
from loki_py.logql.template.template import compile_template
from loki_py.model.matchers import Matcher

SELECTOR_TOO_WIDE = (
    "queries require at least one regexp or equality matcher that does not have an "
    'empty-compatible value. For instance, app=~".*" does not meet this requirement, '
    'but app=~".+" will'
)
_ONLY_WITHOUT_UNWRAP = {
    RangeFunction.COUNT_OVER_TIME,
    RangeFunction.BYTES_OVER_TIME,
    RangeFunction.BYTES_RATE,
}
_WITHOUT_UNWRAP = _ONLY_WITHOUT_UNWRAP | {
    RangeFunction.RATE,
    RangeFunction.ABSENT_OVER_TIME,
}
_UNGROUPED = _WITHOUT_UNWRAP | {RangeFunction.RATE_COUNTER, RangeFunction.SUM_OVER_TIME}
_WITH_K = {VectorFunction.TOPK, VectorFunction.BOTTOMK, VectorFunction.APPROX_TOPK}


def is_selective(matchers: Iterable[Matcher]) -> bool:
    """Return whether some matcher excludes streams that lack its label."""
    return any(not matcher.matches("") for matcher in matchers)


def range_parameter(function: RangeFunction, text: str | None) -> float | None:
    name = function.value
    if function is not RangeFunction.QUANTILE_OVER_TIME:
        if text is not None:
            raise TextInvalid(f"parameter {text} not supported for operation {name}")
        return None
    if text is None:
        raise TextInvalid(f"parameter required for operation {name}")
    try:
        return parse_float(text)
    except TextInvalid as error:
        raise TextInvalid(f"invalid parameter for operation {name}: {error}") from None


def counted_range(
    label: str, log_range: LogRange, grouping: Grouping | None
) -> LogRange:
    """Check the arguments of `approx_count_distinct`; return its range."""
    if log_range.unwrap is not None:
        raise TextInvalid("unwrap is not supported for approx_count_distinct")
    if grouping is not None and not grouping.without and label in grouping.labels:
        raise TextInvalid(f'cannot group by the counted label "{label}"')
    return replace(log_range, unwrap=ast.Unwrap(label))


def check_range(
    function: RangeFunction, log_range: LogRange, grouping: Grouping | None
) -> None:
    """Check that a function is valid with its range and grouping."""
    name = function.value
    if grouping is not None and function in _UNGROUPED:
        raise TextInvalid(f"grouping not allowed for {name} aggregation")
    if log_range.unwrap is not None:
        if function in _ONLY_WITHOUT_UNWRAP:
            raise TextInvalid(f"invalid aggregation {name} with unwrap")
    elif function not in _WITHOUT_UNWRAP:
        raise TextInvalid(f"invalid aggregation {name} without unwrap")
    if not is_selective(log_range.query.matchers):
        raise TextInvalid(SELECTOR_TOO_WIDE)


def vector_parameter(
    function: VectorFunction, text: str | None, grouping: Grouping | None
) -> int | None:
    """Validate a vector aggregation's parameter and grouping; return its k, if any."""
    name = function.value
    if function not in _WITH_K:
        if text is not None:
            raise TextInvalid(f"unsupported parameter for operation {name}({text},")
        if function.is_sort and grouping is not None and grouping.labels:
            raise TextInvalid("sort and sort_desc doesn't allow grouping by ")
        return None
    if text is None:
        raise TextInvalid(f"parameter required for operation {name}")
    digits = text.lstrip("0") or "0"
    if not text.isascii() or not text.isdigit() or int(digits[:20]) >= 2**63:
        raise TextInvalid(f"invalid parameter {name}({text},")
    if digits == "0":
        raise TextInvalid(f"invalid parameter (must be greater than 0) {name}({text}")
    if function is VectorFunction.APPROX_TOPK and grouping is not None:
        raise TextInvalid(f"grouping not allowed for {name} aggregation")
    return int(digits)


TEMPLATE_CHARS_MAX = 16_384
"""The maximum length of a template; a longer one would take too long to compile."""

_ERROR_LABEL = "__error__"
_BARRIERS = (ast.LineFormat, ast.UnpackParser, ast.Decolorize)
"""Stages that change the line, and so split a pipeline into segments.

Loki's error messages quote all line filters of a segment as one stage.
"""


def check_stages(expr: ast.Expr) -> None:
    """Check every stage of the query; the error names the first invalid one."""
    for run in _runs(expr):
        try:
            for stage in run:
                _check_stage(stage)
        except TextInvalid as error:
            text = " ".join(map(print_stage, run))
            raise QueryInvalid(f"parse error : stage '{text}' : {error}") from None


def _runs(expr: ast.Expr) -> Iterator[Sequence[ast.Stage]]:
    """Yield the groups of stages that Loki checks as one stage.

    The line filters of a segment (see `_BARRIERS`) form one group, which comes first.
    Every other stage is a group of its own.
    """
    match expr:
        case ast.LogQuery():
            for _, group in groupby(expr.stages, lambda s: isinstance(s, _BARRIERS)):
                stages = list(group)
                yield [s for s in stages if isinstance(s, ast.LineFilter)]
                yield from ([s] for s in stages if not isinstance(s, ast.LineFilter))
        case ast.RangeAggregation():
            yield from _runs(expr.range.query)
            for tree in expr.range.unwrap.filters if expr.range.unwrap else ():
                yield [ast.LabelFilterStage(tree)]
        case ast.VectorAggregation() | ast.LabelReplace():
            yield from _runs(expr.operand)
        case ast.BinaryOperation():
            yield from _runs(expr.left)
            yield from _runs(expr.right)


def _check_stage(stage: ast.Stage) -> None:
    match stage:
        case ast.LineFilter():
            for term in stage.terms:
                _check_line_term(stage.op.value, term)
        case ast.JsonParser() | ast.LogfmtParser():
            parse = parse_path if isinstance(stage, ast.JsonParser) else parse_key
            for extraction in stage.extractions:
                parse(extraction.expression)
        case ast.LabelFilterStage():
            _check_label_filter(stage.filter)
        case ast.LineFormat():
            _check_template(stage.template, name="line", what="line template")
        case ast.LabelFormat():
            _check_label_format(stage)


def _check_line_term(op: str, term: ast.LineTerm) -> None:
    if term.is_ip:
        if op not in {"|=", "!="}:
            raise TextInvalid("ip: invalid operation")
        parse_ip_pattern(term.value)
    elif op in {"|~", "!~"}:
        compile_regexp(term.value)
    elif op in {"|>", "!>"}:
        parse_line_pattern(term.value)


def _check_label_filter(tree: ast.LabelFilter) -> None:
    if isinstance(tree, ast.IpFilter):
        parse_ip_pattern(tree.pattern)
    elif isinstance(tree, ast.PatternFilter):
        for text in tree.patterns:
            parse_template(text)
    elif isinstance(tree, ast.AndFilter | ast.OrFilter):
        _check_label_filter(tree.left)
        _check_label_filter(tree.right)


def _check_label_format(stage: ast.LabelFormat) -> None:
    targets = set()
    for assignment in stage.assignments:
        target = assignment.target
        if target == _ERROR_LABEL:
            raise TextInvalid(f"{target} cannot be formatted")
        if target in targets:
            raise TextInvalid(
                f"multiple label name '{target}' not allowed in a single format "
                "operation"
            )
        targets.add(target)
    for assignment in stage.assignments:
        if isinstance(assignment, ast.LabelTemplate):
            what = f"template for label '{assignment.target}'"
            _check_template(assignment.template, name="label", what=what)


def _check_template(source: str, *, name: str, what: str) -> None:
    if len(source) > TEMPLATE_CHARS_MAX:
        raise TextInvalid(
            f"{what} has {len(source)} characters; limit is {TEMPLATE_CHARS_MAX}"
        )
    try:
        compile_template(source, name=name)
    except TemplateInvalid as error:
        raise TextInvalid(f"invalid {what}: {error}") from None
