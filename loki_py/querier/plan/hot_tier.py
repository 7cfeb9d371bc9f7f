"""The step that chooses how a flush in the hot tier is read.

Its entries are on the local disk twice: in block files, and in copies of its packs.
Block files need no decompression. Packs have rollups, Bloom filters and shapes, so they
are chosen if one of those saves most of the reading.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain, compress
from typing import Any, NamedTuple, cast

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.chunks.pack.rollup_reader import blocks_for
from loki_py.errors import CopyDamaged
from loki_py.index.files import PackRef
from loki_py.model.batch import Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.stream_list import MISSING, texts_at
from loki_py.querier.plan.flush_rows import FlushRows
from loki_py.querier.plan.pack_fragments import (
    PackCopy,
    PackFragment,
    PackScan,
    read_now,
)
from loki_py.querier.plan.prune import Prune
from loki_py.querier.plan.shapes import Shapes
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import LeafScan, ScanTask, TenantFragments
from loki_py.scan.hot_fragments import HotFragment
from loki_py.scan.spec import ReadStats

UNPRUNED_SHARE_MAX = 1 / 4
"""Bloom filters pay if they leave at most this share of the rows."""

SHAPED_SHARE_MIN, SEARCH_SHAPED_MIN = 1 / 4, 3 / 4
"""Shapes pay if this share of the rows has them, since the others are decompressed. A
search needs the higher share, because it reads block files in place."""

SHAPES_BYTES_SHARE_MAX = 1 / 6
"""Nor do they pay if they and their values take more than this share of the lines."""


class HotTier(Step[None]):
    """`may_gain` tells whether the leaf has any use for the packs of a flush."""

    name = "hot tier"
    thread = Thread.COORDINATOR
    takes_leading = True

    def __init__(
        self, leaf: LeafScan, found: TenantFragments, prune: Prune, shapes: Shapes
    ) -> None:
        self._leaf, self._prune, self._reader = leaf, prune, found.copies
        self._shapes, is_search = shapes, leaf.scan.prefilter.is_searchable
        self._shaped_share_min = SEARCH_SHAPED_MIN if is_search else SHAPED_SHARE_MIN
        self._rollups = leaf.evaluator.shortcuts.from_rollups
        hot = [f for f in found.recent if isinstance(f, HotFragment) and f.flush]
        self._uses_shapes = bool(hot) and shapes.is_useful(found.relabel)
        self.may_gain = False
        if hot and found.copies:
            self.may_gain = bool(
                self._rollups or self._uses_shapes or prune.query_of(hot[0])
            )
            for flush in filter(None, {each.flush for each in hot}):
                found.copies.paths.update(flush.copies)

    def takes(self, task: ScanTask) -> bool:
        return isinstance(task.fragment, FlushRows)

    def apply(self, tasks: Tasks, _: object, stats: ReadStats) -> Iterator[Tasks]:
        flushes = [cast("FlushRows", task.fragment) for task in tasks]
        chunks_of = self._chunks_of(flushes)
        copies = [[*map(chunks_of.get, rows.flush.copies)] for rows in flushes]
        packs = [[*self._packs_of(*pair)] for pair in zip(flushes, copies, strict=True)]
        rolled_up = self._with_rollups([*chain(*packs)])
        for task, rows, own_copies, own_packs in zip(
            tasks, flushes, copies, packs, strict=True
        ):
            if not all(own_copies):
                yield rows.block_tasks()
            elif rolled_up.issuperset(own_packs):  # also if there are none
                yield [*map(task.of, own_packs)]
            elif self._rollups:
                yield rows.block_tasks()
            else:
                try:
                    yield self._chosen(task, own_packs, own_copies, stats)
                except CopyDamaged:
                    yield rows.block_tasks()

    def _with_rollups(self, packs: Sequence[PackFragment]) -> set[PackFragment]:
        """Return the packs whose rollups fit the leaf."""
        if not (self._rollups and packs):
            return set()
        blocks = blocks_for([pack.chunks() for pack in packs], self._rollups)
        return {*compress(packs, blocks)}

    def _chunks_of(self, flushes: Sequence[FlushRows]) -> dict[str, _CopyChunks]:
        """Return the chunks of the intact copies that are of the scan's streams."""
        assert self._reader is not None
        copies = []
        for key in {key for rows in flushes for key in rows.flush.copies}:
            with suppress(CopyDamaged):
                copies.append(self._reader.opened(key))
        if not copies:
            return {}
        streams = flushes[0].streams
        masks = [rows.stream_mask() for rows in flushes]
        wanted = np.flatnonzero(np.logical_or.reduce(masks))
        labels = pa.concat_arrays([copy.labels for copy in copies])
        found = pc.index_in(labels, value_set=texts_at(streams, wanted))
        stream = np.append(wanted, MISSING).take(found.fill_null(MISSING).to_numpy())
        ends = np.cumsum([len(copy.labels) for copy in copies])
        return {
            copy.ref.key: _CopyChunks(copy, streams, own, copy.numbers)
            for copy, own in zip(copies, np.split(stream, ends[:-1]), strict=True)
        }

    def _chosen(
        self,
        task: ScanTask,
        packs: Sequence[PackFragment],
        copies: Sequence[_CopyChunks | None],
        stats: ReadStats,
    ) -> Tasks:
        """Choose by shapes and Bloom filters. Raises: CopyDamaged."""
        rows = cast("FlushRows", task.fragment)
        shapes_pay = self._shapes_pay(packs, [each.copy for each in copies if each])
        if shapes_pay and not rows.first_count:
            return [*map(task.of, packs)]
        if self._prune.query_of(rows):
            groups = [pack.with_rows(pack.chunks().selection) for pack in packs]
            left = [read_now(g.reader, g.ref, self._prune.read_of(g)) for g in groups]
            rows_max = UNPRUNED_SHARE_MAX * sum(each.rows_max for each in groups)
            if sum(each.rows_max for each in left) <= rows_max:
                pruned = self._prune.apply([*map(task.of, groups)], left, stats)
                return [*chain(*pruned)]
        if not shapes_pay:
            return rows.block_tasks()
        first, rest = rows.split_first(newest_first=self._leaf.scan.newest_first)
        later = self._packs_of(rest, copies) if rest.members else ()
        return [*first.block_tasks(), *map(task.of, later)]

    def _shapes_pay(
        self, packs: Sequence[PackFragment], copies: Sequence[PackCopy]
    ) -> bool:
        if not (self._uses_shapes and all(p.footer and p.footer.shapes for p in packs)):
            return False
        shapes_bytes = sum(b.unpacked_bytes for c in copies for b in c.footer.shapes)
        if shapes_bytes > SHAPES_BYTES_SHARE_MAX * sum(c.line_bytes for c in copies):
            return False
        shaped_count = sum(map(self._shapes.shaped_rows, packs))
        return shaped_count >= self._shaped_share_min * sum(p.rows_max for p in packs)

    def _packs_of(
        self, rows: FlushRows, copies: Sequence[_CopyChunks | None]
    ) -> Iterator[PackFragment]:
        """Yield the same entries as fragments of packs."""
        assert self._reader is not None
        is_wanted = np.append(rows.stream_mask(), False)
        start_ns = max(rows.span[0], rows.flush.span[0])
        end_ns = min(rows.span[1], rows.flush.span[1])
        for copy, streams, stream, numbers in filter(None, copies):
            is_in_time = (numbers[1] >= start_ns) & (numbers[0] < end_ns)
            if len(hits := np.flatnonzero(is_wanted.take(stream) & is_in_time)):
                stream_index = stream[hits].astype(np.uint32)
                chunks = _CopyChunks(copy, streams, stream_index, numbers[:, hits])
                scan = PackScan(self._reader, chunks, start_ns, end_ns)
                yield replace(PackFragment.all_of(scan)[0], footer=copy.footer)


class _CopyChunks(NamedTuple):
    """Some `Chunks` of one pack: the position of each one's stream, and its numbers."""

    copy: PackCopy
    streams: Sequence[LabelSet]
    stream: npt.NDArray[Any]
    numbers: Rows

    @property
    def packs(self) -> Sequence[PackRef]:
        return [self.copy.ref]

    @property
    def totals(self) -> Rows:
        oldest, newest, _, rows, line_bytes = self.numbers
        sums = oldest.min(), newest.max(), len(rows), rows.sum(), line_bytes.sum()
        return np.array(sums)[:, None]

    def chunks_of(self, _pack: int, /) -> tuple[StreamIndex, Rows]:
        return self.stream, self.numbers
