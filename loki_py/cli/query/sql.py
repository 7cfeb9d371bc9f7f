"""`loki-py sql`: run SQL on the lines of a server, a bucket or a directory."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from loki_py.base.system.resources import usable_cores
from loki_py.cli.admin.index_commands import (
    Assignments,
    BucketUrl,
    ConfigFile,
    ExpandEnv,
    settings_of,
)
from loki_py.cli.connection import Connection
from loki_py.cli.options import (
    From,
    Quiet,
    TimeOptions,
    Timezone,
    argument,
    option,
    timestamp_of,
    usage_errors,
    zone_of,
)
from loki_py.cli.query.sql_output import Format, Progress, replacing, write_result
from loki_py.cli.terminal import read_text, say
from loki_py.config.units import parse_duration_ns

if TYPE_CHECKING:
    from loki_py.client.export import ExportQuery, Warn
    from loki_py.client.sql.fetching import Source

_STATEMENT = (
    "DuckDB's SQL on the tables `logs` and `logql('QUERY')`; - for standard input."
)


@dataclass(frozen=True, slots=True)
class RangeOptions:
    """The range of all tables; without an option, it has every stored line."""

    since: Annotated[str, option("How far back, such as 1h30m. Default: all.")] = ""
    start: From = ""
    end: Annotated[
        str, option("End, exclusive. Default: now, if there is a start.", "--to")
    ] = ""
    timezone: Timezone = "UTC"
    step: Annotated[
        str, option("Time between samples. Default: the query's range.")
    ] = ""

    def asked(self) -> ExportQuery:
        from loki_py.client.export import ExportQuery  # noqa: PLC0415  # quick start

        with usage_errors("--step: {}; write 30s, 5m or 1h"):
            asked = ExportQuery("", step_ns=parse_duration_ns(self.step or "0s"))
        zone = zone_of(self.timezone)
        if self.since or self.start:
            times = TimeOptions(self.since, self.start, self.timezone, self.end)
            start_ns, end_ns = times.bounds()
            return replace(asked, start_ns=start_ns, end_ns=end_ns)
        if self.end:
            return replace(asked, end_ns=timestamp_of(self.end, "--to", zone))
        return asked


@dataclass(frozen=True, slots=True)
class StoreOptions:
    """With one of these, the flushed lines are read without a server."""

    config: ConfigFile = None
    data_dir: Annotated[str, option("Read this directory instead of a server.")] = ""
    bucket: BucketUrl = ""
    assignments: Assignments = None
    expand_env: ExpandEnv = False


def sql(
    statement: Annotated[str, argument(_STATEMENT, "SQL")],
    *,
    span: RangeOptions,
    output: Annotated[Format, option("Output format.", "--output", "-o")] = "table",
    file: Annotated[Path | None, option("Write the result to this file.")] = None,
    quiet: Quiet = False,
    store: StoreOptions,
    connection: Connection,
) -> None:
    """Run SQL on all lines, or on the results of LogQL queries."""
    if output == "table" and file:
        raise typer.BadParameter("--file needs -o csv, -o jsonl or -o parquet")
    if output == "parquet" and not file:
        raise typer.BadParameter("-o parquet needs --file")
    from loki_py.client.sql.database import Options, database_of  # noqa: PLC0415

    text = read_text(None) if statement == "-" else statement
    progress = Progress(is_shown=not quiet)
    options = Options(
        span.asked(),
        progress.warn,
        timezone="" if zone_of(span.timezone) is None else span.timezone,
        threads_count=usable_cores(),
        on_rows=progress.add_rows,
    )
    with (
        _source_of(store, connection, progress.warn) as source,
        database_of(source, options) as database,
        progress.ticking(),
    ):
        if (result := database.run(text)) is not None:
            with replacing(file) as path:
                write = partial(write_result, database.connection, result, output)
                database.computed(partial(write, path, progress.end))


@contextmanager
def _source_of(
    store: StoreOptions, connection: Connection, warn: Warn
) -> Iterator[Source]:
    if not (store.config or store.data_dir or store.bucket or store.assignments):
        from loki_py.client.export import exported  # noqa: PLC0415  # quick start

        yield partial(exported, connection.client(), warn=warn)
        return
    from loki_py.app.store_exports import exports_of  # noqa: PLC0415  # quick start

    settings = settings_of(
        store.config,
        store.data_dir,
        store.assignments,
        store.bucket,
        expand_env=store.expand_env,
    )
    with exports_of(settings, connection.org_id) as exports:
        if exports.has_unflushed:
            warn("recent lines are missing; POST /flush adds them, or ask the server")
        elif exports.has_unflushed is None:
            say("note: lines that ingesters have not flushed are missing")
        yield partial(exports.exported, warn=warn)
