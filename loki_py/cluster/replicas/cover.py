"""Choose the fewest replicas that together have every entry where replicas differ.

Replicas with equal digests have the same entries, so one of them is enough. Digests are
sums, so a replica whose digest is the sum of all other versions has them all. After a
stream has moved, that leaves one old and one new owner, or one that was both.

Pure.
"""

from collections.abc import Sequence

import numpy as np

from loki_py.cluster.replicas.epochs import Ints
from loki_py.scan.range_digests import RangeDigests


def covering(digests: Sequence[RangeDigests], numbers: Sequence[Ints]) -> list[int]:
    """Return the positions of replicas that have all entries of all the digests.

    Args:
        digests: those of each replica, with the same shift.
        numbers: for each replica, the common number of each of its streams.
    """
    rows = [
        np.stack([own[each.stream], each.slice, each.count, each.total.view(np.int64)])
        for own, each in zip(numbers, digests, strict=True)
    ]
    joined = np.concatenate(rows, axis=1)
    if not joined.size:
        return []
    order = np.lexsort(joined[::-1])
    joined = joined[:, order]
    is_new = np.append(True, (joined[:, 1:] != joined[:, :-1]).any(axis=0))
    versions = joined[:, is_new]  # by stream and slice, the one with most entries last
    has = np.zeros((len(digests), versions.shape[1]), np.bool_)
    replica = np.repeat(np.arange(len(digests)), [*map(len, digests)])
    has[replica[order], is_new.cumsum() - 1] = True

    is_last = np.append((versions[:2, 1:] != versions[:2, :-1]).any(axis=0), True)
    starts = np.append(0, np.flatnonzero(is_last)[:-1] + 1)
    largest = versions[2:, is_last]
    others = np.add.reduceat(versions[2:], starts, axis=1) - largest
    is_sum = (others == largest).all(axis=0)
    has = has[:, is_last | ~is_sum.repeat(np.diff(starts, append=len(is_last)))]

    chosen = []
    while has.size:
        chosen.append(best := int(has.sum(axis=1).argmax()))
        has = has[:, ~has[best]]
    return chosen
