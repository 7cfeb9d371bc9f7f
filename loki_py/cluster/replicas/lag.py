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
    """Return the version that each arrival's stream and slice had before it."""
    if not len(digests):
        return digests.total
    stream = np.append(digests.stream, new.stream[::-1])
    slices = np.append(digests.slice, new.slice[::-1] >> (digests.shift - SHIFT_MIN))
    # Each digest is followed by its arrivals, which are subtracted, the latest first.
    order = np.lexsort((slices, stream))
    terms = np.append(digests.total, -new.total[::-1])[order]
    sums, is_digest = terms.cumsum(dtype=np.uint64), order < len(digests)
    sums -= (sums - terms)[is_digest][is_digest.cumsum() - 1]
    return _versions(sums, numbers[stream[order]])[~is_digest]


def _versions(totals: _Sums, streams: Ints) -> _Sums:
    """Tell equal entries of different streams apart; slices differ in timestamps."""
    return totals + streams.astype(np.uint64) * _STREAM_FACTOR
