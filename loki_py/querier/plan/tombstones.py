"""The planning step for deleted and expired entries.

Chunks that tombstones cover completely are dropped. Partly covered tasks read their
rows and filter them; they read all columns if a delete request has a predicate.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from loki_py.model.labels import LabelSet
from loki_py.model.tombstones import StreamTombstones, Tombstones
from loki_py.querier.plan.pack_fragments import PackFragment
from loki_py.querier.plan.tasks import TenantFragments
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import TIMES_ONLY, Columns, ReadStats

CHECKED_LINE_BYTES = 4 << 20
"""The line bytes read from a pack at a time to check whether a stream has entries
left."""


class TombstoneFilter:
    """A tenant's tombstones, matched once per list of streams. Usable on any thread."""

    def __init__(self, tombstones: Tombstones) -> None:
        self.tombstones = tombstones
        self._matched: dict[int, StreamTombstones] = {}

    def touching(self, fragment: Fragment) -> StreamTombstones | None:
        """Return the filter for a fragment's rows; None if all of them are live."""
        if not self.tombstones:
            return None
        streams = fragment.streams
        matched = self._matched.get(id(streams))
        if matched is None:
            matched = self._matched[id(streams)] = self.tombstones.over(streams)
        return matched if matched.touched(fragment.runs).any() else None

    def live(self, fragment: Fragment, stats: ReadStats) -> Fragment | None:
        """Return the fragment without fully deleted chunks; None if no chunk is left.

        Only pack fragments can drop individual chunks.
        """
        matched = self.touching(fragment)
        if matched is None:
            return fragment
        gone = matched.gone(fragment.runs)
        if isinstance(fragment, PackFragment) or gone.all():
            stats.chunks_deleted += int(gone.sum())
            return (
                fragment.without(gone) if isinstance(fragment, PackFragment) else None
            )
        return fragment

    def columns_for(self, columns: Columns) -> Columns:
        """Return the columns to read for a scan of `columns` if tombstones apply."""
        has_predicate = any(request.passes for request in self.tombstones.requests)
        return columns.whole() if has_predicate else columns


def live_streams(found: TenantFragments) -> set[LabelSet]:
    """Return the streams that have entries which no tombstone hides.

    Rows are read only for streams whose time ranges do not settle the question.
    """
    tombstones, stats = TombstoneFilter(found.tombstones), ReadStats()
    live: set[LabelSet] = set()
    doubtful: list[tuple[Fragment, StreamTombstones]] = []
    for each in (*found.recent, *found.packs):
        if (fragment := tombstones.live(each, stats)) is not None:
            runs = fragment.runs
            if matched := tombstones.touching(fragment):
                doubtful.append((fragment, matched))
                runs = runs.take(~matched.touched(runs))
            live |= _labels_of(fragment.streams, runs.stream)
    for fragment, matched in doubtful:
        for part in _parts_with_other_streams(fragment, live, stats):
            batch = part.read(tombstones.columns_for(TIMES_ONLY), stats)
            live |= _labels_of(batch.streams, batch.stream[matched.live(batch)])
    return live


def _parts_with_other_streams(
    fragment: Fragment, known: set[LabelSet], stats: ReadStats
) -> Iterator[Fragment]:
    """Yield the pieces of a fragment that contain a stream not in `known`.

    The caller may add streams to `known` between pieces.
    """

    def has_others(part: Fragment) -> bool:
        return not _labels_of(part.streams, part.runs.stream) <= known

    if has_others(fragment):
        if isinstance(fragment, PackFragment):
            yield from filter(
                has_others, fragment.row_groups(stats).split(CHECKED_LINE_BYTES)
            )
        else:
            yield fragment


def _labels_of(
    streams: Sequence[LabelSet], stream: "np.typing.NDArray[np.uint32]"
) -> set[LabelSet]:
    return {streams[position] for position in np.unique(stream).tolist()}
