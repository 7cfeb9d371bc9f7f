"""Run the scan tasks of one leaf: fetch, evaluate, add in order, stop early.

One thread coordinates, and tasks pass through two bounded windows:

    queue -> fetching (I/O threads) -> evaluating (a thread per core) -> add

So dozens of requests are in flight while every core computes. If the leaf may stop
early, both windows start small and grow with each task, up to their maximum sizes. Data
in the page cache is not prefetched: the evaluating thread reads it.

A group of tasks may instead be fetched and evaluated by another process; see
`division`.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Executor, Future
from functools import partial
from itertools import accumulate, chain
from typing import Any, NamedTuple, cast

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.division import Delegate, Delegates, Division
from loki_py.querier.exec.evaluation import Evaluation, StartedTask
from loki_py.querier.exec.planning import Planning
from loki_py.querier.exec.rows import fetch_rows
from loki_py.querier.exec.task_queue import TaskQueue
from loki_py.querier.plan.explain import TASKS_LISTED_MAX
from loki_py.querier.plan.planner import LeafScan, Planner
from loki_py.querier.plan.tasks import AccessPath, ScanTask, UnopenedPacks, UnsplitRows
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.fragments import Fragment, FragmentGroup
from loki_py.scan.spec import ReadStats
from loki_py.storage.fetch import REQUESTS_MAX

FETCHING_FIRST = 8
"""The initial number of concurrent fetches for a leaf that may stop early."""

TRIAL_TASKS = 4
"""A leaf that may stop early runs this many tasks before it starts to open packs in
advance."""

ROWS_MARGIN = 2
"""A leaf that may stop early plans tasks for this multiple of the rows that it expects
to need."""

EVALUATING_PER_THREAD = 3
"""Maximum number of task groups per runner that are queued, running, or finished and
waiting for earlier groups."""

INLINE_ROWS_MAX = 8_192
"""The coordinator thread evaluates up to this many local rows itself, because handing
them to a runner would cost more."""

PEER_ROW_BYTES = 256
"""Assumed size of a row from another process, until the row has arrived."""

GROUP_ROWS_MAX, GROUP_BYTES_MAX = 32_768, 8 << 20
"""Small tasks are evaluated together up to this size, if the evaluator supports it. A
batch has a fixed cost, and threads with small batches mostly wait for the GIL."""

FIRST_GROUP_SHARE = 1 / 2
"""The size of the first task group relative to a full group. A smaller group starts
sooner, and leaves work for a second runner. It does not apply where a group reads only
its first rows by time, because two groups would read twice as many."""

LIMITED_GROUP_RATIO = 8
"""A group of packs is this much larger if only its first rows by time are copied."""


class Threads(NamedTuple):
    """A tenant's thread pools for object store requests, peer calls and computing.

    Attributes:
        run_if_free: runs a function on the calling thread in place of an idle runner;
            returns False if no runner is idle.
        delegates: the workers of this store, if it has any.
        admit_starved: see `FairThreadPool`.
    """

    fetchers: Executor
    callers: Executor
    runners: Executor
    runners_count: int
    run_if_free: Callable[[Callable[[], None]], bool]
    delegates: Delegates | None = None
    admit_starved: Callable[[], None] = lambda: None

    def for_planning(self, pack: Fragment, *, stops_early: bool) -> Executor | None:
        """Return the threads that should plan a pack; None for the coordinator."""
        if pack.waits:
            return self.fetchers
        is_inline = stops_early or pack.is_local or pack.rows_max <= INLINE_ROWS_MAX
        return None if is_inline else self.runners


class _Fetching(NamedTuple):
    """A task, its fetch (if any), and the fraction of a task group that it fills."""

    started: StartedTask
    fetch: "Future[None] | None"
    share: float
    delegate: Delegate | None

    @property
    def is_done(self) -> bool:
        return self.fetch is None or self.fetch.done()


class _Evaluating(NamedTuple):
    """Tasks that one thread evaluates; `future` is None if the coordinator ran them."""

    group: Sequence[StartedTask]
    future: "Future[Any] | None"
    is_delegated: bool = False

    @property
    def is_done(self) -> bool:
        return self.future is None or self.future.done()


class LeafRun:
    """The execution of one leaf.

    Args:
        add: receives the partial results in order; by default the evaluator's `add`.

    Attributes:
        stats: the cost of the tasks that were added.
        listed: descriptions of the first tasks, if the query is to be explained.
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
        self._division = Division(threads.delegates, context.tenant, leaf.spec)
        self._threads_count = threads.runners_count * self._division.processes_count
        pool_for = partial(threads.for_planning, stops_early=leaf.stops_early)
        planning = Planning(context, self._division, pool_for, self.stats)
        self._queue = TaskQueue(leaf, planning)
        self._evaluation = Evaluation(leaf, context, threads.admit_starved)
        self._fetching: deque[_Fetching] = deque()
        self._evaluating: deque[_Evaluating] = deque()
        self._fetching_bytes = 0
        self._rows_scanned = 0
        self._filters: Sequence[DuplicateFilter] = ()

    def scan(self, planners: Sequence[Planner], packs: Iterable[UnopenedPacks]) -> None:
        """Run the tasks for the ingesters' fragments and the given packs. Blocking.

        Raises: DataUnreadable, Unavailable, and errors of the context or evaluator.
        """
        self._filters = [p.own_duplicates for p in planners if p.own_duplicates]
        try:
            self._queue.add(packs)
            if not self.leaf.stops_early:
                self._queue.open_ahead()
            for planner in planners:
                self._queue.add(planner.recent_tasks(self.stats))
            while (left := self._left_count) and not self._is_enough(self._bound):
                self._step()
        except BaseException:
            self._stop()
            raise
        if left:
            self.stats.units_unneeded += left
            self._stop()

    def add(self, name: object, partials: Sequence[object], stats: ReadStats) -> None:
        """Add the partial results and statistics of one task."""
        self.tasks_count += 1
        if self.context.explain and len(self.listed) < TASKS_LISTED_MAX:
            self.listed.append(str(name))
        self.stats.add(stats)
        self.context.note_read(id(self), self.stats.head_bytes + self.stats.block_bytes)
        for each in partials:
            self.context.checkpoint()
            self._add(each)

    @property
    def _left_count(self) -> int:
        return len(self._evaluating) + len(self._fetching) + len(self._queue)

    @property
    def _bound(self) -> int:
        """A lower bound on `LeafScan.bound_of` for the tasks that are not added yet."""
        if self._evaluating:
            return self.leaf.bound_of(self._evaluating[0].group[0].task.fragment)
        if self._fetching:
            return self.leaf.bound_of(self._fetching[0].started.task.fragment)
        return self._queue.bound

    @property
    def _progress(self) -> tuple[int, int]:
        """The log query's line limit, and how many rows have matched so far."""
        stop = self.leaf.early_stop
        assert stop is not None
        return stop.limit, stop.rows_matched

    @property
    def _rows_needed(self) -> int:
        """Rows to scan to reach the limit, estimated from the match rate so far."""
        limit, matched = self._progress
        # Once the limit is reached, the match rate is unreliable: rows that are too old
        # to be returned no longer count as matches.
        per_match = (self._rows_scanned + 1) / (matched + 1) if matched < limit else 1
        return int(ROWS_MARGIN * limit * per_match)

    def _is_enough(self, bound: int) -> bool:
        """Return whether the remaining tasks can no longer change the result.

        `bound` is the first timestamp that they may have, in scan order. It is
        negated if the scan goes from newest to oldest.
        """
        stop = self.leaf.early_stop
        bound_ns = -bound if self.leaf.scan.newest_first else bound
        return stop is not None and stop.enough(bound_ns)

    def _step(self) -> None:
        """Take one non-blocking step; if there is none, wait for the oldest task."""
        fetching, evaluating = self._fetching, self._evaluating
        fetching_max, evaluating_max = self._window_sizes()
        can_evaluate = bool(fetching) and len(evaluating) < evaluating_max
        if evaluating and evaluating[0].is_done:
            self._add_first()
        elif can_evaluate and fetching[0].is_done and self._next_group()[1]:
            self._start_evaluating()
        elif self._queue and len(fetching) < fetching_max and self._start_fetching():
            return
        elif can_evaluate:
            self._start_evaluating()
        else:
            self._add_first()

    def _window_sizes(self, starting: Sequence[StartedTask] = ()) -> tuple[int, int]:
        evaluating_max = self._threads_count * EVALUATING_PER_THREAD
        if not self.leaf.stops_early:
            return REQUESTS_MAX, evaluating_max
        least = self._threads_count if self._falls_short(starting) else 1
        return (
            min(FETCHING_FIRST + 2 * self.tasks_count, REQUESTS_MAX),
            min(max(least, 1 + self.tasks_count // 2), evaluating_max),
        )

    def _falls_short(self, starting: Sequence[StartedTask]) -> bool:
        """Return whether running tasks will probably not reach the query's `limit`."""
        limit, matched = self._progress
        started = chain(starting, *(each.group for each in self._evaluating))
        rows = sum(each.task.fragment.rows_max for each in started)
        return matched + rows * (matched + 1) / (self._rows_scanned + 1) < limit

    @property
    def _is_next_spare(self) -> bool:
        """Whether started tasks will probably reach the limit before the next one."""
        started = [each.started for each in self._fetching]
        if not started or self._falls_short(started):
            return False
        fragments = [each.task.fragment for each in started]
        if self.leaf.scan.newest_first:
            return -self._queue.bound < min(each.min_ns for each in fragments)
        return self._queue.bound > max(each.max_ns for each in fragments)

    def _start_fetching(self) -> bool:
        """Start to fetch or plan the next queued item; return False if it must wait."""
        is_idle = not (self._fetching or self._evaluating)
        if not is_idle and self._is_enough(self._queue.bound):
            return False
        is_spare = self.leaf.stops_early and self._is_next_spare
        if is_spare and self._fetching[-1].fetch is None:
            return False  # nothing waits, so reading ahead would gain no time
        if self._queue.is_at_pack:
            if not self.leaf.stops_early or self.tasks_count >= TRIAL_TASKS:
                self._queue.open_ahead()
            if is_ready := is_idle or self._queue.is_pack_ready:
                self._queue.open_pack()
            return is_ready
        task = self._queue.peek()
        if isinstance(task, UnsplitRows):
            return self._split_next(task, is_idle=is_idle)
        return self._start_task(task, is_idle=is_idle, is_spare=is_spare)

    def _start_task(self, task: ScanTask, *, is_idle: bool, is_spare: bool) -> bool:
        memory = self.context.memory
        started = StartedTask(task, _fetch_bytes_of(task))
        ahead_bytes = self._fetching_bytes + started.fetch_bytes
        if is_idle:
            memory.set(started, started.fetch_bytes)
        elif ahead_bytes > memory.prefetch_bytes_max or not memory.try_set(
            started, started.fetch_bytes
        ):
            return False
        self._queue.pop()
        fetch, share = None, _share_of(started)
        joins = self._evaluation.joins(task) and not is_spare
        delegate = self._division.delegate_of(task, share, joins=joins)
        if _is_of_peer(task):
            fetch = self._threads.callers.submit(self._fetch, started)
        elif task.partial is None and task.fragment.waits and not delegate:
            fetch = self._threads.fetchers.submit(self._fetch, started)
        share = share if joins else math.inf
        self._fetching.append(_Fetching(started, fetch, share, delegate))
        self._fetching_bytes = ahead_bytes
        return True

    def _split_next(self, rows: UnsplitRows, *, is_idle: bool) -> bool:
        """Split the next rows into tasks, unless running tasks probably suffice."""
        if is_due := is_idle or self._rows_needed > rows.rows_min:
            self._queue.pop()
            self._queue.add(rows.split(self._rows_needed, self.stats))
        return is_due

    def _next_group(self) -> tuple[int, bool]:
        """Return how many tasks to evaluate next, and whether that group is full."""
        is_first = not (self._evaluating or self.tasks_count)
        most = FIRST_GROUP_SHARE if is_first and not self.leaf.scan.rows_wanted else 1
        delegate = self._fetching[0].delegate
        for count, total in enumerate(accumulate(f.share for f in self._fetching)):
            if total > most or self._fetching[count].delegate is not delegate:
                return max(count, 1), True
        return len(self._fetching), False

    def _start_evaluating(self) -> None:
        group, delegate = [], self._fetching[0].delegate
        for _ in range(self._next_group()[0]):
            started, fetch, _, _ = self._fetching[0]
            if fetch is not None:
                self.context.result_of(fetch)
            self._fetching.popleft()
            self._fetching_bytes -= started.fetch_bytes
            group.append(started)
        is_cheap = _is_cheap([each.task for each in group])
        if delegate and not is_cheap:
            self._evaluating.append(
                _Evaluating(group, delegate.evaluate(group), is_delegated=True)
            )
            return
        future, evaluate = None, partial(self._evaluation.run, group)
        if is_cheap:
            evaluate()
        elif not (self._is_alone(group) and self._threads.run_if_free(evaluate)):
            future = self._threads.runners.submit(evaluate)
        self._evaluating.append(_Evaluating(group, future))

    def _is_alone(self, group: Sequence[StartedTask]) -> bool:
        """Return whether no other group would run in parallel with this one."""
        if self._evaluating or not (self._fetching or self._queue):
            return not self._evaluating
        return self._window_sizes(group)[1] == 1

    def _add_first(self) -> None:
        group, future, is_delegated = self._evaluating[0]
        is_evaluated = future is not None and self.context.result_of(future)
        if is_delegated and is_evaluated:
            self._evaluation.keep(group)
        elif is_delegated:
            self.context.result_of(
                self._threads.runners.submit(self._evaluation.run, group)
            )
        self._evaluating.popleft()
        for started in group:
            self._rows_scanned += started.task.fragment.rows_max
            self.add(started.task, started.partials, started.stats)
            self.context.memory.set(started, 0)
        if self._filters and self._left_count:
            # Free the hashes of entries that no later task can have.
            bound, newest_first = self._bound, self.leaf.scan.newest_first
            for each in self._filters:
                each.forget(lambda low, high: (-low if newest_first else high) < bound)
        hashes_bytes = sum(each.size_bytes for each in self._filters)
        self.context.memory.set(id(self), self.leaf.evaluator.held_bytes + hashes_bytes)

    def _stop(self) -> None:
        self._evaluation.is_over = True
        self._queue.cancel()
        fetches = (each.fetch for each in self._fetching)
        for future in filter(None, (*fetches, *(e.future for e in self._evaluating))):
            future.cancel()
        # Drop the tasks, or an error's traceback would keep their fetched bytes alive.
        self._fetching.clear()
        self._evaluating.clear()

    def _fetch(self, started: StartedTask) -> None:
        """Fetch a task's rows or, for a REMOTE task, its partial results."""
        task, stats, fragment = started.task, started.stats, started.task.fragment
        if task.access is AccessPath.REMOTE:
            assert isinstance(fragment, FragmentGroup)
            assert self.leaf.spec is not None
            members = cast("Sequence[PeerFragment]", fragment.members)
            started.partials += members[0].evaluate(members, self.leaf.spec, stats)
            return
        started.fetched = fetch_rows(task, self.leaf.scan.columns, stats)
        # With a row filter, a second read may have fetched more than was estimated.
        self.context.memory.set(
            started, max(started.fetch_bytes, stats.compressed_bytes)
        )


def _is_of_peer(task: ScanTask) -> bool:
    return task.access is AccessPath.REMOTE or isinstance(task.fragment, PeerFragment)


def _share_of(started: StartedTask) -> float:
    """Return the fraction of a group that a task fills; infinite for a peer's task."""
    task = started.task
    if _is_of_peer(task):
        return math.inf
    line_bytes = task.fragment.line_bytes_max if task.access is AccessPath.LINES else 0
    size_share = (line_bytes + started.fetch_bytes) / GROUP_BYTES_MAX
    share = max(size_share, task.fragment.rows_max / GROUP_ROWS_MAX)
    is_narrowed = 0 < task.columns.limit < GROUP_ROWS_MAX / LIMITED_GROUP_RATIO
    return share / LIMITED_GROUP_RATIO if is_narrowed and task.ranges else share


def _is_cheap(tasks: Sequence[ScanTask]) -> bool:
    """Return whether handing the tasks to a runner costs more than running them."""
    read = [
        t.fragment
        for t in tasks
        if t.access not in {AccessPath.CACHED, AccessPath.REMOTE}
    ]
    rows = sum(fragment.rows_max for fragment in read)
    return rows <= INLINE_ROWS_MAX and all(fragment.is_local for fragment in read)


def _fetch_bytes_of(task: ScanTask) -> int:
    if isinstance(task.fragment, PeerFragment):
        return task.fragment.rows_max * PEER_ROW_BYTES
    return sum(length for _, length in task.ranges)
