"""Recognize replicas that only lag behind another one.

Pushes are in flight while replicas are selected, so their newest slices rarely agree.
But a digest is a sum: without its latest arrivals, the digest of the replica that is
ahead equals that of the one behind. It then has all of the other's entries.

Pure.
"""

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt

from loki_py.cluster.replicas.epochs import Ints
from loki_py.scan.range_digests import SHIFT_MIN, RangeDigests

_Sums = npt.NDArray[np.uint64]
_STREAM_FACTOR = np.uint64(0x9E3779B97F4A7C15)


def without_lagging(
    digests: Sequence[RangeDigests],
    arrivals: Sequence[RangeDigests],
    numbers: Sequence[Ints],
) -> list[RangeDigests]:
    """Return each replica's digests, except those that another replica has passed.

    Args:
        digests: those of each replica, with the same shift.
        arrivals: see `Selection.arrivals`.
        numbers: for each replica, the common number of each of its streams.
    """
    passed = np.concatenate(
        [*map(_earlier_versions, digests, arrivals, numbers, strict=True)]
    )
    return [
        each.take(~np.isin(_versions(each.total, own[each.stream]), passed))
        for each, own in zip(digests, numbers, strict=True)
    ]


def _earlier_versions(digests: RangeDigests, new: RangeDigests, numbers: Ints) -> _Sums:
    """Return the version that each arrival's stream and slice had before it.

    A digest of 10, whose latest arrivals were 1 and then 3, was 7 and before that 6.
    These are the running sums of [10, -3, -1].
    """
    if not len(digests):
        return digests.total
    latest_first = slice(None, None, -1)
    new_slices = new.slice[latest_first] >> (digests.shift - SHIFT_MIN)
    stream = np.append(digests.stream, new.stream[latest_first])
    slices = np.append(digests.slice, new_slices)
    # The sort is stable, so each digest is followed by its arrivals.
    order = np.lexsort((slices, stream))
    terms = np.append(digests.total, -new.total[latest_first])[order]
    is_digest = order < len(digests)
    sums = terms.cumsum(dtype=np.uint64)
    sum_before_digest = (sums - terms)[is_digest]
    sums -= sum_before_digest[is_digest.cumsum() - 1]  # begin anew at each digest
    return _versions(sums, numbers[stream[order]])[~is_digest]


def _versions(totals: _Sums, streams: Ints) -> _Sums:
    """Tell equal entries of different streams apart; slices differ in timestamps."""
    return totals + streams.astype(np.uint64) * _STREAM_FACTOR
