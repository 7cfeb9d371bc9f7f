"""Share a process among tenants: quotas, admission, threads and CPU priority.

One rule divides every bounded resource (`Quota`): a tenant may hold up to
HELD_PER_FREE times the amount that remains free. A single tenant thus gets three
quarters, and some capacity always remains for the next one. `FairSemaphore` and
`FairThreadPool` queue work that exceeds the quota, round robin over the tenants.

The CPU cannot be divided that way, because threads share the GIL: beside two busy
threads a small request takes ten times as long as alone. Instead, long-running work
pauses at its checkpoints (`base/runtime/checkpoints.py`) while a tenant that has used
less CPU has a *young* request: a request that started less than PRIORITY_S ago.
Requests also pause for background work that pushes would otherwise wait for. See
`Scheduler`.
"""

import asyncio
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Hashable, Iterable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import Token, copy_context
from dataclasses import dataclass, field
from operator import attrgetter, call
from typing import Any, NamedTuple, Self

from loki_py.base.runtime.checkpoints import Preemptible, current_job
from loki_py.base.runtime.threads import ThreadPool
from loki_py.base.runtime.tracebacks import drop_expected_tracebacks
from loki_py.base.system.linux import lower_thread_priority
from loki_py.base.system.resources import usable_cores
from loki_py.errors import ClientGone, LimitExceeded, NotReady

HELD_PER_FREE = 3

TENANTS_AT_ONCE = 8
"""The total size of a pool of threads or slots, as a multiple of one tenant's limit."""

POOL_NICENESS = 5
"""The niceness added to pool threads.

If all cores are busy, the event loop and the WAL thus run before queries and flushes.
"""

PRIORITY_S = 0.25
"""How long a new request is *young* and has priority over long-running work."""

PAUSE_S_MAX = 0.05
"""The longest pause at one checkpoint, so that long work always makes progress."""

PAUSED_PER_WORKED = 3
"""A request pauses for urgent background work up to this many times as long as it has
run since its last checkpoint."""

STARVED_S = 0.25
"""Work that has waited this long behind another job's may get a spare thread."""

USAGE_RATIO = 2
"""A tenant yields to another if it has used over this many times as much CPU."""

USAGE_HALF_LIFE_S = 1.0

USAGE_S_MIN = 0.001
"""A tenant whose usage has decayed below this is forgotten."""


class Quota:
    """Tracks each tenant's usage of one limited resource. Not thread-safe.

    Args:
        each_max: the limit per tenant, however much is free; 0 for no limit.
    """

    def __init__(self, total: int, *, each_max: int = 0) -> None:
        self.total = total
        self._taken = 0
        self._each_max = each_max or total
        self._held: dict[Hashable, int] = {}

    @property
    def taken(self) -> int:
        return self._taken

    def take(self, tenant: Hashable, amount: int, *, own: int = 0) -> bool:
        """Take the amount if the tenant may have it; return whether it was taken.

        Args:
            own: how much the calling request already holds. If the tenant holds nothing
                else, HELD_PER_FREE does not apply: it may take all that is free.
        """
        held = self._add(tenant, amount)
        free = self.total - self.taken
        most = free * HELD_PER_FREE if held - amount > own else self.total
        if free < 0 or held > min(most, self._each_max):
            self._add(tenant, -amount)
            return False
        return True

    def give(self, tenant: Hashable, amount: int) -> None:
        left = self._add(tenant, -amount)
        assert left >= 0

    def _add(self, tenant: Hashable, amount: int) -> int:
        """Change what the tenant holds, and return the new amount."""
        self._taken += amount
        if held := self._held.pop(tenant, 0) + amount:
            self._held[tenant] = held
        return held


type NewQuota = Callable[..., Quota]
"""Takes the arguments of `Quota`; the result may be shared with other processes."""


class Quotas(NamedTuple):
    """Constructs the quotas of memory, which hold for a store and its workers."""

    pushes: NewQuota = Quota
    queries: NewQuota = Quota
    forms: NewQuota = Quota
    responses: NewQuota = Quota


