"""The commands `query` and `tail`."""

import sys
from dataclasses import dataclass, replace
from typing import Annotated, cast, get_args

import typer

from loki_py.cli.connection import Connection
from loki_py.cli.options import (
    Coloured,
    From,
    Quiet,
    Since,
    Stats,
    TimeOptions,
    Timezone,
    argument,
    has_colours,
    option,
    zone_of,
)
from loki_py.cli.query.context_lines import ContextOptions, print_with_context
from loki_py.cli.query.explain import explain
from loki_py.cli.query.parts import PartOptions, Parts
from loki_py.cli.query.printing import EntryStyle, Mode
from loki_py.cli.query.runner import QueryRunner, RangeQuery
from loki_py.client.connection import Connections

OUTPUTS = get_args(Mode)
DELAY_S_MAX = 5
LIMIT_MAX = 5_000
ALL = sys.maxsize

LogQuery = Annotated[str, argument("A log query.", "QUERY")]
Output = Annotated[str, option("default, raw or jsonl.", "--output", "-o")]
_EXPLAIN_HELP = "Run the query and print its plan instead of its result."
_CONTEXT_ALONE = (
    "-A, -B and -C cannot be used with --tail, --stdin, --explain, --stats, --interval"
    " or parts"
)
_DELAY_HELP = "Seconds that the server delays entries so that it can sort them."


@dataclass(frozen=True, slots=True)
class DisplayOptions:
    """The options that control how entries are displayed."""

    output: Output = "default"
    no_labels: Annotated[bool, option("Time and line only.", "--no-labels")] = False
    include_label: Annotated[
        list[str] | None, option("Show only this label; repeatable.")
    ] = None
    exclude_label: Annotated[
        list[str] | None, option("Do not show this label; repeatable.")
    ] = None
    labels_length: Annotated[int, option("Minimum width of the labels.", min=0)] = 0
    coloured: Coloured = False

    def look(self, timezone: str) -> EntryStyle:
        check_output(self.output)
        return EntryStyle(
            mode=cast("Mode", self.output),
            zone=zone_of(timezone),
            has_colours=self.coloured or has_colours(),
            has_labels=not self.no_labels,
            label_width_min=self.labels_length,
            labels_shown=self.include_label or (),
            labels_hidden=self.exclude_label or (),
            is_inert=sys.stdout.isatty(),
        )


@dataclass(frozen=True, slots=True)
class FollowOptions:
    """The options for tailing a query."""

    delay_for: Annotated[int, option(_DELAY_HELP, min=0, max=DELAY_S_MAX)] = 0
    live: Annotated[bool, option("Full-screen view, coloured by level.", "--live")] = (
        False
    )

    def follow(
        self, client: Connections, request: RangeQuery, look: EntryStyle, *, quiet: bool
    ) -> None:
        """Show new entries until interrupted."""
        from loki_py.cli.query.follow import Printer, follow  # noqa: PLC0415  # slow

        request = replace(request, limit=request.limit or LIMIT_MAX)
        if not self.live:
            follow(client, request, self.delay_for, Printer(look, quiet=quiet))
            return
        if not sys.stdout.isatty():
            raise typer.BadParameter("--live needs a terminal")
        from loki_py.cli.query.live import LiveScreen  # noqa: PLC0415  # slow

        with LiveScreen(request.query, look) as screen:
            follow(client, request, self.delay_for, screen)


def query(
    logql: Annotated[str, argument("A LogQL query.", "QUERY")],
    *,
    span: TimeOptions,
    limit: Annotated[int, option("Maximum number of entries; 0 for all.", min=0)] = 30,
    batch: Annotated[int, option("Entries per request.", min=1)] = 1000,
    forward: Annotated[bool, option("Oldest first.", "--forward")] = False,
    step: Annotated[str, option("Time between samples, such as 1m.")] = "",
    interval: Annotated[str, option("Minimum time between entries.")] = "",
    around: ContextOptions,
    shown: DisplayOptions,
    common: Annotated[
        bool, option("Also show the common labels.", "--include-common-labels")
    ] = False,
    follow: Annotated[
        bool, option("Follow new entries.", "--tail", "-t", "--follow", "-f")
    ] = False,
    following: FollowOptions,
    parts: PartOptions,
    quiet: Quiet = False,
    stats: Stats = False,
    explains: Annotated[bool, option(_EXPLAIN_HELP, "--explain")] = False,
    connection: Connection,
) -> None:
    """Run a LogQL query over a time range."""
    spec = RangeQuery(logql, *span.bounds(), limit, batch, forward, step, interval)
    look = replace(shown.look(span.timezone), has_common_labels=common)
    parts.check(allows_partial=connection.allow_partial)
    if any(around.counts):
        others = explains, follow, connection.stdin, parts.workers > 1, parts.prefix
        if any((*others, interval, stats)):
            raise typer.BadParameter(_CONTEXT_ALONE)
        print_with_context(connection.client(), spec, around, look, quiet=quiet)
        return
    if explains:
        if follow or connection.stdin:
            raise typer.BadParameter("--explain cannot be used with --tail or --stdin")
        explain(QueryRunner(connection.client(), look, quiet), spec)
        return
    if follow:
        following.follow(connection.client(), spec, look, quiet=quiet)
        return
    runner = QueryRunner.of(connection, look, quiet=quiet, stats=stats)
    if parts.workers == 1 and not parts.prefix:
        runner.query(replace(spec, limit=0, batch=ALL) if connection.stdin else spec)
    elif connection.stdin:
        raise typer.BadParameter("--stdin cannot be divided into parts")
    else:
        Parts(runner, parts).query(spec)


def tail(
    logql: LogQuery,
    *,
    since: Since = "1h",
    start: From = "",
    timezone: Timezone = "Local",
    limit: Annotated[int, option("Older entries to show first.", min=1)] = 30,
    following: FollowOptions,
    shown: DisplayOptions,
    quiet: Quiet = False,
    connection: Connection,
) -> None:
    """Follow the new entries of a log query; the same as `query --tail`."""
    look, span = shown.look(timezone), TimeOptions(since, start, timezone)
    request = RangeQuery(logql, *span.bounds(), limit, 1, forward=True)
    following.follow(connection.client(), request, look, quiet=quiet)


def check_output(output: str) -> None:
    if output not in OUTPUTS:
        raise typer.BadParameter(
            f"--output {output!r} is not one of {', '.join(OUTPUTS)}"
        )
