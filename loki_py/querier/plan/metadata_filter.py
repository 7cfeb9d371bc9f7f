"""The step that filters rows by their metadata, before their lines are fetched."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import cast

from loki_py.chunks.pack.byte_ranges import PackRead, SparseFile
from loki_py.chunks.pack.reader import filter_read, row_read
from loki_py.chunks.pack.selection import PackSelection
from loki_py.model.runs import run_starts
from loki_py.querier.plan.pack_fragments import RowGroups, as_requests, request_bytes_of
from loki_py.querier.plan.step import Step, Tasks
from loki_py.querier.plan.tasks import ScanTask
from loki_py.scan.spec import ReadStats, Scan

type _Filtered = tuple[PackSelection, SparseFile]

SPARE_SHARE = 1 / 2
"""The task's other columns are fetched too if they add at most this share of the bytes,
or cost less than a second request."""


class MetadataFilter(Step[_Filtered]):
    """Leaves the fetched bytes in the task, so that they are not fetched again."""

    name = "filter"
    reads_rows = True

    def __init__(self, scan: Scan) -> None:
        self._filter = scan.prefilter.row_filter

    def takes(self, task: ScanTask) -> bool:
        # In a multi-tenant query, the filter would see the stored labels, which lack
        # `__tenant_id__`.
        applies = self._filter is not None and not task.relabel
        return applies and isinstance(task.fragment, RowGroups)

    def reads_of(self, tasks: Tasks) -> list[PackRead[_Filtered]]:
        return [*map(self._read_of, tasks)]

    def apply(
        self, tasks: Tasks, found: Sequence[_Filtered], stats: ReadStats
    ) -> Iterator[Tasks]:
        for task, (rows, fetched) in zip(tasks, found, strict=True):
            groups = cast("RowGroups", task.fragment)
            stats.rows_filtered += groups.rows_max - rows.rows_max
            stats.chunks_read += len(run_starts(groups.rows.stream))
            matching = replace(task, fragment=groups.with_rows(rows), fetched=fetched)
            yield [matching] if rows else []

    def _read_of(self, task: ScanTask) -> PackRead[_Filtered]:
        assert self._filter is not None
        groups, columns = cast("RowGroups", task.fragment), task.columns
        own = as_requests(groups.reader, filter_read(groups.rows, self._filter))
        both = [*own.ranges, *row_read(groups.rows, columns).ranges]
        whole = as_requests(groups.reader, replace(own, ranges=both))
        spare_bytes = max(own.size_bytes * SPARE_SHARE, request_bytes_of(groups.reader))
        is_small = whole.size_bytes <= own.size_bytes + spare_bytes
        is_narrow = not columns.line and columns.metadata is not None
        return PackRead(
            (whole if is_small or is_narrow else own).ranges,
            lambda fetched: (own.decode(fetched), cast("SparseFile", fetched)),
        )
