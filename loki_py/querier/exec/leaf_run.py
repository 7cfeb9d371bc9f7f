"""Run the scan tasks of one leaf: fetch, evaluate, add in order, stop early.

One thread coordinates, and tasks pass through two bounded windows:

    queue -> fetching (threads that wait) -> evaluating (a thread per core) -> add

So dozens of requests are in flight while every core computes. If the leaf may stop
early, both windows start small and grow with each task that was not enough.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Executor, Future
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from loki_py.model.batch import EntryBatch
from loki_py.model.duplicates import DuplicateFilter
from loki_py.model.fragments import FragmentGroup, PeerFragment
from loki_py.model.scan import ReadStats
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.rows import fetch_rows
from loki_py.querier.exec.task_queue import TaskQueue
from loki_py.querier.plan.explain import TASKS_LISTED_MAX
from loki_py.querier.plan.planner import LeafScan, Planner
from loki_py.querier.plan.tasks import Access, ScanTask, UnopenedPack, UnsplitRows
from loki_py.storage.fetch import REQUESTS_MAX

FETCHING_FIRST = 8
"""Tasks that are fetched at once at the start of a leaf that may stop early."""

TRIAL_TASKS = 4
"""After so many tasks, such a leaf opens packs before it gets to them."""

ROWS_MARGIN = 2
"""It plans tasks for so many times the rows that it expects to need."""

EVALUATING_PER_WORKER = 3
"""Tasks per worker that are queued, running, or done and waiting for earlier ones."""

INLINE_ROWS_MAX = 8_192
"""The coordinator evaluates so few local rows itself: a handover would cost more."""

PEER_ROW_BYTES = 256
"""What a row from another process is assumed to take before it has arrived."""

BATCH_NS = 25_000_000
"""How long evaluating one batch should take: a query stops only between two."""

BATCH_ROWS_MIN, BATCH_ROWS_MAX = 512, 100_000
BATCH_ROWS_FIRST, BATCH_ROWS_FIRST_BY_LINE = 65_536, 4_096
"""The size of a batch before the speed is known; less if lines go one by one."""

_Decode = Callable[[], EntryBatch]


class Threads(NamedTuple):
    """A tenant's threads: for the store, for peers, and `workers_count` to compute."""

    fetchers: Executor
    callers: Executor
    workers: Executor
    workers_count: int


@dataclass(slots=True, eq=False)
class _Started:
    """A task in one of the windows.

    Attributes:
        future: of its fetch (None without one), later of its partial results.
    """

    task: ScanTask
    fetch_bytes: int
    future: "Future[Any] | None" = None
    stats: ReadStats = field(default_factory=ReadStats)

    @property
    def is_done(self) -> bool:
        return self.future is None or self.future.done()


