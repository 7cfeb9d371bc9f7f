"""The step for deleted and expired entries.

Chunks that tombstones cover completely are dropped. Partly covered tasks read their
rows and filter them; they read all columns if a delete request has a predicate.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from loki_py.model.stream_list import StreamList
from loki_py.model.tombstones import StreamTombstones, Tombstones
from loki_py.querier.plan.footers import Footers, share_of_pack
from loki_py.querier.plan.pack_fragments import PackFragment
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import ScanTask, TenantFragments
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import TIMES_ONLY, Columns, ReadStats
from loki_py.scan.stream_numbers import StreamNumbers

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


class DropDeleted(Step[None]):
    name = "tombstones"
    thread = Thread.COORDINATOR

    def __init__(self, tombstones: TombstoneFilter) -> None:
        self._filter = tombstones

    def takes(self, _: ScanTask) -> bool:
        return bool(self._filter.tombstones)

    def share_of(self, task: ScanTask) -> float:
        return share_of_pack(task)

    def apply(self, tasks: Tasks, _: object, stats: ReadStats) -> Iterator[Tasks]:
        for task in tasks:
            live = self._filter.live(task.fragment, stats)
            yield [task.of(live)] if live else []


def live_streams(found: TenantFragments) -> StreamList:
    """Return the streams that have entries which no tombstone hides.

    Rows are read only for streams whose time ranges do not settle the question.
    """
    tombstones, stats = TombstoneFilter(found.tombstones), ReadStats()
    whole = (tombstones.live(each, stats) for each in (*found.recent, *found.packs))
    fragments = [each for each in whole if each is not None]
    numbers = StreamNumbers((each.streams, each.runs.stream) for each in fragments)
    is_live = np.zeros(numbers.count, np.bool_)
    doubtful: list[tuple[Fragment, StreamTombstones]] = []
    for fragment in fragments:
        runs = fragment.runs
        if matched := tombstones.touching(fragment):
            doubtful.append((fragment, matched))
            runs = runs.take(~matched.touched(runs))
        is_live[numbers.of(fragment.streams, runs.stream)] = True

    def is_open(part: Fragment) -> bool:
        return not is_live[numbers.of(part.streams, part.runs.stream)].all()

    footers = Footers()
    for fragment, matched in doubtful:
        parts: Sequence[Fragment] = [fragment]
        if isinstance(fragment, PackFragment) and is_open(fragment):
            rows = footers.opened(fragment).chunks().selection
            parts = [*map(fragment.with_rows, rows.split(CHECKED_LINE_BYTES))]
        for part in filter(is_open, parts):
            batch = part.read(tombstones.columns_for(TIMES_ONLY), stats)
            is_live[numbers.of(batch.streams, batch.stream[matched.live(batch)])] = True
    return numbers.streams().take(is_live.nonzero()[0])
