"""`loki-py import`: bring existing logs into the store."""

import io
import sys
import threading
from dataclasses import dataclass
from functools import partial
from typing import Annotated

import typer

from loki_py.cli.connection import Connection
from loki_py.cli.options import (
    From,
    Labels,
    Quiet,
    Timezone,
    argument,
    group_of,
    labels_of,
    option,
    timestamp_of,
    usage_errors,
    zone_of,
)
from loki_py.importing.options import (
    DECODER_VERSION,
    RATIO_MAX,
    DateOrder,
    FileOptions,
    Format,
)

DryRun = Annotated[
    bool,
    option(
        "Store nothing; show the format, the first entries and all warnings.",
        "--dry-run",
    ),
]
Restart = Annotated[bool, option("Do not resume an interrupted import.", "--restart")]
S3Endpoint = Annotated[str, option("Endpoint of an S3 service other than AWS.")]


def _guess(text: str, *names: str, **more: object) -> object:
    return option(text, *names, rich_help_panel="Instead of guessing", **more)


@dataclass(frozen=True, slots=True)
class FormatOptions:
    """The options that override format detection."""

    format: Annotated[Format, _guess("The format of all files.")] = Format.AUTO
    encoding: Annotated[str, _guess("Such as cp1252. Default: UTF-8 or UTF-16.")] = ""
    time_field: Annotated[
        str, _guess("Field or column with the time, or DATE,TIME.")
    ] = ""
    time_regex: Annotated[
        str, _guess("Regex for the time: its first group, or the whole match.")
    ] = ""
    time_format: Annotated[
        str, _guess("strptime format, or `file` for the file's time.")
    ] = ""
    date_order: Annotated[DateOrder, _guess("Order in dates like 01/02/03.")] = (
        DateOrder.AUTO
    )
    year: Annotated[
        int, _guess("Year of the first line, if it has none.", min=0, max=2200)
    ] = 0
    level_field: Annotated[str, _guess("The field or column with the level.")] = ""
    message_field: Annotated[str, _guess("The column that becomes the line.")] = ""
    delimiter: Annotated[str, _guess("CSV delimiter: one character, or `tab`.")] = ""
    multiline: Annotated[bool, _guess("Keep stack traces with their line.")] = True
    max_ratio: Annotated[
        int,
        _guess("Maximum ratio of unpacked to packed size; 0: no limit.", min=0),
    ] = RATIO_MAX

    def options(self, labels: dict[str, str], timezone: str) -> FileOptions:
        import polars as pl  # noqa: PLC0415  # quick start

        with usage_errors("--encoding: {}"):
            io.TextIOWrapper(io.BytesIO(), self.encoding or "utf-8")
        try:
            pl.Series([""]).str.contains(self.time_regex)
        except pl.exceptions.PolarsError as error:
            raise typer.BadParameter(f"--time-regex: {error}") from None
        delimiter = "\t" if self.delimiter in {"tab", r"\t"} else self.delimiter
        if len(delimiter.encode()) > 1:
            raise typer.BadParameter(
                "--delimiter must be one ASCII character, or `tab`"
            )
        return FileOptions(
            labels,
            self.format,
            self.encoding,
            zone_of(timezone),
            self.year,
            self.date_order,
            self.time_field,
            self.time_regex,
            self.time_format,
            self.level_field,
            self.message_field,
            delimiter,
            self.multiline,
            self.max_ratio,
        )


def files(
    paths: Annotated[
        list[str],
        argument(
            "Files, archives, folders, globs, s3://, az:// or gs:// URLs, or -.",
            "PATH…",
        ),
    ],
    *,
    label: Labels = None,
    timezone: Timezone = "Local",
    dry_run: DryRun = False,
    restart: Restart = False,
    s3_endpoint: S3Endpoint = "",
    guesses: FormatOptions,
    quiet: Quiet = False,
    connection: Connection,
) -> None:
    """Import log files of any age, each entry with its own time and level."""
    from loki_py.cli.ingest import import_preview, importer  # noqa: PLC0415  # quick start
    from loki_py.importing.files import batches_of  # noqa: PLC0415
    from loki_py.importing.pipeline import ImportItem  # noqa: PLC0415
    from loki_py.importing.sources import sources_of  # noqa: PLC0415

    options, stop = guesses.options(labels_of(label), timezone), threading.Event()
    items = [
        ImportItem(
            source.name,
            f"{DECODER_VERSION} {source.size_bytes} {source.modified_ns} {options}",
            source.size_bytes,
            partial(batches_of, source, options),
            is_live=source.is_live,
        )
        for source in sources_of(paths, stop, s3_endpoint=s3_endpoint)
    ]
    if dry_run:
        raise typer.Exit(import_preview.preview(items))
    status = importer.run_import(
        items, connection, quiet=quiet, resumes=not restart, stop=stop
    )
    raise typer.Exit(status)


@dataclass(frozen=True, slots=True)
class LokiPart:
    """The options that select which part of Loki's bucket is imported."""

    tenant: Annotated[
        list[str] | None, option("Tenant to import; repeatable. Default: all.")
    ] = None
    start: From = ""
    end: Annotated[str, option("End, exclusive.", "--to")] = ""
    timezone: Timezone = "Local"
    index_prefix: Annotated[str, option("The index's `path_prefix`.")] = "index/"
    chunks_only: Annotated[
        bool, option("Ignore the index: deleted lines may come back.", "--chunks-only")
    ] = False

    def bounds(self) -> tuple[int, int]:
        zone = zone_of(self.timezone)
        start_ns = timestamp_of(self.start, "--from", zone) if self.start else 0
        end_ns = timestamp_of(self.end, "--to", zone) if self.end else sys.maxsize
        if start_ns >= end_ns:
            raise typer.BadParameter("--from must be before --to")
        return start_ns, end_ns


def loki(
    source: Annotated[
        str, argument("Loki's directory, or an s3://, az:// or gs:// URL.")
    ],
    *,
    part: LokiPart,
    dry_run: Annotated[bool, option("List tenants and days.", "--dry-run")] = False,
    restart: Restart = False,
    s3_endpoint: S3Endpoint = "",
    quiet: Quiet = False,
    connection: Connection,
) -> None:
    """Import Loki's stored logs with their tenants; Loki's files are not changed."""
    from loki_py.cli.ingest import importer, loki_import  # noqa: PLC0415  # quick start
    from loki_py.importing.loki.catalog import ImportSelection  # noqa: PLC0415

    found = loki_import.find(
        source,
        ImportSelection(frozenset(part.tenant or ()), *part.bounds()),
        index_prefix=None if part.chunks_only else part.index_prefix,
        s3_endpoint=s3_endpoint,
    )
    status = 0
    if dry_run:
        print(*found.overview(), sep="\n")
    else:
        items = found.items(connection.org_id)
        status = importer.run_import(
            items, connection, quiet=quiet, resumes=not restart, is_verbatim=True
        )
    raise typer.Exit(status or int(found.has_problems))


app = group_of("Bring existing logs into the store.", files=files, loki=loki)
