"""Fragments of heads: the parts of an ingester's memory that a query reads."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.ingester.head.head import Head
from loki_py.ingester.head.rows import HeadSection
from loki_py.ingester.head.stream_slots import NEVER_NS
from loki_py.ingester.head.stream_table import Refs, TenantStreams
from loki_py.model.batch import EntryBatch, Rows, concat, joined_arrays
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns, TimeRuns
from loki_py.scan.fragments import (
    BatchFragment,
    Fragment,
    ScopedFragment,
    no_rows,
    projected,
)
from loki_py.scan.scopes import ALWAYS, Scope
from loki_py.scan.spec import Columns, ReadStats, Scan, Skipped

FIRST_NS = np.iinfo(np.int64).min
LAST_NS = np.iinfo(np.int64).max


@dataclass(frozen=True, slots=True)
class SelectedStreams:
    """The streams of one tenant that a scan selects, numbered for the scan.

    Attributes:
        streams: their label sets; the `stream` column of a fragment's rows indexes this
            list.
        refs: uint32, their refs.
        local_of_ref: maps each ref to its position in `streams`, or to -1 if the stream
            is not selected.
        start_ns, end_ns: the half-open interval of the scan.
    """

    streams: Sequence[LabelSet]
    refs: Refs
    local_of_ref: npt.NDArray[np.int32]
    start_ns: int
    end_ns: int


def wanted_of(table: TenantStreams, refs: Refs, scan: Scan) -> SelectedStreams:
    """Return the streams among `refs` that may have entries in the scan's range."""
    refs = table.in_time(refs, start_ns=scan.start_ns, end_ns=scan.end_ns)
    return replace(all_of(refs, table), start_ns=scan.start_ns, end_ns=scan.end_ns)


@dataclass(frozen=True, slots=True)
class HeadFragment(Fragment):
    """The wanted rows of one section of a head, as they were when the query arrived.

    Attributes:
        runs: the stream runs of the whole head.
        min_ns, max_ns: bounds of the wanted rows' timestamps.
        name: identifies the section within this process.
        head_streams_count: the head's streams in the time range, wanted or not.
        span: a time range that restricts the fragment beyond the scan's own range.
    """

    wanted: SelectedStreams
    section: HeadSection
    runs: StreamRuns = field()
    origin: str = field()
    min_ns: int = field()
    max_ns: int = field()
    name: str
    head_streams_count: int
    span: tuple[int, int] = ALWAYS[0]

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.wanted.streams

    @property
    def rows_max(self) -> int:
        return len(self.section)

    @property
    def rows_expected(self) -> int:
        return len(self.section) * len(self.runs.stream) // self.head_streams_count

    @property
    def cache_key(self) -> str:
        return f"{self.name} {self.span}" if self.section.is_closed else ""

    def read_timestamps(
        self, columns: Columns, stats: ReadStats
    ) -> Sequence[TimeRuns] | None:
        """Return the timestamps of the wanted rows, as runs of one row each.

        Sorting the rows by stream would give longer runs, but cost more than it saves.
        """
        batches = (projected(batch, columns) for batch in self.section.batches)
        if any(batch.metadata or batch.metadata_rest is not None for batch in batches):
            return None
        found = self.section.take(self._rows(stats), columns)
        if not found:
            return ()
        refs = joined_arrays([batch.stream for batch in found])
        stats.head_rows += len(refs)
        numbers = self.wanted.local_of_ref.view(np.uint32)
        times = [joined_arrays([batch.timestamp_ns for batch in found])]
        return [TimeRuns(self.streams, numbers, refs, np.ones(len(refs), int), times)]

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the wanted rows without duplicates, in arrival order per stream."""
        rows = self._rows(stats)
        if 0 < columns.limit < len(rows):
            times = self.section.times_of(rows)
            at = -columns.limit if columns.newest_first else columns.limit - 1
            edge_ns = np.partition(times, at)[at]
            rows = rows[times >= edge_ns if columns.newest_first else times <= edge_ns]
        if not len(rows):
            return no_rows(self.streams, columns)
        batch = concat(self.section.take(rows, columns))
        local = self.wanted.local_of_ref.view(np.uint32).take(batch.stream)
        batch = batch.with_streams(self.streams, local)
        return BatchFragment(batch).read(columns, stats)

    def restrict(self, scope: Scope) -> Fragment | None:
        span = scope.span_within(self.span, self.min_ns, self.max_ns)
        min_ns, max_ns = max(self.min_ns, span[0]), min(self.max_ns, span[1] - 1)
        runs = self.runs.clipped(min_ns, max_ns)
        cut = replace(self, runs=runs, min_ns=min_ns, max_ns=max_ns, span=span)
        return ScopedFragment.of(cut, scope)

    def _rows(self, stats: ReadStats) -> Rows:
        rows, duplicates = self.section.find(
            self.wanted.local_of_ref, start_ns=self.min_ns, end_ns=self.max_ns + 1
        )
        stats.duplicates += duplicates
        return rows


class HeadSelection(NamedTuple):
    """A head's fragments for a scan, with its matched and skipped chunk counts."""

    fragments: list[Fragment]
    chunks_count: int
    skipped: Skipped


