"""Collect the pushes of all tenants into groups; prepare and store them together.

The cost of a small push is mostly per-call overhead, which a group pays only once. A
group has the pushes that arrived while the previous group was prepared and stored. So
groups grow with the load, and a push to an idle distributor does not wait
(docs/decisions/0006-small-pushes-go-together.md).

Owns a thread. Used on one event loop.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain, islice, zip_longest
from typing import Any, Generic, NamedTuple, TypeAlias, TypeVar

from loki_py.base.runtime.tasks import settle

GROUP_PUSHES_MAX = 256

ENOUGH_BYTES = 256 << 10
"""A group of this size starts while the previous one is still being stored.

Its work outweighs the per-call overhead.
"""

INLINE_BYTES_MAX = 64 << 10
"""A group of up to this size is prepared on the event loop.

That takes about as long as handing it to the thread and back.
"""

Push = TypeVar("Push")
Part = TypeVar("Part")
Result = TypeVar("Result")
_Outcome: TypeAlias = tuple[Sequence[int], Sequence[Part] | Exception]
_Storing: TypeAlias = "asyncio.Future[Any] | None"


class Waiting(NamedTuple, Generic[Push, Result]):
    """A queued push, and the future of its outcome."""

    tenant: str
    push: Push
    size_bytes: int
    done: "asyncio.Future[Result]"


class PushGroups(Generic[Push, Part, Result]):
    """Queues pushes by tenant, and hands them to `prepare` in round-robin order.

    The queues are bounded by the bytes in flight, which callers reserve.

    Args:
        prepare: processes one or more pushes from the start of a group, and returns
            their outcomes; see `group_work.Outcome`. The remaining pushes stay queued.
        store: gets pushes with their parts of one batch, and settles their futures. The
            next group fills until the future that it returns is done.
        wait_s_max: how long a group that is being stored may hold up the next one.
    """

    def __init__(
        self,
        prepare: Callable[[Sequence[Push]], Sequence[_Outcome[Part]]],
        store: "Callable[[Sequence[Waiting[Push, Result]], Sequence[Part]], _Storing]",
        *,
        wait_s_max: float,
    ) -> None:
        self._prepare, self._store, self._wait_s_max = prepare, store, wait_s_max
        self._thread = ThreadPoolExecutor(1, "pushes")
        self._queues: dict[str, deque[Waiting[Push, Result]]] = {}
        self._queued_bytes = 0
        self._is_busy = False  # whether a call of `_advance` will follow anyway
        self._storing: set[asyncio.Future[Any]] = set()  # of the latest group
        self._storing_until_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def submit(
        self, tenant: str, push: Push, size_bytes: int
    ) -> "asyncio.Future[Result]":
        """Queue a push; the future gets its error, or its result from `store`."""
        done: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        self._queue(Waiting(tenant, push, size_bytes, done))
        self._advance_soon()
        return done

    def _queue(self, waiting: Waiting[Push, Result]) -> None:
        self._queues.setdefault(waiting.tenant, deque()).append(waiting)
        self._queued_bytes += waiting.size_bytes

    def _note_stored(self, stored: "asyncio.Future[Any]") -> None:
        self._storing.discard(stored)
        if not self._storing:
            self._advance_soon()

    def _advance_soon(self) -> None:
        """Advance after the callbacks that are due, which may queue or store pushes."""
        if self._queues and not self._is_busy:
            self._is_busy = True
            asyncio.get_running_loop().call_soon(self._advance)

    def _stop_waiting(self) -> None:
        self._storing.clear()
        self._advance_soon()

    def _advance(self) -> None:
        """Start the next group, unless it can fill while the latest one is stored."""
        loop, until_s = asyncio.get_running_loop(), self._storing_until_s
        if (
            self._storing
            and self._queued_bytes < ENOUGH_BYTES
            and loop.time() < until_s
        ):
            self._timer = self._timer or loop.call_at(until_s, self._stop_waiting)
            self._is_busy = False
            return
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._storing.clear()
        group = self._next_group()
        prepare = partial(self._prepare, [waiting.push for waiting in group])
        if self._queued_bytes <= INLINE_BYTES_MAX:
            self._finish(group, prepare)
            return
        try:
            work = loop.run_in_executor(self._thread, prepare)
        except RuntimeError as error:  # no thread can be started
            work = loop.create_future()
            work.set_exception(error)
        work.add_done_callback(lambda done: self._finish(group, done.result))

    def _next_group(self) -> list[Waiting[Push, Result]]:
        """Return the first pushes, after dropping any that were cancelled."""
        rounds = zip_longest(*islice(self._queues.values(), GROUP_PUSHES_MAX))
        group = [*islice(filter(None, chain.from_iterable(rounds)), GROUP_PUSHES_MAX)]
        if not any(waiting.done.cancelled() for waiting in group):
            return group
        queued = [*chain.from_iterable(self._queues.values())]
        self._queues, self._queued_bytes = {}, 0
        for waiting in queued:
            if not waiting.done.cancelled():
                self._queue(waiting)
        return self._next_group()

    def _finish(
        self,
        group: Sequence[Waiting[Push, Result]],
        get_outcomes: Callable[[], Sequence[_Outcome[Part]]],
    ) -> None:
        try:
            outcomes = get_outcomes()
        except Exception as error:  # noqa: BLE001  # re-raised by the waiting pushes
            outcomes = [(range(len(group)), error)]
        for waiting in group[: sum(len(positions) for positions, _ in outcomes)]:
            # The tenant moves to the end of the line.
            queue = self._queues.pop(waiting.tenant)
            self._queued_bytes -= queue.popleft().size_bytes
            if queue:
                self._queues[waiting.tenant] = queue
        for positions, outcome in outcomes:
            pushes = [*map(group.__getitem__, positions)]
            if isinstance(outcome, Exception):
                for waiting in pushes:
                    settle(waiting.done, outcome)
            elif (stored := self._store(pushes, outcome)) is not None:
                self._storing.add(stored)
                stored.add_done_callback(self._note_stored)
        self._storing_until_s = asyncio.get_running_loop().time() + self._wait_s_max
        self._is_busy = False
        self._advance_soon()
