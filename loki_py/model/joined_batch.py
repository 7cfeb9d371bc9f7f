"""Joined batches: the entries of several pushes, so that each step runs once for all.

The pushes may belong to different tenants. A step must therefore give each row the
result that it would get in its own push, or raise `NotJoinable`. Pure.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import TypeAlias

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import METADATA_COLUMNS_MAX, EntryBatch, concat, joined
from loki_py.model.labels import normalized_name

RowRange: TypeAlias = tuple[EntryBatch, int, int]
"""A batch, and the start and the end of some of its rows."""


class NotJoinable(Exception):
    """The pushes would affect each other if joined; a smaller group may still work."""


@dataclass(frozen=True, slots=True)
class JoinedBatch:
    """One batch in which each push has its own contiguous rows and label sets.

    Attributes:
        row_edges, stream_edges: where each push begins, and where the last one ends.
    """

    batch: EntryBatch
    row_edges: Sequence[int]
    stream_edges: Sequence[int]

    @classmethod
    def of(cls, batch: EntryBatch) -> "JoinedBatch":
        """Wrap the batch of a single push."""
        return cls(batch, (0, len(batch)), (0, len(batch.streams)))

    @classmethod
    def concat(cls, parts: "Sequence[JoinedBatch]") -> "JoinedBatch":
        """Concatenate several joined batches into one.

        Raises: NotJoinable if they have more than METADATA_COLUMNS_MAX metadata names.
        """
        if len(parts) == 1:
            return parts[0]
        if len({n for p in parts for n in p.batch.metadata}) > METADATA_COLUMNS_MAX:
            raise NotJoinable
        return cls(
            joined([part.batch for part in parts]),
            _joined_edges([part.row_edges for part in parts]),
            _joined_edges([part.stream_edges for part in parts]),
        )

    def __len__(self) -> int:
        return len(self.row_edges) - 1

    def sums_of(self, by_row: npt.NDArray[np.int64 | np.bool_]) -> list[int]:
        """Sum an array with one value per row separately for each push."""
        if len(self) == 1:
            return [int(by_row.sum())]
        totals = np.append(0, by_row.cumsum()).take(self.row_edges)
        sums: list[int] = (totals[1:] - totals[:-1]).tolist()
        return sums

    def batch_of(self, first: int, end: int) -> EntryBatch:
        """Return the entries of the pushes [first, end); see `own_rows_of`."""
        if end - first == len(self):
            return self.batch
        own = own_rows_of([(self.batch, self.row_edges[first], self.row_edges[end])])
        first_stream = self.stream_edges[first]
        return own.with_streams(
            own.streams[first_stream : self.stream_edges[end]],
            own.stream - np.uint32(first_stream),
        )


def own_rows_of(ranges: Sequence[RowRange]) -> EntryBatch:
    """Concatenate one tenant's rows of batches that have the same `streams` object.

    The rows are copied: a slice would keep the bytes of other tenants in memory, and
    Arrow would write some of them as padding. Metadata names that only other tenants
    use are dropped too.
    """
    batch, start, end = ranges[0]
    if len(ranges) == 1 and end - start == len(batch):
        return batch
    slices = [_own_slice(*each) for each in ranges]
    own = concat(slices) if len(slices) > 1 else slices[0].copy()
    if (rest := own.metadata_rest) is not None and not len(rest.keys):
        return replace(own, metadata_rest=None)
    return own


def _own_slice(batch: EntryBatch, start: int, end: int) -> EntryBatch:
    assert batch.line is not None
    count, rest = end - start, batch.metadata_rest
    return EntryBatch(
        batch.streams,
        batch.stream[start:end],
        batch.timestamp_ns[start:end],
        batch.line.slice(start, count),
        {
            name: own
            for name, values in batch.metadata.items()
            if (own := values.slice(start, count)).null_count < count
        },
        None if rest is None else rest.slice(start, count),
    )


def check_distinct_names(names: Collection[str]) -> None:
    """Check names that will become label names, in a batch of several pushes.

    Raises: NotJoinable if the names reach METADATA_COLUMNS_MAX, so that the batch may
        have further names; or if two names normalize to the same label name. Column
        order decides which of the two wins, and another push may have determined that
        order.
    """
    is_full = len(names) >= METADATA_COLUMNS_MAX
    if is_full or len(set(map(normalized_name, names))) < len(names):
        raise NotJoinable


def _joined_edges(parts: Sequence[Sequence[int]]) -> list[int]:
    starts = accumulate((edges[-1] for edges in parts), initial=0)
    pairs = zip(starts, parts, strict=False)
    return [0, *(start + edge for start, edges in pairs for edge in edges[1:])]
