"""Run the plan of one leaf: take its batches through the steps, and add the results.

One thread coordinates. It keeps all batches in the order of the scan, and advances
those near the front. A batch does the same in each step:

    fetch (request threads) -> apply (a thread per core) -> the batches that follow

So dozens of requests are in flight while every core computes. The first batch is added
when it is done. The leaf ends when no batch is left, or none can change its result.
"""

import time
from bisect import insort
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future
from functools import partial
from operator import attrgetter
from typing import Any, NamedTuple

from loki_py.errors import DataUnreadable
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.batches import Batch, Steps, first_batches_of
from loki_py.querier.exec.division import Delegates, Division
from loki_py.querier.exec.evaluation import Evaluate, held_bytes_of
from loki_py.querier.exec.fetching import StepReads
from loki_py.querier.plan.explain import TASKS_LISTED_MAX, StepCost, StepCosts
from loki_py.querier.plan.footers import Footers
from loki_py.querier.plan.leading import split_leading
from loki_py.querier.plan.planner import Plan, plan_of
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import AccessPath, LeafScan, TenantFragments
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.spec import ReadStats
from loki_py.storage.cache.abc import ScanBytes
from loki_py.storage.fetch import REQUESTS_MAX

BATCHES_AHEAD_MAX = 2 * REQUESTS_MAX
"""Only this many batches at the front are advanced."""

RUNNING_PER_THREAD = 3
"""Maximum number of batches per runner that are queued or running."""

INLINE_ROWS_MAX = 8_192
"""The coordinator applies a step to this many local rows itself, because handing them
to a runner would cost more."""

PEER_ROW_BYTES = 256
"""Assumed size of a row from another process, until the row has arrived."""

ROWS_MARGIN = 2
LEADING_GROWTH = 8
"""A leaf that may stop early takes ROWS_MARGIN times the rows that it expects to need.
If those fall short and reads wait, it takes at least LEADING_GROWTH times as many."""

WAITING_AHEAD_MIN = 8
"""Such a leaf may read this many batches at once if their reads wait."""

_PLACE = attrgetter("place")
type _Waiting = dict[Batch, Future[Any]]


class Threads(NamedTuple):
    """A tenant's thread pools for calls to peers and for computing.

    Attributes:
        run_if_free: runs a function on the calling thread in place of an idle runner;
            returns False if no runner is idle.
        delegates: the workers of this store, if it has any.
        admit_starved: see `FairThreadPool`.
    """

    callers: Executor
    runners: Executor
    runners_count: int
    run_if_free: Callable[[Callable[[], None]], bool]
    delegates: Delegates | None = None
    admit_starved: Callable[[], None] = lambda: None