class FairQueue[T]:
    """Items of many tenants, handed out round robin within a quota. Not thread-safe."""

    def __init__(self, quota: Quota, *, outstanding_max: int = 0) -> None:
        self.quota = quota
        self._outstanding_max = outstanding_max
        self._waiting: dict[str, deque[T]] = {}

    def push(self, tenant: str, item: T, *, is_urgent: bool = False) -> None:
        """Queue an item; raise LimitExceeded if the tenant's queue is full."""
        if 0 < self._outstanding_max <= len(self._waiting.get(tenant, ())):
            raise LimitExceeded("too many outstanding requests")
        queue = self._waiting.setdefault(tenant, deque())
        queue.insert(0 if is_urgent else len(queue), item)

    def pop(self) -> tuple[str, T] | None:
        """Return the next item and take 1 of its tenant's quota; None if none fits."""
        for tenant in self._waiting:
            if self.quota.take(tenant, 1):
                queue = self._waiting.pop(tenant)
                item = queue.popleft()
                if queue:
                    self._waiting[tenant] = queue  # now last in the dict
                return tenant, item
        return None

    def discard(self, tenant: str, item: T) -> None:
        """Remove an item, if it still waits."""
        with suppress(KeyError, ValueError):
            self._waiting[tenant].remove(item)
            if not self._waiting[tenant]:
                del self._waiting[tenant]

    def of(self, tenant: str) -> Iterable[T]:
        return self._waiting.get(tenant, ())

    def __len__(self) -> int:
        return sum(map(len, self._waiting.values()))


class FairSemaphore:
    """A semaphore that shares its slots fairly among tenants, on one event loop.

    Args:
        count: the total number of slots.
        each_max: the maximum slots per tenant; 0 for as many as its quota allows.
        outstanding_max: the maximum waiting requests per tenant; 0 for no limit.
    """

    def __init__(
        self, count: int, *, each_max: int = 0, outstanding_max: int = 0
    ) -> None:
        self._queue = FairQueue[asyncio.Future[None]](
            Quota(count, each_max=each_max), outstanding_max=outstanding_max
        )

    @property
    def waiting_count(self) -> int:
        return len(self._queue)

    @property
    def running_count(self) -> int:
        return self._queue.quota.taken

    @asynccontextmanager
    async def slot(self, tenant: str) -> AsyncIterator[None]:
        """Wait for a slot and hold it.

        Raises: LimitExceeded if too many of the tenant's requests wait.
        """
        granted = asyncio.get_running_loop().create_future()
        self._queue.push(tenant, granted)
        try:
            self._grant()
            await granted
            yield
        finally:
            if granted.done() and not granted.cancelled():
                self._queue.quota.give(tenant, 1)
                self._grant()
            else:
                self._queue.discard(tenant, granted)

    def _grant(self) -> None:
        while (taken := self._queue.pop()) is not None:
            tenant, granted = taken
            if granted.done():
                self._queue.quota.give(tenant, 1)
            else:
                granted.set_result(None)


class Scheduler:
    """Pauses long-running work in favour of new requests from lighter tenants.

    A tenant is lighter if it has recently used less CPU. Thread-safe.

    Args:
        now_s: a monotonic clock.
        cpu_s: the CPU time of the calling thread.
    """

    def __init__(
        self,
        now_s: Callable[[], float] = time.monotonic,
        cpu_s: Callable[[], float] = time.thread_time,
    ) -> None:
        self.now_s, self._cpu_s = now_s, cpu_s
        # Methods acquire this lock directly; going through `changed` is slower.
        self._lock = threading.RLock()
        self.changed = threading.Condition(self._lock)
        self._priority_until_s: dict[Job, float] = {}
        self._usage_s: dict[str, float] = {}
        self._preferred: tuple[Callable[[], bool], ...] = ()
        self._decayed_s = now_s()
        self._thread = threading.local()

    def start(self, job: Job) -> None:
        with self._lock:
            self._priority_until_s[job] = self.now_s() + PRIORITY_S

    def finish(self, job: Job) -> None:
        with self._lock:
            if self._priority_until_s.pop(job, None) is not None:
                self.changed.notify_all()

    def charge(self, tenant: str) -> None:
        """Charge the tenant with this thread's CPU time since it was last charged."""
        cpu_s, now_s = self._cpu_s(), self.now_s()
        used_s = cpu_s - getattr(self._thread, "charged_s", 0.0)
        self._thread.charged_s = cpu_s
        with self._lock:
            if now_s - self._decayed_s >= USAGE_HALF_LIFE_S:
                left = 0.5 ** ((now_s - self._decayed_s) / USAGE_HALF_LIFE_S)
                self._decayed_s = now_s
                self._usage_s = {
                    name: usage_s * left
                    for name, usage_s in self._usage_s.items()
                    if usage_s * left > USAGE_S_MIN
                }
            self._usage_s[tenant] = self._usage_s.get(tenant, 0) + used_s

    def yield_to_lighter(self, tenant: str) -> None:
        """Pause this thread while a tenant that used less CPU has a new request."""
        if {*map(attrgetter("tenant"), tuple(self._priority_until_s))} <= {tenant}:
            return
        if _is_on_event_loop():  # the new request needs it too
            return
        self.charge(tenant)

        def is_lighter(job: Job) -> bool:
            usage_s = self._usage_s
            return usage_s.get(job.tenant, 0) * USAGE_RATIO < usage_s.get(tenant, 0)

        self.pause(PAUSE_S_MAX, is_lighter)

    @contextmanager
    def preferring(self, is_urgent: Callable[[], bool]) -> Iterator[None]:
        """During the block, slow all requests down while its work `is_urgent`."""
        with self._lock:
            self._preferred += (is_urgent,)
        try:
            yield
        finally:
            with self._lock:
                self._preferred = (*(p for p in self._preferred if p is not is_urgent),)
                self.changed.notify_all()

    def yield_to_urgent(self, worked_s: float) -> None:
        """Pause this thread if preferred work is urgent."""
        if any(map(call, self._preferred)) and not _is_on_event_loop():
            with self._lock:
                self.changed.wait(min(PAUSED_PER_WORKED * worked_s, PAUSE_S_MAX))

    def pause(self, seconds_max: float, goes_first: Callable[[Job], bool]) -> None:
        """Wait while a young request satisfies `goes_first`, at most `seconds_max`."""
        with self._lock:
            end_s = self.now_s() + seconds_max
            while True:
                jobs = self._priority_until_s.items()
                until_s = max((s for job, s in jobs if goes_first(job)), default=0)
                wait_s = min(until_s, end_s) - self.now_s()
                if wait_s <= 0:
                    return
                self.changed.wait(wait_s)


