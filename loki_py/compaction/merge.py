"""The order of a merge's output, and its division into passes. Pure.

The order is (service, time slice, stream, time), see `chunks/pack/order.py`. Streams
are sorted by their last entry, so that short-lived ones of the same time share row
groups. The length of a service's slices depends on its log rate. A *pass* is a range of
that order which is small enough to be sorted on the local disk.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.base.time_units import MINUTE_NS
from loki_py.chunks.pack.order import pack_order_of
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, Timestamps
from loki_py.model.labels import LabelSet
from loki_py.model.runs import run_starts

SLICES_NS = tuple(60 * MINUTE_NS * hours for hours in (1, 2, 3, 4, 6, 8, 12, 24))
"""The possible lengths of a time slice; each divides a day evenly."""

SHORT_SLICES_NS = tuple(MINUTE_NS * minutes for minutes in (15, 5, 1))
"""Shorter slice lengths, for a service whose largest stream would otherwise exceed
PASS_BYTES within one slice."""

SLICE_BYTES_MIN = 192 << 10
"""Minimum average line bytes per slice. Smaller row groups would compress badly."""

CHUNK_BYTES_MIN = 8 << 10
"""Each slice boundary that a stream crosses adds a chunk to the index. A service must
have at least this many bytes of lines per added chunk."""

PASS_BYTES = 512 << 20
"""Approximate uncompressed size of a pass."""

_Floats = npt.NDArray[np.float64]


class InputChunks(NamedTuple):
    """The chunks of all inputs, as columns.

    Attributes:
        from_ns, through_ns: their time bounds, clipped to the merge's time range.
        line_bytes: each chunk's estimated line bytes after deduplication.
        size_bytes: estimated uncompressed size, including metadata and duplicates.
    """

    stream: StreamIndex
    from_ns: Timestamps
    through_ns: Timestamps
    line_bytes: _Floats
    size_bytes: _Floats


@dataclass(frozen=True, slots=True)
class Pass:
    """The rows in [start_ns, end_ns) of the streams whose sort rank is in `ranks`."""

    ranks: range
    start_ns: int = -(1 << 63)
    end_ns: int = 1 << 63


class MergeOrder:
    """The sort order of one merge's output rows.

    Attributes:
        rank: for each stream, its position among the streams of a slice.
    """

    def __init__(self, streams: Sequence[LabelSet], chunks: InputChunks) -> None:
        _, newest_ns = _extents(
            chunks.stream, chunks.from_ns, chunks.through_ns, count=len(streams)
        )
        self.rank, self._service = pack_order_of(streams, ends=newest_ns)
        self._chunks = chunks
        self._streams_counts = np.bincount(self._service)
        self._first_rank = np.cumsum(self._streams_counts) - self._streams_counts
        self._from_ns, self._through_ns = _extents(
            self._service[chunks.stream],
            chunks.from_ns,
            chunks.through_ns,
            count=len(self._streams_counts),
        )
        self._slice_ns = self._slice_lengths()
        self._first_slice = self._from_ns // self._slice_ns
        slices = self._through_ns // self._slice_ns - self._first_slice + 1
        keys = slices * self._streams_counts
        self._first_key = np.cumsum(keys) - keys

    def slices_of(self, batch: EntryBatch) -> Rows:
        """Return the number of each row's time slice."""
        slices: Rows = batch.timestamp_ns // self._slice_ns[self._service[batch.stream]]
        return slices

    def keys_of(self, batch: EntryBatch) -> Rows:
        """Return for each row a number that sorts like (service, slice, stream)."""
        service = self._service[batch.stream]
        slices = self.slices_of(batch) - self._first_slice[service]
        first = self._first_key - self._first_rank
        keys: Rows = slices * self._streams_counts[service]
        keys += first[service] + self.rank[batch.stream]
        return keys

    def sorted(self, batch: EntryBatch) -> tuple[EntryBatch, int]:
        """Sort a non-empty batch; return it and the number of duplicates dropped."""
        keys = self.keys_of(batch)
        starts = run_starts(keys)
        _, first, number = np.unique(
            keys[starts], return_index=True, return_inverse=True
        )
        # Each pair of stream and slice is sorted as if it were a stream.
        numbers = np.repeat(number.astype(np.uint32), np.diff(starts, append=len(keys)))
        found, dropped = sort_and_deduplicate(
            replace(batch, stream=numbers), ranks=np.arange(len(first), dtype=np.uint32)
        )
        return replace(found, stream=batch.stream[starts[first]][found.stream]), dropped

    def passes(self, bytes_max: int) -> Iterator[Pass]:
        """Split all rows into passes of up to about `bytes_max`, in output order."""
        chunks, count = self._chunks, len(self._streams_counts)
        sizes = np.bincount(self._service[chunks.stream], chunks.size_bytes, count)
        ends = (self._first_rank + self._streams_counts).tolist()
        for some in _groups(sizes, bytes_max):
            ranks = range(self._first_rank[some.start], ends[some.stop - 1])
            if sizes[some.start] <= bytes_max:
                yield Pass(ranks)
            else:
                yield from self._passes_of_service(some.start, ranks, bytes_max)

    def _passes_of_service(
        self, service: int, ranks: range, bytes_max: int
    ) -> Iterator[Pass]:
        is_own = self._service[self._chunks.stream] == service
        own = InputChunks._make(column[is_own] for column in self._chunks)
        length = int(self._slice_ns[service])
        first = int(self._first_slice[service]) * length
        starts = range(first, int(self._through_ns[service]) + 1, length)
        sizes = np.array([_bytes_in(own, at, at + length).sum() for at in starts])
        for some in _groups(sizes, bytes_max):
            span = starts[some.start], starts[some.stop - 1] + length
            if sizes[some.start] <= bytes_max:
                yield Pass(ranks, *span)
                continue
            rank = self.rank[own.stream] - ranks.start
            by_stream = np.bincount(rank, _bytes_in(own, *span), len(ranks))
            for part in _groups(by_stream, bytes_max):
                yield Pass(ranks[part.start : part.stop], *span)

    def _slice_lengths(self) -> Rows:
        """Return the length of each service's time slices.

        It is the shortest of SLICES_NS that satisfies SLICE_BYTES_MIN and
        CHUNK_BYTES_MIN, or else a day. For very large streams, see SHORT_SLICES_NS.
        """
        chunks, count = self._chunks, len(self._service)
        oldest, newest = _extents(
            chunks.stream, chunks.from_ns, chunks.through_ns, count=count
        )
        by_stream = np.bincount(chunks.stream, chunks.line_bytes, count)
        line_bytes = np.bincount(self._service, by_stream)
        extent_ns = self._through_ns.astype(np.float64) - self._from_ns + 1
        lengths = np.full(len(line_bytes), SLICES_NS[-1])
        for length in reversed(SLICES_NS):
            added = np.bincount(self._service, newest // length - oldest // length)
            fits = line_bytes * length >= SLICE_BYTES_MIN * extent_ns
            lengths[fits & (line_bytes >= CHUNK_BYTES_MIN * added)] = length
        largest = np.zeros(len(line_bytes))
        np.maximum.at(largest, self._service, by_stream)
        for length in SHORT_SLICES_NS:
            in_slice = largest * np.minimum(lengths / extent_ns, 1)
            lengths[in_slice > PASS_BYTES] = length
        return lengths


def _extents(
    group: StreamIndex, from_ns: Timestamps, through_ns: Timestamps, *, count: int
) -> tuple[Timestamps, Timestamps]:
    """Return the oldest and the newest time of each group; 0 if it has no chunk."""
    oldest = np.zeros(count, np.int64)
    oldest[group] = from_ns
    newest = oldest.copy()
    np.minimum.at(oldest, group, from_ns)
    np.maximum.at(newest, group, through_ns)
    return oldest, newest


def _bytes_in(chunks: InputChunks, start_ns: int, end_ns: int) -> _Floats:
    """Return each chunk's bytes in a time range, assuming an even spread."""
    first, last = (each.astype(np.float64) for each in chunks[1:3])
    last += MINUTE_NS / 60  # add a second, so no duration rounds to 0 as a float
    overlap = np.minimum(last, end_ns) - np.maximum(first, start_ns)
    shares: _Floats = overlap.clip(0) / (last - first)
    return chunks.size_bytes * shares


def _groups(sizes: npt.NDArray[np.number], bytes_max: int) -> Iterator[range]:
    """Yield index ranges of adjacent items that together fit `bytes_max`.

    An item that is larger than `bytes_max` gets a range of its own.
    """
    ends = np.cumsum(sizes)
    at = 0
    while at < len(sizes):
        end = int(ends.searchsorted(ends[at] - sizes[at] + bytes_max, "right"))
        yield range(at, max(end, at + 1))
        at = max(end, at + 1)