class LeafRun:
    """The execution of one leaf. Its methods block.

    Args:
        add: receives the partial results in order; by default the evaluator's `add`.

    Attributes:
        stats: the cost of the batches that were added.
        costs: what each step has done, also for batches that were not needed.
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
        self.costs = StepCosts(time.perf_counter)
        self.listed: list[str] = []
        self.tasks_count = 0
        self.scan_bytes = ScanBytes()
        self._threads = threads
        self._add = add or leaf.evaluator.add
        self._division = Division(threads.delegates, context.tenant, leaf.spec)
        self._threads_count = threads.runners_count * self._division.processes_count
        self._evaluate = Evaluate(leaf, context, threads.admit_starved)
        self._batches: list[Batch] = []
        self._started: dict[Batch, None] = {}  # ordered, so that a run repeats exactly
        self._held: dict[Batch, int] = {}
        self._to_cache: dict[bytes, list[object]] = {}
        self._rows_scanned = 0.0

    def plan(
        self, found: TenantFragments, duplicates: DuplicateFilter | None = None
    ) -> Plan:
        """Return `plan_of` one tenant, and note what comparing replicas has cost."""
        began_s, stats = time.perf_counter(), ReadStats()
        plan = plan_of(self.leaf, found, stats, duplicates)
        self.stats.add(stats)
        if stats.packs_fetched or stats.chunks_repeated:
            rows = sum(pack.rows_max for pack in found.packs), _rows_of(plan.packs)
            fetched = stats.packs_fetched, stats.compressed_bytes
            spent_s = time.perf_counter() - began_s
            self.costs.add("replicas", StepCost(1, *rows, *fetched, spent_s))
        return plan

    def scan(self, plans: Sequence[Plan]) -> None:
        """Run the plans of the query's tenants, and add their results.

        Raises: DataUnreadable, Unavailable, and errors of the context or evaluator.
        """
        batches = []
        for number, plan in enumerate(plans):
            steps = self._steps_of(plan.planning, plan.reading)
            parts = filter(None, (plan.recent, plan.flushes, plan.packs))
            batches += first_batches_of(steps, number, *parts)
        filters = [plan.own_duplicates for plan in plans if plan.own_duplicates]
        self._run(batches, partial(self._add_batch, filters=filters))

    def read(self, steps: Sequence[Step[Any]], tasks: Tasks) -> Tasks:
        """Take tasks through some reading steps; return the done ones, in order."""
        done: list[Batch] = []
        self._run(first_batches_of(self._steps_of((), steps), 0, tasks), done.append)
        for batch in done:
            self.stats.add(batch.stats)
        return [task for batch in done for task in batch.tasks]

    def add(self, name: object, partials: Sequence[object]) -> None:
        """Add the partial results of one task."""
        self.tasks_count += 1
        if self.context.explain and len(self.listed) < TASKS_LISTED_MAX:
            self.listed.append(str(name))
        for each in partials:
            self.context.checkpoint()
            self._add(each)

    def count(self, stats: ReadStats) -> None:
        """Add statistics. Raises: QueryLimitExceeded."""
        self.stats.add(stats)
        self.context.note_read(id(self), self.stats.head_bytes + self.stats.block_bytes)

    def _steps_of(
        self, planning: Sequence[Step[Any]], reading: Sequence[Step[Any]]
    ) -> Steps:
        steps = [*planning, *reading, self._evaluate]
        self.costs.expect(step.name for step in steps)
        return Steps(self.leaf, steps, len(planning), not self._division.is_alone)

    def _run(self, first: Sequence[Batch], take: Callable[[Batch], None]) -> None:
        """Pass the batches to `take` in the order of the scan, each when it is done."""
        batches = self._batches = sorted(first, key=_PLACE)
        try:
            while batches and not self.leaf.is_enough(batches[0].place.bound):
                if batches[0].error:
                    raise batches[0].error
                if batches[0].is_done:
                    take(done := batches.pop(0))
                    self._hold(done, 0)
                else:
                    self.context.wait_for_any(self._advance_any())
        finally:
            self._stop()

    def _advance_any(self) -> list[Future[Any]]:
        """Start what can be started; return what to wait for before the next call."""
        self.context.checkpoint()
        waiting = {batch: own for batch in self._started if (own := batch.awaited)}
        rows_ahead = 0.0
        for position, batch in enumerate(self._batches[:BATCHES_AHEAD_MAX]):
            is_idle = not (batch in waiting or batch.is_done or batch.error)
            if is_idle and (batch.running or self._is_due(batch, position, rows_ahead)):
                try:
                    if self._advance(batch, position, rows_ahead, waiting):
                        return []
                except Exception as error:  # noqa: BLE001  raised if it is needed
                    self._fail(batch, error)
                    return []
            rows_ahead += batch.weight
        return [*waiting.values()]

    def _advance(
        self, batch: Batch, position: int, rows_ahead: float, waiting: _Waiting
    ) -> bool:
        """Do the next thing with a batch; return whether the batches have changed."""
        if batch.running:
            self._finish(batch, batch.running.result())
            return True
        has_room = sum(self._held.values()) < self.context.memory.prefetch_bytes_max
        if not (has_room or position < self._threads_count):
            return False
        running = sum(each.is_computing for each in waiting)
        may_run = not position or running < RUNNING_PER_THREAD * self._threads_count
        is_new = batch.reads is None
        if is_new and self.leaf.stops_early and batch.may_lead:
            self._take_leading(batch, rows_ahead)
            return True
        if batch.is_reading and not (batch.is_placed or self._division.is_alone):
            if not may_run:
                return False
            self._delegate(batch)
        if not (batch.running or batch.is_fetching):
            self._fetch(batch, position, waiting)
        if awaited := batch.running or batch.awaited:
            waiting[batch] = awaited
        elif batch.is_fetching and (may_run or batch.step.thread is Thread.CALLER):
            if not (running_step := self._apply(batch, waiting)):
                return True
            waiting[batch] = batch.running = running_step
        return False

    def _is_due(self, batch: Batch, position: int, rows_ahead: float) -> bool:
        """Return whether the leaf is likely to need a batch that follows some rows."""
        if not (position and self.leaf.stops_early):
            return True
        is_likely = rows_ahead < self._rows_needed
        if batch.is_reading and not is_likely:  # it overlaps the leading rows in time
            least = WAITING_AHEAD_MIN if _waits(batch) else 1
            is_likely = position < least + self.tasks_count // 2
        return is_likely and not self.leaf.is_enough(batch.place.bound)

    @property
    def _rows_needed(self) -> float:
        """Rows to scan to reach the limit, estimated from the match rate so far."""
        assert self.leaf.early_stop is not None
        limit, matched = self.leaf.early_stop.limit, self.leaf.early_stop.rows_matched
        if matched >= limit:
            # The match rate is unreliable: rows that are too old to be returned no
            # longer count as matches.
            return ROWS_MARGIN * limit
        per_match = (self._rows_scanned + 1) / (matched + 1)
        return ROWS_MARGIN * (limit - matched) * per_match

    def _take_leading(self, batch: Batch, rows_ahead: float) -> None:
        """Replace a batch by its rows that are likely to be needed, and the rest."""
        count = max(self._rows_needed - rows_ahead, batch.rows_min, 1)
        if batch.rows_min and _waits_for_footers(batch):
            count = batch.weight  # one round trip opens them all
        unpruned = sum(task.fragment.rows_max for task in batch.tasks) / batch.weight
        leading, rest = split_leading(self.leaf, batch.tasks, count * unpruned)
        following = batch.followed_by(*filter(None, (leading, rest)), at=batch.at)
        for each in following:
            if each.tasks[0] in leading:
                each.reads = StepReads(each.step, each.taken)
            else:
                each.rows_min = count * (LEADING_GROWTH if _waits(batch) else 1)
        self._replace(batch, following)

    def _delegate(self, batch: Batch) -> None:
        """Let a worker read a batch, unless it stays in this process."""
        batch.is_placed = True
        tasks = [task for task in batch.tasks if not task.is_done]
        if not _is_cheap(tasks) and (worker := self._division.delegate_of(tasks)):
            batch.running = worker.read(batch.tasks, batch.stats, batch.costs)
            self._started[batch] = None

    def _fetch(self, batch: Batch, position: int, waiting: _Waiting) -> None:
        """Start the requests of a batch, if there is room for them."""
        in_flight = sum(len(each.reads.requests) for each in waiting if each.reads)
        if position and in_flight >= REQUESTS_MAX:
            return
        taken, memory = batch.taken, self.context.memory
        reads = batch.reads = batch.reads or StepReads(batch.step, taken)
        size_bytes = self._held.get(batch, 0) + reads.size_bytes
        if batch.step.thread is Thread.CALLER:
            sent = (task for task in taken if task.access is not AccessPath.REMOTE)
            size_bytes += PEER_ROW_BYTES * sum(task.fragment.rows_max for task in sent)
        if position and not memory.try_set(batch, size_bytes):
            return
        self._hold(batch, size_bytes)
        cost = StepCost(1, _rows_of(taken), 0, reads.requests_count, reads.size_bytes)
        self.costs.begin(batch.step.name, cost)
        with self.scan_bytes.counting(reads_rows=batch.step.reads_rows):
            reads.start()
        batch.is_fetching = True
        self._started[batch] = None

    def _apply(self, batch: Batch, waiting: _Waiting) -> Future[Any] | None:
        """Apply the step here and return None, or let another thread start on it."""
        threads, thread = self._threads, batch.step.thread
        if thread is Thread.CALLER:
            return threads.callers.submit(batch.applied)
        made: list[Tasks] = []
        if thread is Thread.COORDINATOR or _is_cheap(batch.taken):
            made.append(batch.applied())
        elif not waiting and self._is_alone(batch):
            threads.run_if_free(lambda: made.append(batch.applied()))
        if not made:
            return threads.runners.submit(batch.applied)
        self._finish(batch, made[0])
        return None

    def _is_alone(self, batch: Batch) -> bool:
        """Return whether no other batch would be advanced while this one runs."""
        others = (each for each in self._batches if not each.is_done)
        if next(others) is not batch:
            return False
        second = next(others, None)
        return second is None or not self._is_due(second, 1, batch.weight)

    def _finish(self, batch: Batch, tasks: Tasks | None) -> None:
        """Replace a batch by those of the tasks that its step has made."""
        self._started.pop(batch, None)
        batch.running = None
        if tasks is None:  # a worker has failed
            return
        for name, cost in batch.costs.items():
            self.costs.add(name, cost)
        if batch.is_fetching:
            kept = {*batch.tasks} - {*batch.taken}
            made = [task for task in tasks if task not in kept]
            self.costs.end(batch.step.name, _rows_of(made))
        following = batch.followed_by(tasks, at=batch.at + 1)
        for each in following:
            self._hold(each, held_bytes_of(self.leaf, each.tasks))
        self._replace(batch, following)

    def _fail(self, batch: Batch, error: Exception) -> None:
        """Keep an error; first find out which pack it is of, if some may be spare."""
        is_spare = self.leaf.stops_early and not batch.is_reading and batch.tasks[1:]
        if not (is_spare and isinstance(error, DataUnreadable)):
            batch.error = error
            return
        self._started.pop(batch, None)
        if batch.is_fetching:
            self.costs.end(batch.step.name, 0)
        parts = ([task] for task in batch.tasks)
        self._replace(batch, batch.followed_by(*parts, at=batch.at))

    def _replace(self, batch: Batch, following: Sequence[Batch]) -> None:
        self._hold(batch, 0)
        self._batches.remove(batch)
        for each in following:
            insort(self._batches, each, key=_PLACE)

    def _hold(self, batch: Batch, size_bytes: int) -> None:
        if size_bytes or self._held.pop(batch, 0):
            self.context.memory.set(batch, size_bytes)
        if size_bytes:
            self._held[batch] = size_bytes

    def _add_batch(self, batch: Batch, filters: Sequence[DuplicateFilter]) -> None:
        leaf = self.leaf
        for task in batch.tasks:
            if key := task.cache_key:
                self._to_cache.setdefault(key, []).extend(task.partials or ())
        for task in batch.to_cache:
            assert leaf.cache is not None
            leaf.cache.store(task, self._to_cache.pop(task.cache_key, ()), batch.stats)
        self.count(batch.stats)
        self._rows_scanned += batch.weight
        for task in batch.tasks:
            self.add(task, task.partials or ())
        if filters and self._batches:
            # Free the hashes of entries that no later task can have.
            bound, newest_first = self._batches[0].place.bound, leaf.scan.newest_first
            for each in filters:
                each.forget(lambda low, high: (-low if newest_first else high) < bound)
        hashes_bytes = sum(each.size_bytes for each in filters)
        self.context.memory.set(id(self), leaf.evaluator.held_bytes + hashes_bytes)

    def _stop(self) -> None:
        """Drop the batches; an error's traceback would keep their bytes alive."""
        self._evaluate.is_over = bool(self._batches)
        for batch in self._batches:
            self.stats.units_unneeded += len(batch.tasks)
            requests = batch.reads.requests if batch.reads else ()
            for future in filter(None, (batch.running, *requests)):
                future.cancel()
            batch.error = None
        for batch in [*self._held]:
            self._hold(batch, 0)
        self._batches.clear()
        self._started.clear()


def _rows_of(tasks: Tasks) -> int:
    return sum(
        task.rows_evaluated if task.is_done else task.fragment.rows_expected
        for task in tasks
    )


def _is_cheap(tasks: Tasks) -> bool:
    """Return whether handing the tasks to a runner costs more than running them."""
    is_local = all(task.fragment.is_local for task in tasks)
    return is_local and sum(task.fragment.rows_max for task in tasks) <= INLINE_ROWS_MAX


def _waits(batch: Batch) -> bool:
    readers = {pack.reader for task in batch.tasks if (pack := task.pack)}
    is_call = batch.step.thread is Thread.CALLER
    return is_call or any(reader.requests() for reader in readers)


def _waits_for_footers(batch: Batch) -> bool:
    step = batch.step
    return isinstance(step, Footers) and _waits(batch) and step.must_read(batch.taken)