def _is_on_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


SCHEDULER = Scheduler()
"""The process-wide scheduler; all threads compete for the same GIL."""


@dataclass(slots=True, eq=False)
class Job:
    """A request; all work started in its `with` block is done on its behalf.

    Attributes:
        tenant: the request's tenant; the request gets priority once the tenant is set.
        is_over: set at the end of the block; threads stop at their next checkpoint.
        on_end: called at the end of the block.
    """

    tenant: str = ""
    scheduler: Scheduler = SCHEDULER
    is_over: bool = False
    on_end: list[Callable[[], None]] = field(default_factory=list)
    _outer: Token[Preemptible | None] | None = field(default=None, init=False)
    _resumed_s: float = field(default=0, init=False)

    def __enter__(self) -> Self:
        self._outer = current_job.set(self)
        self._resumed_s = self.scheduler.now_s()
        if self.tenant:
            self.scheduler.start(self)
        return self

    def __exit__(self, *_failure: object) -> None:
        self.is_over = True
        self.scheduler.finish(self)
        assert self._outer is not None
        current_job.reset(self._outer)
        while self.on_end:
            self.on_end.pop()()

    def admit(self, tenant: str) -> None:
        """Set the tenant, once the request is authenticated."""
        self.tenant = tenant
        self.scheduler.start(self)

    def checkpoint(self) -> None:
        if self.is_over:
            raise ClientGone("the request has ended")
        scheduler = self.scheduler
        scheduler.yield_to_urgent(scheduler.now_s() - self._resumed_s)
        scheduler.yield_to_lighter(self.tenant)
        self._resumed_s = scheduler.now_s()


