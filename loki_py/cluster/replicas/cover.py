"""Choose the fewest replicas that together have every entry where replicas differ.

Replicas with equal digests have the same entries, so one of them is enough. Digests are
sums, so a replica whose digest is the sum of all other versions has them all. After a
stream has moved, that leaves one old and one new owner, or one that was both.

Pure.
"""

from collections.abc import Sequence

import numpy as np

from loki_py.cluster.replicas.epochs import Ints
from loki_py.model.results import Mask
from loki_py.model.runs import run_start_mask, run_starts
from loki_py.scan.range_digests import RangeDigests


def covering(digests: Sequence[RangeDigests], numbers: Sequence[Ints]) -> list[int]:
    """Return the positions of replicas that have all entries of all the digests.

    Args:
        digests: those of each replica, with the same shift.
        numbers: for each replica, the common number of each of its streams.
    """
    if not any(map(len, digests)):
        return []
    versions, has = _versions_of(digests, numbers)
    has = has[:, _are_needed(versions)]
    chosen = []
    while has.size:
        best = int(has.sum(axis=1).argmax())
        chosen.append(best)
        has = has[:, ~has[best]]
    return chosen


def _versions_of(
    digests: Sequence[RangeDigests], numbers: Sequence[Ints]
) -> tuple[Ints, Mask]:
    """Return the distinct digests, and `has[replica, version]`.

    The versions have the rows stream, slice, count and total, and are sorted by them.
    """
    joined = np.concatenate(
        [
            np.stack([common[of.stream], of.slice, of.count, of.total.view(np.int64)])
            for common, of in zip(numbers, digests, strict=True)
        ],
        axis=1,
    )
    replica = np.repeat(np.arange(len(digests)), [*map(len, digests)])
    order = np.lexsort(joined[::-1])
    joined = joined[:, order]
    is_new = run_start_mask(*joined)
    versions = joined[:, is_new]
    has = np.zeros((len(digests), versions.shape[1]), np.bool_)
    has[replica[order], is_new.cumsum() - 1] = True
    return versions, has


def _are_needed(versions: Ints) -> Mask:
    """Return which versions must be read.

    If a stream's slice has versions of 2, 3 and 5 entries, and the last digest is the
    sum of the others, then only that one is needed. Otherwise all three are.
    """
    stream_and_slice, count_and_total = versions[:2], versions[2:]
    starts = run_starts(*stream_and_slice)
    ends = np.append(starts[1:], versions.shape[1])
    largest = count_and_total[:, ends - 1]
    others = np.add.reduceat(count_and_total, starts, axis=1) - largest
    is_needed: Mask = (others != largest).any(axis=0).repeat(ends - starts)
    is_needed[ends - 1] = True
    return is_needed
