"""Parse LogQL. `parse` is the entry point; errors are QueryInvalid with Loki's exact
messages.

Recursive descent over one token of look-ahead: linear in the text, bounded in
depth (`cursor.DEPTH_MAX`) and size (QUERY_BYTES_MAX, TOKENS_MAX).
"""

from functools import lru_cache

from loki_py.errors import QueryInvalid
from loki_py.logql.ast import Expr, LogQuery
from loki_py.logql.checks import SELECTOR_TOO_WIDE, check_stages, is_selective
from loki_py.logql.cursor import Cursor
from loki_py.logql.empty_filters import as_in_loki
from loki_py.logql.lexer import has_tokens
from loki_py.logql.parser_metric import MetricParser
from loki_py.model.matchers import Matcher

QUERY_BYTES_MAX = 131_072
"""The exclusive upper limit on the size of a query's text."""

PARSED_CACHED_MAX = 500
PARSED_CHARS_MAX = 1_000
"""The maximum length of a query whose tree is cached; dashboards repeat queries."""

TOKENS_MAX = 4_000
"""The maximum tokens per query; parsing more would delay all other requests."""


def parse(text: str) -> Expr:
    """Return the query to run; validate the patterns and templates of its stages."""
    return _cached(text) if len(text) <= PARSED_CHARS_MAX else _checked(text)


def parse_export(text: str) -> Expr:
    """Like `parse`, but a log query may select every stream, as `{}` does."""
    return _checked(text, allows_any=True)


def _checked(text: str, *, allows_any: bool = False) -> Expr:
    expr = _parse(text, allows_any_selector=allows_any)
    check_stages(expr)
    return as_in_loki(expr)


_cached = lru_cache(PARSED_CACHED_MAX)(_checked)


def parse_syntax(text: str) -> Expr:
    """Return the query without validating its stages' templates and patterns.

    Use this to format a query, and `parse` to run it.
    """
    return _parse(text, allows_any_selector=False)


def parse_log_query(text: str, *, allows_any: bool = False) -> LogQuery:
    """Return a log query as written; with `allows_any` it may select every stream."""
    expr = _parse(text, allows_any_selector=allows_any)
    check_stages(expr)
    if not isinstance(expr, LogQuery):
        raise QueryInvalid("only log selector is supported")
    return expr


def parse_selector(text: str, *, allows_any: bool = False) -> tuple[Matcher, ...]:
    """Return the matchers of a bare selector; see `parse_log_query`."""
    expr = _parse(text, allows_any_selector=allows_any)
    if not isinstance(expr, LogQuery) or expr.stages:
        raise QueryInvalid("only label matchers is supported")
    return expr.matchers


def _parse(text: str, *, allows_any_selector: bool) -> Expr:
    try:
        size = len(text.encode())
    except UnicodeEncodeError:
        raise QueryInvalid("parse error : invalid UTF-8 encoding") from None
    if size >= QUERY_BYTES_MAX:
        raise QueryInvalid(
            f"parse error : input size too long ({size} > {QUERY_BYTES_MAX})"
        )
    if size > TOKENS_MAX and has_tokens(text, TOKENS_MAX + 1):
        raise QueryInvalid(f"parse error : query has more than {TOKENS_MAX} tokens")
    parser = MetricParser(Cursor(text))
    expr = parser.parse()
    if isinstance(expr, LogQuery):
        if not allows_any_selector and not is_selective(expr.matchers):
            raise QueryInvalid(f"parse error : {SELECTOR_TOO_WIDE}")
    elif parser.faults:
        raise QueryInvalid(f"parse error : {parser.faults[0]}")
    return expr
