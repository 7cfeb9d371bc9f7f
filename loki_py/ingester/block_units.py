"""Scan units over block files: what a query may read of local disk."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

import numpy as np

from loki_py.chunks.block_parts import BlockPart, PartSize
from loki_py.chunks.block_rows import BlockRows
from loki_py.errors import CorruptData, DataUnreadable
from loki_py.ingester.blockstore import BlockStore, LocalFile, TenantPart
from loki_py.ingester.selection import Wanted
from loki_py.model.batch import EntryBatch, Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.line_facts import LineFacts, RunsOfLines
from loki_py.model.runs import StreamRuns, TimeRuns
from loki_py.model.scan import Columns, ReadStats, Scan, Skipped
from loki_py.model.shares import ALWAYS, Share
from loki_py.model.units import ScanUnit, UnitShare

T = TypeVar("T")

UNIT_OF_LINES = PartSize("line_bytes", 16 << 20)
"""The size of a unit, unless a single block is larger."""

UNIT_OF_SEARCH = PartSize("line_bytes", 40 << 20)
"""The same if lines are searched, so that few become rows: a file of the usual size."""

UNIT_OF_TIMES = PartSize("rows", 200_000)
"""The same if lines are not read, since their bytes say little then."""

AT_HAND_BYTES_MAX = 2 << 20
AT_HAND_ROWS_MAX = 16_384
"""The first rows of such a unit are read in less than a millisecond."""


@dataclass(frozen=True, slots=True)
class FileScan:
    """What the units of one file share.

    Attributes:
        numbers: by a stream's position in the file, its position in `streams`.
    """

    store: BlockStore
    local: LocalFile
    streams: Sequence[LabelSet]
    numbers: StreamIndex
    origin: str


@dataclass(frozen=True, slots=True)
class BlockUnit(ScanUnit):
    """What a scan needs of some neighbouring blocks of one file."""

    scan: FileScan
    part: BlockPart

    is_local = True
    knows_times = True

    @property
    def is_at_hand(self) -> bool:
        return (
            self.part.line_bytes <= AT_HAND_BYTES_MAX
            and self.part.rows_max <= AT_HAND_ROWS_MAX
            and self.scan.local.file.has_checked(self.part)
        )

    @property
    def can_cut(self) -> bool:
        return len(self.part.blocks) > 1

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
    def runs(self) -> StreamRuns:
        runs = self.part.runs
        stream = self.scan.numbers.take(runs["stream"])
        return StreamRuns(stream, runs["min_ns"], runs["max_ns"])

    @property
    def run_bytes(self) -> Rows | None:
        return None if self.part.is_cut else self.part.runs["line_bytes"]

    @property
    def lasting_name(self) -> str:
        return f"{self.part.name} {self.scan.local.generation}"

    def pieces(self) -> "Sequence[BlockUnit]":
        """Return the blocks one by one."""
        return [BlockUnit(self.scan, part) for part in self.part.by_block()]

    def shared(self, share: Share) -> ScanUnit | None:
        """Return the runs with rows in the share; see `ScanUnit.shared`."""
        wanted = share.streams.take(self.scan.numbers, mode="clip")
        found = self.part.of_streams(wanted)
        if found is None:
            return None
        unit = BlockUnit(self.scan, found)
        return unit if share.spans == ALWAYS else UnitShare.of(unit, share)

    def narrowed(self, *, start_ns: int, end_ns: int) -> ScanUnit:
        min_ns, max_ns = max(self.min_ns, start_ns), min(self.max_ns, end_ns - 1)
        part = replace(self.part, min_ns=min_ns, max_ns=max_ns, is_cut=True)
        return BlockUnit(self.scan, part)

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        batch = self._read(lambda rows: rows.batch(columns, stats), stats)
        if batch.line is None:
            return batch
        runs, known = self.part.runs, self.scan.local.file.known_lines
        # A part that is cut, or that was searched, may not give all of its rows.
        rows = runs["rows"] if len(batch) == self.rows_max else None
        return replace(batch, facts=LineFacts([RunsOfLines(known, runs["run"], rows)]))

    def read_first(self, scan: Scan, stats: ReadStats) -> EntryBatch:
        def read(rows: BlockRows) -> EntryBatch:
            rows.keep_first(scan.rows_wanted, newest_first=scan.newest_first)
            return rows.batch(Columns(metadata=scan.columns.metadata), stats)

        return self._read(read, stats)

    def read_times(
        self, columns: Columns, stats: ReadStats
    ) -> Sequence[TimeRuns] | None:
        found = self._read(lambda rows: rows.times(columns, stats), stats)
        return None if found is None else [found]

    def _read(self, read: Callable[[BlockRows], T], stats: ReadStats) -> T:
        scan, before = self.scan, _touched_bytes(stats)
        try:
            found = read(scan.local.file.rows(self.part, scan.streams, scan.numbers))
        except CorruptData as error:
            block, *others = self.part.blocks
            for piece in self.pieces() if others else ():
                piece._read(read, stats)  # noqa: SLF001  # its error names the block
            raise DataUnreadable(
                f"block {block} of {scan.local.path.name} is damaged: {error}"
            ) from error
        scan.store.note_read(_touched_bytes(stats) - before)
        return found


def _touched_bytes(stats: ReadStats) -> int:
    return stats.block_bytes + stats.metadata_bytes + 8 * stats.block_rows


def unit_size_of(scan: Scan) -> PartSize:
    if not scan.columns.line:
        return UNIT_OF_TIMES
    # A scan from another process has only the literals of its search.
    return UNIT_OF_SEARCH if scan.columns.search or scan.literals else UNIT_OF_LINES


def units_of_files(
    store: BlockStore,
    files: Iterable[tuple[LocalFile, TenantPart]],
    tenant: str,
    wanted: Wanted,
    size: PartSize,
) -> tuple[list[ScanUnit], int, Skipped]:
    """Return the units for a scan, how many chunks they have, and the other chunks.

    A chunk is one stream's part of a block.

    Raises: DataUnreadable if a file was cut, or cannot be read.
    """
    start_ns, end_ns = wanted.start_ns, wanted.end_ns
    units: list[ScanUnit] = []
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
            some = None if count == len(refs) else is_wanted
        try:
            in_time += _chunks_in_time(local, part, tenant, wanted)
            if not count:
                continue
            found = local.file.select(
                tenant, some, size, start_ns=start_ns, end_ns=end_ns
            )
        except CorruptData as error:
            raise DataUnreadable(f"{local.path.name} is damaged: {error}") from error
        scan = FileScan(
            store, local, wanted.streams, numbers, store.origin_of(local, part)
        )
        for each in found:
            units.append(BlockUnit(scan, each))
            matched += len(each.runs["run"])
    return units, matched, Skipped(chunks - in_time, other_streams=in_time - matched)


def _chunks_in_time(
    local: LocalFile, part: TenantPart, tenant: str, wanted: Wanted
) -> int:
    if wanted.start_ns <= part.min_ns and part.max_ns < wanted.end_ns:
        return part.chunks
    runs = local.file.stream_runs(tenant)
    in_time = (runs.max_ns >= wanted.start_ns) & (runs.min_ns < wanted.end_ns)
    return int(np.count_nonzero(in_time))
