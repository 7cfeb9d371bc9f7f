"""Yield a leaf's scan tasks in the scan's order, planning packs just in time."""

import heapq
import math
from bisect import insort
from collections.abc import Iterable, Iterator
from itertools import count, islice
from operator import attrgetter
from typing import NamedTuple

from loki_py.querier.exec.planning import Planning
from loki_py.querier.plan.planner import LeafScan
from loki_py.querier.plan.tasks import (
    Queued,
    ScanTask,
    UndecidedRows,
    UnopenedPacks,
    UnsplitRows,
)

PACKS_AHEAD_MAX = 16
"""Maximum number of packs whose footers, filters and rollups are fetched at once."""

PACKS_AHEAD_FIRST = 2
"""The initial number of packs planned ahead in a scan that may stop early. The number
doubles with each opened pack, up to PACKS_AHEAD_MAX."""

GROUPS_AHEAD_MIN = 2
"""At least this many `UnopenedPacks` are planned at once, whatever their size."""

_Opened = ScanTask | UnsplitRows
_PLACE = attrgetter("place")


class _Unopened(NamedTuple):
    """Queued packs that have not been turned into tasks yet."""

    packs: UnopenedPacks
    place: tuple[int, float]


class TaskQueue:
    """The tasks that have not started. Used only by the leaf's coordinator thread."""

    def __init__(self, leaf: LeafScan, planning: Planning) -> None:
        self._leaf = leaf
        self._planning = planning
        self._tasks: list[tuple[int, float, int, _Opened]] = []
        self._sequence = count()
        self._packs: list[_Unopened] = []
        self._packs_ahead = PACKS_AHEAD_FIRST if leaf.stops_early else PACKS_AHEAD_MAX

    def add(self, planned: Iterable[Queued | UndecidedRows]) -> None:
        """Add items; at equal timestamps, those of ingesters count as newer."""
        of_packs = math.inf if self._leaf.scan.newest_first else -1
        for each in planned:
            if isinstance(each, UndecidedRows):
                self.add(self._planning.decided(each, self._following()))
                continue
            bound = self._leaf.bound_of(each.fragment)
            rank = of_packs if each.rank is None else each.rank
            if isinstance(each, UnopenedPacks):
                insort(self._packs, _Unopened(each, (bound, rank)), key=_PLACE)
            else:
                heapq.heappush(self._tasks, (bound, rank, next(self._sequence), each))

    def __len__(self) -> int:
        """Return how many tasks and unopened packs there are."""
        return len(self._tasks) + len(self._packs)

    @property
    def bound(self) -> int:
        """A lower bound on `LeafScan.bound_of` for all remaining tasks."""
        if self.is_at_pack:
            return self._packs[0].place[0]
        return self._tasks[0][0]

    @property
    def is_at_pack(self) -> bool:
        """Whether a pack must be opened before the next task is known."""
        return bool(self._packs) and (
            not self._tasks or self._packs[0].place < self._tasks[0][:2]
        )

    @property
    def is_pack_ready(self) -> bool:
        return self._planning.is_ready(self._packs[0].packs)

    def open_pack(self) -> None:
        """Replace the next packs by the result of planning them."""
        self.open_ahead()
        self.add(self._planning.take(self._packs.pop(0).packs))
        self._packs_ahead = min(2 * self._packs_ahead, PACKS_AHEAD_MAX)

    def peek(self) -> _Opened:
        """Return the next item; not valid while `is_at_pack`."""
        return self._tasks[0][-1]

    def pop(self) -> None:
        heapq.heappop(self._tasks)

    def cancel(self) -> None:
        self._planning.cancel()

    def open_ahead(self) -> None:
        """Start to plan the next packs."""
        ahead = 0
        for position, each in enumerate(self._packs):
            if ahead >= self._packs_ahead and position >= GROUPS_AHEAD_MIN:
                break
            ahead += each.packs.count
            self._planning.start(each.packs)

    def _following(self) -> Iterator[UnopenedPacks]:
        """Yield the next packs that the scan is likely to need."""
        count = self._packs_ahead if self._leaf.stops_early else None
        return (each.packs for each in islice(self._packs, count))
