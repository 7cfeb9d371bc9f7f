"""Collect the pushes of all tenants into groups, and prepare each group on a thread.

Most of the cost of a small push is that of its calls, which a group makes only once.
A group waits briefly if more pushes are likely to come. The evidence is how many were
recently in progress at once, so a single client never waits
(docs/decisions/0006-small-pushes-go-together.md).

Owns a thread. Used on one event loop.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice, zip_longest
from typing import Generic, TypeVar

GROUP_PUSHES_MAX = 256

WAIT_S_MAX = 0.02
"""How long a push waits for others at most, if the thread is free."""

ENOUGH_PUSHES, ENOUGH_BYTES = 12, 256 << 10
"""A group of this size does not wait: its pushes cost more than its calls."""

PEAK_S = 1.0
"""The highest number of pushes in progress is remembered for one to two such times."""

Push = TypeVar("Push")
Result = TypeVar("Result")


@dataclass(frozen=True, slots=True, eq=False)
class _Waiting(Generic[Push, Result]):
    tenant: str
    push: Push
    size_bytes: int
    arrived_s: float
    done: "asyncio.Future[Result]"


class _Concurrency:
    """How many pushes are in progress, and how many were recently."""

    def __init__(self) -> None:
        self.count = 0
        self._period = self._peak = self._previous_peak = 0

    def peak(self, now_s: float) -> int:
        period = int(now_s // PEAK_S)
        if period != self._period:
            self._previous_peak = self._peak if period == self._period + 1 else 0
            self._period, self._peak = period, 0
        self._peak = max(self._peak, self.count)
        return max(self._peak, self._previous_peak)


class PushGroups(Generic[Push, Result]):
    """Queues pushes by tenant, and hands them to `run` in round-robin order.

    The bytes in flight bound the queues; callers reserve them, and a cancelled
    push leaves its queue.

    Args:
        run: returns the outcomes of the first one or more pushes of a group. The
            others stay queued.
    """

    def __init__(self, run: Callable[[Sequence[Push]], Sequence[Result]]) -> None:
        self._run = run
        self._thread = ThreadPoolExecutor(1, "pushes")
        self._queues: dict[str, deque[_Waiting[Push, Result]]] = {}
        self._count = self._bytes = 0
        self._concurrency = _Concurrency()
        self._running: Sequence[_Waiting[Push, Result]] = ()
        self._timer: asyncio.TimerHandle | None = None

    @contextmanager
    def in_progress(self) -> Iterator[None]:
        """Count a push from its arrival to its response."""
        self._concurrency.count += 1
        try:
            yield
        finally:
            self._concurrency.count -= 1

    def submit(
        self, tenant: str, push: Push, size_bytes: int
    ) -> "asyncio.Future[Result]":
        loop = asyncio.get_running_loop()
        waiting = _Waiting(tenant, push, size_bytes, loop.time(), loop.create_future())
        self._queues.setdefault(tenant, deque()).append(waiting)
        self._count += 1
        self._bytes += size_bytes
        waiting.done.add_done_callback(partial(self._drop_if_cancelled, waiting))
        self._advance(loop)
        return waiting.done

    def _drop_if_cancelled(self, waiting: _Waiting[Push, Result], _: object) -> None:
        if not waiting.done.cancelled() or waiting in self._running:
            return
        if waiting in (queue := self._queues.get(waiting.tenant, deque())):
            queue.remove(waiting)
            self._count -= 1
            self._bytes -= waiting.size_bytes
            if not queue:
                del self._queues[waiting.tenant]

    def _advance(self, loop: asyncio.AbstractEventLoop) -> None:
        """Start the next group now, or make sure that it starts later."""
        peak = self._concurrency.peak(loop.time())
        if self._running or not self._count:
            return
        # With half of the clients in each, one group is stored while the next arrives.
        is_enough = self._count >= min(peak / 2, ENOUGH_PUSHES)
        if is_enough or self._bytes >= ENOUGH_BYTES:
            self._start(loop)
        elif self._timer is None:
            oldest_s = min(queue[0].arrived_s for queue in self._queues.values())
            self._timer = loop.call_at(oldest_s + WAIT_S_MAX, self._start, loop)

    def _start(self, loop: asyncio.AbstractEventLoop) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        rounds = zip_longest(*islice(self._queues.values(), GROUP_PUSHES_MAX))
        group = [*islice(filter(None, chain.from_iterable(rounds)), GROUP_PUSHES_MAX)]
        if not group:  # all were cancelled during the wait
            return
        pushes = [waiting.push for waiting in group]
        try:
            work = loop.run_in_executor(self._thread, self._run, pushes)
        except RuntimeError as error:  # no thread can be started
            work = loop.create_future()
            work.set_exception(error)
        self._running = group
        work.add_done_callback(self._finish)

    def _finish(self, work: "asyncio.Future[Sequence[Result]]") -> None:
        group, self._running, error = self._running, (), work.exception()
        for position, waiting in enumerate(
            group[: None if error else len(work.result())]
        ):
            self._remove_first(waiting.tenant)
            if waiting.done.cancelled():
                continue
            if error:
                waiting.done.set_exception(error)
            else:
                waiting.done.set_result(work.result()[position])
        self._advance(work.get_loop())

    def _remove_first(self, tenant: str) -> None:
        """Remove a tenant's oldest push; its next one comes after those of others."""
        queue = self._queues.pop(tenant)
        self._count -= 1
        self._bytes -= queue.popleft().size_bytes
        if queue:
            self._queues[tenant] = queue
