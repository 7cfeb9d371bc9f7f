"""The steps that drop row groups by their Bloom filters, and by their levels."""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import cast

from loki_py.chunks.pack.bloom_filters import BloomQuery, bloom_read
from loki_py.chunks.pack.byte_ranges import PackRead
from loki_py.chunks.pack.rollup_reader import level_blocks_for, passing
from loki_py.chunks.pack.rollups import decoded_blocks
from loki_py.chunks.pack.selection import PackSelection
from loki_py.querier.plan.pack_caches import BlockReads
from loki_py.querier.plan.pack_fragments import RowGroups
from loki_py.querier.plan.step import Step, Tasks
from loki_py.querier.plan.tasks import Relabel, ScanTask
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import ReadStats, Scan

KEYS_MAX = 6
"""In a bucket each key may cost a request, so only this many of a string are tested."""


class _Pruning(Step[PackSelection]):
    """A step whose reads return the rows that remain."""

    def apply(
        self, tasks: Tasks, found: Sequence[PackSelection], stats: ReadStats
    ) -> Iterator[Tasks]:
        for task, rows in zip(tasks, found, strict=True):
            groups = cast("RowGroups", task.fragment)
            stats.groups_without += len(groups.rows.row_groups) - len(rows.row_groups)
            stats.rows_without += groups.rows_max - rows.rows_max
            yield [task.of(groups.with_rows(rows))] if rows else []


class Prune(_Pruning):
    name = "prune"

    def __init__(self, scan: Scan, relabel: Relabel | None) -> None:
        self._prefilter, self._relabel = scan.prefilter, relabel
        self._queries: dict[int, BloomQuery | None] = {}  # by list of streams

    def query_of(self, fragment: Fragment) -> BloomQuery | None:
        streams = fragment.streams
        if id(streams) not in self._queries:
            shown = self._relabel(streams) if self._relabel else streams
            self._queries[id(streams)] = BloomQuery.of(self._prefilter, shown)
        return self._queries[id(streams)]

    def takes(self, task: ScanTask) -> bool:
        rows = task.fragment
        return isinstance(rows, RowGroups) and self.query_of(rows) is not None

    def reads_of(self, tasks: Tasks) -> list[PackRead[PackSelection]]:
        return [self.read_of(cast("RowGroups", task.fragment)) for task in tasks]

    def read_of(self, groups: RowGroups) -> PackRead[PackSelection]:
        query = self.query_of(groups)
        assert query is not None
        keys_max = KEYS_MAX if groups.reader.requests() else None
        return bloom_read(groups.rows, query, keys_max=keys_max)


class Levels(_Pruning):
    name = "levels"

    def __init__(self, scan: Scan) -> None:
        self._levels = scan.prefilter.level_filter
        self._blocks = BlockReads(decoded_blocks)

    def takes(self, task: ScanTask) -> bool:
        return self._levels is not None and isinstance(task.fragment, RowGroups)

    def reads_of(self, tasks: Tasks) -> list[PackRead[PackSelection]]:
        assert self._levels is not None
        return [
            self._blocks.read_of(
                each.reader.caches.rollups,
                each.origin,
                each.rows.footer,
                level_blocks_for(each.rows),
            ).then(partial(passing, each.rows, levels=self._levels))
            for each in (cast("RowGroups", task.fragment) for task in tasks)
        ]
