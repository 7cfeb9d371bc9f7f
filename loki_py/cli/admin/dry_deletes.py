"""Count the lines that a delete request would remove, by queries."""

import json
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

import typer

from loki_py.base.time_units import NS_PER_MS
from loki_py.cli.connection import Connection
from loki_py.client.connection import Connections
from loki_py.client.paging import Page, fetch_page, pages
from loki_py.deletion.requests import deleting_query
from loki_py.errors import QueryInvalid, ValidationFailed
from loki_py.logql import ast
from loki_py.logql.parser import parse_log_query, parse_selector
from loki_py.logql.printer import print_expr

PAGE_ENTRIES = 1_000


def count_of(connection: Connection, text: str, first_ns: int, last_ns: int) -> int:
    """Count in a range that includes both its ends; refuse what a request may not."""
    try:
        query = deleting_query(text)
    except ValidationFailed as error:
        raise typer.BadParameter(str(error)) from None
    if last_ns > time.time_ns():
        raise typer.BadParameter("deletes in the future are not allowed")
    if "|" in connection.org_id:
        raise typer.BadParameter("a delete request is for one tenant")
    client = connection.client()
    client = Connections(replace(client.server, allow_partial_response=False))
    parts = _parts_of(client, query, first_ns, last_ns)
    return sum(_count(client, print_expr(each), first_ns, last_ns) for each in parts)


def _parts_of(
    client: Connections, query: ast.LogQuery, first_ns: int, last_ns: int
) -> Iterator[ast.LogQuery]:
    """Yield valid queries that together find each of the lines once.

    Only a delete request may select `{}`. With the labels a and b, that is divided
    into `{a=~".+"}` and `{a="", b=~".+"}`.
    """
    try:
        yield parse_log_query(print_expr(query))
    except QueryInvalid:
        times = [("start", str(first_ns)), ("end", str(last_ns))]
        names = json.loads(client.get("/loki/api/v1/labels", times)).get("data", [])
        matchers = query.matchers
        for name in names:
            has, lacks = parse_selector(f'{{{name}=~"(?s).+", {name}=""}}')
            yield replace(query, matchers=(*matchers, has))
            matchers = *matchers, lacks


def _count(client: Connections, query: str, first_ns: int, last_ns: int) -> int:
    # The range of a metric query has whole milliseconds, and leaves out its start.
    range_ms = (last_ns - first_ns) // NS_PER_MS
    before = Page(first_ns, last_ns - range_ms * NS_PER_MS + 1, PAGE_ENTRIES, True)
    first = pages(partial(fetch_page, client, query), before, entries_max=None)
    # Lines that a parser rejects are deleted too.
    lines = f"{query} | drop __error__, __error_details__ [{range_ms}ms]"
    params = [("query", f"sum(count_over_time({lines}))"), ("time", str(last_ns))]
    found = json.loads(client.get("/loki/api/v1/query", params))["data"]["result"]
    counts = [int(each["value"][1]) for each in found]
    return sum(counts) + sum(len(each.lines) for each in first)
