"""The table of client commands, and the commands that need no module of their own.

Modules are imported by the commands that need them, so that each command starts
quickly.
"""

import json
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Any
from urllib.parse import quote

import msgspec
import typer

from loki_py.base.encoding.sizes import decimal_size_text
from loki_py.cli.admin.backup_command import backup
from loki_py.cli.admin.index_commands import verify
from loki_py.cli.admin.status_commands import (
    accept_loss,
    ingesters,
    refusals,
    release_streams,
    status,
)
from loki_py.cli.admin.usage_commands import queries, tenants
from loki_py.cli.connection import Connection
from loki_py.cli.ingest.push import push
from loki_py.cli.mcp.command import mcp
from loki_py.cli.options import (
    Coloured,
    Quiet,
    Stats,
    TimeOptions,
    Timezone,
    argument,
    has_colours,
    option,
    timestamp_of,
    zone_of,
)
from loki_py.cli.query.commands import LogQuery, Output, check_output, query, tail
from loki_py.cli.query.insight_commands import changes, patterns, top_values
from loki_py.cli.query.printing import EntryStyle, print_labels
from loki_py.cli.query.runner import QueryRunner, print_lines
from loki_py.cli.query.sql import sql
from loki_py.cli.terminal import read_text, say, shown, shown_json
from loki_py.client.connection import API, QUERY, Params, path_of

Selector = Annotated[str, argument("A stream selector.", "QUERY")]
Step = Annotated[str, option("Length of an interval, such as 1m.")]


@dataclass(frozen=True, slots=True)
class VolumeOptions:
    """The options of `volume` and `volume_range`."""

    limit: Annotated[int, option("Largest number of series.", min=1)] = 30
    target_labels: Annotated[
        list[str] | None,
        option("Sum by these labels, not the query's.", "--targetLabels"),
    ] = None
    by_label: Annotated[bool, option("Sum by label name.", "--aggregateByLabels")] = (
        False
    )
    quiet: Quiet = False
    stats: Stats = False

    def show(self, connection: Connection, route: str, params: Params) -> None:
        params = [*params, ("limit", str(self.limit))]
        if self.target_labels:
            params.append(("targetLabels", ",".join(self.target_labels)))
        if self.by_label:
            params.append(("aggregateBy", "labels"))
        runner = QueryRunner(connection.client(), _style(), self.quiet, self.stats)
        runner.samples(f"{API}/index/{route}", params)


def _style(*, coloured: bool = False) -> EntryStyle:
    return EntryStyle(has_colours=coloured or has_colours())


def _get(connection: Connection, route: str, params: Params, *, quiet: bool) -> Any:
    runner = QueryRunner(connection.client(), _style(), quiet)
    response = msgspec.json.decode(runner.get(f"{API}/{route}", params))
    for warning in response.get("warnings", ()):
        say(f"warning: {warning}")
    return response


def flush(*, connection: Connection) -> None:
    """Have all ingesters write their lines to the object store now."""
    done = json.loads(connection.client().post("/flush/all", b"", {}))
    print(shown(f"Flushed: {', '.join(done['data']['flushed'])}."))


def compact(
    *,
    closed: Annotated[
        bool, option("Also merge days that are not over yet.", "--closed")
    ] = False,
    upgrade: Annotated[
        bool,
        option("Also rewrite packs of earlier releases, with shapes.", "--upgrade"),
    ] = False,
    dry_run: Annotated[
        bool, option("Only list what would be removed, and why.", "--dry-run")
    ] = False,
    confirm: Annotated[
        bool,
        option(
            "Confirm the clock and all tenants' retention, so that deletion resumes.",
            "--confirm",
        ),
    ] = False,
    connection: Connection,
) -> None:
    """Merge the packs of all tenants now; print a report, one JSON object per line."""
    if dry_run and confirm:
        raise typer.BadParameter("--confirm cannot be combined with --dry-run")
    client = connection.client()
    if confirm:
        before = json.loads(
            client.get("/compactor", headers={"Accept": "application/json"})
        )
        client.post("/compactor/confirm", b"", {})
        for held in before.get("held", ()):
            say(f"confirmed: {held['reason'].rpartition(';')[0]}")
    switches = {"closed": closed, "upgrade": upgrade, "cluster": True}
    params = [(name, "true") for name, is_on in switches.items() if is_on]
    # A dry run has its own route, because an older server would ignore a dry-run
    # parameter and really delete objects.
    path = "/compactor/plan" if dry_run else "/compactor/run"
    done = json.loads(client.post(path_of(path, params), b"", {}))
    rows = [*done.get("objects", ()), *done["days"], *done["set_aside"]]
    for row in rows:
        print(shown_json(json.dumps(row, ensure_ascii=False)))
    if not rows:
        print(f"nothing to {'remove' if dry_run else 'merge'}", file=sys.stderr)
    for held in done.get("held", ()):
        say(f"deletion is held: {held['reason']}")
    problems = [
        *done.get("warnings", ()),
        *(e["message"] for e in done.get("losses", ())),
    ]
    for problem in problems:
        say(problem)
    if problems or done["set_aside"] or any(day["problem"] for day in done["days"]):
        raise typer.Exit(1)


def instant_query(
    logql: Annotated[str, argument("A metric query.", "QUERY")],
    *,
    limit: Annotated[
        int, option("For logcli compatibility; does not limit samples.", min=1)
    ] = 30,
    now: Annotated[str, option("RFC 3339 or unix time.")] = "",
    timezone: Timezone = "Local",
    coloured: Coloured = False,
    quiet: Quiet = False,
    stats: Stats = False,
    connection: Connection,
) -> None:
    """Evaluate a LogQL metric query at one time."""
    params = [("limit", str(limit)), ("query", logql)]
    if now:
        params.append(("time", str(timestamp_of(now, "--now", zone_of(timezone)))))
    style = _style(coloured=coloured)
    QueryRunner.of(connection, style, quiet=quiet, stats=stats).samples(QUERY, params)