class LeafRun:
    """One leaf at work.

    Args:
        add: takes the partial results in order; the evaluator's own by default.

    Attributes:
        stats: the cost of the tasks that were added.
        listed: the first of them, printed, if the query is to be explained.
    """

    def __init__(
        self,
        leaf: LeafScan,
        context: QueryContext,
        threads: Threads,
        add: Callable[[Any], None] | None = None,
    ) -> None:
        self.leaf, self.context = leaf, context
        self.stats = ReadStats()
        self.listed: list[str] = []
        self.tasks_count = 0
        self._threads = threads
        self._add = add or leaf.evaluator.add
        self._queue = TaskQueue(leaf, context, threads.fetchers, self.stats)
        self._fetching: deque[_Started] = deque()
        self._evaluating: deque[_Started] = deque()
        self._fetching_bytes = 0
        self._rows_scanned = 0
        self._is_over = False
        self._filters: Sequence[DuplicateFilter] = ()
        by_line = leaf.evaluator.by_line
        self._batch_rows = BATCH_ROWS_FIRST_BY_LINE if by_line else BATCH_ROWS_FIRST

    def scan(self, planners: Sequence[Planner], packs: Iterable[UnopenedPack]) -> None:
        """Run the tasks for what ingesters hold, and for some packs. Blocking.

        Raises: DataUnreadable, Unavailable, and what context and evaluator raise.
        """
        self._filters = [p.own_duplicates for p in planners if p.own_duplicates]
        try:
            self._queue.add_packs(packs)
            for planner in planners:
                self._queue.add_tasks(planner.recent_tasks(self.stats))
            while (left := self._left_count) and not self._is_enough(self._bound):
                self._step()
        except BaseException:
            self._stop()
            raise
        if left:
            self.stats.units_unneeded += left
            self._stop()

    def add(self, name: object, partials: Sequence[Any], stats: ReadStats) -> None:
        """Take the result of one task."""
        self.tasks_count += 1
        if self.context.explain and len(self.listed) < TASKS_LISTED_MAX:
            self.listed.append(str(name))
        self.stats.add(stats)
        self.context.note_read(id(self), self.stats.head_bytes + self.stats.block_bytes)
        for partial in partials:
            self.context.checkpoint()
            self._add(partial)

    @property
    def _left_count(self) -> int:
        return len(self._evaluating) + len(self._fetching) + len(self._queue)

    @property
    def _bound(self) -> int:
        """No task that is still to be added has a lower `LeafScan.bound_of`."""
        started = self._evaluating or self._fetching
        return (
            self.leaf.bound_of(started[0].task.fragment)
            if started
            else self._queue.bound
        )

    @property
    def _rows_needed(self) -> int:
        """The rows to scan for the limit, by the share that has matched so far."""
        limit, matched = self.leaf.evaluator.limit, self.leaf.evaluator.rows_matched
        # Beyond the limit, rows that are too old to be returned no longer count.
        per_match = (self._rows_scanned + 1) / (matched + 1) if matched < limit else 1
        return int(ROWS_MARGIN * limit * per_match)

    def _is_enough(self, bound: int) -> bool:
        """Return whether no task from this bound on can change the result."""
        if not self.leaf.stops_early:
            return False
        bound_ns = -bound if self.leaf.scan.newest_first else bound
        return bool(self.leaf.evaluator.enough(bound_ns))

    def _step(self) -> None:
        """Do what needs no waiting; if there is nothing, wait for the oldest task."""
        fetching, evaluating = self._fetching, self._evaluating
        fetching_max, evaluating_max = self._window_sizes()
        can_evaluate = bool(fetching) and len(evaluating) < evaluating_max
        if evaluating and evaluating[0].is_done:
            self._add_first()
        elif can_evaluate and fetching[0].is_done:
            self._start_evaluating()
        elif self._queue and len(fetching) < fetching_max and self._start_fetching():
            return
        elif can_evaluate:
            self._start_evaluating()
        else:
            self._add_first()

    def _window_sizes(self) -> tuple[int, int]:
        evaluating_max = self._threads.workers_count * EVALUATING_PER_WORKER
        if not self.leaf.stops_early:
            return REQUESTS_MAX, evaluating_max
        return (
            min(FETCHING_FIRST + 2 * self.tasks_count, REQUESTS_MAX),
            min(1 + self.tasks_count // 2, evaluating_max),
        )

    def _start_fetching(self) -> bool:
        """Move the next task into the window, if it should start now."""
        is_idle = not (self._fetching or self._evaluating)
        if not is_idle and self._is_enough(self._queue.bound):
            return False
        if self._queue.is_at_pack:
            if not self.leaf.stops_early or self.tasks_count >= TRIAL_TASKS:
                self._queue.open_ahead()
            if is_ready := is_idle or self._queue.is_pack_ready:
                self._queue.open_pack()
            return is_ready
        task = self._queue.peek()
        if isinstance(task, UnsplitRows):
            return self._split_next(task, is_idle=is_idle)
        memory = self.context.memory
        started = _Started(task, _fetch_bytes_of(task))
        ahead_bytes = self._fetching_bytes + started.fetch_bytes
        if is_idle:
            memory.set(started, started.fetch_bytes)
        elif ahead_bytes > memory.prefetch_bytes_max or not memory.try_set(
            started, started.fetch_bytes
        ):
            return False
        self._queue.pop()
        if task.access is Access.REMOTE or isinstance(task.fragment, PeerFragment):
            started.future = self._threads.callers.submit(self._fetch, started)
        elif task.partial is None and not task.fragment.is_local:
            started.future = self._threads.fetchers.submit(self._fetch, started)
        self._fetching.append(started)
        self._fetching_bytes = ahead_bytes
        return True

    def _split_next(self, rows: UnsplitRows, *, is_idle: bool) -> bool:
        """Turn the next rows into tasks, unless the started ones may well be enough."""
        if is_due := is_idle or self._rows_needed > rows.rows_min:
            self._queue.pop()
            self._queue.add_tasks(rows.split(self._rows_needed))
        return is_due

    def _start_evaluating(self) -> None:
        started = self._fetching[0]
        fetched = started.future and self.context.result_of(started.future)
        self._evaluating.append(self._fetching.popleft())
        self._fetching_bytes -= started.fetch_bytes
        task = started.task
        is_alone = len(self._evaluating) == 1 and (
            self._window_sizes()[1] == 1 or not (self._fetching or self._queue)
        )
        is_small = task.fragment.is_local and task.fragment.rows_max <= INLINE_ROWS_MAX
        if task.access in {Access.CACHED, Access.REMOTE} or is_alone or is_small:
            started.future = Future()
            started.future.set_result(self._evaluate(started, fetched))
        else:
            started.future = self._threads.workers.submit(
                self._evaluate, started, fetched
            )

    def _add_first(self) -> None:
        started = self._evaluating[0]
        assert started.future is not None
        partials = self.context.result_of(started.future)
        self._evaluating.popleft()
        self._rows_scanned += started.task.fragment.rows_max
        self.add(started.task, partials, started.stats)
        if self._filters and self._left_count:
            # Free the hashes of entries that no later task can have.
            bound, newest_first = self._bound, self.leaf.scan.newest_first
            for each in self._filters:
                each.forget(lambda low, high: (-low if newest_first else high) < bound)
        self.context.memory.set(started, 0)
        hashes_bytes = sum(each.size_bytes for each in self._filters)
        self.context.memory.set(id(self), self.leaf.evaluator.held_bytes + hashes_bytes)

    def _stop(self) -> None:
        self._is_over = True
        self._queue.cancel()
        for started in (*self._fetching, *self._evaluating):
            if started.future is not None:
                started.future.cancel()
        # An error's traceback would keep the fetched bytes alive.
        self._fetching.clear()
        self._evaluating.clear()

    def _fetch(self, started: _Started) -> "_Decode | Sequence[Any]":
        """Do what waits for other machines; return partial results if REMOTE."""
        task, stats, fragment = started.task, started.stats, started.task.fragment
        if task.access is Access.REMOTE:
            assert isinstance(fragment, FragmentGroup)
            peer = fragment.members[0]
            assert isinstance(peer, PeerFragment)
            return peer.evaluate(fragment.members, self.leaf.spec, stats)
        decode = fetch_rows(task, self.leaf.scan.columns, stats)
        # After a row filter, more was fetched than was known before.
        self.context.memory.set(
            started, max(started.fetch_bytes, stats.compressed_bytes)
        )
        return decode

    def _evaluate(self, started: _Started, fetched: Any) -> Sequence[Any]:
        """Return the partial results of a task."""
        task, stats, leaf = started.task, started.stats, self.leaf
        if task.partial is not None:
            return [task.partial()]
        partials: Sequence[Any]
        if task.access is Access.REMOTE:
            partials = fetched
        elif task.access is Access.TIMESTAMPS and (
            (runs := task.fragment.read_timestamps(task.columns, stats)) is not None
        ):
            stats.units_timed += 1
            partials = [leaf.evaluator.map_times(runs)]
        else:
            batch = (fetched or fetch_rows(task, leaf.scan.columns, stats))()
            if isinstance(task.fragment, FragmentGroup):
                stats.units_read += len(task.fragment.members)
            elif not stats.units_repeated:
                stats.units_read += 1
            # Views of a pack's lines refer to decoded buffers, not to a mapped file.
            decoded_bytes = 0 if task.fragment.is_local else stats.block_bytes
            rows_bytes = max(batch.held_bytes, decoded_bytes)
            self.context.memory.set(started, started.fetch_bytes + rows_bytes)
            partials = self._mapped(batch)
        if self._is_over:  # and so some rows may not have been mapped
            return ()
        self.context.memory.set(started, sum(map(leaf.evaluator.bytes_of, partials)))
        if task.cache_key and leaf.cache:
            leaf.cache.store(task, partials, stats)
        return partials

    def _mapped(self, batch: EntryBatch) -> list[Any]:
        """Evaluate rows in batches that take about BATCH_NS."""
        partials = []
        start = 0
        while start < len(batch) and not self._is_over:
            end = start + self._batch_rows
            if len(batch) - end < self._batch_rows // 2:
                end = len(batch)
            self.context.checkpoint()
            began_ns = time.thread_time_ns()
            partials.append(self.leaf.evaluator.map(batch.slice(start, end)))
            rows = (end - start) * BATCH_NS // max(time.thread_time_ns() - began_ns, 1)
            # A batch has a fixed cost too, so a slow one shrinks the next only by half.
            least = max(BATCH_ROWS_MIN, self._batch_rows // 2)
            self._batch_rows = max(least, min(rows, BATCH_ROWS_MAX))
            start = end
        # Of rows with equal timestamps the last comes first, as of tasks the newest.
        is_reversed = self.leaf.stops_early and self.leaf.scan.newest_first
        return partials[::-1] if is_reversed else partials


def _fetch_bytes_of(task: ScanTask) -> int:
    if isinstance(task.fragment, PeerFragment):
        return task.fragment.rows_max * PEER_ROW_BYTES
    return sum(length for _, length in task.ranges)
