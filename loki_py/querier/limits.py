"""Check queries against the limits of their tenant, with Loki's messages.

A check that fails raises QueryLimitExceeded or another RequestRejected.
Pure: the caller supplies the clock and the limits.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from loki_py.base.encoding.sizes import size_text
from loki_py.config.limits import Limits
from loki_py.errors import LimitExceeded, RequestRejected
from loki_py.logql import ast
from loki_py.logql.exec.range_plan import all_ranges_of
from loki_py.logql.literals import print_go_duration, print_prometheus_duration
from loki_py.model.matchers import Matcher
from loki_py.querier.blocking import is_blocked

BLOCKED = "query blocked by policy"


class QueryBlocked(RequestRejected):
    """The query is one of `blocked_queries`."""


class QueryLimitExceeded(RequestRejected):
    """A query needs more than the tenant's limits allow; 400 as in Loki."""


@dataclass(frozen=True, slots=True)
class AllowedRange:
    """The time range that a query may read, [start_ns, end_ns]."""

    start_ns: int
    end_ns: int


def check_query(
    limits: Limits,
    text: str,
    expr: ast.Expr,
    *,
    tags: Mapping[str, str],
    is_rule: bool = False,
) -> None:
    """Check the matchers, the ranges and `blocked_queries`.

    Args:
        is_rule: exempts it from the required labels, as in Loki.
    """
    if not limits.query_parallelism_max or not limits.tsdb_query_parallelism_max:
        raise LimitExceeded("querying is disabled, please contact your Loki operator")
    if blocks(limits, text, expr, tags):
        raise QueryBlocked(BLOCKED)
    ranges = [each.range for each in all_ranges_of(expr)]
    groups = [expr.matchers] if isinstance(expr, ast.LogQuery) else []
    groups += [each.query.matchers for each in ranges]
    count = max(map(len, groups), default=0)
    maximum = limits.query_matchers_max
    if maximum and count > maximum:
        raise QueryLimitExceeded(
            "max streams matchers per query exceeded, matchers-count > limit"
            f" ({count} > {maximum})"
        )
    for matchers in () if is_rule else groups:
        _check_labels(limits, matchers)
    maximum_ns = limits.query_range_ns_max
    for each in ranges:
        if maximum_ns and each.range_ns > maximum_ns:
            requested, limit = map(
                print_prometheus_duration, (each.range_ns, maximum_ns)
            )
            raise QueryLimitExceeded(
                f"[interval] value exceeds limit: [{requested}] > [{limit}]"
            )


def blocks(limits: Limits, text: str, expr: ast.Expr, tags: Mapping[str, str]) -> bool:
    return any(is_blocked(p.blocked_queries, text, expr, tags) for p in limits.parts)


def _check_labels(limits: Limits, matchers: Sequence[Matcher]) -> None:
    """Check that a selector has the matchers that the tenant's limits require."""
    present = [matcher.name for matcher in matchers]
    missing = [name for name in limits.required_labels if name not in present]
    if missing:
        raise QueryLimitExceeded(
            f"stream selector is missing required matchers [{', '.join(missing)}],"
            f" labels present in the query were [{', '.join(present)}]"
        )
    minimum = limits.label_matchers_min
    if len(present) < minimum:
        raise QueryLimitExceeded(
            "stream selector has less label matchers than required: (present:"
            f" [{', '.join(present)}], number_present: {len(present)},"
            f" required_number_label_matchers: {minimum})"
        )


def check_entries(limits: Limits, limit: int) -> None:
    """Check the `limit` of a log query."""
    maximum = limits.query_entries_max
    if maximum and limit > maximum:
        raise QueryLimitExceeded(
            "max entries limit per query exceeded, limit >"
            f" max_entries_limit_per_query ({limit} > {maximum})"
        )


def clamped_span(
    limits: Limits, *, start_ns: int, end_ns: int, now_ns: int
) -> AllowedRange | None:
    """Return the time range that may be queried, None if all of it is too old."""
    oldest_ns = oldest_ns_of(limits, now_ns=now_ns)
    if oldest_ns is None:
        return AllowedRange(start_ns, end_ns)
    if end_ns < oldest_ns:
        return None
    return AllowedRange(max(start_ns, oldest_ns), end_ns)


def oldest_ns_of(limits: Limits, *, now_ns: int) -> int | None:
    """Return the oldest timestamp that queries may see; None if they see all."""
    lookback_ns = limits.query_lookback_ns_max
    return now_ns - lookback_ns if lookback_ns else None


def check_windows(limits: Limits, expr: ast.Expr) -> None:
    """Check the visible length of each `[range]` of a range query."""
    for each in all_ranges_of(expr):
        length_ns = each.range.range_ns
        check_length(limits, min(length_ns, limits.query_lookback_ns_max or length_ns))


def check_length(limits: Limits, length_ns: int) -> None:
    """Check the time between a query's start and end, or one `[range]` of it."""
    maximum_ns = limits.query_length_ns_max
    if maximum_ns and length_ns > maximum_ns:
        raise QueryLimitExceeded(
            "the query time range exceeds the limit (query length:"
            f" {print_go_duration(length_ns)},"
            f" limit: {print_prometheus_duration(maximum_ns)})"
        )


def metadata_span(
    limits: Limits, *, start_ns: int, end_ns: int, now_ns: int
) -> AllowedRange:
    """Return the time range that a request for labels may read.

    The range is empty (end before start) if all of it is too old. Checks its length.
    """
    lookback_ns = limits.query_lookback_ns_max
    if end_ns < start_ns:
        # Loki has no separate message for this case.
        raise QueryLimitExceeded(
            "this data is no longer available, it is past now - max_query_lookback"
            f" ({print_prometheus_duration(lookback_ns)})"
        )
    span = clamped_span(limits, start_ns=start_ns, end_ns=end_ns, now_ns=now_ns)
    if span is None:
        return AllowedRange(end_ns, end_ns - 1)
    check_length(limits, span.end_ns - span.start_ns)
    return span


def check_bytes(limits: Limits, size_bytes: int) -> None:
    """Check the bytes of lines that a query reads, or would read."""
    maximum = limits.query_bytes_read_max
    if maximum and size_bytes > maximum:
        raise QueryLimitExceeded(
            f"the query would read too many bytes (query: {size_text(size_bytes)},"
            f" limit: {size_text(maximum)}); consider adding more specific stream"
            " selectors or reduce the time range of the query"
        )
    maximum = limits.querier_bytes_read_max
    if maximum and size_bytes > maximum:
        raise QueryLimitExceeded(
            "query too large to execute on a single querier: (query:"
            f" {size_text(size_bytes)}, limit: {size_text(maximum)}); consider adding"
            " more specific stream selectors, reduce the time range of the query, or"
            " adjust parallelization settings"
        )


def check_chunks(limits: Limits, count: int) -> None:
    """Check how many chunks a query would read."""
    maximum = limits.query_chunks_max
    if maximum and count > maximum:
        raise QueryLimitExceeded(
            f"the query hit the max number of chunks limit (limit: {maximum} chunks,"
            f" matched: {count})"
        )
