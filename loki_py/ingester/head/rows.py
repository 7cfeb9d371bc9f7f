"""Snapshots of a head's rows, searchable by stream and time.

A head is a sequence of *sections* in order of arrival. All but the last are closed and
never change, so the results of queries over them can be cached. Pure; for any thread.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import accumulate, pairwise

import numpy as np
import numpy.typing as npt

from loki_py.chunks.sorting import repeated_rows, rows_of_equal_times
from loki_py.ingester.head.stream_table import Refs
from loki_py.model.batch import EntryBatch, Rows, concat, joined_arrays
from loki_py.scan.fragments import projected
from loki_py.scan.spec import Columns

LocalOfRef = npt.NDArray[np.int32]
"""Maps each stream ref to the stream's number in a scan, or to -1 if not selected."""

_NO_ROWS = np.zeros(0, np.int64)


class HeadSection:
    """A non-empty range of consecutive head rows; the `stream` column holds refs.

    Args:
        unordered: the streams with an out-of-order row in this section, that is, a row
            that is not newer than all earlier rows of its stream. Only such a row can
            be a duplicate.
        earlier: the head's preceding sections.
    """

    def __init__(
        self,
        batches: Sequence[EntryBatch],
        unordered: Refs,
        earlier: Sequence[HeadSection],
        *,
        is_closed: bool,
    ) -> None:
        self.batches, self.is_closed = batches, is_closed
        self._unordered, self._earlier = unordered, earlier
        self._repeats: Rows | None = None
        self._count = sum(map(len, batches))

    def __len__(self) -> int:
        return self._count

    def __getstate__(self) -> dict[str, object]:
        """Pickle which rows are duplicates, instead of the earlier sections."""
        return vars(self) | {"_earlier": (), "_repeats": self._repeated_rows()}

    @cached_property
    def min_ns(self) -> int:
        return min(int(batch.timestamp_ns.min()) for batch in self.batches)

    @cached_property
    def max_ns(self) -> int:
        return max(int(batch.timestamp_ns.max()) for batch in self.batches)

    def find(
        self, local_of_ref: LocalOfRef, *, start_ns: int, end_ns: int
    ) -> tuple[Rows, int]:
        """Return the ascending row positions of the selected streams in [start, end).

        Duplicates of earlier entries of the head are left out; the second result is
        their count.
        """
        refs = joined_arrays([batch.stream for batch in self.batches])
        rows = (local_of_ref.take(refs) >= 0).nonzero()[0]
        if start_ns > self.min_ns or end_ns <= self.max_ns:
            times = self.times_of(rows)
            rows = rows[(times >= start_ns) & (times < end_ns)]
        if not (local_of_ref.take(self._unordered) >= 0).any():
            return rows, 0
        unique = np.setdiff1d(rows, self._repeated_rows(), assume_unique=True)
        return unique, len(rows) - len(unique)

    def times_of(self, rows: Rows) -> Rows:
        times: Rows = joined_arrays([batch.timestamp_ns for batch in self.batches])
        return times.take(rows)

    def take(self, rows: Rows, columns: Columns) -> list[EntryBatch]:
        """Return the rows at these ascending positions, split by source batch."""
        return _take_rows(self.batches, rows, columns)

    def _repeated_rows(self) -> Rows:
        if self._repeats is None:  # two threads may compute it, with the same result
            self._repeats = self._find_repeats() if len(self._unordered) else _NO_ROWS
        return self._repeats

    def _find_repeats(self) -> Rows:
        """Return the positions of this section's rows that duplicate an earlier row."""
        batches = [
            batch
            for section in (*self._earlier, self)
            if section.max_ns >= self.min_ns and section.min_ns <= self.max_ns
            for batch in section.batches
        ]
        refs = joined_arrays([batch.stream for batch in batches])
        times = joined_arrays([batch.timestamp_ns for batch in batches])
        is_near = (times >= self.min_ns) & (times <= self.max_ns)
        rows = (is_near & np.isin(refs, self._unordered)).nonzero()[0]
        rows = rows[rows_of_equal_times(refs[rows], times[rows])]
        first = len(refs) - len(self)
        if not len(rows) or rows[-1] < first:
            return _NO_ROWS
        repeats = rows[repeated_rows(concat(_take_rows(batches, rows, Columns())))]
        own: Rows = repeats[repeats >= first] - first
        return own


@dataclass(frozen=True, slots=True)
class HeadRows:
    """A snapshot of the rows of a head."""

    sections: Sequence[HeadSection]

    def __len__(self) -> int:
        return sum(map(len, self.sections))

    def after(self, rows: int) -> Iterator[EntryBatch]:
        """Skip the `rows` that were appended first; yield the rest, duplicates too."""
        for section in self.sections:
            for batch in section.batches:
                if rows < (count := len(batch.stream)):
                    yield batch.slice(rows, count)
                rows = max(rows - count, 0)


def _take_rows(
    batches: Sequence[EntryBatch], rows: Rows, columns: Columns
) -> list[EntryBatch]:
    """Take rows by their ascending positions in the concatenation of the batches."""
    starts = [*accumulate(map(len, batches), initial=0)]
    spans = pairwise(rows.searchsorted(starts).tolist())
    return [
        _rows_of(projected(batch, columns), rows[a:b] - start)
        for batch, start, (a, b) in zip(batches, starts, spans, strict=False)
        if a < b
    ]


def _rows_of(batch: EntryBatch, rows: Rows) -> EntryBatch:
    """Return ascending rows of a batch, without a copy if they are contiguous."""
    start, end = int(rows[0]), int(rows[-1]) + 1
    return batch.take(rows) if end - start > len(rows) else batch.slice(start, end)
