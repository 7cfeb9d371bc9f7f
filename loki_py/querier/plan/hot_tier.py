"""The step that chooses how a flush in the hot tier is read.

Its entries are on the local disk twice: in block files, and in copies of its packs.
Block files need no decompression. Packs have rollups, Bloom filters and shapes, so they
are chosen if one of those saves most of the reading.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import cast

import numpy as np
import pyarrow.compute as pc

from loki_py.chunks.pack.rollup_reader import blocks_for
from loki_py.errors import CopyDamaged
from loki_py.index.files import PackRef
from loki_py.model.batch import Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.stream_list import texts_at
from loki_py.querier.plan.copy_reader import CopyReader, PackCopy
from loki_py.querier.plan.flush_rows import FlushRows
from loki_py.querier.plan.pack_fragments import PackFragment, PackScan, read_now
from loki_py.querier.plan.prune import Prune
from loki_py.querier.plan.shapes import Shapes
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import LeafScan, ScanTask, TenantFragments
from loki_py.scan.hot_fragments import HotFragment
from loki_py.scan.spec import ReadStats

UNPRUNED_SHARE_MAX = 1 / 4
"""Bloom filters pay if they leave at most this share of the rows."""

SEARCHED_RATIO_MAX = 8
"""Searching block files for one string is faster than using shapes, up to this many
times the size of the shapes."""


class HotTier(Step[None]):
    """`may_gain` tells whether the leaf has any use for the packs of a flush."""

    name = "hot tier"
    thread = Thread.COORDINATOR

    def __init__(
        self, leaf: LeafScan, found: TenantFragments, prune: Prune, shapes: Shapes
    ) -> None:
        self._leaf, self._prune, self._shapes = leaf, prune, shapes
        self._rollups = leaf.evaluator.shortcuts.from_rollups
        self._relabel = found.relabel
        self._reader = CopyReader(found.caches) if found.caches else None
        hot = [each for each in found.recent if isinstance(each, HotFragment)]
        flushes = {each.flush for each in hot} - {None}
        is_useful = self._rollups or shapes.is_useful(found.relabel)
        self.may_gain = bool(
            self._reader and flushes and (is_useful or prune.query_of(hot[0]))
        )
        for flush in flushes:
            if self._reader and flush:
                self._reader.paths.update(flush.copies)

    def takes(self, task: ScanTask) -> bool:
        return isinstance(task.fragment, FlushRows)

    def share_of(self, _: ScanTask) -> float:
        return 1 if self._leaf.stops_early else 0

    def apply(self, tasks: Tasks, _: object, _stats: ReadStats) -> Iterator[Tasks]:
        for task in tasks:
            rows = cast("FlushRows", task.fragment)
            try:
                packs = [*self._packs_of(rows)]
                are_faster = not packs or self._are_faster(packs)
            except CopyDamaged:
                are_faster = False
            yield [*map(task.of, packs)] if are_faster else rows.block_tasks()

    def _packs_of(self, rows: FlushRows) -> Iterator[PackFragment]:
        """Yield the same entries as fragments of packs. Raises: CopyDamaged."""
        assert self._reader is not None
        members = cast("Sequence[HotFragment]", rows.members)
        wanted = np.unique(np.concatenate([each.run_streams for each in members]))
        texts = texts_at(rows.streams, wanted)
        start_ns = max(rows.span[0], rows.flush.span[0])
        end_ns = min(rows.span[1], rows.flush.span[1])
        for copy in [*map(self._reader.opened, rows.flush.copies)]:
            at = pc.index_in(copy.labels, value_set=texts).fill_null(-1).to_numpy()
            oldest, newest = copy.numbers[:2]
            hits = np.flatnonzero((at >= 0) & (newest >= start_ns) & (oldest < end_ns))
            if len(hits):
                chunks = _CopyChunks(copy, rows.streams, wanted[at[hits]], hits)
                scan = PackScan(self._reader, chunks, start_ns, end_ns)
                yield replace(PackFragment.all_of(scan)[0], footer=copy.footer)

    def _are_faster(self, packs: Sequence[PackFragment]) -> bool:
        chunks = [pack.chunks() for pack in packs]
        if self._rollups:
            return all(blocks_for(chunks, self._rollups))
        groups = [p.with_rows(c.selection) for p, c in zip(packs, chunks, strict=True)]
        if all(each.rows.footer.shapes for each in groups) and self._shapes_pay(packs):
            return True
        if not self._prune.query_of(packs[0]):
            return False
        left = (read_now(g.reader, g.ref, self._prune.read_of(g)) for g in groups)
        rows_count = sum(each.rows_max for each in groups)
        return sum(each.rows_max for each in left) <= UNPRUNED_SHARE_MAX * rows_count

    def _shapes_pay(self, packs: Sequence[PackFragment]) -> bool:
        scan, query = self._leaf.scan, self._shapes.query
        if query is None or not self._shapes.is_useful(self._relabel):
            return False
        if scan.needs_shapes or query.parses(replaces_lines=query.replaces_lines):
            return True
        footers = [pack.footer for pack in packs if pack.footer]
        shapes_bytes = sum(b.unpacked_bytes for each in footers for b in each.shapes)
        line_bytes = sum(int(each.line_bytes.sum()) for each in footers)
        # Copying the lines for the kernel costs as much as its pass for each string.
        strings_count = scan.prefilter.searched_strings
        searched_bytes = line_bytes * (1 + strings_count) / 2
        return not strings_count or searched_bytes >= SEARCHED_RATIO_MAX * shapes_bytes


@dataclass(frozen=True, slots=True)
class _CopyChunks:
    """The `Chunks` at some positions of one pack, and their streams."""

    copy: PackCopy
    streams: Sequence[LabelSet]
    stream: StreamIndex
    positions: Rows

    @property
    def packs(self) -> Sequence[PackRef]:
        return [self.copy.ref]

    @property
    def totals(self) -> Rows:
        oldest, newest, _, rows, line_bytes = self.chunks_of(0)[1]
        sums = oldest.min(), newest.max(), len(rows), rows.sum(), line_bytes.sum()
        return np.array(sums)[:, None]

    def chunks_of(self, _pack: int, /) -> tuple[StreamIndex, Rows]:
        return self.stream, self.copy.numbers.take(self.positions, axis=1)