def select_head(
    head: Head,
    wanted: SelectedStreams,
    tenant: str,
    number: int,
    *,
    newest_first: bool = False,
) -> HeadSelection:
    """Select the fragments of one head that match a scan.

    A scan sorts fragments by their first or last timestamp. Late rows could make that
    order differ from the arrival order, so the fragments' time bounds are widened to
    prevent it. The arrival order matters because it decides between entries with equal
    timestamps.
    """
    times = {"start_ns": wanted.start_ns, "end_ns": wanted.end_ns}
    oldest_ns, newest_ns = head.bounds(wanted.refs)
    present = (newest_ns >= wanted.start_ns) & (oldest_ns < wanted.end_ns)
    local = np.flatnonzero(present & (newest_ns != NEVER_NS))
    inside, outside = head.streams_counts(**times)
    skipped = Skipped(outside_time=outside, other_streams=inside - len(local))
    if not len(local):
        return HeadSelection([], 0, skipped)
    runs = StreamRuns(local.astype(np.uint32), oldest_ns[local], newest_ns[local])
    first_ns = max(int(runs.min_ns.min()), wanted.start_ns)
    last_ns = min(int(runs.max_ns.max()), wanted.end_ns - 1)
    sections = {
        f"{tenant}/head/{number}/{position}": section
        for position, section in enumerate(head.held().sections)
        if section.min_ns <= last_ns and section.max_ns >= first_ns
    }
    # Expired streams are not wanted, but a cached result may count them. So a section
    # begins with its first row of any stream; see `querier/plan/cached.py`.
    lows = [max(section.min_ns, wanted.start_ns) for section in sections.values()]
    highs = [min(section.max_ns, last_ns) for section in sections.values()]
    if newest_first:
        highs = [*accumulate(highs, max)]
    else:
        lows = [*accumulate(reversed(lows), min)][::-1]
    fragments: list[Fragment] = [
        HeadFragment(
            wanted, sections[name], runs, f"head/{number}", low, high, name, inside
        )
        for name, low, high in zip(sections, lows, highs, strict=True)
    ]
    return HeadSelection(fragments, len(local), skipped)


def all_of(refs: Refs, table: TenantStreams) -> SelectedStreams:
    """Return a selection of the given streams, without time bounds."""
    local_of_ref = np.full(table.capacity, -1, np.int32)
    local_of_ref[refs.astype(np.intp)] = np.arange(len(refs), dtype=np.int32)
    return SelectedStreams(table.labels_of(refs), refs, local_of_ref, FIRST_NS, LAST_NS)
