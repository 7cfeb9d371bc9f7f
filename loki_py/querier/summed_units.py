"""Answer from the tallies of packs, and find the rows that must still be read.

Only plain pack units qualify. A unit that is partly deleted or may repeat other entries
is wrapped in another kind of unit, and is read.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt

from loki_py.errors import LokiError
from loki_py.model.labels import LabelSet
from loki_py.model.pieces import next_piece
from loki_py.model.scan import ReadStats
from loki_py.model.tallies import Tallies
from loki_py.model.units import ScanUnit
from loki_py.querier.executor import QueryExecutor
from loki_py.querier.pack_units import Chunks, PackUnit

PACKS_AT_ONCE = 32
"""Packs whose tallies one thread looks at."""

TALLIES_AT_ONCE = 1 << 16
"""Packs are processed together up to this many tallies (70 bytes each), because for
small packs the calls cost more than the work."""

_Ints = npt.NDArray[np.int64]
_Mask = npt.NDArray[np.bool_]


class TalliesEvaluator(Protocol):
    """An evaluator that can use tallies instead of entries."""

    def sums(
        self,
        streams: Sequence[LabelSet],
        metadata_names: Sequence[str],
        *,
        has_rest: bool,
    ) -> bool:
        """Return whether tallies have all that is asked of a pack's entries."""
        ...

    def chosen(self, streams: Sequence[LabelSet], tallies: Tallies) -> Tallies | None:
        """Return the pack's tallies that answer the query; None if none do."""
        ...

    def are_alike(self, min_ns: _Ints, max_ns: _Ints) -> _Mask:
        """Return for each span whether all its times fall into the same windows."""
        ...

    def map_tallies(self, streams: Sequence[LabelSet], tallies: Tallies) -> Any:
        """Return the partial result; thread-safe."""
        ...

    def add(self, partial: Any) -> None:
        """Take a partial result."""
        ...


async def without_summed(
    units: Sequence[ScanUnit],
    evaluator: TalliesEvaluator,
    executor: QueryExecutor,
    stats: ReadStats,
) -> list[ScanUnit]:
    """Return what must be read; the evaluator gets the rest as tallies."""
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


@dataclass(frozen=True, slots=True)
class _Tallied:
    """The selected units of a pack, its tallies, and the rows of the whole pack."""

    units: Sequence[PackUnit]
    tallies: Tallies
    rows: int


def _summed(
    packs: Sequence[Sequence[PackUnit]], evaluator: TalliesEvaluator
) -> tuple[list[Any], list[PackUnit], ReadStats]:
    """Return partial results, what is left to be read, and what it cost."""
    partials: list[Any] = []
    left: list[PackUnit] = []
    stats = ReadStats()
    tallied: list[_Tallied] = []
    held = 0
    for number, units in enumerate(packs, 1):
        one = _tallied(units, evaluator, stats)
        if one is None:
            left += units
        else:
            tallied.append(one)
            held += len(one.tallies)
        if tallied and (number == len(packs) or held >= TALLIES_AT_ONCE):
            next_piece()
            stack = _Stack.of(tallied)
            found = stack.found(evaluator)
            if len(found):
                stats.rows_summed += int(found.entries.sum())
                partials.append(evaluator.map_tallies(units[0].streams, found))
            left += stack.less(found)
            tallied, held = [], 0
    return partials, left, stats


def _tallied(
    units: Sequence[PackUnit], evaluator: TalliesEvaluator, stats: ReadStats
) -> _Tallied | None:
    """Return a pack's tallies; None if they cannot answer the query."""
    scan = units[0].scan
    try:
        pack = scan.open_pack(scan.ref, stats)
        names, has_rest = pack.footer.metadata_names, pack.footer.has_rest
        if not evaluator.sums(scan.streams, names, has_rest=has_rest):
            return None
        tallies = pack.tallies()
    except LokiError:
        return None  # reading the units will report the error
    if tallies is None:
        return None
    chosen = evaluator.chosen(scan.streams, tallies)
    if chosen is None:
        return None
    chunks = _joined(units)
    chunks = chunks.take(np.argsort(chunks.row_first))
    inside = (chunks.min_ns >= scan.start_ns) & (chunks.max_ns < scan.end_ns)
    if (inside & evaluator.are_alike(chunks.min_ns, chunks.max_ns)).all():
        # One tally per chunk is enough, as for queries about whole days.
        coarse = pack.tallies_by_chunk() if chosen is tallies else None
        if coarse is None:
            times = chunks.min_ns, chunks.max_ns
            coarse = chosen.by_run(chunks.row_first, chunks.rows, *times)
        chosen = coarse
    return _Tallied(units, chosen, pack.footer.rows)


