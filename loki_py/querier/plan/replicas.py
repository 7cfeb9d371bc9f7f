"""Drop the chunks of packs which another replica has flushed too.

Range digests (`chunks/pack/digests.py`) are summed by writer, stream and time slice. If
two writers have the same sum, they have the same entries in that stream and slice, no
matter how the entries are divided into packs. The writer whose name sorts first then
owns the slice. A chunk is read only if its writer owns one of the chunk's time slices;
remaining duplicates are dropped row by row.
"""

from collections.abc import Sequence
from itertools import compress

import numpy as np
import numpy.typing as npt

from loki_py.chunks.pack.digests import SLICE_SHIFT, PackDigests
from loki_py.model.batch import Rows
from loki_py.model.object_keys import parts_of_key
from loki_py.model.runs import run_starts
from loki_py.model.stream_list import StreamList
from loki_py.querier.plan.footers import Footers
from loki_py.querier.plan.pack_fragments import PackFragment
from loki_py.querier.plan.tasks import LeafScan
from loki_py.scan.overlaps import overlap_in_time
from loki_py.scan.spec import ReadStats

COMPARED_MAX = 1_024
COMPARED_EARLY_MAX = 64
"""Maximum number of packs whose range digests a scan compares, because that takes their
footers. The lower value applies if the scan may stop early."""

_Fingerprints = npt.NDArray[np.uint64]

_SLICE_BITS = 64 - SLICE_SHIFT
_SLICE_ZERO = 1 << (_SLICE_BITS - 1)


def without_copies(
    leaf: LeafScan, packs: Sequence[PackFragment], stats: ReadStats
) -> list[PackFragment]:
    """Return the packs in the scan's order, without chunks that others make redundant.

    This compares all packs of a scan, so it precedes the steps, which see only a batch.

    Raises: Unavailable.
    """
    sign = -1 if leaf.scan.newest_first else 1
    packs = sorted(packs, key=lambda p: (leaf.bound_of(p), sign * p.ref.flushed_ns))
    compared_max = COMPARED_EARLY_MAX if leaf.stops_early else COMPARED_MAX
    if len(packs) < 2:
        return list(packs)
    overlaps = overlap_in_time(packs, [pack.family for pack in packs])
    some = list(compress(packs, overlaps))
    overlaps = overlap_in_time(some, [_writer_of(pack) for pack in some])
    some = list(compress(some, overlaps))[:compared_max]
    if not some:
        return list(packs)
    fingerprints = StreamList.of(some[0].streams).fingerprints
    footers = Footers().footers_of(some[0].reader, [pack.ref for pack in some], stats)
    digests = {
        pack: _of_scan(footer.digests, pack, fingerprints)
        for pack, footer in zip(some, footers, strict=True)
        if footer and footer.digests is not None  # damage is reported if it is read
    }
    left: dict[PackFragment, PackFragment | None] = {}
    if any(own.size for own in digests.values()):
        owned = _OwnedSlices(digests)
        for pack in digests:
            is_copy = owned.copies_in(pack, fingerprints)
            left[pack] = pack.without(is_copy)
            stats.chunks_repeated += int(is_copy.sum())
            stats.units_repeated += left[pack] is None
    return [each for pack in packs if (each := left.get(pack, pack)) is not None]


def _of_scan(
    digests: PackDigests, pack: PackFragment, fingerprints: _Fingerprints
) -> PackDigests:
    """Return a pack's digests for the streams and time slices that the scan reads."""
    slices = digests[1].view(np.int64)
    first, last = pack.min_ns >> SLICE_SHIFT, pack.max_ns >> SLICE_SHIFT
    is_selected = np.isin(digests[0], fingerprints[pack.runs.stream])
    return digests[:, is_selected & (first <= slices) & (slices <= last)]


def _writer_of(pack: PackFragment) -> str:
    key = parts_of_key(pack.origin)
    return key.writer if key else pack.origin


class _OwnedSlices:
    """Which writer owns which time slices of which streams, as sorted integers."""

    def __init__(self, digests: dict[PackFragment, PackDigests]) -> None:
        self._writers = sorted({_writer_of(pack) for pack in digests})
        fingerprints, slices, sums = np.concatenate([*digests.values()], axis=1)
        writer = np.repeat(
            [self._writers.index(_writer_of(pack)) for pack in digests],
            [each.shape[1] for each in digests.values()],
        )
        self._fingerprints, stream = np.unique(fingerprints, return_inverse=True)
        keys = self._key_of(stream, writer, slices.view(np.int64))
        order = keys.argsort()
        starts = run_starts(keys[order])
        first, sums = order[starts], np.add.reduceat(sums[order], starts)
        # The sort is stable, so the first writer comes first among equal digests.
        digest = np.stack((sums, slices[first], fingerprints[first]))
        order = np.lexsort(digest)
        is_owned = np.append(True, np.diff(digest[:, order]).any(axis=0))
        self._owned = np.sort(keys[first][order[is_owned]])

    def copies_in(
        self, pack: PackFragment, fingerprints: _Fingerprints
    ) -> npt.NDArray[np.bool_]:
        """Return a mask of the pack's chunks that are redundant copies.

        A chunk is redundant if the pack's writer owns none of the time slices that the
        scan reads from the chunk.
        """
        runs, writer = pack.runs, self._writers.index(_writer_of(pack))
        fingerprints = fingerprints[runs.stream]
        stream = self._fingerprints.searchsorted(fingerprints).clip(
            max=len(self._fingerprints) - 1
        )
        first, last = (
            self._key_of(
                stream, writer, ns.clip(pack.min_ns, pack.max_ns) >> SLICE_SHIFT
            )
            for ns in (runs.min_ns, runs.max_ns)
        )
        owns_none = self._owned.searchsorted(first) == self._owned.searchsorted(
            last + 1
        )
        is_copy: npt.NDArray[np.bool_] = owns_none & (
            self._fingerprints[stream] == fingerprints
        )
        return is_copy

    def _key_of(self, stream: Rows, writer: Rows | int, slices: Rows) -> Rows:
        source = stream * len(self._writers) + writer
        return (source << _SLICE_BITS) + slices + _SLICE_ZERO
