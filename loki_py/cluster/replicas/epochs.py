"""Choose a replica for each stream when the replicas hold different data.

A stream moves to other ingesters when the ring or its tenant's shard changes, and then
none may have all of it. So time is divided into *epochs*, each with its own choice.

Pure.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.model.results import Mask
from loki_py.model.runs import run_start_mask, run_starts
from loki_py.scan.range_digests import RangeDigests
from loki_py.scan.scopes import END_NS, FIRST_NS

EPOCHS_MAX = 3
"""In the oldest epoch, the slices that a chosen replica lacks count as differing."""

Ints = npt.NDArray[np.int64]
Fractions = npt.NDArray[np.float64]


class Epoch(NamedTuple):
    """The replica that is read for each stream in [start, end)."""

    owners: Ints
    start_ns: int = FIRST_NS
    end_ns: int = END_NS


class _Copies(NamedTuple):
    """Which replica has which slice of which stream; by stream, newest slice first.

    Attributes:
        is_first: whether the row is the first with its stream and slice.
    """

    stream: Ints
    slice: Ints
    replica: Ints
    is_first: Mask

    def where(self, mask: Mask) -> _Copies:
        return _Copies._make(column[mask] for column in self)

    def owners(self, fraction: Fractions, replicas_count: int) -> Ints:
        """Choose by `fraction` among the replicas with the most slices of a stream."""
        counts = np.zeros((len(fraction), replicas_count), np.int64)
        np.add.at(counts, (self.stream, self.replica), 1)
        best = counts == counts.max(axis=1, keepdims=True)
        wanted = (fraction * best.sum(axis=1)).astype(np.int64)
        owners: Ints = (np.cumsum(best, axis=1) > wanted[:, None]).argmax(axis=1)
        return owners

    def lacking(self, owners: Ints) -> Ints:
        """Return the slices that the owner of some stream lacks; they may repeat."""
        starts = np.flatnonzero(self.is_first)
        has = np.logical_or.reduceat(self.replica == owners[self.stream], starts)
        slices: Ints = self.slice[starts[~has]]
        return slices

    def unbroken(self, replicas_count: int) -> _Copies:
        """Return the rows whose replica has all newer slices of the stream too."""
        rank = _ranks_in_runs(self.stream[self.is_first])[self.is_first.cumsum() - 1]
        key = self.stream * replicas_count + self.replica
        order, rank_in_replica = key.argsort(kind="stable"), np.empty_like(rank)
        rank_in_replica[order] = _ranks_in_runs(key[order])
        return self.where(rank == rank_in_replica)


def epochs_of(
    digests: Sequence[RangeDigests], numbers: Sequence[Ints], fraction: Fractions
) -> tuple[list[Epoch], Ints]:
    """Return the epochs, and the slices for which no replica suffices, ascending.

    Args:
        digests: those of each replica, with the same shift.
        numbers: for each replica, the common number of each of its streams.
        fraction: by that number; streams with similar values go to the same replica.
    """
    copies, differing = _equal_copies(digests, numbers)
    count, end_ns, epochs = len(digests), END_NS, list[Epoch]()
    while True:
        lacking = copies.lacking(owners := copies.owners(fraction, count))
        if not len(lacking) or len(epochs) == EPOCHS_MAX - 1:
            oldest = Epoch(owners, FIRST_NS, end_ns)
            return [*epochs, oldest], np.union1d(differing, lacking)
        owners = copies.unbroken(count).owners(fraction, count)
        first = int(copies.lacking(owners).max()) + 1
        epochs.append(Epoch(owners, first << digests[0].shift, end_ns))
        copies, end_ns = copies.where(copies.slice < first), epochs[-1].start_ns


def _equal_copies(
    digests: Sequence[RangeDigests], numbers: Sequence[Ints]
) -> tuple[_Copies, Ints]:
    """Return the copies in slices where all digests agree, and the other slices."""
    stream = np.concatenate(
        [
            common_number[of_replica.stream]
            for common_number, of_replica in zip(numbers, digests, strict=True)
        ]
    ).astype(np.int64)
    slices = np.concatenate([of_replica.slice for of_replica in digests])
    count = np.concatenate([of_replica.count for of_replica in digests])
    total = np.concatenate([of_replica.total for of_replica in digests])
    replica = np.repeat(np.arange(len(digests)), [*map(len, digests)])
    # This order puts the copies of one stream and slice next to each other.
    order = np.lexsort((-slices, stream))
    stream, slices = stream[order], slices[order]
    is_first = run_start_mask(stream, slices)
    has_new_digest = run_start_mask(count[order], total[order])
    differing = np.unique(slices[has_new_digest & ~is_first])
    copies = _Copies(stream, slices, replica[order], is_first)
    return copies.where(~np.isin(slices, differing)), differing


def _ranks_in_runs(values: Ints) -> Ints:
    starts = run_starts(values)
    return np.arange(len(values)) - starts.repeat(np.diff(starts, append=len(values)))