def _joined(units: Sequence[PackUnit]) -> Chunks:
    if len(units) == 1:
        return units[0].chunks
    return Chunks(
        np.concatenate([unit.chunks.stream for unit in units]),
        np.concatenate([unit.chunks.numbers for unit in units], axis=1),
    )


@dataclass(frozen=True, slots=True)
class _Stack:
    """Several packs treated as one, with their rows numbered consecutively.

    Attributes:
        tallied: the packs.
        starts: the first row of each.
        chunks: what is wanted of all of them, in the order of rows.
    """

    tallied: Sequence[_Tallied]
    starts: _Ints
    chunks: Chunks

    @classmethod
    def of(cls, tallied: Sequence[_Tallied]) -> "_Stack":
        rows = np.array([each.rows for each in tallied])
        starts = np.cumsum(rows) - rows
        chunks = _joined([unit for each in tallied for unit in each.units])
        counts = [sum(len(u.chunks.rows) for u in each.units) for each in tallied]
        first = chunks.row_first + np.repeat(starts, counts)
        order = np.argsort(first)
        chunks = chunks.take(order)
        chunks.row_first[:] = first[order]
        return cls(tallied, starts, chunks)

    def found(self, evaluator: TalliesEvaluator) -> Tallies:
        """Return the tallies that count."""
        chunks, scan = self.chunks, self.tallied[0].units[0].scan
        tallies = Tallies.joined(
            [t.tallies for t in self.tallied], self.starts.tolist()
        )
        begins = np.searchsorted(tallies.row, chunks.row_first)
        counts = np.diff(begins, prepend=0, append=len(tallies))
        chunk = np.repeat(np.arange(-1, len(begins)), counts)
        ends = (chunks.row_first + chunks.rows)[chunk]
        fits = (chunk >= 0) & (tallies.row + tallies.rows <= ends)
        fits &= (tallies.min_ns >= scan.start_ns) & (tallies.max_ns < scan.end_ns)
        fits &= evaluator.are_alike(tallies.min_ns, tallies.max_ns)
        stream = chunks.stream[chunk]
        if fits.all():
            return replace(tallies, stream=stream)
        return replace(tallies.take(fits), stream=stream[fits])

    def less(self, found: Tallies) -> list[PackUnit]:
        """Return the rows that no tally counts: whole chunks, and parts of some."""
        chunks = self.chunks
        is_span = np.ones(len(found), np.bool_)
        is_span[1:] = found.row[1:] != found.row[:-1]
        begun, rows = found.row[is_span], found.rows[is_span]
        if rows.sum() == chunks.rows.sum():
            return []
        starts = np.sort(np.concatenate((chunks.row_first, begun + rows)))
        ends = np.sort(np.concatenate((begun, chunks.row_first + chunks.rows)))
        is_left = ends > starts
        starts, rows = starts[is_left], (ends - starts)[is_left]
        chunk = np.searchsorted(chunks.row_first, starts, side="right") - 1
        pack = np.searchsorted(self.starts, starts, side="right") - 1
        left = chunks.take(chunk)
        left.line_bytes[:] = left.line_bytes * rows // left.rows
        left.row_first[:] = starts - self.starts[pack]
        left.rows[:] = rows
        is_whole = rows == chunks.rows[chunk]
        return [
            replace(
                self.tallied[number].units[0],
                chunks=left.take(some),
                has_whole_chunks=whole,
            )
            for number in np.unique(pack).tolist()
            for whole in (True, False)
            if (some := (pack == number) & (is_whole == whole)).any()
        ]
