"""Heads: the newest entries of one tenant, uncompressed, in arrival order.

A head stores batches and never processes single rows in Python. A small push is only
noted as a range of rows in its group. These *staged* pushes are copied and summarized
together, when enough have accumulated or before the head is read. Short batches are
merged, so that a query touches few arrays.

A head records which streams may have duplicates; in the usual case, a push is newer
than all earlier entries and needs no duplicate check. Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.ingester.head.rows import HeadRows, HeadSection
from loki_py.ingester.head.stream_slots import NEVER_NS, grown
from loki_py.ingester.head.stream_table import Refs, TenantStreams
from loki_py.model.arrow_batch import RowRange, own_rows_of
from loki_py.model.batch import (
    METADATA_COLUMNS_MAX,
    EntryBatch,
    Timestamps,
    concat,
    rows_max_of,
)
from loki_py.model.runs import run_starts

SECTION_BYTES = 2 << 20
"""The size at which a head section is closed.

Query results for closed sections are cached, so a dashboard refresh rereads only the
open section.
"""

LONG_BYTES = 512 << 10
"""Batches are merged until they have this size; pushes wait during a merge."""

UNMERGED_MAX = 64
"""Batches are merged when this many have arrived, and when a query reads them."""

STAGED_MAX = 128
"""A head indexes its staged pushes at this count, or when they have LONG_BYTES."""

ROW_OVERHEAD_BYTES = 24
"""The bytes that a row needs for its ref, timestamp and line offset."""

CELL_BYTES = 4
"""A head counts as at least this for each row and metadata name.

