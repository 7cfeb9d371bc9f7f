"""Fragments of block files: the parts of the local disk that a query reads."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

import numpy as np

from loki_py.chunks.block.parts import BlockPart, PartSize
from loki_py.chunks.block.rows import BlockRows
from loki_py.errors import CopyDamaged, CorruptData
from loki_py.ingester.blocks.store import BlockStore, LocalFile, TenantPart
from loki_py.ingester.head.fragments import SelectedStreams
from loki_py.model.batch import EntryBatch, Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns, TimeRuns
from loki_py.scan.fragments import Fragment, ScopedFragment
from loki_py.scan.hot_fragments import FlushScan, HotFragment
from loki_py.scan.scopes import ALWAYS, Scope, Spans
from loki_py.scan.spec import Columns, ReadStats, Scan, Skipped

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
    flush: FlushScan | None


@dataclass(frozen=True, slots=True)
class BlockFragment(HotFragment):
    """The part of some adjacent blocks of one file that matches a scan.

    Attributes:
        span: a time range that restricts the fragment beyond the scan's own range.
        windows: rows outside them need not be read; a `ScopedFragment` drops them.
    """

    scan: FileScan
    part: BlockPart
    span: tuple[int, int] = ALWAYS[0]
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
        return self.part.rows_max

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
        stored = self.part.runs
        runs = StreamRuns(self.run_streams, stored["min_ns"], stored["max_ns"])
        return runs.clipped(self.min_ns, self.max_ns) if self.part.is_cut else runs

    @property
    def run_bytes(self) -> Rows | None:
        return None if self.part.is_cut else self.part.runs["line_bytes"]

    @property
    def line_bytes_max(self) -> int:
        return self.part.line_bytes * self.rows_expected // self.part.rows_max

    @property
    def cache_key(self) -> str:
        return f"{self.part.name} {self.scan.local.generation} {self.span}"

    @property
    def flush(self) -> FlushScan | None:
        return self.scan.flush if self.span == ALWAYS[0] else None

    @property
    def run_streams(self) -> StreamIndex:
        return self.scan.numbers.take(self.part.runs["stream"])

    def restrict(self, scope: Scope) -> Fragment | None:
        wanted = scope.streams.take(self.scan.numbers, mode="clip")
        part = self.part.of_streams(wanted)
        if part is None:
            return None
        span = scope.span_within(self.span, part.min_ns, part.max_ns)
        min_ns, max_ns = max(part.min_ns, span[0]), min(part.max_ns, span[1] - 1)
        if (min_ns, max_ns) != (part.min_ns, part.max_ns):
            part = replace(part, min_ns=min_ns, max_ns=max_ns, is_cut=True)
        return ScopedFragment.of(
            BlockFragment(self.scan, part, span, scope.spans), scope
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

    def _read[T](self, read: Callable[[BlockRows], T], stats: ReadStats) -> T:
        scan, before = self.scan, _touched_bytes(stats)
        try:
            found = read(scan.local.file.rows(self.part, scan.streams, scan.numbers))
        except CorruptData as error:
            scan.local.is_damaged = True
            block, *others = self.part.blocks
            for one in self.part.by_block() if others else ():
                # Read block by block, so that the error names the damaged one.
                replace(self, part=one)._read(read, stats)  # noqa: SLF001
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
    flushes: dict[str, FlushScan] = {}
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
        flush = flushes.get(part.flushed)
        if flush is None and part.copies:
            flush = FlushScan(part.copies, (start_ns, end_ns), [])
            flushes[part.flushed] = flush
        scan = FileScan(store, local, wanted.streams, numbers, origin, flush)
        for each in found:
            fragments.append(fragment := BlockFragment(scan, each))
            matched += len(each.runs["run"])
            if flush:
                flush.run_streams.append(fragment.run_streams)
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
