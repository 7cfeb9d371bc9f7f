"""Collect the pushes of all tenants into groups.

The cost of a small push is mostly per-call overhead, which a group pays only once. A
group has the pushes that arrived while the previous group was ingested. So groups grow
with the load, and a push to an idle distributor does not wait
(docs/decisions/0006-small-pushes-go-together.md).

Used on one event loop.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import chain, islice, zip_longest

from loki_py.base.runtime.tasks import Tasks
from loki_py.distributor.pending import PartResult, PendingPush

GROUP_PUSHES_MAX = 256

ENOUGH_BYTES = 256 << 10
"""Work of this size outweighs the per-call overhead.

So a group does not wait for the previous one if it has this size, or if a single push
of the previous one has.
"""


@dataclass(slots=True)
class Group:
    """Pushes that are ingested together.

    Their decompressed sizes are unknown at first, so a group may begin with too many.
    It is *open* until that is settled, and no other group begins meanwhile.

    Attributes:
        queued_bytes: the estimated size of these and all further queued pushes.
    """

    pushes: list[PendingPush]
    queued_bytes: int
    on_closed: Callable[[Group, int], None]
    is_open: bool = True

    def close(self, count: int, *, push_bytes_max: int = 0) -> None:
        """Keep the first pushes, given their largest size; the others stay queued."""
        del self.pushes[count:]
        self.is_open = False
        self.on_closed(self, push_bytes_max)


class PushGroups:
    """Queues pushes by tenant, and takes them from there in round-robin order.

    The queues are bounded by the bytes in flight, which callers reserve.

    Args:
        ingest: is called with each group, in a task of its own; it must not raise.
        wait_s_max: how long a closed group may hold up the next one.
    """

    def __init__(
        self, ingest: Callable[[Group], Awaitable[None]], *, wait_s_max: float
    ) -> None:
        self._ingest = ingest
        self._wait_s_max = wait_s_max
        self._tasks = Tasks()
        self._queues: dict[str, deque[tuple[PendingPush, int]]] = {}
        self._queued_bytes = 0
        self._has_open_group = False
        self._awaited: Group | None = None  # the next group fills until it has ended
        self._awaited_until_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def submit(
        self, pending: PendingPush, size_bytes: int
    ) -> asyncio.Future[Sequence[PartResult]]:
        """Queue a push, and return its `done`."""
        self._queue(pending, size_bytes)
        self._advance()
        return pending.done

    def _queue(self, pending: PendingPush, size_bytes: int) -> None:
        queue = self._queues.setdefault(pending.push.sender.tenant, deque())
        queue.append((pending, size_bytes))
        self._queued_bytes += size_bytes

    def _advance(self) -> None:
        """Begin the next group, unless it can fill while the previous one runs."""
        if self._has_open_group or not self._queues:
            return
        if self._awaited is not None and self._queued_bytes < ENOUGH_BYTES:
            loop = asyncio.get_running_loop()
            until_s = self._awaited_until_s
            if loop.time() < until_s:
                self._timer = self._timer or loop.call_at(until_s, self._stop_waiting)
                return
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._awaited = None
        self._has_open_group = True
        self._tasks.start(self._run_group())

    async def _run_group(self) -> None:
        """As a task, it starts after those that are due, which may queue pushes."""
        pushes = self._first_pushes()
        group = Group(pushes, self._queued_bytes, self._note_closed)
        await self._ingest(group)
        if group.is_open:  # all its pushes have failed
            group.close(len(pushes))
        if self._awaited is group:
            self._stop_waiting()

    def _first_pushes(self) -> list[PendingPush]:
        """Return the pushes of the next group; drop any that were cancelled."""
        rounds = zip_longest(*islice(self._queues.values(), GROUP_PUSHES_MAX))
        first = [*islice(filter(None, chain.from_iterable(rounds)), GROUP_PUSHES_MAX)]
        pushes = [pending for pending, _ in first if not pending.done.cancelled()]
        if len(pushes) == len(first):
            return pushes
        queued = [*chain.from_iterable(self._queues.values())]
        self._queues = {}
        self._queued_bytes = 0
        for pending, size_bytes in queued:
            if not pending.done.cancelled():
                self._queue(pending, size_bytes)
        return self._first_pushes()

    def _note_closed(self, group: Group, push_bytes_max: int) -> None:
        for pending in group.pushes:
            # The tenant moves to the end of the line.
            tenant = pending.push.sender.tenant
            queue = self._queues.pop(tenant)
            _, size_bytes = queue.popleft()
            self._queued_bytes -= size_bytes
            if queue:
                self._queues[tenant] = queue
        if push_bytes_max < ENOUGH_BYTES:
            self._awaited = group
            self._awaited_until_s = asyncio.get_running_loop().time() + self._wait_s_max
        self._has_open_group = False
        self._advance()

    def _stop_waiting(self) -> None:
        self._awaited = None
        self._advance()
