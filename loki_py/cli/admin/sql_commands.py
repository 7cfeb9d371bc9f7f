"""`loki-py sql`: query the stored logs of a tenant with DuckDB."""

import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from loki_py.base.time_units import NS_PER_S
from loki_py.cli.admin.index_commands import (
    Assignments,
    BucketUrl,
    ConfigFile,
    DataDir,
    settings_of,
)
from loki_py.cli.options import argument, option
from loki_py.cli.terminal import inert_row, say, shown

if TYPE_CHECKING:
    from duckdb import DuckDBPyConnection, DuckDBPyRelation

    from loki_py.lake.table import LakeTable

BATCH_ROWS = 65_536

TABLE_ROWS_MAX = 10_000
"""The maximum number of rows printed as a table; aligning them holds all in memory."""

_INERT_CELL = r"""
CASE WHEN regexp_matches({0}, '^[=+\-@\t\r]')
    AND NOT regexp_full_match({0}, '-\d+(\.\d+)?(e[+-]\d+)?')
THEN chr(39) || {0} ELSE {0} END AS {0}
"""
"""SQL that puts an apostrophe before what a spreadsheet would take for a formula."""

Format = Literal["table", "csv", "parquet"]


def sql(
    statement: Annotated[str, argument("DuckDB's SQL on the table `logs`.", "SQL")],
    *,
    org_id: Annotated[
        str, option("Tenant; optional if there is only one.", envvar="LOKI_ORG_ID")
    ] = "",
    output: Annotated[Format, option("Output format.", "--output", "-o")] = "table",
    file: Annotated[Path | None, option("Write CSV or Parquet to this file.")] = None,
    config: ConfigFile = None,
    data_dir: DataDir = "",
    bucket: BucketUrl = "",
    assignments: Assignments = None,
) -> None:
    """Run SQL on the flushed logs in a bucket or directory; no server is needed."""
    from loki_py.base.system.extras import require_extra  # noqa: PLC0415  # quick start

    if output == "table" and file:
        raise typer.BadParameter("--file needs -o csv or -o parquet")
    if output == "parquet" and not file:
        raise typer.BadParameter("-o parquet needs --file")
    require_extra("lake", "duckdb", "fsspec", needed_by="loki-py sql")
    import duckdb  # noqa: PLC0415

    from loki_py.app.checks.store_checks import sql_database  # noqa: PLC0415

    settings = settings_of(config, data_dir, assignments, bucket)
    with sql_database(settings, org_id) as (database, table, pending, has_unflushed):
        _warn_of_unflushed(table, has_unflushed=has_unflushed)
        _warn_of_gaps(table)
        if pending:
            say(f"warning: the lines of {pending} pending delete requests are included")
        try:
            if (result := database.sql(_without_last_semicolon(statement))) is not None:
                _write(database, result, output, file)
        except duckdb.Error as error:
            say(f"loki-py: {error}")
            raise typer.Exit(1) from None


def _without_last_semicolon(statement: str) -> str:
    """DuckDB nests the statement in ours, which fails if a comment follows its end."""
    import duckdb  # noqa: PLC0415

    data, comment = statement.encode(), duckdb.token_type.comment
    at = max(
        (at for at, kind in duckdb.tokenize(statement) if kind != comment), default=0
    )
    return data[:at].decode() if data[at : at + 1] == b";" else statement


def _warn_of_unflushed(table: "LakeTable", *, has_unflushed: bool | None) -> None:
    newest_ns = max((file.newest_ns for file in table.files), default=None)
    end = "is empty" if newest_ns is None else f"ends at {_time_of(newest_ns)}"
    if has_unflushed:
        say(
            f"warning: recent lines are missing: the table {end}; POST /flush adds them"
        )
    elif has_unflushed is None:
        say(f"note: the table {end}; lines that ingesters have not flushed are missing")


def _time_of(timestamp_ns: int) -> str:
    return datetime.fromtimestamp(timestamp_ns // NS_PER_S, UTC).isoformat()


def _warn_of_gaps(table: "LakeTable") -> None:
    if table.missing_ns is None:
        return
    since = _time_of(table.missing_ns)
    advice = "`loki-py compact --closed` merges them, `loki-py verify` finds damage"
    if table.outdated:
        advice = "a compactor with lake.enabled rewrites the packs of older releases"
    say(f"warning: some flushed lines from {since} on are left out; {advice}")


def _write(
    database: "DuckDBPyConnection",
    result: "DuckDBPyRelation",
    output: Format,
    file: Path | None,
) -> None:
    if output == "parquet":
        result.write_parquet(str(file))
        return
    # Select the columns by position, because their names can repeat.
    names = result.columns
    numbers = range(1, len(names) + 1)
    as_strings = ", ".join(f"#{n}::VARCHAR AS c{n}" for n in numbers)
    strings = result.project(as_strings)
    if output == "table":
        _print_table(names, strings.limit(TABLE_ROWS_MAX + 1).fetchall())
        return
    # The header is a row like the others, because PIVOT makes names of log text.
    header = database.values([*names]).project(as_strings)
    cells = ", ".join(_INERT_CELL.format(f"c{n}") for n in numbers)
    rows = header.union(strings).project(cells)
    if file is not None:
        rows.write_csv(str(file), header=False)
        return
    import polars as pl  # noqa: PLC0415

    for batch in rows.to_arrow_reader(BATCH_ROWS):
        sys.stdout.write(shown(pl.DataFrame(batch).write_csv(include_header=False)))


def _print_table(names: list[str], found: list[tuple[str | None, ...]]) -> None:
    rows = [
        [inert_row("NULL" if cell is None else cell) for cell in row]
        for row in (names, *found[:TABLE_ROWS_MAX])
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip())
    if len(found) > TABLE_ROWS_MAX:
        say(f"warning: only {TABLE_ROWS_MAX} rows are shown; -o csv prints all")
