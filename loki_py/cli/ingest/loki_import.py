"""`loki-py import loki`: find Loki's chunks, and plan an import per tenant and day."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from itertools import groupby

import typer

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.system.file_errors import remedy_for
from loki_py.cli.terminal import say
from loki_py.importing.loki.bucket import ChunkReader, objects_of
from loki_py.importing.loki.catalog import ChunkCatalog, DayChunks, ImportSelection
from loki_py.importing.loki.days import batches_of_day
from loki_py.importing.options import Unreadable
from loki_py.importing.pipeline import ImportItem


@dataclass(frozen=True, slots=True)
class ImportPlan:
    """The days to import, sorted by tenant and then by time.

    Attributes:
        has_problems: whether a part of the index could not be read.
    """

    reader: ChunkReader
    days: list[DayChunks]
    has_problems: bool

    def overview(self) -> Iterator[str]:
        for tenant, group in groupby(self.days, lambda day: day.tenant):
            days = list(group)
            chunks = sum(len(day.chunks) for day in days)
            size_mb = sum(day.size_bytes for day in days) / 1e6
            yield (
                f"{tenant}: {len(days)} days from {_date_of(days[0])} to "
                f"{_date_of(days[-1])}, {chunks} chunks, about {size_mb:,.1f} MB"
            )

    def items(self, target: str) -> list[ImportItem]:
        """Return an import item per day; a non-empty `target` overrides the tenant."""
        if target and self.days[0].tenant != self.days[-1].tenant:
            raise typer.BadParameter(
                "--org-id (or LOKI_ORG_ID) would put several tenants into one; leave "
                "it out, or choose one with --tenant"
            )
        return [
            ImportItem(
                f"{day.tenant} {_date_of(day)}",
                f"{day.start_ns} {day.end_ns} {crc32c(day.chunks.tobytes())}",
                day.size_bytes,
                partial(batches_of_day, self.reader, day),
                target or day.tenant,
            )
            for day in self.days
        ]


def find(
    source: str,
    selection: ImportSelection,
    *,
    index_prefix: str | None,
    s3_endpoint: str,
) -> ImportPlan:
    """Find the chunks to import, and print any problems.

    The chunks are looked up in Loki's index or, if `index_prefix` is None, by listing
    all object keys.

    Raises: Unreadable if there is nothing to import.
    """
    catalog = ChunkCatalog(selection)
    try:
        objects = objects_of(source, s3_endpoint=s3_endpoint)
        if index_prefix is None:
            catalog.read_keys(objects)
        else:
            catalog.read_index(objects, index_prefix.strip("/") + "/")
    except OSError as error:
        raise Unreadable(
            f"{source}: {error.strerror or error}{remedy_for(error)}"
        ) from None
    for key, problem in catalog.problems.items():
        say(f"{key}: {problem}")
    for warning in catalog.warnings:
        say(f"warning: {warning}")
    days = list(catalog.days())
    if absent := sorted(selection.tenants - {day.tenant for day in days}):
        raise Unreadable(f"{source} has no chunks of {', '.join(absent)} in the range")
    if not days:
        raise Unreadable(f"{source} has no chunks in the range")
    return ImportPlan(ChunkReader(objects), days, bool(catalog.problems))


def _date_of(day: DayChunks) -> str:
    return print_time(day.start_ns).partition("T")[0]
