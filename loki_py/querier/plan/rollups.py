"""The step that aggregates packs from their rollups, and leaves the other rows."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import cast

from loki_py.chunks.pack.byte_ranges import PackRead
from loki_py.chunks.pack.rollup_reader import PackRollups, blocks_for, counted
from loki_py.chunks.pack.rollups import decoded_blocks
from loki_py.querier.plan.pack_caches import BlockReads
from loki_py.querier.plan.pack_fragments import PackFragment
from loki_py.querier.plan.row_filters import RowFilters, filtered_runs
from loki_py.querier.plan.step import Step, Tasks
from loki_py.querier.plan.tasks import AccessPath, LeafScan, ScanTask
from loki_py.scan.fragments import FragmentGroup
from loki_py.scan.spec import ReadStats

ROWS_MAX = 1 << 18
"""Packs are aggregated together up to this many rows, which bounds the memory."""


class Rollups(Step[PackRollups]):
    """Gives the first task of a batch one partial result for all of its packs."""

    name = "rollups"

    def __init__(self, leaf: LeafScan, filters: RowFilters) -> None:
        self._evaluator = leaf.evaluator.shortcuts.from_rollups
        self._filters = filters
        self._blocks = BlockReads(decoded_blocks)

    def takes(self, task: ScanTask) -> bool:
        return bool(self._evaluator) and isinstance(task.fragment, PackFragment)

    def share_of(self, task: ScanTask) -> float:
        return task.fragment.rows_max / ROWS_MAX

    def reads_of(self, tasks: Tasks) -> list[PackRead[PackRollups]]:
        assert self._evaluator is not None
        packs = [cast("PackFragment", task.fragment) for task in tasks]
        chunks = [pack.chunks() for pack in packs]
        wanted = zip(packs, chunks, blocks_for(chunks, self._evaluator), strict=True)
        return [
            self._blocks.read_of(
                pack.reader.caches.rollups, pack.origin, own.footer, blocks
            ).then(partial(PackRollups, own))
            for pack, own, blocks in wanted
        ]

    def apply(
        self, tasks: Tasks, found: Sequence[PackRollups], stats: ReadStats
    ) -> Iterator[Tasks]:
        assert self._evaluator is not None
        covered = {
            task: self._without_filtered(task, own)
            for task, own in zip(tasks, found, strict=True)
            if own.tables
        }
        if not covered:
            yield from ([task] for task in tasks)
            return
        rollups, rests = counted([*covered.values()], self._evaluator)
        rest_of = dict(zip(covered, rests, strict=True))
        packs = [task.fragment for task in covered]
        stats.rows_summed += int(rollups.entries.sum())
        done = []
        if len(rollups):
            streams, relabel = packs[0].streams, self._filters.relabel
            shown = relabel(streams) if relabel else streams
            whole = tasks[0].of(FragmentGroup(packs) if packs[1:] else packs[0])
            result = self._evaluator.map_rollups(shown, rollups)
            done = [whole.done(AccessPath.ROLLUP, result)]
        for task in tasks:
            left = [task]
            if task in rest_of:
                pack, rest = cast("PackFragment", task.fragment), rest_of[task]
                left = [replace(task, fragment=pack.with_rows(rest))] if rest else []
            yield done + left
            done = []

    def _without_filtered(self, task: ScanTask, found: PackRollups) -> PackRollups:
        task = self._filters.added_to(task)
        if task.tombstones or task.duplicates:
            return found._replace(exclude=partial(filtered_runs, task))
        return found
