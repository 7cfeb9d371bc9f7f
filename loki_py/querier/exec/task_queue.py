"""Yield a leaf's scan tasks in the scan's order, planning packs shortly before."""

import heapq
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Executor, Future
from itertools import count, islice
from typing import NamedTuple

from loki_py.model.fragments import Fragment
from loki_py.model.scan import ReadStats
from loki_py.querier.context import QueryContext
from loki_py.querier.plan.planner import LeafScan
from loki_py.querier.plan.tasks import ScanTask, UnopenedPacks, UnsplitRows

PACKS_AHEAD_MAX = 16
"""Packs whose footers, filters and rollups are fetched at once."""

PACKS_AHEAD_FIRST = 2
"""The same at the start of a scan that may stop early; it doubles with each pack."""

OPENING_MIN = 2
"""So many are planned at once, however many packs each of them stands for."""

_Queued = ScanTask | UnsplitRows


class _Opening(NamedTuple):
    """The planning of a pack, if a thread does it, and what that costs."""

    tasks: "Future[Sequence[_Queued]] | None"
    stats: ReadStats

    @property
    def is_ready(self) -> bool:
        return self.tasks is None or self.tasks.done()


class TaskQueue:
    """The tasks that have not started. For the thread that coordinates the leaf.

    Args:
        pool_for: the threads that plan a pack ahead; None to plan it when it is due.
        stats: gets the cost of planning.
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
        self._tasks: list[tuple[int, bool, int, _Queued]] = []
        self._sequence = count()
        self._packs: deque[UnopenedPacks] = deque()
        self._opening: deque[_Opening] = deque()
        self._packs_ahead = PACKS_AHEAD_FIRST if leaf.stops_early else PACKS_AHEAD_MAX

    def add_tasks(self, tasks: Iterable[_Queued], *, are_recent: bool = False) -> None:
        """Add tasks; at equal bounds, those of ingesters count as newer than packs."""
        follows = are_recent and not self._leaf.scan.newest_first
        for task in tasks:
            bound = self._leaf.bound_of(task.fragment)
            heapq.heappush(self._tasks, (bound, follows, next(self._sequence), task))

    def add_packs(self, packs: Iterable[UnopenedPacks]) -> None:
        """Add packs, while none is queued."""
        self._packs = deque(
            sorted(packs, key=lambda p: self._leaf.bound_of(p.fragment))
        )
        if not self._leaf.stops_early:
            self.open_ahead()

    def __len__(self) -> int:
        """Return how many tasks and unopened packs there are."""
        return len(self._tasks) + len(self._packs)

    @property
    def bound(self) -> int:
        """No task that is still to come has a lower `LeafScan.bound_of`."""
        if self.is_at_pack:
            return self._leaf.bound_of(self._packs[0].fragment)
        return self._tasks[0][0]

    @property
    def is_at_pack(self) -> bool:
        """Whether a pack must be opened before the next task is known."""
        return bool(self._packs) and (
            not self._tasks
            or (self._leaf.bound_of(self._packs[0].fragment), False)
            < self._tasks[0][:2]
        )

    @property
    def is_pack_ready(self) -> bool:
        return bool(self._opening) and self._opening[0].is_ready

    def open_pack(self) -> None:
        """Replace the next pack by its tasks."""
        self.open_ahead()
        pack, (tasks, stats) = self._packs.popleft(), self._opening.popleft()
        self._context.checkpoint()
        planned = self._context.result_of(tasks) if tasks else pack.tasks(stats)
        self.add_tasks(planned)
        self._stats.add(stats)
        self._packs_ahead = min(2 * self._packs_ahead, PACKS_AHEAD_MAX)

    def peek(self) -> _Queued:
        """Return what is next, unless `is_at_pack`."""
        return self._tasks[0][-1]

    def pop(self) -> None:
        heapq.heappop(self._tasks)

    def cancel(self) -> None:
        for tasks in filter(None, (each.tasks for each in self._opening)):
            tasks.cancel()

    def open_ahead(self) -> None:
        """Start to plan the next packs."""
        ahead = sum(pack.count for pack in islice(self._packs, len(self._opening)))
        for pack in islice(self._packs, len(self._opening), None):
            if ahead >= self._packs_ahead and len(self._opening) >= OPENING_MIN:
                break
            ahead += pack.count
            pool, stats = self._pool_for(pack.fragment), ReadStats()
            tasks = pool.submit(pack.tasks, stats) if pool else None
            self._opening.append(_Opening(tasks, stats))
