"""Choose a set of live packs that contains no duplicate entries.

Queries drop duplicates while they read, but other engines cannot. The packs of one
index file contain no duplicates. Two index files can share an entry only if a stream's
time ranges in them overlap. In that case the smaller file is left out until the
compactor has merged the two; see `compaction.conflicts`.

Blocking; reads the footers of the days that have changed.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass
from datetime import date
from functools import partial

import polars as pl

from loki_py.base.time_units import DAY_NS
from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.schema import SERVICE
from loki_py.compaction.catalog import Catalog, FileSummary, folder_of
from loki_py.compaction.conflicts import SPAN_COLUMNS, first_overlap_ns, spans_of
from loki_py.errors import CorruptData, ObjectNotFound
from loki_py.index.files import PackRef
from loki_py.lake.table import (
    DataFile,
    LakeTable,
    PackLayout,
    TableDay,
    columns_of,
    digest_of,
)
from loki_py.storage.abc import ObjectStore
from loki_py.storage.packs import open_pack

FIELD_IDS_VERSION = 3
"""The first pack format version in which columns have Parquet field ids."""

FETCH_THREADS = 8


@dataclass(frozen=True, slots=True)
class _Pack:
    """The data that is needed from a pack's footer.

    Attributes:
        file: builds the `DataFile` from a layout index; None if the format is too old.
        spans: the time range of each chunk, if requested.
    """

    key: str
    file: Callable[[int], DataFile] | None
    layout: PackLayout
    spans: pl.DataFrame | None


def inputs_of(files: Sequence[FileSummary]) -> str:
    """Return a digest of the index files' pack keys, ignoring the files' own keys."""
    return digest_of(" ".join(pack.key for pack in file.packs) for file in files)


def table_of(store: ObjectStore, catalog: Catalog, before: LakeTable) -> LakeTable:
    """Return the table of a tenant; unchanged days are reused from `before`.

    Raises: Unavailable.
    """
    by_day: dict[str, list[FileSummary]] = {}
    missing = [_start_ns_of(folder_of(key)) for key in catalog.damaged]
    for file in catalog.live():
        if file.is_in_place:
            by_day.setdefault(file.day, []).append(file)
        else:
            missing.append(file.oldest_ns)
    days = {}
    with ThreadPoolExecutor(FETCH_THREADS, "lake") as pool:
        for name, files in sorted(by_day.items()):
            day = before.days.get(name)
            if day is None or day.inputs != inputs_of(files) or not day.is_final:
                day = _day_of(files, store, pool)
            days[name] = day
    missing += [day.missing_ns for day in days.values() if day.missing_ns is not None]
    columns = columns_of(days.values(), before.columns)
    schema_id = before.schema_id + (columns != before.columns)
    return LakeTable(days, columns, schema_id, min(missing, default=None))


def _day_of(
    files: Sequence[FileSummary], store: ObjectStore, pool: Executor
) -> TableDay:
    chosen: list[DataFile] = []
    layouts: list[PackLayout] = []
    missing: list[int] = []
    outdated: list[str] = []
    taken, is_final = pl.DataFrame(schema=SPAN_COLUMNS), True
    for file in sorted(files, key=lambda file: -file.size_bytes):
        has_spans = any(file.overlaps(each) for each in files if each is not file)
        try:
            read = partial(_read, store, has_spans=has_spans)
            packs = list(pool.map(read, file.packs))
        except CorruptData, ObjectNotFound:
            missing.append(file.oldest_ns)
            is_final = False
            continue
        old = [pack.key for pack in packs if pack.file is None]
        chunks = [pack.spans for pack in packs if pack.spans is not None]
        spans = spans_of(chunks) if has_spans else taken.clear()
        if old or (has_spans and first_overlap_ns(taken, spans) is not None):
            missing.append(file.oldest_ns)
            outdated += old
            continue
        taken = pl.concat([taken, spans])
        for pack in packs:
            assert pack.file is not None
            if pack.layout not in layouts:
                layouts.append(pack.layout)
            chosen.append(pack.file(layouts.index(pack.layout)))
    return TableDay(
        inputs_of(files),
        tuple(chosen),
        tuple(layouts),
        min(missing, default=None),
        tuple(outdated),
        is_final,
    )


def _read(store: ObjectStore, ref: PackRef, *, has_spans: bool) -> _Pack:
    footer = open_pack(store, ref).footer
    layout = PackLayout(dict(footer.metadata_columns), footer.has_rest)
    spans = footer.chunks.select(*SPAN_COLUMNS) if has_spans else None
    if footer.version < FIELD_IDS_VERSION:
        return _Pack(ref.key, None, layout, spans)
    times = int(footer.min_ns.min()), int(footer.max_ns.max())
    sizes = ref.object_bytes, ref.footer_bytes, footer.rows
    file = partial(DataFile, ref.key, *sizes, *times, _services_of(footer))
    return _Pack(ref.key, file, layout, spans)


def _services_of(footer: PackFooter) -> tuple[str, str] | None:
    """Return the min and max service name; None if a row group lacks statistics."""
    parquet = footer.parquet.parsed()
    column = footer.parquet.column_names.index(SERVICE)
    names: list[str] = []
    for number in range(parquet.num_row_groups):
        statistics = parquet.row_group(number).column(column).statistics
        if statistics is None or not statistics.has_min_max or statistics.null_count:
            return None
        names += statistics.min, statistics.max
    return min(names), max(names)


def _start_ns_of(day: str) -> int:
    return (date.fromisoformat(day) - date(1970, 1, 1)).days * DAY_NS
