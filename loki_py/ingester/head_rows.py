"""A snapshot of a head's rows, and how to find those of some streams in it.

The oldest rows may be sorted by stream, so that a stream's rows are a slice. The newest
ones are scanned by each query. Pure.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

import numpy as np
import numpy.typing as npt

from loki_py.ingester.stream_table import Refs
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, concat, joined_arrays
from loki_py.model.fragments import projected
from loki_py.model.runs import run_starts
from loki_py.model.scan import Columns

FEW_STREAMS_MAX = 16
"""Up to this many streams are looked up one by one; for more, rows are scanned."""

_SHORT_REFS = 1 << 16
"""Numbers of streams below this are sorted several times faster."""

LocalOfRef = npt.NDArray[np.int32]
"""By ref, the number that a scan gives the stream; -1 if it does not want it."""


def order_of(stream: StreamIndex) -> Rows:
    """Return the stable order of rows by stream."""
    if int(stream.max()) < _SHORT_REFS:
        stream = stream.astype(np.uint16)
    return np.argsort(stream, kind="stable")


@dataclass(frozen=True, slots=True)
class OrderedRows:
    """Consecutive rows of a head, sorted by stream.

    Attributes:
        batch: rows of a stream are contiguous, in order of arrival.
        arrival: uint32[n], the position that each row had before.
        refs: the streams, ascending.
        first: int64[k + 1], where the rows of each stream begin, and the end.
        min_ns, max_ns: bounds of all timestamps.
    """

    batch: EntryBatch
    arrival: npt.NDArray[np.uint32]
    refs: Refs
    first: Rows
    min_ns: int
    max_ns: int

    @classmethod
    def of(cls, batches: Sequence[EntryBatch]) -> "OrderedRows":
        """Return a sorted copy of the rows of adjacent batches."""
        whole = concat(batches)
        order = order_of(whole.stream)
        batch = whole.take(order)
        starts = run_starts(batch.stream)
        times = batch.timestamp_ns
        return cls(
            batch,
            order.astype(np.uint32),
            batch.stream[starts],
            np.append(starts, len(batch)),
            int(times.min()),
            int(times.max()),
        )

    def __len__(self) -> int:
        return len(self.batch)

    def rows_of(self, refs: Refs, columns: Columns) -> list[EntryBatch]:
        """Return the rows of each of some streams that has any."""
        at = np.minimum(self.refs.searchsorted(refs), len(self.refs) - 1)
        held = at[self.refs[at] == refs].tolist()
        if not held:
            return []
        batch, first = projected(self.batch, columns), self.first
        return [batch.slice(int(first[n]), int(first[n + 1])) for n in held]


@dataclass(frozen=True, slots=True)
class HeadRows:
    """The rows of a head, or some of them, as they were at one time.

    Attributes:
        ordered: the oldest, in parts.
        batches: the others, in order of arrival.
    """

    ordered: Sequence[OrderedRows]
    batches: Sequence[EntryBatch]

    def __len__(self) -> int:
        return sum(map(len, self.ordered)) + sum(map(len, self.batches))

    def after(self, rows: int) -> Iterator[EntryBatch]:
        """Yield all rows except the first `rows` that arrived."""
        for part in self.ordered:
            if rows < len(part):
                yield part.batch.filter(part.arrival >= rows)
            rows = max(rows - len(part), 0)
        for batch in self.batches:
            if rows < len(batch):
                yield batch.slice(rows, len(batch))
            rows = max(rows - len(batch), 0)

    def groups(self, rows_max: int) -> "Iterator[HeadRows]":
        """Yield the rows in groups of at most `rows_max`, or of one batch."""
        ordered: list[OrderedRows] = []
        batches: list[EntryBatch] = []
        rows = 0
        parts: list[OrderedRows | EntryBatch] = [*self.ordered, *self.batches]
        for part in parts:
            if rows and rows + len(part) > rows_max:
                yield HeadRows(ordered, batches)
                ordered, batches, rows = [], [], 0
            if isinstance(part, OrderedRows):
                ordered.append(part)
            else:
                batches.append(part)
            rows += len(part)
        if rows:
            yield HeadRows(ordered, batches)

    def selected(
        self,
        refs: Refs,
        local_of_ref: LocalOfRef,
        columns: Columns,
        *,
        start_ns: int,
        end_ns: int,
    ) -> list[EntryBatch]:
        """Return the rows of some streams in [start, end), `stream` holding refs.

        Those of a stream come in order of arrival.

        `refs` and `local_of_ref` name the same streams, as a list and as a table.
        """
        found: list[EntryBatch] = []
        is_few = len(refs) <= FEW_STREAMS_MAX
        for part in self.ordered:
            if part.max_ns < start_ns or part.min_ns >= end_ns:
                continue
            rows = part.rows_of(refs, columns) if is_few else [part.batch]
            if is_few and start_ns <= part.min_ns and part.max_ns < end_ns:
                found += rows
            else:
                found += _sought(rows, local_of_ref, columns, start_ns, end_ns)
        return found + _sought(self.batches, local_of_ref, columns, start_ns, end_ns)


def _sought(
    batches: Sequence[EntryBatch],
    local_of_ref: LocalOfRef,
    columns: Columns,
    start_ns: int,
    end_ns: int,
) -> list[EntryBatch]:
    """Return the wanted rows of each batch that has any."""
    if not batches:
        return []
    # Batches may be many and short, so they are searched together.
    refs = joined_arrays([batch.stream for batch in batches])
    rows = (local_of_ref.take(refs) >= 0).nonzero()[0]
    times = joined_arrays([batch.timestamp_ns for batch in batches]).take(rows)
    rows = rows[(times >= start_ns) & (times < end_ns)]
    starts = np.cumsum([0, *map(len, batches)])
    spans = pairwise(rows.searchsorted(starts).tolist())
    return [
        _rows_of(projected(batch, columns), rows[a:b] - start)
        for batch, start, (a, b) in zip(batches, starts.tolist(), spans, strict=False)
        if a < b
    ]


def _rows_of(batch: EntryBatch, rows: Rows) -> EntryBatch:
    """Return ascending rows of a batch, without a copy if they are contiguous."""
    start, end = int(rows[0]), int(rows[-1]) + 1
    if end - start > len(rows):
        return batch.take(rows)
    return batch if len(rows) == len(batch) else batch.slice(start, end)
