"""Apply a tenant's `blocked_queries` to a query. Pure."""

from collections.abc import Mapping, Sequence

from loki_py.config.limits import BlockedQuery
from loki_py.logql import ast
from loki_py.logql.printer import print_expr

_FNV_OFFSET = 0x811C9DC5
_FNV_PRIME = 0x01000193
_MATCH_ALL_IF_EMPTY = (ast.LineFilterOp.CONTAINS, ast.LineFilterOp.REGEXP)


def is_blocked(
    rules: Sequence[BlockedQuery], text: str, expr: ast.Expr, tags: Mapping[str, str]
) -> bool:
    """Return whether a query is blocked.

    As in Loki, the first rule that matches the text decides, also if its types or tags
    let the query pass. The text counts as it was sent and in its printed form.
    """
    texts = {text, print_expr(expr)} if rules else ()
    rule = next((r for r in rules if any(_matches(r, each) for each in texts)), None)
    if rule is None or (rule.types and _type_of(expr) not in rule.types):
        return False
    given = {name.lower(): value.lower() for name, value in tags.items()}
    return all(given.get(n.lower()) == value.lower() for n, value in rule.all_tags)


def parse_tags(header: str) -> dict[str, str]:
    """Parse the header `X-Query-Tags: name=value,…`, ignoring malformed items."""
    pairs = (part.partition("=") for part in header.split(","))
    return {
        name.strip().lower(): value.strip()
        for name, equals, value in pairs
        if equals and name.strip()
    }


def hash_of(text: str) -> int:
    """Return the hash under which a query can be blocked, 32-bit FNV-1."""
    value = _FNV_OFFSET
    for byte in text.encode():
        value = (value * _FNV_PRIME) & 0xFFFFFFFF ^ byte
    return value


def _matches(rule: BlockedQuery, text: str) -> bool:
    if rule.hash:
        return rule.hash == hash_of(text)
    if not rule.regex:
        return not rule.pattern or rule.pattern.strip() == text.strip()
    return rule.compiled is not None and rule.compiled.search(text) is not None


def _type_of(expr: ast.Expr) -> str:
    if not isinstance(expr, ast.LogQuery):
        return "metric"
    return "filter" if any(map(_is_filter, expr.stages)) else "limited"


def _is_filter(stage: ast.Stage) -> bool:
    if isinstance(stage, ast.LineFilter):
        has_text = any(term.value for term in stage.terms)
        return has_text or stage.op not in _MATCH_ALL_IF_EMPTY
    return isinstance(stage, ast.LabelFilterStage)
