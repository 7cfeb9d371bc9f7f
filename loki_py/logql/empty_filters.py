"""Give filters with empty parts the meaning that they have in Loki. Pure.

A dashboard sends them when a variable is empty:

    | route=~""          keeps every line
    |= "error" or ""     is  |= "error"
    !~ "health|"         is  !~ "health"
"""

from dataclasses import replace

from loki_py.logql import ast
from loki_py.logql.empty_alternatives import without_empty_alternatives
from loki_py.model.matchers import Matcher, MatchType

_REGEXP_FILTERS = {ast.LineFilterOp.REGEXP, ast.LineFilterOp.NOT_REGEXP}
_REGEXP_MATCHERS = {MatchType.REGEXP, MatchType.NOT_REGEXP}
_UNIONS = {ast.LineFilterOp.CONTAINS, ast.LineFilterOp.REGEXP}


def as_in_loki(expr: ast.Expr) -> ast.Expr:
    """Return a query whose filters say literally what Loki takes them for."""
    if isinstance(expr, ast.LogQuery):
        return _of_query(expr)
    return ast.rewritten(expr, _of_range)


def _of_range(node: ast.MetricExpr) -> ast.MetricExpr:
    if not isinstance(node, ast.RangeAggregation):
        return node
    if unwrap := node.range.unwrap:
        unwrap = replace(unwrap, filters=tuple(map(_of_labels, unwrap.filters)))
    query = _of_query(node.range.query)
    return replace(node, range=replace(node.range, query=query, unwrap=unwrap))


def _of_query(query: ast.LogQuery) -> ast.LogQuery:
    return replace(query, stages=tuple(map(_of_stage, query.stages)))


def _of_stage(stage: ast.Stage) -> ast.Stage:
    if isinstance(stage, ast.LabelFilterStage):
        return replace(stage, filter=_of_labels(stage.filter))
    if not isinstance(stage, ast.LineFilter):
        return stage
    terms = stage.terms
    if stage.op in _REGEXP_FILTERS:
        terms = tuple(ast.LineTerm(without_empty_alternatives(t.value)) for t in terms)
    if stage.op in _UNIONS:
        terms = tuple(term for term in terms if term.value) or terms
    return replace(stage, terms=terms)


def _of_labels(node: ast.LabelFilter) -> ast.LabelFilter:
    match node:
        case ast.AndFilter(left, right) | ast.OrFilter(left, right):
            return replace(node, left=_of_labels(left), right=_of_labels(right))
        case ast.StringFilter(Matcher(name, kind, value)) if kind in _REGEXP_MATCHERS:
            value = without_empty_alternatives(value) or ".*"
            return ast.StringFilter(Matcher(name, kind, value))
    return node
