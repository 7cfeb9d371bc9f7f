"""Collect the pushes of all tenants into groups, and prepare each group on a thread.

The cost of a small push is mostly per-call overhead, which a group pays only once. A
group waits if more pushes are likely to arrive. This is judged by the recent peak of
concurrent pushes, so a single client never waits
(docs/decisions/0006-small-pushes-go-together.md).

Owns a thread. Used on one event loop.
"""

import asyncio
import math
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
"""The longest wait for more pushes to join a group, unless its clients had been idle;
see FEW_PUSHES."""

ENOUGH_PUSHES, ENOUGH_BYTES = 12, 256 << 10
"""A group with this many pushes or bytes starts without waiting for more.

Its work outweighs the per-call overhead.
"""

FEW_PUSHES, IDLE_SHARE = 4, 1 / 5
"""A group of fewer than FEW_PUSHES waits longer if all its clients had been idle.

This is typical of agents that send on a timer. The group waits for IDLE_SHARE of the
shortest idle time.
"""

PEAK_S = 1.0
"""The peak of concurrent pushes is remembered for one to two of these periods."""

Push = TypeVar("Push")
Result = TypeVar("Result")


@dataclass(frozen=True, slots=True, eq=False)
class _Waiting(Generic[Push, Result]):
    tenant: str
    push: Push
    size_bytes: int
    arrived_s: float
    due_s: float
    done: "asyncio.Future[Result]"


class _Concurrency:
    """The number of pushes in progress, and its recent peak."""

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

    The queues are bounded by the bytes in flight, which callers reserve. A cancelled
    push is removed from its queue.

    Args:
        run: processes a non-empty prefix of a group and returns its outcomes. The
            remaining pushes stay queued.
        wait_s_max: the maximum time that a push waits for other pushes to arrive.
    """

    def __init__(
        self,
        run: Callable[[Sequence[Push]], Sequence[Result]],
        *,
        wait_s_max: float = math.inf,
    ) -> None:
        self._run, self._wait_s_max = run, wait_s_max
        self._thread = ThreadPoolExecutor(1, "pushes")
        self._queues: dict[str, deque[_Waiting[Push, Result]]] = {}
        self._count = self._bytes = 0
        self._concurrency = _Concurrency()
        self._running: Sequence[_Waiting[Push, Result]] = ()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s: float | None = None

    @contextmanager
    def in_progress(self) -> Iterator[None]:
        """Count a push as in progress, from its arrival until its response."""
        self._concurrency.count += 1
        try:
            yield
        finally:
            self._concurrency.count -= 1

    def submit(
        self, tenant: str, push: Push, size_bytes: int, *, idle_s: float = 0
    ) -> "asyncio.Future[Result]":
        """Queue a push; `idle_s` is how long its client was idle before sending it."""
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        due_s = now_s + min(idle_s * IDLE_SHARE, self._wait_s_max)
        waiting = _Waiting(tenant, push, size_bytes, now_s, due_s, loop.create_future())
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
        """Start the next group now, or schedule its start."""
        peak = self._concurrency.peak(loop.time())
        if self._running or not self._count:
            return
        start_s = self._start_s(peak)
        if start_s <= loop.time():
            self._start(loop)
        elif start_s != self._timer_s:
            self._cancel_timer()
            self._timer_s = start_s
            self._timer = loop.call_at(start_s, self._start, loop)

    def _start_s(self, peak: int) -> float:
        """Return the time at which the next group starts, unless more pushes arrive."""
        if self._count >= ENOUGH_PUSHES or self._bytes >= ENOUGH_BYTES:
            return -math.inf
        queued, start_s = [*chain.from_iterable(self._queues.values())], -math.inf
        # Aim for half of the clients per group, so that one group is stored while the
        # next group fills.
        if len(queued) < peak / 2:
            oldest_s = min(each.arrived_s for each in queued)
            start_s = oldest_s + min(WAIT_S_MAX, self._wait_s_max)
        if peak > 1 and len(queued) < FEW_PUSHES:
            start_s = max(start_s, min(each.due_s for each in queued))
        return start_s

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._timer_s = None

    def _start(self, loop: asyncio.AbstractEventLoop) -> None:
        self._cancel_timer()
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
        """Remove a tenant's oldest push, and move the tenant to the end of the line."""
        queue = self._queues.pop(tenant)
        self._count -= 1
        self._bytes -= queue.popleft().size_bytes
        if queue:
            self._queues[tenant] = queue
