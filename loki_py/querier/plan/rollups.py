"""The planning step that aggregates packs from their rollups, several at a time.

Rollups also show which rows have a level, so that a filter can skip the others.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import TypeVar, cast

from loki_py.chunks.pack.rollup_reader import (
    PackRollups,
    blocks_for,
    counted,
    level_blocks_for,
    passing,
)
from loki_py.chunks.pack.selection import PackSelection
from loki_py.querier.plan.hot_flushes import HotFlush
from loki_py.querier.plan.pack_fragments import PackFragment, RowGroups
from loki_py.querier.plan.tasks import AccessPath, ScanTask
from loki_py.scan.evaluators import RollupEvaluator
from loki_py.scan.fragments import FragmentGroup
from loki_py.scan.prefilter import RowFilter
from loki_py.scan.spec import ReadStats

PACKS_MAX, ROWS_MAX = 16, 1 << 18
"""Maximum numbers of packs and rows that are aggregated together. The row limit bounds
the memory for rollups."""


P = TypeVar("P", PackFragment, HotFlush)


def counted_together(packs: Sequence[P]) -> Iterator[list[P]]:
    """Yield consecutive packs in groups, limited by PACKS_MAX and ROWS_MAX."""
    group: list[P] = []
    rows = weight = 0
    for pack in packs:
        rows, weight = rows + pack.rows_max, weight + pack.weight
        if group and (weight > PACKS_MAX or rows > ROWS_MAX):
            yield group
            group, rows, weight = [], pack.rows_max, pack.weight
        group.append(pack)
    if group:
        yield group


def rolled_up(
    tasks: Sequence[ScanTask], evaluator: RollupEvaluator[object], stats: ReadStats
) -> tuple[list[ScanTask], list[RowGroups]]:
    """Return a task for the rows that rollups cover, if any, and the remaining rows.

    Args:
        tasks: each for a whole `PackFragment`, all of the same scan.

    Raises: DataUnreadable, Unavailable.
    """
    if not tasks:
        return [], []
    packs = [cast("PackFragment", task.fragment) for task in tasks]
    reader, refs = packs[0].scan.reader, [pack.ref for pack in packs]
    chunks = [*map(PackFragment.chunks_in, packs, reader.footers(refs, stats))]
    blocks = blocks_for(chunks, evaluator)
    tables = reader.rollups([*zip(refs, blocks, strict=True)], stats)
    found, left = {}, []
    for at, task in enumerate(tasks):
        if not tables[at]:
            left.append(packs[at].with_rows(chunks[at].selection))
            continue
        is_filtered = task.tombstones or task.duplicates
        exclude = task.filtered if is_filtered else None
        found[packs[at]] = PackRollups(chunks[at], tables[at], exclude)
    if not found:
        return [], left
    rollups, rest = counted([*found.values()], evaluator)
    pairs = zip(found, rest, strict=True)
    left += [pack.with_rows(rows) for pack, rows in pairs if rows]
    if not len(rollups):
        return [], left
    stats.rows_summed += int(rollups.entries.sum())
    streams, relabel = packs[0].streams, tasks[0].relabel
    shown = relabel(streams) if relabel else streams
    fragment = FragmentGroup([*found]) if len(found) > 1 else next(iter(found))
    mapped = partial(evaluator.map_rollups, shown, rollups)
    return [ScanTask(fragment, AccessPath.ROLLUP, partial=mapped)], left


def with_levels(
    groups: RowGroups, levels: RowFilter, stats: ReadStats
) -> PackSelection:
    """Return the rows that may pass a filter on levels.

    Raises: DataUnreadable, Unavailable.
    """
    blocks = level_blocks_for(groups.rows)
    [tables] = groups.reader.rollups([(groups.ref, blocks)], stats)
    return passing(groups.rows, tables, levels)
