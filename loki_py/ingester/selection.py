"""Fragments of heads: what a query may read of memory."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import numpy as np
import numpy.typing as npt

from loki_py.chunks.sorting import has_equal_times, sort_and_deduplicate
from loki_py.ingester.head import Head
from loki_py.ingester.head_rows import FEW_STREAMS_MAX, HeadRows
from loki_py.ingester.stream_table import NEVER_NS, Refs, StreamTable
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.fragments import BatchFragment, Fragment, ScopedFragment, no_rows
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns, TimeRuns
from loki_py.model.scan import TIMES_ONLY, Columns, ReadStats, Scan, Skipped
from loki_py.model.scopes import Scope

EVERYTHING = Columns()

FIRST_NS = np.iinfo(np.int64).min
LAST_NS = np.iinfo(np.int64).max

FRAGMENT_ROWS_MAX = 40_000
"""Rows of a head that one fragment holds, so that worker threads share a head."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """The streams of one tenant that a scan selects, numbered for the scan.

    Attributes:
        streams: their label sets, in the order that fragments index.
        refs: uint32, their refs.
        local_of_ref: int32 by ref, position in `streams`, -1 if not wanted.
        start_ns, end_ns: the half-open interval of the scan.
    """

    streams: Sequence[LabelSet]
    refs: Refs
    local_of_ref: npt.NDArray[np.int32]
    start_ns: int
    end_ns: int


def wanted_of(table: StreamTable, scan: Scan) -> Wanted:
    """Return the streams of `table` that the scan selects."""
    refs = table.select(scan.matchers, start_ns=scan.start_ns, end_ns=scan.end_ns)
    return replace(all_of(refs, table), start_ns=scan.start_ns, end_ns=scan.end_ns)


@dataclass(frozen=True, slots=True)
class HeadFragment(Fragment):
    """Some rows of one head, as they were when the query arrived.

    Attributes:
        is_in_order: whether there are no duplicates among them, and those of a stream
            are in order of time; else the fragment holds all of its head.
    """

    wanted: Wanted
    held: HeadRows
    runs: StreamRuns = field()
    origin: str = field()
    rows_max: int = field()
    is_in_order: bool = field()

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.wanted.streams

    @property
    def min_ns(self) -> int:
        return max(int(self.runs.min_ns.min()), self.wanted.start_ns)

    @property
    def max_ns(self) -> int:
        return min(int(self.runs.max_ns.max()), self.wanted.end_ns - 1)

    def read_timestamps(
        self, columns: Columns, stats: ReadStats
    ) -> Sequence[TimeRuns] | None:
        """Return each wanted row as a run; to sort them would cost more."""
        if self._may_repeat():
            return None
        found = _batches_of(self.held, self.wanted, columns)
        if not found:
            return ()
        if any(batch.metadata or batch.metadata_rest is not None for batch in found):
            return None
        refs = np.concatenate([batch.stream for batch in found])
        stats.head_rows += len(refs)
        numbers = self.wanted.local_of_ref.view(np.uint32)
        times = [np.concatenate([batch.timestamp_ns for batch in found])]
        return [TimeRuns(self.streams, numbers, refs, np.ones(len(refs), int), times)]

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the wanted rows, each once."""
        may_repeat = self._may_repeat()
        needed = EVERYTHING if may_repeat else columns
        batch = selected_of(self.held, self.wanted, needed)
        if batch is None:
            return no_rows(self.wanted.streams, EVERYTHING)
        if may_repeat:
            batch, dropped = sort_and_deduplicate(batch)
            stats.duplicates += dropped
        return BatchFragment(batch).read(columns, stats)

    def restrict(self, scope: Scope) -> Fragment | None:
        start_ns = max(self.wanted.start_ns, scope.hull[0])
        end_ns = min(self.wanted.end_ns, scope.hull[1])
        wanted = replace(self.wanted, start_ns=start_ns, end_ns=end_ns)
        runs = self.runs.clipped(start_ns, end_ns - 1)
        return ScopedFragment.of(replace(self, wanted=wanted, runs=runs), scope)

    def _may_repeat(self) -> bool:
        """Return whether two rows may be equal; mostly they just came out of order."""
        if self.is_in_order:
            return False
        times = selected_of(self.held, self.wanted, TIMES_ONLY)
        return times is not None and has_equal_times(times)


def fragments_of_head(head: Head, wanted: Wanted, origin: str) -> list[Fragment]:
    """Return the head's fragments for a scan; none if it has no wanted stream."""
    oldest_ns, newest_ns = head.bounds(wanted.refs)
    present = (newest_ns >= wanted.start_ns) & (oldest_ns < wanted.end_ns)
    present &= newest_ns != NEVER_NS
    local = np.flatnonzero(present)
    if not len(local):
        return []
    runs = StreamRuns(local.astype(np.uint32), oldest_ns[local], newest_ns[local])
    refs = wanted.refs[local]
    if len(refs) <= FEW_STREAMS_MAX:
        head.put_in_order()
    may_repeat = head.may_repeat(refs)
    held, rows_max = head.held(), head.rows_max(refs)

    def fragment(rows: HeadRows, rows_max: int) -> Fragment:
        return HeadFragment(wanted, rows, runs, origin, rows_max, not may_repeat)

    if may_repeat or rows_max <= FRAGMENT_ROWS_MAX:
        return [fragment(held, rows_max)]
    return [fragment(rows, len(rows)) for rows in held.groups(FRAGMENT_ROWS_MAX)]


def skipped_of_head(
    head: Head, wanted: Wanted, fragments: Sequence[Fragment]
) -> Skipped:
    """Return which streams of the head are in none of its fragments for a scan."""
    inside, outside = head.streams_counts(
        start_ns=wanted.start_ns, end_ns=wanted.end_ns
    )
    matched = len(fragments[0].runs.stream) if fragments else 0
    return Skipped(outside_time=outside, other_streams=inside - matched)


def all_of(refs: Refs, table: StreamTable) -> Wanted:
    """Return the given streams, wanted at any time."""
    local_of_ref = np.full(table.capacity, -1, np.int32)
    local_of_ref[refs.astype(np.intp)] = np.arange(len(refs), dtype=np.int32)
    return Wanted(table.labels_of(refs), refs, local_of_ref, FIRST_NS, LAST_NS)


def selected_of(
    held: HeadRows, wanted: Wanted, columns: Columns = EVERYTHING
) -> EntryBatch | None:
    """Return the wanted rows, those of a stream in order of arrival; None for none."""
    found = _batches_of(held, wanted, columns)
    if not found:
        return None
    batch = concat(found)
    local = wanted.local_of_ref.view(np.uint32).take(batch.stream)
    return replace(batch, streams=wanted.streams, stream=local)


def _batches_of(held: HeadRows, wanted: Wanted, columns: Columns) -> list[EntryBatch]:
    times = {"start_ns": wanted.start_ns, "end_ns": wanted.end_ns}
    return held.selected(wanted.refs, wanted.local_of_ref, columns, **times)
