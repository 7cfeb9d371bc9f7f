"""What follows from a query's stages for the query as a whole. Pure."""

from collections.abc import Iterator

from loki_py.logql import ast
from loki_py.logql.exec.range_plan import all_ranges_of
from loki_py.logql.stages.registry import effects_of
from loki_py.model.matchers import MatchType


def is_repeatable(expr: ast.Expr) -> bool:
    """Return whether the same entries always give the same result.

    No cache may keep a result of any other query.
    """
    return all(effects_of(stage).is_repeatable for stage in _stages_of(expr))


def differences_from_loki(expr: ast.Expr) -> tuple[str, ...]:
    """Return warnings for filters that dashboards send with another meaning."""
    names = (
        name
        for stage in _stages_of(expr)
        if isinstance(stage, ast.LabelFilterStage)
        for name in _names_with_empty_regexp(stage.filter)
    )
    return tuple(
        f'the label filter {name}=~"" keeps only lines where {name} is empty or '
        f'missing, but in Loki it keeps every line; write {name}=~".*" for every '
        f'line, or {name}="" for this result'
        for name in dict.fromkeys(names)
    )


def _stages_of(expr: ast.Expr) -> Iterator[ast.Stage]:
    if isinstance(expr, ast.LogQuery):
        yield from expr.stages
    for each in all_ranges_of(expr):
        yield from each.range.query.stages
        if each.range.unwrap:
            yield from map(ast.LabelFilterStage, each.range.unwrap.filters)


def _names_with_empty_regexp(node: ast.LabelFilter) -> Iterator[str]:
    match node:
        case ast.AndFilter(left, right) | ast.OrFilter(left, right):
            yield from _names_with_empty_regexp(left)
            yield from _names_with_empty_regexp(right)
        case ast.StringFilter(matcher):
            if matcher.type is MatchType.REGEXP and not matcher.value:
                yield matcher.name
