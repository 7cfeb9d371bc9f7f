"""Delay, sort, merge and divide the entries of a tail, and drop duplicates. Pure."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.logql.exec.tail_leaf import TailEntries
from loki_py.model.batch import Timestamps, total_bytes_of
from loki_py.model.results import Categories, Indices, Labels, Streams

FRAME_ENTRIES_MAX = 100
FRAME_LINE_BYTES_MAX = 256 << 10
"""Maximum line bytes per frame, unless a single line is longer. Clients accept frames
of up to 1 MiB."""


NOTHING = TailEntries(
    (), np.zeros(0, np.int64), np.zeros(0, np.int64), pa.nulls(0, pa.large_string())
)


def in_order(streams: Streams) -> TailEntries:
    """Return the entries of a newest-first result in oldest-first order."""
    index = np.repeat(np.arange(len(streams.labels)), np.diff(streams.offsets))
    entries = TailEntries(
        streams.labels, index, streams.timestamp_ns, streams.line, streams.categories
    )
    # Also reverse the order of a stream's entries that have equal timestamps.
    rows = np.arange(len(index))
    return entries.take(np.lexsort((-rows, index, streams.timestamp_ns)))


def merged(parts: Sequence[TailEntries]) -> TailEntries:
    """Merge several sets of entries, oldest first; a single set is returned as is."""
    if len(parts) < 2:
        return parts[0] if parts else NOTHING
    categories = None
    known = [part.categories for part in parts if part.categories is not None]
    if len(known) == len(parts):
        metadata = [(c.structured_metadata, c.structured_metadata_index) for c in known]
        parsed = [(c.parsed, c.parsed_index) for c in known]
        categories = Categories(*_stacked(metadata), *_stacked(parsed))
    labels, index = _stacked([(part.labels, part.labels_index) for part in parts])
    times = np.concatenate([part.timestamp_ns for part in parts])
    lines = pa.concat_arrays([part.line for part in parts])
    entries = TailEntries(labels, index, times, lines, categories)
    return entries.take(np.argsort(times, kind="stable"))


def _stacked(
    parts: Sequence[tuple[Sequence[Labels], Indices]],
) -> tuple[list[Labels], Indices]:
    labels: list[Labels] = []
    indices = []
    for found, index in parts:
        indices.append(index + len(labels))
        labels += found
    return labels, np.concatenate(indices)


def frame_bounds(line_bytes: npt.NDArray[np.int64]) -> Iterator[tuple[int, int]]:
    """Yield [start, end) of each frame, given the size of each line."""
    ends = np.cumsum(line_bytes)
    start = 0
    while start < len(ends):
        before = int(ends[start - 1]) if start else 0
        fit = int(np.searchsorted(ends, before + FRAME_LINE_BYTES_MAX, side="right"))
        end = max(min(fit, start + FRAME_ENTRIES_MAX), start + 1)
        yield start, end
        start = end


class BacklogOverlap:
    """Drops new entries that a tail already sent in its backlog of stored entries."""

    def __init__(self, backlog: TailEntries) -> None:
        self._timestamp_ns = np.unique(backlog.timestamp_ns)
        self._left = Counter(_keys(backlog))

    def without_known(self, entries: TailEntries) -> TailEntries:
        """Drop the entries that are in the backlog; each backlog entry matches once."""
        times = self._timestamp_ns
        if not (len(entries) and len(times) and entries.timestamp_ns[0] <= times[-1]):
            return entries
        candidates = np.flatnonzero(np.isin(entries.timestamp_ns, self._timestamp_ns))
        if not len(candidates):
            return entries
        keep = np.ones(len(entries), np.bool_)
        for row, key in zip(
            candidates.tolist(), _keys(entries.take(candidates)), strict=True
        ):
            if self._left[key] > 0:
                self._left[key] -= 1
                keep[row] = False
        return entries.take(np.flatnonzero(keep))


def _keys(entries: TailEntries) -> Iterator[tuple[object, ...]]:
    """Return time, line and all labels of each entry."""
    tables = [(entries.labels, entries.labels_index)]
    if (more := entries.categories) is not None:
        tables.append((more.structured_metadata, more.structured_metadata_index))
        tables.append((more.parsed, more.parsed_index))
    labels = ([table[i] for i in index.tolist()] for table, index in tables)
    times, lines = entries.timestamp_ns.tolist(), entries.line.to_pylist()
    return zip(times, lines, *labels, strict=True)


DELAYED_BYTES_MAX = 16 << 20
"""Maximum line bytes of delayed entries; beyond it, all are sent immediately."""


class DelayBuffer:
    """Delays each entry until `delay_ns` after its timestamp.

    If the timestamp is in the future, the time of arrival counts instead.
    """

    def __init__(self, delay_ns: int) -> None:
        self._delay_ns = delay_ns
        self._delayed: list[tuple[TailEntries, Timestamps]] = []

    def take_due(self, new: TailEntries, now_ns: int) -> TailEntries:
        """Add new entries; remove and return those that are due."""
        if not self._delay_ns:
            return new
        delayed, self._delayed = self._delayed, []
        if len(new):
            delayed.append((new, np.minimum(new.timestamp_ns, now_ns) + self._delay_ns))
        if sum(total_bytes_of(each.line) for each, _ in delayed) > DELAYED_BYTES_MAX:
            return merged([entries for entries, _ in delayed])
        taken = []
        for entries, due_ns in delayed:
            due = due_ns <= now_ns
            if due.any():
                taken.append(entries.take(due.nonzero()[0]))
            if not due.all():
                left = (~due).nonzero()[0]
                self._delayed.append((entries.take(left), due_ns[left]))
        return merged(taken)

    def due_in_ns(self, now_ns: int) -> float:
        """Return how long it is until the next entry is due."""
        return min(
            (int(due.min()) - now_ns for _, due in self._delayed), default=math.inf
        )
