"""What follows from a query's stages for the query as a whole. Pure."""

from collections.abc import Iterator

from loki_py.logql import ast
from loki_py.logql.exec.range_plan import all_ranges_of
from loki_py.logql.stages.registry import effects_of


def is_repeatable(expr: ast.Expr) -> bool:
    """Return whether the same entries always give the same result.

    No cache may keep a result of any other query.
    """
    return all(effects_of(stage).is_repeatable for stage in _stages_of(expr))


def _stages_of(expr: ast.Expr) -> Iterator[ast.Stage]:
    if isinstance(expr, ast.LogQuery):
        yield from expr.stages
    for each in all_ranges_of(expr):
        yield from each.range.query.stages
        if each.range.unwrap:
            yield from map(ast.LabelFilterStage, each.range.unwrap.filters)