class BackgroundJob:
    """Background work that pauses for any new request, for up to half of its time.

    Args:
        is_urgent: returns whether the work must not pause any more; thread-safe.
    """

    tenant = ""

    def __init__(
        self, is_urgent: Callable[[], bool], scheduler: Scheduler = SCHEDULER
    ) -> None:
        self._is_urgent, self._scheduler = is_urgent, scheduler
        self._credit_s = PRIORITY_S
        self._resumed_s = scheduler.now_s()

    def run[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Do the work on this thread."""
        context = copy_context()
        context.run(current_job.set, self)
        return context.run(work, *args, **kwargs)

    def checkpoint(self) -> None:
        paused_s = self._scheduler.now_s()
        credit_s = min(self._credit_s + paused_s - self._resumed_s, PRIORITY_S)
        if not self._is_urgent():
            self._scheduler.pause(credit_s, lambda _: True)
        self._resumed_s = self._scheduler.now_s()
        self._credit_s = credit_s - (self._resumed_s - paused_s)


@dataclass(frozen=True, slots=True, eq=False)
class _Work:
    run: Callable[[], None]
    job: Preemptible | None
    queued_s: float


class FairThreadPool:
    """A thread pool with a quota per tenant; each tenant's work starts in order.

    Args:
        count: threads of the pool; none is started before it is needed.
        each_max: the maximum number of threads per tenant.
        spare_count: further threads of the pool, for `admit_starved`.
    """

    def __init__(
        self,
        count: int,
        *,
        each_max: int,
        name: str,
        niceness: int = 0,
        spare_count: int = 0,
    ) -> None:
        self._pool = ThreadPool(count + spare_count, name, niceness)
        self._spares, self._spared = Quota(spare_count), set[Preemptible | None]()
        self._lock = threading.Lock()
        self._is_closed = False
        self._queue = FairQueue[_Work](Quota(count, each_max=each_max))

    def of(self, tenant: str = "", *, is_urgent: bool = False) -> Executor:
        """Return an executor for a tenant; by default, for the current job's tenant.

        Args:
            is_urgent: its work starts before the work that the tenant has queued.
        """
        job = current_job.get()
        return _TenantExecutor(self, tenant or (job.tenant if job else ""), is_urgent)

    def start(
        self, tenant: str, work: Callable[[], None], *, is_urgent: bool = False
    ) -> None:
        """Queue work for the tenant; raise NotReady if the pool is closed."""
        with self._lock:
            if self._is_closed:
                raise NotReady("the process is stopping")
            queued = _Work(work, current_job.get(), SCHEDULER.now_s())
            self._queue.push(tenant, queued, is_urgent=is_urgent)
            taken = self._queue.pop()
        if taken is not None:
            self._pool.submit(self._run, [taken])

    def run_if_free(self, tenant: str, work: Callable[[], None]) -> bool:
        """Do the work on the calling thread, in place of one of the tenant's threads.

        Returns False, without doing it, if all of those are busy.
        """
        with self._lock:
            if not self._queue.quota.take(tenant, 1):
                return False
        try:
            work()
        finally:
            if (taken := self._next_after(tenant)) is not None:
                self._pool.submit(self._run, [taken])
        return True

    def admit_starved(self, tenant: str) -> None:
        """Give a spare thread to a job of the tenant that waits behind the current one.

        Long work calls it between its steps. A job has at most one spare thread.
        """
        own, since_s = current_job.get(), SCHEDULER.now_s() - STARVED_S
        with self._lock:
            for work in self._queue.of(tenant):
                is_starved = work.queued_s < since_s and work.job is not own
                if is_starved and work.job not in self._spared:
                    if not self._is_closed and self._spares.take(tenant, 1):
                        self._queue.discard(tenant, work)
                        self._spared.add(work.job)
                        self._pool.submit(self._run_spared, tenant, [work])
                    return

    def close(self) -> None:
        """Reject new work, and wait until the submitted work has finished."""
        with self._lock:
            self._is_closed = True
        self._pool.shutdown(wait=True)

    def _run(self, first: list[tuple[str, _Work] | None]) -> None:
        # The executor holds our argument, which must not keep a result in memory.
        taken = first.pop()
        while taken is not None:
            tenant, work = taken
            SCHEDULER.yield_to_lighter(tenant)
            work.run()
            SCHEDULER.charge(tenant)
            taken = self._next_after(tenant)

    def _run_spared(self, tenant: str, only: list[_Work]) -> None:
        (work := only.pop()).run()
        SCHEDULER.charge(tenant)
        with self._lock:
            self._spares.give(tenant, 1)
            self._spared.remove(work.job)

    def _next_after(self, tenant: str) -> tuple[str, _Work] | None:
        with self._lock:
            self._queue.quota.give(tenant, 1)
            return self._queue.pop()


@dataclass(frozen=True, slots=True)
class _TenantExecutor(Executor):
    pool: FairThreadPool
    tenant: str
    is_urgent: bool

    def submit[**P, T](
        self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Future[T]:
        future: Future[Any] = Future()
        context = copy_context()

        def work() -> None:
            if not future.set_running_or_notify_cancel():
                return
            try:
                result = context.run(fn, *args, **kwargs)
            except BaseException as error:  # noqa: BLE001  raised by the future
                drop_expected_tracebacks(error)
                future.set_exception(error)
            else:
                future.set_result(result)

        self.pool.start(self.tenant, work, is_urgent=self.is_urgent)
        return future


def loop_threads_count() -> int:
    """Return the size of a loop's default executor: asyncio's, for the usable cores."""
    return min(usable_cores() + 4, 32)


class LoopExecutor(ThreadPoolExecutor):
    """An event loop's default executor; it sends tenants' work to the fair pool."""

    def __init__(self, pool: FairThreadPool) -> None:
        super().__init__(
            loop_threads_count(), "loop", lower_thread_priority, (POOL_NICENESS,)
        )
        self._tenants = pool

    def submit[**P, T](
        self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Future[T]:
        job = current_job.get()
        if job is None or not job.tenant:
            return super().submit(fn, *args, **kwargs)
        return self._tenants.of().submit(fn, *args, **kwargs)
