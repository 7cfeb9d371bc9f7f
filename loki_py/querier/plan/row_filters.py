"""Decide which columns a task reads, and which filters its rows must pass."""

from dataclasses import replace

import numpy as np
import numpy.typing as npt

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.logql.stages.search import with_search
from loki_py.model.runs import StreamRuns
from loki_py.querier.plan.tasks import AccessPath, LeafScan, ScanTask, TenantFragments
from loki_py.querier.plan.tombstones import TombstoneFilter
from loki_py.scan.duplicates import DuplicateFilter


class RowFilters:
    """The tombstones, duplicates and labels of one tenant's scan. Thread-safe."""

    def __init__(
        self, leaf: LeafScan, found: TenantFragments, duplicates: DuplicateFilter | None
    ) -> None:
        self.tombstones = TombstoneFilter(found.tombstones)
        self.duplicates = duplicates
        self.relabel = found.relabel
        self.columns = with_search(leaf.scan)
        self._leaf = leaf

    def added_to(self, task: ScanTask) -> ScanTask:
        """Return the task with the filters, columns and access that its rows need."""
        leaf, scan, fragment = self._leaf, self._leaf.scan, task.fragment
        tombstones = self.tombstones.touching(fragment)
        duplicates = self.duplicates
        if duplicates and not duplicates.overlaps.touch(fragment):
            duplicates = None
        columns = self.columns
        if tombstones:
            columns = self.tombstones.columns_for(columns)
        elif scan.rows_wanted:
            columns = replace(
                columns, limit=scan.rows_wanted, newest_first=scan.newest_first
            )
        if duplicates:
            columns = columns.whole()
        if self.relabel:
            columns = replace(columns, search=None)
        access = AccessPath.LINES if columns.line else AccessPath.COLUMNS
        if not (tombstones or duplicates or self.relabel):
            if isinstance(fragment, PeerFragment) and leaf.spec and fragment.call_key:
                access = AccessPath.REMOTE
            elif fragment.is_local and leaf.evaluator.shortcuts.from_times:
                access = AccessPath.TIMESTAMPS
        filters = duplicates, tombstones, self.relabel
        return ScanTask(fragment, task.origin, task.rank, access, columns, *filters)


def filtered_runs(task: ScanTask, runs: StreamRuns) -> npt.NDArray[np.bool_]:
    """Mark the runs whose rows must pass a task's tombstones or duplicate filter."""
    is_filtered = np.zeros(len(runs.stream), np.bool_)
    if task.tombstones:
        is_filtered |= task.tombstones.touched(runs)
    if task.duplicates:
        is_filtered |= task.duplicates.overlaps.touched(task.fragment.streams, runs)
    return is_filtered
