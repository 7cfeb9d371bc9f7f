"""Find the rows of ingesters that the packs of their flush may be read for. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import cast

import numpy as np
import numpy.typing as npt

from loki_py.querier.plan.step import Tasks
from loki_py.querier.plan.tasks import LeafScan, Rank, ScanTask
from loki_py.scan.fragments import Fragment, FragmentGroup
from loki_py.scan.hot_fragments import FlushScan, HotFragment
from loki_py.scan.overlaps import Overlaps
from loki_py.scan.scopes import ALWAYS, END_NS, FIRST_NS, Scope

ROWS_MIN = 4_096
BYTES_MIN = 2 << 20
"""If a scan wants fewer rows and line bytes of a flush, planning does not pay."""

FIRST_ROWS_RATIO = 16
"""A log query reads this many rows of block files for each line that it wants, before
it turns to shapes. Those rows usually fill its limit."""


@dataclass(frozen=True, slots=True)
class FlushRows(FragmentGroup):
    """All rows that a flush has of some streams, within `span`.

    Attributes:
        ranks: the `ScanTask.rank` of each member.
        first_count: how many of the rows are among the first; see FIRST_ROWS_RATIO.
    """

    ranks: Sequence[Rank]
    flush: FlushScan
    span: tuple[int, int] = ALWAYS[0]
    first_count: int = 0

    @property
    def min_ns(self) -> int:
        return max(min(each.min_ns for each in self.members), self.span[0])

    @property
    def max_ns(self) -> int:
        return min(max(each.max_ns for each in self.members), self.span[1] - 1)

    def stream_mask(self) -> npt.NDArray[np.bool_]:
        is_used = np.zeros(len(self.streams), np.bool_)
        for each in cast("Sequence[HotFragment]", self.members):
            is_used[each.run_streams] = True
        return is_used

    def block_tasks(self) -> list[ScanTask]:
        rows = self
        if self.span != ALWAYS[0]:
            every = np.ones(len(self.streams), np.bool_)
            rows = self._within(Scope(every, (self.span,)))
        ranked = zip(rows.members, rows.ranks, strict=True)
        return [ScanTask(each, each.origin, rank) for each, rank in ranked]

    def of_streams(self, is_wanted: npt.NDArray[np.bool_]) -> FlushRows:
        return self._within(Scope(is_wanted, ALWAYS))

    def between(self, start_ns: int, end_ns: int) -> FlushRows:
        span = max(start_ns, self.span[0]), min(end_ns, self.span[1])
        if max(span[0], self.min_ns) > min(span[1] - 1, self.max_ns):
            return replace(self, members=[], ranks=[], span=ALWAYS[0])
        return replace(self, span=span)

    def split_first(self, *, newest_first: bool) -> list[FlushRows]:
        """Return about `first_count` rows, in the scan's order, and the rest."""
        share = self.first_count / max(self.rows_expected, 1)
        width_ns = int((self.max_ns - self.min_ns + 1) * min(share, 1))
        cut_ns = self.max_ns + 1 - width_ns if newest_first else self.min_ns + width_ns
        parts = [self.between(FIRST_NS, cut_ns), self.between(cut_ns, END_NS)]
        return parts[::-1] if newest_first else parts

    def _within(self, scope: Scope) -> FlushRows:
        ranked = zip(self.ranks, self.members, strict=True)
        kept = {rank: own for rank, each in ranked if (own := each.restrict(scope))}
        return replace(self, members=[*kept.values()], ranks=[*kept])


def tasks_of_recent(
    leaf: LeafScan,
    recent: Sequence[Fragment],
    overlaps: Overlaps | None,
    *,
    uses_packs: bool,
) -> tuple[Tasks, Tasks]:
    """Return a task for each `FlushRows`, and one for each other fragment."""
    flushes, others = [], []
    by_flush: dict[FlushScan, dict[Rank, HotFragment]] = {}
    for number, each in enumerate(sorted(recent, key=leaf.bound_of)):
        rank = Rank(leaf.bound_of(each), number)
        if uses_packs and isinstance(each, HotFragment) and each.flush:
            by_flush.setdefault(each.flush, {})[rank] = each
        else:
            others.append(ScanTask(each, each.origin, rank))
    first_count = FIRST_ROWS_RATIO * leaf.early_stop.limit if leaf.early_stop else 0
    for flush, ranked in by_flush.items():
        rows = FlushRows([*ranked.values()], [*ranked], flush)
        is_large = rows.rows_expected >= ROWS_MIN or rows.line_bytes_max >= BYTES_MIN
        if not (is_large and flush.is_whole([*ranked.values()])):
            others += rows.block_tasks()
            continue
        rows = replace(rows, first_count=first_count)
        first_count = max(first_count - rows.rows_expected, 0)
        for part, is_for_packs in _around_overlaps(leaf, rows, overlaps):
            if part.members and is_for_packs:
                rank = Rank(None, part.ranks[0].number)
                flushes.append(ScanTask(part, part.members[0].origin, rank))
            elif part.members:
                others += part.block_tasks()
    return flushes, others


def _around_overlaps(
    leaf: LeafScan, rows: FlushRows, overlaps: Overlaps | None
) -> Iterator[tuple[FlushRows, bool]]:
    """Yield parts of the rows, each with whether it may be read from packs.

    Where a stream overlaps another origin, only block files keep the order of equal
    timestamps. If the flush has several origins, only they tell each entry's.
    """
    is_mixed = len({each.origin for each in rows.members}) > 1
    if not (overlaps and rows.members and (leaf.is_ordered or is_mixed)):
        yield rows, True
        return
    runs, is_touched = rows.runs, np.zeros(len(rows.streams), np.bool_)
    is_touched[runs.stream[overlaps.touched(rows.streams, runs)]] = True
    yield rows.of_streams(~is_touched), True
    touched = rows.of_streams(is_touched)
    # The cache key of a pack's rows does not name their time range.
    if leaf.cache or not (touched.members and (gap := overlaps.widest_gap(touched))):
        yield touched, False
        return
    yield touched.between(FIRST_NS, gap[0]), False
    yield touched.between(*gap), True
    yield touched.between(gap[1], END_NS), False
