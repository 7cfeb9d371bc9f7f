"""Yield a leaf's scan tasks in the scan's order, planning packs just in time."""

import heapq
import math
from bisect import insort
from collections.abc import Callable, Iterable
from concurrent.futures import Executor, Future
from dataclasses import dataclass
from itertools import count
from operator import attrgetter

from loki_py.querier.context import QueryContext
from loki_py.querier.plan.planner import LeafScan
from loki_py.querier.plan.tasks import Planned, ScanTask, UnopenedPacks, UnsplitRows
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import ReadStats

PACKS_AHEAD_MAX = 16
"""Maximum number of packs whose footers, filters and rollups are fetched at once."""

PACKS_AHEAD_FIRST = 2
"""The initial number of packs planned ahead in a scan that may stop early. The number
doubles with each opened pack, up to PACKS_AHEAD_MAX."""

GROUPS_AHEAD_MIN = 2
"""At least this many `UnopenedPacks` are planned at once, whatever their size."""

_Queued = ScanTask | UnsplitRows
_PLACE = attrgetter("place")


@dataclass(slots=True)
class _Unopened:
    """Queued packs that have not been turned into tasks yet.

    Attributes:
        stats: the cost of planning them; None until they are scheduled for planning.
        planned: the future of the planning, if it runs on another thread.
    """

    packs: UnopenedPacks
    place: tuple[int, float]
    stats: ReadStats | None = None
    planned: "Future[Planned] | None" = None


class TaskQueue:
    """The tasks that have not started. Used only by the leaf's coordinator thread.

    Args:
        pool_for: returns the thread pool that plans a pack ahead of time, or None to
            plan the pack when the scan reaches it.
        stats: accumulates the cost of planning.
    """

    def __init__(
        self,
        leaf: LeafScan,
        context: QueryContext,
        pool_for: Callable[[Fragment], Executor | None],
        stats: ReadStats,
    ) -> None:
        self._leaf, self._context, self._stats = leaf, context, stats
        self._pool_for = pool_for
        self._tasks: list[tuple[int, float, int, _Queued]] = []
        self._sequence = count()
        self._packs: list[_Unopened] = []
        self._packs_ahead = PACKS_AHEAD_FIRST if leaf.stops_early else PACKS_AHEAD_MAX

    def add(self, planned: Iterable[_Queued | UnopenedPacks]) -> None:
        """Add items; at equal timestamps, those of ingesters count as newer."""
        of_packs = math.inf if self._leaf.scan.newest_first else -1
        for each in planned:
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
        first = self._packs[0]
        return first.stats is not None and (not first.planned or first.planned.done())

    def open_pack(self) -> None:
        """Replace the next packs by the result of planning them."""
        self.open_ahead()
        first = self._packs.pop(0)
        assert first.stats is not None
        self._context.checkpoint()
        if first.planned:
            planned = self._context.result_of(first.planned)
        else:
            planned = first.packs.tasks(first.stats)
        self.add(planned)
        self._stats.add(first.stats)
        self._packs_ahead = min(2 * self._packs_ahead, PACKS_AHEAD_MAX)

    def peek(self) -> _Queued:
        """Return the next item; not valid while `is_at_pack`."""
        return self._tasks[0][-1]

    def pop(self) -> None:
        heapq.heappop(self._tasks)

    def cancel(self) -> None:
        for planned in filter(None, (each.planned for each in self._packs)):
            planned.cancel()

    def open_ahead(self) -> None:
        """Start to plan the next packs."""
        ahead = 0
        for position, each in enumerate(self._packs):
            if ahead >= self._packs_ahead and position >= GROUPS_AHEAD_MIN:
                break
            ahead += each.packs.count
            if each.stats is None:
                pool, each.stats = self._pool_for(each.packs.fragment), ReadStats()
                if pool is not None:
                    each.planned = pool.submit(each.packs.tasks, each.stats)
