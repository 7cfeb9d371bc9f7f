"""The planning step that treats flushed block files as their packs.

The filters, rollups and shapes of a pack are in its sidecar on the local disk. So the
steps for packs decide the rows, without any request to the object store. What remains
to be read is mapped back to the block files, which need no decompression.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from typing import Protocol, TypeAlias

import numpy as np

from loki_py.chunks.pack.selection import PackSelection, intersected
from loki_py.chunks.pack.sidecar import FILE_SHIFT, Sidecar
from loki_py.index.files import PackRef
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, joined_arrays
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.querier.plan.pack_fragments import PackFragment, PackReader, PackScan
from loki_py.scan.fragments import Fragment, FragmentGroup
from loki_py.scan.hot_fragments import HotFragment
from loki_py.scan.spec import Columns, ReadStats
from loki_py.shapes.masked import in_ranges

ROWS_MIN = 4_096
LINE_BYTES_MIN = 2 << 20
"""If a scan wants less of a flush than both, reading costs less than planning."""

Ranked: TypeAlias = dict[int, Fragment]
"""Fragments by their `ScanTask.rank`."""


class Sidecars(PackReader, Protocol):
    def sidecar_at(self, tenant: str, path: str) -> tuple[PackRef, Sidecar] | None:
        """Return a sidecar, and its ref for other methods; None if it is unreadable."""
        ...


@dataclass(frozen=True, slots=True)
class HotFlush:
    """Fragments of one flush, by ascending rank."""

    fragments: Mapping[int, HotFragment]
    weight = 1

    @property
    def first(self) -> HotFragment:
        return next(iter(self.fragments.values()))

    @property
    def rows_max(self) -> int:
        return sum(each.rows_max for each in self.fragments.values())

    def split(self, rows_count: int) -> "tuple[HotFlush, HotFlush]":
        """Return the fragments that have the first rows, and the others."""
        items = [*self.fragments.items()]
        starts = [*accumulate((each.rows_expected for _, each in items), initial=0)]
        count = bisect_left(starts, rows_count)
        return HotFlush(dict(items[:count])), HotFlush(dict(items[count:]))

    def packs(self, sidecars: Sidecars) -> list[PackFragment] | None:
        """Return the same entries as fragments of packs; None if a sidecar fails."""
        first = self.first
        assert first.flushed is not None
        runs = _Runs(self.fragments)
        packs = []
        for path in first.flushed.sidecars:
            if (opened := sidecars.sidecar_at(first.flushed.tenant, path)) is None:
                return None
            ref, sidecar = opened
            if len(segments := runs.segments_in(sidecar)):
                copy = HotPack(path, ref, sidecar, runs, segments)
                scan = PackScan(sidecars, copy, *first.scan_span, copy)
                packs += PackFragment.all_of(scan)
        return packs


def hot_flushes_of(recent: Ranked) -> tuple[list[HotFlush], Ranked]:
    """Return the flushes that are worth planning as packs, and the other fragments."""
    by_flush: dict[tuple[str, ...], dict[int, HotFragment]] = {}
    for rank, each in recent.items():
        if isinstance(each, HotFragment) and (flushed := each.flushed):
            by_flush.setdefault(flushed.sidecars, {})[rank] = each
    flushes = [
        HotFlush(own)
        for own in by_flush.values()
        if sum(each.rows_expected for each in own.values()) >= ROWS_MIN
        or sum(each.line_bytes_max for each in own.values()) >= LINE_BYTES_MIN
    ]
    taken = {rank for flush in flushes for rank in flush.fragments}
    return flushes, {rank: each for rank, each in recent.items() if rank not in taken}


def in_turns(
    flushes: Sequence[HotFlush], rows_count: int
) -> tuple[list[HotFlush], list[list[HotFlush]]]:
    """Return the parts with the first rows, and the rest in groups that double."""
    leading = []
    later = []
    for flush in flushes:
        first, rest = flush.split(rows_count)
        rows_count -= first.rows_max
        leading += [first] if first.fragments else []
        later += [rest] if rest.fragments else []
    later.sort(key=lambda each: min(each.fragments))
    sizes = (2**power for power in range(len(later).bit_length()))
    return leading, [later[size - 1 :][:size] for size in sizes]


class _Runs:
    """The runs of some fragments of a flush, ordered as `Segments.run` is.

    Attributes:
        edges: where the runs of each of `fragments` begin, and their count.
    """

    def __init__(self, fragments: Mapping[int, HotFragment]) -> None:
        found = []
        for rank, each in fragments.items():
            assert each.flushed is not None
            numbers, runs = each.whole_runs
            found.append((numbers + (each.flushed.number << FILE_SHIFT), runs, rank))
        found.sort(key=lambda each: each[0][0])
        numbers_of, runs_of, ranks = zip(*found, strict=True)
        self.fragments = {rank: fragments[rank] for rank in ranks}
        self.numbers: Rows = joined_arrays(numbers_of)
        self.bounds = StreamRuns.joined(runs_of)
        self.edges = np.cumsum([0, *map(len, numbers_of)])

    def segments_in(self, sidecar: Sidecar) -> Rows:
        """Return which segments of a pack belong to these runs."""
        run = sidecar.segments.run
        nearest = self.numbers.take(self.numbers.searchsorted(run), mode="clip")
        return np.flatnonzero(nearest == run)


class HotPack:
    """Some segments of one pack: its `Chunks`, and their `LocalCopy`.

    Attributes:
        path: that of the sidecar.
    """

    def __init__(
        self, path: str, ref: PackRef, sidecar: Sidecar, runs: _Runs, segments: Rows
    ) -> None:
        self.packs = [ref]
        self.path = path
        self._runs = runs
        run, first, rows = (each.take(segments) for each in sidecar.segments)
        self._run = runs.numbers.searchsorted(run)
        self._starts = starts = sidecar.row_first.take(segments)
        self._ends = starts + rows
        self._shift = first - starts
        own = runs.bounds.take(self._run)
        is_new = np.ones(len(run), np.bool_)
        is_new[1:] = (own.stream[1:] != own.stream[:-1]) | (
            starts[1:] != self._ends[:-1]
        )
        chunks = is_new.nonzero()[0]
        oldest_ns = np.minimum.reduceat(own.min_ns, chunks)
        newest_ns = np.maximum.reduceat(own.max_ns, chunks)
        numbers = oldest_ns, newest_ns, starts[chunks], np.add.reduceat(rows, chunks)
        self._chunks = own.stream[chunks], np.array(numbers)
        totals = oldest_ns.min(), newest_ns.max(), len(chunks), rows.sum(), 0
        self.totals: Rows = np.array(totals)[:, None]

    @property
    def streams(self) -> Sequence[LabelSet]:
        return next(iter(self._runs.fragments.values())).streams

    def chunks_count_of(self, _pack: int, /) -> int:
        return len(self._chunks[0])

    def chunks_of(self, _pack: int, /) -> tuple[StreamIndex, Rows]:
        return self._chunks

    def fragments_of(self, rows: PackSelection) -> Ranked:
        *picks, _ = self._picks_of(rows)
        return dict(self._picked(*picks, in_time=True))

    def in_pack_order(self, rows: PackSelection) -> Fragment:
        run, first, counts, starts = self._picks_of(rows)
        members = [each for _, each in self._picked(run, first, counts, in_time=False)]
        return _Reordered(members, starts, counts)

    def _picks_of(self, rows: PackSelection) -> list[Rows]:
        """Return ranges in the files' order: run, first row, count, row in the pack."""
        wanted = rows.row_first, rows.row_first + rows.rows
        _, segment, starts, counts = intersected(*wanted, self._starts, self._ends)
        run = self._run.take(segment)
        order = run.argsort(kind="stable")
        first = starts + self._shift.take(segment)
        return [each.take(order) for each in (run, first, counts, starts)]

    def _picked(
        self, run: Rows, first: Rows, rows: Rows, *, in_time: bool
    ) -> Iterator[tuple[int, Fragment]]:
        edges = self._runs.edges
        spans = pairwise(run.searchsorted(edges).tolist())
        for at, (rank, fragment) in enumerate(self._runs.fragments.items()):
            own = slice(*next(spans))
            if own.start < own.stop:
                picks = run[own] - edges[at], first[own], rows[own]
                yield rank, fragment.picked(*picks, in_time=in_time)


@dataclass(frozen=True, slots=True)
class _Reordered(FragmentGroup):
    """Sorts the rows of its members, which are these ranges of a pack."""

    starts: Rows
    counts: Rows

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        batch = FragmentGroup.read(self, columns, stats)
        if (self.starts[1:] > self.starts[:-1]).all():
            return batch
        return batch.take(in_ranges(self.starts, self.counts).argsort(kind="stable"))
