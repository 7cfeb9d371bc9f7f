"""Yield a leaf's scan tasks in the scan's order, planning packs shortly before."""

import heapq
from collections import deque
from collections.abc import Iterable
from concurrent.futures import Executor, Future
from itertools import count, islice

from loki_py.model.scan import ReadStats
from loki_py.querier.context import QueryContext
from loki_py.querier.plan.planner import LeafScan
from loki_py.querier.plan.tasks import ScanTask, UnopenedPack, UnsplitRows

PACKS_AHEAD_MAX = 16
"""Packs whose footers, filters and rollups are fetched at once."""

PACKS_AHEAD_FIRST = 2
"""The same at the start of a scan that may stop early; it doubles with each pack."""

_Queued = ScanTask | UnsplitRows


class TaskQueue:
    """The tasks that have not started. For the thread that coordinates the leaf.

    Args:
        pool: threads that may wait for the object store.
        stats: gets the cost of planning.
    """

    def __init__(
        self, leaf: LeafScan, context: QueryContext, pool: Executor, stats: ReadStats
    ) -> None:
        self._leaf, self._context, self._pool, self._stats = leaf, context, pool, stats
        self._tasks: list[tuple[int, int, _Queued]] = []
        self._sequence = count()
        self._packs: deque[UnopenedPack] = deque()
        self._opening: deque[tuple[Future[Iterable[_Queued]], ReadStats]] = deque()
        self._packs_ahead = PACKS_AHEAD_FIRST if leaf.stops_early else PACKS_AHEAD_MAX

    def add_tasks(self, tasks: Iterable[_Queued]) -> None:
        for task in tasks:
            bound = self._leaf.bound_of(task.fragment)
            heapq.heappush(self._tasks, (bound, next(self._sequence), task))

    def add_packs(self, packs: Iterable[UnopenedPack]) -> None:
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
            or self._leaf.bound_of(self._packs[0].fragment) < self._tasks[0][0]
        )

    @property
    def is_pack_ready(self) -> bool:
        return bool(self._opening) and self._opening[0][0].done()

    def open_pack(self) -> None:
        """Replace the next pack by its tasks."""
        self.open_ahead()
        self._packs.popleft()
        tasks, stats = self._opening.popleft()
        self.add_tasks(self._context.result_of(tasks))
        self._stats.add(stats)
        self._packs_ahead = min(2 * self._packs_ahead, PACKS_AHEAD_MAX)

    def peek(self) -> _Queued:
        """Return what is next, unless `is_at_pack`."""
        return self._tasks[0][2]

    def pop(self) -> None:
        heapq.heappop(self._tasks)

    def cancel(self) -> None:
        for tasks, _ in self._opening:
            tasks.cancel()

    def open_ahead(self) -> None:
        """Start to plan the next packs."""
        for pack in islice(self._packs, len(self._opening), self._packs_ahead):
            stats = ReadStats()
            self._opening.append((self._pool.submit(pack.tasks, stats), stats))
