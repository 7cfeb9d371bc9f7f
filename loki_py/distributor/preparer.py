"""Run the preparation of pushes where it delays other requests least.

That is the event loop for a small group, a thread for a larger one, and further threads
for large pushes. Owns these threads. Used on one event loop.
"""

import asyncio
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.scheduler import FairThreadPool
from loki_py.distributor.group_work import GroupWork
from loki_py.distributor.groups import Group
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.pending import PendingPush
from loki_py.distributor.preparation import Preparation, Prepared, parts_of
from loki_py.model.batch import EntryBatch
from loki_py.model.joined_batch import JoinedBatch

INLINE_BYTES_MAX = 64 << 10
"""A group is prepared on the event loop if all queued pushes have at most this size.

That takes about as long as handing it to the thread and back.
"""

LARGE_THREADS = 2
"""How many tenants can have a large push prepared at the same time."""


class LargePush(NamedTuple):
    """A single push that is too large for a group, with its decoded entries."""

    pushes: list[PendingPush]
    batch: EntryBatch


class Preparer:
    """The first step of a push."""

    def __init__(self, metrics: DistributorMetrics, clock: Clock) -> None:
        self._metrics = metrics
        self._clock = clock
        self._group_work = GroupWork()
        self._group_thread = ThreadPoolExecutor(1, "pushes")
        self._large_threads = FairThreadPool(
            LARGE_THREADS, each_max=1, name="large-pushes"
        )

    async def prepare(self, work: Group | LargePush) -> None:
        """Give each push its parts; one without a valid entry is then done."""
        if isinstance(work, Group):
            await self._prepare_group(work)
        else:
            await self._prepare_in_parts(work.pushes[0], work.batch)

    async def _prepare_group(self, group: Group) -> None:
        pushes = [pending.push for pending in group.pushes]
        if group.queued_bytes <= INLINE_BYTES_MAX:
            outcomes = self._group_work.run(pushes)
        else:
            running = self._group_thread.submit(self._group_work.run, pushes)
            outcomes = await asyncio.wrap_future(running)
        count = push_bytes_max = 0
        for positions, outcome in outcomes:
            count += len(positions)
            if isinstance(outcome, Exception):
                for position in positions:
                    group.pushes[position].fail(outcome)
                continue
            for position, part in zip(positions, outcome, strict=True):
                self._note(group.pushes[position], [part])
                push_bytes_max = max(push_bytes_max, part.size_bytes)
        group.close(count, push_bytes_max=push_bytes_max)

    async def _prepare_in_parts(self, pending: PendingPush, batch: EntryBatch) -> None:
        tenant = pending.push.sender.tenant
        limits = pending.push.limits
        preparation = Preparation()
        parts: list[Prepared] = []
        accepted_bytes = 0
        for part in parts_of(batch, limits):
            if accepted_bytes > limits.ingestion_burst_bytes:  # all will be refused
                parts.append(Prepared.unchecked(part))
                continue
            now_ns = self._clock.now_ns()
            running = self._large_threads.of(tenant).submit(
                preparation.prepare, JoinedBatch.of(part), [tenant], limits, now_ns
            )
            preparing = asyncio.wrap_future(running)
            either: list[asyncio.Future[Any]] = [preparing, pending.done]
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if pending.done.cancelled():  # its memory is no longer reserved
                preparing.cancel()
                return
            [prepared] = preparing.result()
            parts.append(prepared)
            accepted_bytes += prepared.size_bytes
        self._note(pending, parts)

    def _note(self, pending: PendingPush, parts: Sequence[Prepared]) -> None:
        if pending.done.cancelled():
            return
        try:
            self._metrics.prepared(pending.push.sender, parts)
        except Exception as error:  # noqa: BLE001  # it must not fail other tenants
            pending.fail(error)
        else:
            pending.note_prepared(parts)
