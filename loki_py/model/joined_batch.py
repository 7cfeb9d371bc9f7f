"""Joined batches: the entries of several pushes, so that each step runs once for all.

The pushes may belong to different tenants. A step must therefore give each row the
result that it would get in its own push, or raise `NotJoinable`. Pure.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import METADATA_COLUMNS_MAX, EntryBatch, Rows, joined
from loki_py.model.labels import normalized_name


class NotJoinable(Exception):
    """The pushes would affect each other if joined; a smaller group may still work."""


@dataclass(frozen=True, slots=True)
class JoinedBatch:
    """One batch in which each push has its own contiguous rows and label sets.

    Attributes:
        row_edges, stream_edges: where each push begins, and where the last one ends.
        metadata_bytes: `batch.metadata_bytes()`, if the decoder has computed that and
            has found no empty value.
    """

    batch: EntryBatch
    row_edges: Sequence[int]
    stream_edges: Sequence[int]
    metadata_bytes: Rows | None = None

    @classmethod
    def of(cls, batch: EntryBatch) -> JoinedBatch:
        """Wrap the batch of a single push."""
        return cls(batch, (0, len(batch)), (0, len(batch.streams)))

    @classmethod
    def concat(cls, parts: Sequence[JoinedBatch]) -> JoinedBatch:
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

    def batch_of(self, position: int) -> EntryBatch:
        """Return the entries of one push, without the metadata names of the others."""
        own = self.batch.slice(*self.row_edges[position : position + 2])
        first, end = self.stream_edges[position : position + 2]
        return replace(
            own,
            streams=own.streams[first:end],
            stream=own.stream - np.uint32(first),
            metadata={n: v for n, v in own.metadata.items() if v.null_count < len(v)},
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
