"""Heads: the newest entries of one tenant, uncompressed, in arrival order.

A head stores whole pushes as batches and never processes single rows in Python. It
records which batches may contain duplicates; a push that is newer than everything
before it, which is the usual case, is never compared. Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from loki_py.ingester.head_rows import HeadRows, OrderedRows
from loki_py.ingester.stream_table import NEVER_NS, Refs, StreamTable, grown
from loki_py.model.batch import EntryBatch, Timestamps, concat
from loki_py.model.runs import run_starts

MERGE_FAN_IN = 64
"""This many batches of one size class are merged into one of the next."""

MERGE_LEVELS_MAX = 2
"""Size classes that are merged: 64 times 64 small pushes become one batch."""

MERGED_ROWS_MAX = 16_384
"""Rows of a merged batch, unless a push alone had more."""

LONG_ROWS = 2_048
LONG_BYTES = 64 << 10
"""Batches with this many rows or bytes are not merged: copying them would gain little.
Replicas that get the same pushes merge at the same time, so a quorum cannot hide the
time that a merge takes."""

MERGE_BYTES = 512 << 10
"""Batches of one size class are also merged when their lines have this size, because
pushes wait during a merge."""

ORDERED_BYTES = 2 << 20
"""About this many bytes are sorted by stream at a time; that takes 2 ms."""

ROW_OVERHEAD_BYTES = 24
"""Bytes per row besides line and metadata: ref, timestamp, offset."""


@dataclass(frozen=True, slots=True)
class Runs:
    """What a push holds of each of its streams, as columns of equal length.

    Attributes:
        ref: uint32, the stream; no two are equal.
        oldest_ns, newest_ns: int64, bounds of its timestamps.
        ascending: bool, whether each of its timestamps is greater than the one
            that came before it.
    """

    ref: Refs
    oldest_ns: Timestamps
    newest_ns: Timestamps
    ascending: npt.NDArray[np.bool_]


def runs_of(refs: Refs, timestamp_ns: Timestamps) -> Runs:
    """Return the runs of rows with equal ref; needs one row or more."""
    assert len(refs) > 0
    starts = run_starts(refs)
    ref = refs[starts]
    ordered = np.sort(ref)
    if (ordered[1:] == ordered[:-1]).any():
        order = np.argsort(refs, kind="stable")
        refs, timestamp_ns = refs[order], timestamp_ns[order]
        starts = run_starts(refs)
        ref = refs[starts]
    if len(ref) == len(refs):
        ascending = np.ones(len(ref), np.bool_)
        return Runs(ref, timestamp_ns, timestamp_ns, ascending)
    rising = np.ones(len(refs), np.bool_)
    np.greater(timestamp_ns[1:], timestamp_ns[:-1], out=rising[1:])
    rising[starts] = True
    return Runs(
        ref,
        np.minimum.reduceat(timestamp_ns, starts),
        np.maximum.reduceat(timestamp_ns, starts),
        np.logical_and.reduceat(rising, starts),
    )


class Head:
    """Batches of one tenant since the last cut, and their time bounds by stream.

    Batches carry refs in `stream`; their `streams` is unused and empty.

    Attributes:
        bytes: the size of the batches: lines, metadata and overhead.
        rows: entries.
    """

    def __init__(self) -> None:
        self.bytes = 0
        self.rows = 0
        self._ordered: list[OrderedRows] = []
        self._ordered_rows = 0
        self._ordered_counts = np.zeros(0, np.int64)  # by ref
        self._tiers: list[list[EntryBatch]] = [[]]
        self._short_bytes = [0]
        self._oldest_ns = np.zeros(0, np.int64)
        self._newest_ns = np.zeros(0, np.int64)
        self._may_repeat = np.zeros(0, np.bool_)

    def append(self, batch: EntryBatch, runs: Runs, table: StreamTable) -> None:
        """Add a batch whose `stream` column holds refs of `table`."""
        line_bytes = batch.total_line_bytes()
        metadata_bytes = batch.total_metadata_bytes()
        is_newer = runs.ascending & (runs.oldest_ns > table.newest_ns[runs.ref])
        self._note_bounds(runs, table)
        if not is_newer.all():
            self._may_repeat[runs.ref[~is_newer]] = True
        self.bytes += line_bytes + metadata_bytes + ROW_OVERHEAD_BYTES * len(batch)
        self.rows += len(batch)
        self._tiers[0].append(batch)
        self._short_bytes[0] += 0 if _is_long(batch) else line_bytes
        self._merge_small_batches()

    def refs(self) -> Refs:
        """Return the refs of streams that have rows here, ascending."""
        return np.flatnonzero(self._newest_ns != NEVER_NS).astype(np.uint32)

    def bounds(self, refs: Refs) -> tuple[Timestamps, Timestamps]:
        """Return (oldest_ns, newest_ns) by given ref; newest is NEVER_NS if none."""
        if not len(self._newest_ns):
            return np.zeros(len(refs), np.int64), np.full(len(refs), NEVER_NS)
        rows = refs.astype(np.intp)
        newest_ns = self._newest_ns.take(rows, mode="clip")
        newest_ns[refs >= len(self._newest_ns)] = NEVER_NS
        return self._oldest_ns.take(rows, mode="clip"), newest_ns

    def streams_counts(self, *, start_ns: int, end_ns: int) -> tuple[int, int]:
        """Return how many streams overlap [start, end), and how many do not."""
        held = self._newest_ns != NEVER_NS
        inside = held & (self._newest_ns >= start_ns) & (self._oldest_ns < end_ns)
        inside_count = int(np.count_nonzero(inside))
        return inside_count, int(np.count_nonzero(held)) - inside_count

    def may_repeat(self, refs: Refs) -> bool:
        """Return whether one of these streams may have duplicates here.

        If not, each stream's rows are in order of time as they are.
        """
        repeats = self._may_repeat
        return bool(repeats.any() and repeats.take(refs[refs < len(repeats)]).any())

    def held(self) -> HeadRows:
        """Return a snapshot of the rows."""
        batches = [batch for tier in reversed(self._tiers) for batch in tier]
        return HeadRows(tuple(self._ordered), batches)

    def rows_max(self, refs: Refs) -> int:
        """Return how many rows these streams have here at most."""
        known = refs[refs < len(self._ordered_counts)]
        ordered = int(self._ordered_counts.take(known).sum())
        return ordered + self.rows - self._ordered_rows

    def put_in_order(self) -> None:
        """Sort the oldest batches by stream, if there are ORDERED_BYTES of them.

        Done a little at a time for queries of few streams, which find those rows
        faster from then on.
        """
        rows = ORDERED_BYTES * self.rows // max(self.bytes, 1)
        if not 0 < rows <= self.rows - self._ordered_rows:
            return
        part = OrderedRows.of(self._oldest_taken(rows))
        self._ordered.append(part)
        self._ordered_rows += rows
        if len(self._newest_ns) > len(self._ordered_counts):
            self._ordered_counts = grown(self._ordered_counts, len(self._newest_ns))
        self._ordered_counts[part.refs] += np.diff(part.first)

    def _oldest_taken(self, rows: int) -> list[EntryBatch]:
        """Remove and return the oldest rows; one batch may be split."""
        taken = []
        for level in reversed(range(len(self._tiers))):
            tier = self._tiers[level]
            while tier and rows:
                batch = tier.pop(0)
                if len(batch) > rows:
                    tier.insert(0, batch.slice(rows, len(batch)))
                    batch = batch.slice(0, rows)
                taken.append(batch)
                rows -= len(batch)
            self._short_bytes[level] = _short_bytes_of(tier)
        return taken

    def _note_bounds(self, runs: Runs, table: StreamTable) -> None:
        if table.capacity > len(self._newest_ns):
            size = max(2 * len(self._newest_ns), table.capacity)
            self._newest_ns = grown(self._newest_ns, size, NEVER_NS)
            self._oldest_ns = grown(self._oldest_ns, size, np.iinfo(np.int64).max)
            self._may_repeat = grown(self._may_repeat, size)
        ref = runs.ref
        newest_ns = self._newest_ns[ref]
        is_fresh = newest_ns == NEVER_NS
        if is_fresh.any():
            table.holders[ref[is_fresh]] += 1
        self._oldest_ns[ref] = np.minimum(self._oldest_ns[ref], runs.oldest_ns)
        self._newest_ns[ref] = np.maximum(newest_ns, runs.newest_ns)
        table.note_times(runs.ref, runs.oldest_ns, runs.newest_ns)

    def _merge_small_batches(self) -> None:
        """Keep the batches few: MERGE_FAN_IN of one size class become one of the next,
        or as many as have MERGE_BYTES.

        Arrival order holds because the batches of a class are all newer than those of
        the next. The last class has batches that are long enough, and may hold any
        number of them.
        """
        for level in range(MERGE_LEVELS_MAX):
            tier = self._tiers[level]
            if len(tier) < MERGE_FAN_IN and self._short_bytes[level] < MERGE_BYTES:
                return
            if level + 1 == len(self._tiers):
                self._tiers.append([])
                self._short_bytes.append(0)
            merged = _merged_neighbours(tier)
            self._tiers[level + 1] += merged
            self._short_bytes[level + 1] += _short_bytes_of(merged)
            self._tiers[level], self._short_bytes[level] = [], 0


def _is_long(batch: EntryBatch) -> bool:
    return len(batch) >= LONG_ROWS or batch.total_line_bytes() >= LONG_BYTES


def _short_bytes_of(batches: Sequence[EntryBatch]) -> int:
    """Return the bytes of lines in batches that are not long."""
    return sum(batch.total_line_bytes() for batch in batches if not _is_long(batch))


def _merged_neighbours(batches: Sequence[EntryBatch]) -> list[EntryBatch]:
    """Return the rows of `batches` in order, merged up to about MERGED_ROWS_MAX.

    Long batches are not merged, and nothing is merged across them.
    """
    merged: list[EntryBatch] = []
    group: list[EntryBatch] = []
    rows = 0
    for batch in batches:
        is_long = _is_long(batch)
        if group and (is_long or rows + len(batch) > MERGED_ROWS_MAX):
            merged.append(concat(group))
            group, rows = [], 0
        if is_long:
            merged.append(batch)
        else:
            group.append(batch)
            rows += len(batch)
    if group:
        merged.append(concat(group))
    return merged
