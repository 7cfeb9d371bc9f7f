"""Range digests: the count and hash sum of each stream's entries in each time slice.

Replicas with the same entries in a stream and slice have equal digests. Replicas with
different entries have different digests, except with a chance of 1 in 2^64. So most of
the replicas' data is known to be equal without reading an entry.

A slice is 2^shift ns long and begins at a multiple of that, so shorter slices can be
merged into longer ones.

Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import EntryBatch, StreamIndex
from loki_py.model.runs import run_starts
from loki_py.scan.digests import keys_in_stream

SHIFT_MIN = 33
"""The shift of the shortest slice: 2^33 ns, or 8.6 s."""

SHIFT_MAX = 43
"""The shift of the longest slice: 2^43 ns, or 2.4 hours."""

DIGESTS_MAX = 4_096
"""Maximum number of digests for the streams that one scan selects. Each stream needs a
digest, so the limit is exceeded if there are more streams than this."""

ARRIVALS_MAX = 512
"""Maximum number of a selection's latest entries whose own digests are compared."""

_Ints = npt.NDArray[np.int64]
_Sums = npt.NDArray[np.uint64]


@dataclass(frozen=True, slots=True)
class RangeDigests:
    """Range digests as columns of equal length, with one row per stream and slice.

    Attributes:
        shift: the length of a slice is 2^shift ns.
        stream: position of the stream.
        slice: i64, the slice's start divided by its length.
        count: i64, the number of entries.
        total: u64, the sum of the entries' hashes (`digests.keys_in_stream`).
    """

    shift: int
    stream: StreamIndex
    slice: _Ints
    count: _Ints
    total: _Sums

    def __len__(self) -> int:
        return len(self.slice)

    def take(self, chosen: npt.NDArray[np.bool_ | np.intp]) -> RangeDigests:
        return RangeDigests(
            self.shift,
            self.stream[chosen],
            self.slice[chosen],
            self.count[chosen],
            self.total[chosen],
        )

    def last(self, count: int) -> RangeDigests:
        return self.take(np.arange(max(len(self) - count, 0), len(self)))

    def coarser(self, shift: int) -> RangeDigests:
        """Return digests of the same entries with longer slices."""
        assert shift >= self.shift
        if shift == self.shift:
            return self
        slices = self.slice >> (shift - self.shift)
        return summed(replace(self, shift=shift, slice=slices))


NO_DIGESTS = RangeDigests(
    SHIFT_MIN,
    np.zeros(0, np.uint32),
    np.zeros(0, np.int64),
    np.zeros(0, np.int64),
    np.zeros(0, np.uint64),
)


def entry_digests_of(batch: EntryBatch) -> RangeDigests:
    """Return one digest for each entry, in order; the batch must have all columns."""
    slices = batch.timestamp_ns >> SHIFT_MIN
    ones = np.ones(len(batch), np.int64)
    return RangeDigests(SHIFT_MIN, batch.stream, slices, ones, keys_in_stream(batch))


def range_digests_of(batch: EntryBatch) -> RangeDigests:
    """Return the digests with the shortest slices; the batch must have all columns."""
    return summed(entry_digests_of(batch))


def joined(parts: Sequence[RangeDigests]) -> RangeDigests:
    """Return the rows of digests with the same shift, one after the other."""
    return RangeDigests(
        parts[0].shift,
        np.concatenate([part.stream for part in parts]),
        np.concatenate([part.slice for part in parts]),
        np.concatenate([part.count for part in parts]),
        np.concatenate([part.total for part in parts]),
    )


def added(parts: Sequence[RangeDigests]) -> RangeDigests:
    """Add up several sets of digests, using the longest slice length among them."""
    if not parts:
        return NO_DIGESTS
    shift = max(part.shift for part in parts)
    same = [part.coarser(shift) for part in parts]
    return same[0] if len(same) == 1 else summed(joined(same))


def at_most(digests: RangeDigests, count_max: int) -> RangeDigests:
    """Lengthen the slices until at most `count_max` digests remain, if possible."""
    if len(digests) <= count_max:
        return digests
    streams_count = int((digests.stream[1:] != digests.stream[:-1]).sum()) + 1
    first, last = int(digests.slice.min()), int(digests.slice.max())
    shift = shift_of(
        first << digests.shift,
        last << digests.shift,
        slices_max=count_max // streams_count,
    )
    return digests.coarser(max(shift, digests.shift))


def shift_of(start_ns: int, end_ns: int, *, slices_max: int) -> int:
    """Return the smallest shift that cuts the span into at most `slices_max` slices."""
    for shift in range(SHIFT_MIN, SHIFT_MAX):
        if (end_ns >> shift) - (start_ns >> shift) < slices_max:
            return shift
    return SHIFT_MAX


def summed(digests: RangeDigests) -> RangeDigests:
    """Return the sums by stream and slice, sorted.

    Rows are usually in order, so neighbours are added first and sorted only if needed.
    """
    if not len(digests):
        return digests
    digests = _neighbours_added(digests)
    later = (digests.stream[1:] > digests.stream[:-1]) | (
        (digests.stream[1:] == digests.stream[:-1])
        & (digests.slice[1:] > digests.slice[:-1])
    )
    if later.all():
        return digests
    order = np.lexsort((digests.slice, digests.stream))
    return _neighbours_added(digests.take(order))


def _neighbours_added(digests: RangeDigests) -> RangeDigests:
    stream, slices = digests.stream, digests.slice
    starts = run_starts(stream, slices)
    return RangeDigests(
        digests.shift,
        stream[starts],
        slices[starts],
        np.add.reduceat(digests.count, starts),
        np.add.reduceat(digests.total, starts),
    )
