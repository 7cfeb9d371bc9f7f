"""Fragments of block files: the parts of the local disk that a query reads."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

import numpy as np

from loki_py.chunks.block.parts import BlockPart, PartSize
from loki_py.chunks.block.rows import BlockRows
from loki_py.errors import CopyDamaged, CorruptData
from loki_py.ingester.blocks.store import BlockStore, LocalFile, TenantPart
from loki_py.ingester.head.fragments import SelectedStreams
from loki_py.model.batch import EntryBatch, Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns, TimeRuns
from loki_py.scan.fragments import Fragment, ScopedFragment, cache_key_of
from loki_py.scan.hot_fragments import FlushedFile, HotFragment
from loki_py.scan.scopes import ALWAYS, Scope, Spans
from loki_py.scan.spec import Columns, ReadStats, Scan, Skipped

T = TypeVar("T")

SIZE_FOR_LINES = PartSize("line_bytes", 16 << 20)
"""The target fragment size for scans that read lines; one block may exceed it."""

SIZE_FOR_SEARCH = PartSize("line_bytes", 40 << 20)
"""The fragment size for scans that search lines: about one whole block file.

Fragments can be this large because few lines match.
"""

SIZE_FOR_TIMES = PartSize("rows", 200_000)
"""The fragment size for scans that read no lines; it counts rows, not line bytes."""


@dataclass(frozen=True, slots=True)
class FileScan:
    """The state that the fragments of one file share.

    Attributes:
        numbers: maps a stream's position in the file to its position in `streams`.
    """

    store: BlockStore
    local: LocalFile
    streams: Sequence[LabelSet]
    numbers: StreamIndex
    origin: str
    span: tuple[int, int]
    flushed: FlushedFile | None


@dataclass(frozen=True, slots=True)
class BlockFragment(HotFragment):
    """The part of some adjacent blocks of one file that matches a scan.

    Attributes:
        span: a time range that restricts the fragment beyond the scan's own range.
        picks: the arguments of `picked`, if it has only some rows of the runs.
        windows: rows outside them need not be read; a `ScopedFragment` drops them.
    """

    scan: FileScan
    part: BlockPart
    span: tuple[int, int] = ALWAYS[0]
    picks: tuple[Rows, Rows, Rows] | None = None
    windows: Spans = ALWAYS

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.scan.streams

    @property
    def origin(self) -> str:
        return self.scan.origin

    @property
    def min_ns(self) -> int:
        return self.part.min_ns

    @property
    def max_ns(self) -> int:
        return self.part.max_ns

    @property
    def rows_max(self) -> int:
        return int(self.picks[-1].sum()) if self.picks else self.part.rows_max

    @property
    def rows_expected(self) -> int:
        part = self.part
        if not part.is_cut:
            return self.rows_max
        whole_ns = int(part.runs["max_ns"].max()) - int(part.runs["min_ns"].min()) + 1
        return min(
            self.rows_max, self.rows_max * (part.max_ns - part.min_ns) // whole_ns
        )

    @property
    def runs(self) -> StreamRuns:
        _, runs = self.whole_runs
        runs = runs.take(self.picks[0]) if self.picks else runs
        return runs.clipped(self.min_ns, self.max_ns) if self.part.is_cut else runs

    @property
    def run_bytes(self) -> Rows | None:
        return None if self.part.is_cut or self.picks else self.part.runs["line_bytes"]

    @property
    def line_bytes_max(self) -> int:
        return self.part.line_bytes * self.rows_expected // self.part.rows_max

    @property
    def cache_key(self) -> str:
        key = f"{self.part.name} {self.scan.local.generation} {self.span}"
        return cache_key_of(key, np.array(self.picks).tobytes()) if self.picks else key

    @property
    def flushed(self) -> FlushedFile | None:
        return None if self.picks or self.span != ALWAYS[0] else self.scan.flushed

    @property
    def scan_span(self) -> tuple[int, int]:
        return self.scan.span

    @property
    def whole_runs(self) -> tuple[Rows, StreamRuns]:
        runs = self.part.runs
        stream = self.scan.numbers.take(runs["stream"])
        return runs["run"], StreamRuns(stream, runs["min_ns"], runs["max_ns"])

    def picked(self, run: Rows, first: Rows, rows: Rows, *, in_time: bool) -> Fragment:
        part = self.part if in_time else replace(self.part, is_cut=False)
        picks = None if rows.sum() == part.rows_max else (run, first, rows)
        return BlockFragment(self.scan, part, self.span, picks)

    def restrict(self, scope: Scope) -> Fragment | None:
        wanted = scope.streams.take(self.scan.numbers, mode="clip")
        part = self.part if self.picks else self.part.of_streams(wanted)
        if part is None:
            return None
        span = scope.span_within(self.span, part.min_ns, part.max_ns)
        min_ns, max_ns = max(part.min_ns, span[0]), min(part.max_ns, span[1] - 1)
        if (min_ns, max_ns) != (part.min_ns, part.max_ns):
            part = replace(part, min_ns=min_ns, max_ns=max_ns, is_cut=True)
        return ScopedFragment.of(
            BlockFragment(self.scan, part, span, self.picks, scope.spans), scope
        )

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        def read(rows: BlockRows) -> EntryBatch:
            if len(self.windows) > 1:
                rows.keep_within(self.windows)
            if not columns.limit:
                return rows.batch(columns, stats)
            rows.keep_first(columns.limit, newest_first=columns.newest_first)
            return rows.batch(replace(columns, in_place=False), stats)

        return self._read(read, stats)

    def read_timestamps(
        self, columns: Columns, stats: ReadStats
    ) -> Sequence[TimeRuns] | None:
        found = self._read(lambda rows: rows.times(columns, stats), stats)
        return None if found is None else [found]

    def _read(self, read: Callable[[BlockRows], T], stats: ReadStats) -> T:
        scan, before = self.scan, _touched_bytes(stats)
        part = self.part.of_runs(self.picks[0]) if self.picks else self.part
        picked = self.picks[1:] if self.picks else None
        try:
            found = read(scan.local.file.rows(part, scan.streams, scan.numbers, picked))
        except CorruptData as error:
            scan.local.is_damaged = True
            block, *others = self.part.blocks
            for one in self.part.by_block() if others else ():
                # Read block by block, so that the error names the damaged one.
                replace(self, part=one, picks=None)._read(read, stats)  # noqa: SLF001
            raise CopyDamaged(
                f"block {block} of {scan.local.path.name} is damaged: {error}"
            ) from error
        scan.store.note_read(_touched_bytes(stats) - before)
        return found


def _touched_bytes(stats: ReadStats) -> int:
    return stats.block_bytes + stats.metadata_bytes + 8 * stats.block_rows


def fragment_size_of(scan: Scan) -> PartSize:
    if not scan.columns.line:
        return SIZE_FOR_TIMES
    return SIZE_FOR_SEARCH if scan.prefilter.is_searchable else SIZE_FOR_LINES


def fragments_of_files(
    store: BlockStore,
    files: Iterable[tuple[LocalFile, TenantPart]],
    tenant: str,
    wanted: SelectedStreams,
    size: PartSize,
) -> tuple[list[Fragment], int, Skipped]:
    """Return the fragments for a scan, their chunk count, and the skipped chunks.

    A chunk is one stream's part of a block.

    Raises: CopyDamaged if a file was truncated or cannot be read.
    """
    start_ns, end_ns = wanted.start_ns, wanted.end_ns
    fragments: list[Fragment] = []
    chunks = in_time = matched = 0
    refs = None
    for local, part in files:
        chunks += part.chunks
        if part.max_ns < start_ns or part.min_ns >= end_ns:
            continue
        if part.refs is not refs:  # files with the same streams share the array
            refs, positions = part.refs, wanted.local_of_ref.take(part.refs)
            is_wanted, numbers = positions >= 0, positions.view(np.uint32)
            count = np.count_nonzero(is_wanted)
            stream_mask = None if count == len(refs) else is_wanted
        try:
            in_time += _chunks_in_time(local, part, tenant, wanted)
            if not count:
                continue
            found = local.file.select(
                tenant, stream_mask, size, start_ns=start_ns, end_ns=end_ns
            )
        except CorruptData as error:
            local.is_damaged = True
            raise CopyDamaged(f"{local.path.name} is damaged: {error}") from error
        origin = store.origin_of(local, part)
        span = start_ns, end_ns
        scan = FileScan(
            store, local, wanted.streams, numbers, origin, span, part.in_flush
        )
        for each in found:
            fragments.append(BlockFragment(scan, each))
            matched += len(each.runs["run"])
    return (
        fragments,
        matched,
        Skipped(chunks - in_time, other_streams=in_time - matched),
    )


def _chunks_in_time(
    local: LocalFile, part: TenantPart, tenant: str, wanted: SelectedStreams
) -> int:
    if wanted.start_ns <= part.min_ns and part.max_ns < wanted.end_ns:
        return part.chunks
    runs = local.file.stream_runs(tenant)
    in_time = (runs.max_ns >= wanted.start_ns) & (runs.min_ns < wanted.end_ns)
    return int(np.count_nonzero(in_time))
