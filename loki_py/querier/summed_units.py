"""Answer from the rollups of packs, and find the rows that must still be read.

Only plain pack units qualify. A unit that is partly deleted or may repeat other entries
is wrapped in another kind of unit, and is read.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Protocol

import numpy as np

from loki_py.chunks.rollups import rollup_read
from loki_py.errors import LokiError
from loki_py.model.labels import LabelSet
from loki_py.model.pieces import next_piece
from loki_py.model.rollups import RollupQuery, Rollups
from loki_py.model.scan import ReadStats
from loki_py.model.units import ScanUnit
from loki_py.querier.executor import QueryExecutor
from loki_py.querier.pack_units import Chunks, PackUnit

PACKS_AT_ONCE = 32
"""Packs whose rollups one thread looks at."""


class RollupEvaluator(RollupQuery, Protocol):
    """An evaluator that can use rollups instead of entries."""

    def map_rollups(self, streams: Sequence[LabelSet], rollups: Rollups) -> Any:
        """Return the partial result; thread-safe."""
        ...

    def add(self, partial: Any) -> None:
        """Take a partial result."""
        ...


async def without_summed(
    units: Sequence[ScanUnit],
    evaluator: RollupEvaluator,
    executor: QueryExecutor,
    stats: ReadStats,
) -> list[ScanUnit]:
    """Return what must be read; the evaluator gets the rest as rollups."""
    by_pack: dict[int, list[PackUnit]] = {}
    others: list[ScanUnit] = []
    for unit in units:
        if isinstance(unit, PackUnit):
            by_pack.setdefault(id(unit.scan), []).append(unit)
        else:
            others.append(unit)
    packs = list(by_pack.values())
    calls = [
        executor.call(partial(_summed, packs[at : at + PACKS_AT_ONCE], evaluator))
        for at in range(0, len(packs), PACKS_AT_ONCE)
    ]
    for partials, left, read in await asyncio.gather(*calls):
        for each in partials:
            evaluator.add(each)
        others += left
        stats.add(read)
    return others


def _summed(
    packs: Sequence[Sequence[PackUnit]], evaluator: RollupEvaluator
) -> tuple[list[Any], list[PackUnit], ReadStats]:
    """Return partial results, what is left to be read, and what it cost."""
    partials: list[Any] = []
    left: list[PackUnit] = []
    stats = ReadStats()
    for units in packs:
        next_piece()
        chunks = Chunks(
            np.concatenate([unit.chunks.stream for unit in units]),
            np.concatenate([unit.chunks.numbers for unit in units], axis=1),
        )
        unit = replace(units[0], chunks=chunks.take(np.argsort(chunks.row_first)))
        try:
            pack, selection = unit.selected(stats)
            read = rollup_read(selection, evaluator)
            found = None if read is None else pack.run(read)
        except LokiError:
            found = None  # reading the units will report the error
        if read is None or found is None or not len(found[0]):
            left += units
            continue
        rollups, rest = found
        stats.compressed_bytes += read.size_bytes
        stats.rows_summed += int(rollups.entries.sum())
        partials.append(evaluator.map_rollups(unit.streams, rollups))
        if rest:
            sizes = pack.footer.line_bytes[rest.row_group] * rest.rows
            sizes //= (pack.footer.row_ends - pack.footer.row_starts)[rest.row_group]
            numbers = rest.from_ns, rest.through_ns, rest.row_first, rest.rows, sizes
            chunks = Chunks(rest.stream, np.stack(numbers))
            left.append(replace(unit, chunks=chunks, has_whole_chunks=False))
    return partials, left, stats
