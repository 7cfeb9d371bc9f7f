"""The step that divides fragments into the tasks that are cached and read."""

from collections.abc import Iterator
from dataclasses import replace
from typing import cast

import numpy as np

from loki_py.chunks.pack.selection import PackSelection
from loki_py.querier.plan.pack_fragments import RowGroups
from loki_py.querier.plan.row_filters import RowFilters, filtered_runs
from loki_py.querier.plan.shapes import Shapes
from loki_py.querier.plan.sizes import line_tasks_of
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import AccessPath, LeafScan, ScanTask
from loki_py.scan.fragments import Fragment
from loki_py.scan.scopes import END_NS, FIRST_NS, Scope
from loki_py.scan.spec import ReadStats


class Split(Step[None]):
    """Also takes the sample, if the leaf wants one, and adds the tasks' row filters."""

    name = "split"
    thread = Thread.COORDINATOR
    takes_leading = True

    def __init__(self, leaf: LeafScan, filters: RowFilters, shapes: Shapes) -> None:
        self._leaf, self._filters, self._shapes = leaf, filters, shapes

    def takes(self, _: ScanTask) -> bool:
        return True

    def apply(self, tasks: Tasks, _: object, _stats: ReadStats) -> Iterator[Tasks]:
        for task in tasks:
            is_pack = isinstance(task.fragment, RowGroups)
            yield self._of_pack(task) if is_pack else [*self._of_recent(task)]

    def _of_pack(self, task: ScanTask) -> Tasks:
        """Return a task for each useful block of shapes, and tasks for other lines."""
        groups = cast("RowGroups", task.fragment)
        task = self._filters.added_to(task)
        tasks: list[ScanTask] = []
        unshaped = []
        for block, part in self._shapes.by_block(groups, task.relabel):
            if block is None:
                unshaped.append(part.rows)
                continue
            rows, access = part.rows, AccessPath.LINES
            # Delete predicates and duplicate hashes need the lines.
            is_filtered = filtered_runs(task, part.runs)
            if self._shapes.may_replace(part, is_filtered, task.relabel):
                unshaped.append(rows.take(is_filtered))
                rows, access = rows.take(~is_filtered), AccessPath.SHAPES
            shaped = self._filters.added_to(task.of(groups.with_rows(rows)))
            tasks.append(replace(shaped, access=access, shapes=block))
        if any(unshaped):
            whole = task.of(groups.with_rows(PackSelection.joined(unshaped)))
            tasks += map(self._filters.added_to, line_tasks_of(self._leaf, whole))
        # Of rows with equal timestamps, a backward log query wants the last one first.
        is_reversed = self._leaf.stops_early and self._leaf.scan.newest_first
        return sorted(tasks, key=_first_row_of, reverse=is_reversed)

    def _of_recent(self, task: ScanTask) -> Iterator[ScanTask]:
        sampling, shortcuts = self._leaf.sampling, self._leaf.evaluator.shortcuts
        sample = sampling.of_recent(task.fragment) if sampling else task.fragment
        for part in self._around_overlaps(sample) if sample else ():
            own = self._filters.added_to(task.of(part))
            map_runs = None if own.has_filters else shortcuts.from_runs
            if map_runs and (sums := map_runs(part)) is not None:
                yield own.done(AccessPath.ROLLUP, sums)
                columns = replace(own.columns, line=False)
                own = replace(own, access=AccessPath.COLUMNS, columns=columns)
            yield own

    def _around_overlaps(self, fragment: Fragment) -> list[Fragment]:
        """Split a local fragment by time, around the longest span that has no overlap.

        Late entries make neighbouring files overlap a little in time. The span without
        overlap needs no duplicate filter, so it can still be cached, or counted without
        its lines.
        """
        duplicates = self._filters.duplicates
        is_worthwhile = self._leaf.cache or not self._leaf.scan.columns.line
        if not (duplicates and is_worthwhile and fragment.is_local):
            return [fragment]
        overlaps = duplicates.overlaps
        gap = overlaps.widest_gap(fragment) if overlaps.touch(fragment) else None
        if gap is None:
            return [fragment]
        streams = np.ones(len(fragment.streams), np.bool_)
        spans = (FIRST_NS, gap[0]), gap, (gap[1], END_NS)
        parts = (fragment.restrict(Scope(streams, (s,))) for s in spans if s[0] < s[1])
        return [part for part in parts if part is not None]


def _first_row_of(task: ScanTask) -> int:
    return int(cast("RowGroups", task.fragment).rows.row_first[0])
