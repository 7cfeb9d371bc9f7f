"""Print the physical plan that a server reports for a query."""

import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from loki_py.cli.query.runner import QueryRunner, RangeQuery, print_lines
from loki_py.cli.terminal import shown
from loki_py.client.connection import QUERY_RANGE, RequestFailed
from loki_py.client.paging import Page

_COUNTS = "rowsIn", "rowsOut", "requests", "bytes"
_ROW = "  {:<12} {:>12} {:>12} {:>9} {:>14} {:>9}"


def explain(runner: QueryRunner, query: RangeQuery) -> None:
    """Run the query's first request, and print its plan instead of its result.

    Raises: RequestFailed.
    """
    limit = min(query.limit or query.batch, query.batch)
    page = Page(query.start_ns, query.end_ns, limit, query.forward)
    more = [("step", query.step), ("interval", query.interval), ("explain", "true")]
    params = page.params(query.query) + [pair for pair in more if pair[1]]
    body = runner.get(QUERY_RANGE, params)
    stats = msgspec.json.decode(runner.decoded(body).data.stats)
    if "plan" not in stats:
        raise RequestFailed("this server does not explain queries")
    lines = list(plan_lines(stats["plan"]))
    if summary := stats.get("summary"):
        read, matched = summary["totalLinesProcessed"], summary["totalPostFilterLines"]
        lines.append(f"result: {matched:,} rows matched, {read:,} were read")
    print_lines(shown(line, sys.stdout) for line in lines)


def plan_lines(leaves: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield, for each leaf, its scan, its steps, what was pruned, and its tasks."""
    if not leaves:
        yield "the query reads no entries"
    for leaf in leaves:
        yield f"scan {leaf['selector']}: {leaf['chunks']:,} chunks match"
        if ran := leaf.get("pipeline"):
            yield _ROW.format("step", "rows in", "rows out", "requests", "bytes", "ms")
            for step in ran:
                counts = (
                    step[key] for key in ("rowsIn", "rowsOut", "requests", "bytes")
                )
                cells = *map("{:,}".format, counts), f"{1e3 * step['seconds']:,.1f}"
                yield _ROW.format(step["step"], *cells)
            yield "  pruned:"
        for step in leaf["steps"]:
            pruned = f"{step['pruned']:>12,} {step['unit']}"
            yield f"    {step['step']:<10} {pruned} {step['reason']}"
        yield f"  tasks: {leaf['tasksCount']:,}"
        yield from (f"    {task}" for task in leaf["tasks"])
        if more := leaf["tasksCount"] - len(leaf["tasks"]):
            yield f"    and {more:,} more"