A cut gives every name a column of all rows, which takes twice as much even for nulls.
"""

_NO_REFS = np.zeros(0, np.uint32)


@dataclass(frozen=True, slots=True)
class PushRuns:
    """A summary of each stream of a push, as columns of equal length.

    Attributes:
        ref: uint32, the ref of each stream; every ref occurs once.
        oldest_ns, newest_ns: int64, each stream's oldest and newest timestamp.
        ascending: bool, whether each stream's timestamps are strictly increasing.
    """

    ref: Refs
    oldest_ns: Timestamps
    newest_ns: Timestamps
    ascending: npt.NDArray[np.bool_]


def runs_of(refs: Refs, timestamp_ns: Timestamps) -> PushRuns:
    """Summarize the timestamps of each stream in a push, which must not be empty."""
    assert len(refs) > 0
    starts = run_starts(refs)
    ref = refs[starts]
    ordered = np.sort(ref)
    if (ordered[1:] == ordered[:-1]).any():
        order = np.argsort(refs, kind="stable")
        refs = refs[order]
        timestamp_ns = timestamp_ns[order]
        starts = run_starts(refs)
        ref = refs[starts]
    if len(ref) == len(refs):
        ascending = np.ones(len(ref), np.bool_)
        return PushRuns(ref, timestamp_ns, timestamp_ns, ascending)
    rising = np.ones(len(refs), np.bool_)
    np.greater(timestamp_ns[1:], timestamp_ns[:-1], out=rising[1:])
    rising[starts] = True
    return PushRuns(
        ref,
        np.minimum.reduceat(timestamp_ns, starts),
        np.maximum.reduceat(timestamp_ns, starts),
        np.logical_and.reduceat(rising, starts),
    )


class Staged(NamedTuple):
    """Pushes that are still ranges of their groups, and the refs of their rows."""

    ranges: Sequence[RowRange]
    refs: Sequence[Refs]

    def copied(self) -> EntryBatch:
        """Return the rows as one batch; there must be some. Thread-safe."""
        return own_rows_of(self.ranges, np.concatenate(self.refs))


def size_of(batch: EntryBatch) -> int:
    """Return the bytes that the entries take in a head."""
    size_bytes = batch.total_line_bytes() + batch.total_metadata_bytes()
    return size_bytes + ROW_OVERHEAD_BYTES * len(batch)


class Head:
    """Batches of one tenant since the last cut, and their time bounds by stream.

    The `stream` column of each batch holds refs of `table`; the `streams` list stays
    empty. Neither the table nor the methods that read know of a row before
    `index_staged` has run.
    """

    def __init__(self, table: TenantStreams) -> None:
        self._table = table
        self._staged: list[RowRange] = []
        self._staged_refs: list[Refs] = []
        self._staged_bytes = 0
        self._names: set[str] = set()
        self._rows_count = self._cells_bytes = self._counted_bytes = 0
        self._closed: tuple[HeadSection, ...] = ()
        self._open = _OpenSection()
        self._oldest_ns = np.zeros(0, np.int64)
        self._newest_ns = np.zeros(0, np.int64)

    def append(self, rows: RowRange, refs: Refs, size_bytes: int) -> int:
        """Add rows of about this size, given the ref of each one's stream.

        Returns how many further bytes the head now counts as; see CELL_BYTES.
        """
        if size_bytes >= LONG_BYTES:
            self.index_staged()  # so that the large push need not be copied
        self._staged.append(rows)
        self._staged_refs.append(refs)
        self._staged_bytes += size_bytes
        if self._staged_bytes >= LONG_BYTES or len(self._staged) >= STAGED_MAX:
            self.index_staged()
        further_bytes = max(self._cells_bytes - self._counted_bytes - size_bytes, 0)
        self._counted_bytes += size_bytes + further_bytes
        return further_bytes

    def staged(self) -> Staged:
        """Return the staged pushes; only those of a sealed head stay the same."""
        return Staged(self._staged, self._staged_refs)

    def index_staged(self, copied: EntryBatch | None = None) -> None:
        """Make the staged pushes readable.

        Args:
            copied: `staged().copied()` of a sealed head, if another thread has made it.
        """
        if self._staged:
            batch = self.staged().copied() if copied is None else copied
            assert len(batch) == sum(map(len, self._staged_refs))
            self._add(batch)
            self._staged = []
            self._staged_refs = []
            self._staged_bytes = 0

    def _add(self, batch: EntryBatch) -> None:
        runs = runs_of(batch.stream, batch.timestamp_ns)
        table = self._table
        is_newer = runs.ascending & (runs.oldest_ns > table.newest_ns[runs.ref])
        self._note_bounds(runs, table)
        if len(self._names) < METADATA_COLUMNS_MAX:
            self._names.update(batch.metadata)
        self._rows_count += len(batch)
        self._cells_bytes = CELL_BYTES * self._rows_count * len(self._names)
        self._open.append(batch, size_of(batch), runs.ref[~is_newer])
        is_wide = self._open.rows_count >= rows_max_of(len(self._names))
        if self._open.bytes >= SECTION_BYTES or is_wide:
            self._open.merge()
            self._closed += (self._open.snapshot(self._closed, is_closed=True),)
            self._open = _OpenSection()

    def refs(self) -> Refs:
        """Return the refs of streams that have rows here, ascending."""
        return np.flatnonzero(self._newest_ns != NEVER_NS).astype(np.uint32)

    def bounds(self, refs: Refs) -> tuple[Timestamps, Timestamps]:
        """Return the oldest and the newest timestamp of each given stream.

        The newest timestamp is NEVER_NS for a stream without rows in this head.
        """
        if not len(self._newest_ns):
            return np.zeros(len(refs), np.int64), np.full(len(refs), NEVER_NS)
        rows = refs.astype(np.intp)
        newest_ns = self._newest_ns.take(rows, mode="clip")
        newest_ns[refs >= len(self._newest_ns)] = NEVER_NS
        return self._oldest_ns.take(rows, mode="clip"), newest_ns

    def streams_counts(self, *, start_ns: int, end_ns: int) -> tuple[int, int]:
        """Return how many streams overlap [start, end), and how many do not."""
        has_rows = self._newest_ns != NEVER_NS
        inside = has_rows & (self._newest_ns >= start_ns) & (self._oldest_ns < end_ns)
        inside_count = int(np.count_nonzero(inside))
        return inside_count, int(np.count_nonzero(has_rows)) - inside_count

    def held(self, *, merged: bool = True) -> HeadRows:
        """Return a snapshot of the rows.

        Args:
            merged: whether to merge short batches first. A cut does not, because
                that would delay pushes.
        """
        assert not self._staged
        if not self._open.bytes:
            return HeadRows(self._closed)
        if merged:
            self._open.merge()
        last = self._open.snapshot(self._closed, is_closed=False)
        return HeadRows((*self._closed, last))

    def _note_bounds(self, runs: PushRuns, table: TenantStreams) -> None:
        if table.capacity > len(self._newest_ns):
            size = max(2 * len(self._newest_ns), table.capacity)
            self._newest_ns = grown(self._newest_ns, size, NEVER_NS)
            self._oldest_ns = grown(self._oldest_ns, size, np.iinfo(np.int64).max)
        ref = runs.ref
        newest_ns = self._newest_ns[ref]
        is_fresh = newest_ns == NEVER_NS
        if is_fresh.any():
            table.use_counts[ref[is_fresh]] += 1
        self._oldest_ns[ref] = np.minimum(self._oldest_ns[ref], runs.oldest_ns)
        self._newest_ns[ref] = np.maximum(newest_ns, runs.newest_ns)
        table.note_times(runs.ref, runs.oldest_ns, runs.newest_ns)


class _OpenSection:
    """The newest batches of a head, each with its size."""

    def __init__(self) -> None:
        self.bytes = self.rows_count = 0
        self._batches: list[tuple[EntryBatch, int]] = []
        self._unmerged_count = 0
        self._unordered: list[Refs] = []
        self._snapshot: HeadSection | None = None

    def append(self, batch: EntryBatch, size_bytes: int, unordered: Refs) -> None:
        self.bytes += size_bytes
        self.rows_count += len(batch)
        self._batches.append((batch, size_bytes))
        self._unmerged_count += 1
        self._snapshot = None
        if len(unordered):
            self._unordered.append(unordered)
        if self._unmerged_count >= UNMERGED_MAX:
            self.merge()

    def snapshot(
        self, earlier: Sequence[HeadSection], *, is_closed: bool
    ) -> HeadSection:
        """Return the rows so far; the same object until more are appended."""
        if self._snapshot is None:
            if len(self._unordered) > 1:
                self._unordered = [np.unique(np.concatenate(self._unordered))]
            batches = [batch for batch, _ in self._batches]
            unordered = self._unordered[0] if self._unordered else _NO_REFS
            self._snapshot = HeadSection(
                batches, unordered, earlier, is_closed=is_closed
            )
        return self._snapshot

    def merge(self) -> None:
        """Merge adjacent batches up to LONG_BYTES; longer batches are not copied."""
        if not self._unmerged_count:
            return
        groups: list[list[EntryBatch]] = []
        sizes: list[int] = []
        for batch, size_bytes in self._batches:
            if not groups or max(sizes[-1], size_bytes) >= LONG_BYTES:
                groups.append([])
                sizes.append(0)
            groups[-1].append(batch)
            sizes[-1] += size_bytes
        self._batches = [*zip(map(concat, groups), sizes, strict=True)]
        self._unmerged_count = 0
        self._snapshot = None