def labels(
    name: Annotated[str | None, argument("List this label's values.")] = None,
    *,
    span: TimeOptions,
    quiet: Quiet = False,
    connection: Connection,
) -> None:
    """List label names, or the values of one label."""
    route = f"label/{quote(name, safe='')}/values" if name else "labels"
    found = _get(connection, route, span.params(), quiet=quiet)
    print_lines(map(shown, found.get("data", ())))


def series(
    matchers: Annotated[
        list[str] | None, argument("Selectors. Default: all streams.", "MATCHER…")
    ] = None,
    *,
    span: TimeOptions,
    analyze: Annotated[
        bool, option("Count each label's values instead.", "--analyze-labels")
    ] = False,
    quiet: Quiet = False,
    connection: Connection,
) -> None:
    """List the label sets of streams."""
    params = span.params() + [("match[]", matcher) for matcher in matchers or ()]
    found = _get(connection, "series", params, quiet=quiet).get("data", ())
    if analyze:
        print_lines(map(shown, _analysis_of(found)))
    else:
        print_lines(sorted(print_labels(tuple(sorted(s.items()))) for s in found))


def _analysis_of(found: Sequence[dict[str, str]]) -> list[str]:
    """Return a table with each label's number of distinct values and of streams."""
    values: dict[str, list[str]] = {}
    for labels in found:
        for name, value in labels.items():
            values.setdefault(name, []).append(value)
    ranked = sorted(values.items(), key=lambda item: -len(set(item[1])))
    width = max([len("Label Name"), *map(len, values)]) + 2
    lines = [
        f"Total Streams:  {len(found)}",
        f"Unique Labels:  {len(values)}",
        "",
        f"{'Label Name'.ljust(width)}Unique Values  Found In Streams",
    ]
    return lines + [
        f"{name.ljust(width)}{len(set(seen)):<15}{len(seen)}" for name, seen in ranked
    ]


def stats(
    query: Selector, *, span: TimeOptions, quiet: Quiet = False, connection: Connection
) -> None:
    """Print how many streams, chunks, entries and bytes a selector matches."""
    found = _get(connection, "index/stats", span.params(query), quiet=quiet)
    print("{")
    for name in ("bytes", "chunks", "streams", "entries"):
        count = int(found.get(name) or 0)
        text = decimal_size_text(count) if name == "bytes" else count
        print(f"  {_style().blue(name)}: {text}")
    print("}")


def volume(
    query: Selector,
    *,
    span: TimeOptions,
    volumes: VolumeOptions,
    connection: Connection,
) -> None:
    """Print the bytes of streams, summed by labels."""
    volumes.show(connection, "volume", span.params(query))


def volume_range(
    query: Selector,
    *,
    span: TimeOptions,
    step: Step = "1h",
    volumes: VolumeOptions,
    connection: Connection,
) -> None:
    """Print the bytes of streams, summed by labels and interval."""
    volumes.show(connection, "volume_range", [*span.params(query), ("step", step)])


def detected_fields(
    logql: LogQuery,
    field: Annotated[str, argument("List this field's values.")] = "",
    *,
    span: TimeOptions,
    limit: Annotated[
        int,
        option(
            "Maximum number of fields or values.", "--field-limit", "--limit", min=1
        ),
    ] = 100,
    line_limit: Annotated[int, option("Lines searched for fields.", min=1)] = 1000,
    step: Step = "",
    output: Output = "default",
    quiet: Quiet = False,
    connection: Connection,
) -> None:
    """List the fields in the newest lines of a query, or the values of one field."""
    check_output(output)
    params = span.params(logql)
    params += [("limit", str(limit)), ("line_limit", str(line_limit))]
    if step:
        params.append(("step", step))
    route = f"field/{quote(field, safe='')}/values" if field else "fields"
    response = _get(connection, f"detected_{route}", params, quiet=quiet)
    found = response.get("values" if field else "fields") or ()
    if field:
        print_lines(map(shown, found))
    elif output == "jsonl":
        print_lines(shown_json(msgspec.json.encode(each).decode()) for each in found)
    else:
        keys, bold = ("label", "type", "cardinality"), _style().bold
        cells = ([f"{k}: {bold(shown(str(each[k])))}" for k in keys] for each in found)
        print_lines(sorted(map("\t\t".join, cells)))


def fmt(
    logql: Annotated[
        str, argument("Standard input if not given, or if -.", "QUERY")
    ] = "-",
) -> None:
    """Format a LogQL query."""
    from loki_py.logql import parser, printer  # noqa: PLC0415  # slow to import

    text = read_text(None) if logql == "-" else logql
    print(printer.pretty(parser.parse_syntax(text.strip())))


COMMANDS: Mapping[str, Callable[..., None]] = {
    "query": query,
    "tail": tail,
    "instant-query": instant_query,
    "labels": labels,
    "series": series,
    "push": push,
    "stats": stats,
    "volume": volume,
    "volume_range": volume_range,
    "detected-fields": detected_fields,
    "changes": changes,
    "patterns": patterns,
    "top-values": top_values,
    "status": status,
    "accept-loss": accept_loss,
    "ingesters": ingesters,
    "refusals": refusals,
    "release-streams": release_streams,
    "queries": queries,
    "tenants": tenants,
    "flush": flush,
    "compact": compact,
    "verify": verify,
    "backup": backup,
    "sql": sql,
    "mcp": mcp,
    "fmt": fmt,
}
