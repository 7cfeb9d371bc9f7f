"""Take part in the repair that follows the loss of another ingester's disk.

To take part, an ingester flushes, waits until queriers can see the flush, and confirms
this by signing the repair marker (`ring.repairs`).

An ingester flushes if a repair marker lacks its signature, or if its entries may have
fewer replicas than is configured now. Every process also does this on behalf of
ingesters of older releases without repair support. Owns one task.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService
from loki_py.errors import LokiError
from loki_py.ingester.own_holder import OwnHolder
from loki_py.ring import repairs
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.holder_desc import markers_in
from loki_py.ring.holders import DataRing

CHECK_S = 1.0
"""How often the ring is checked for repairs."""

log = logger_of("ring")


@dataclass
class Repairer(TaskService):
    """Flushes ingesters and signs the repair markers that this process is in charge of.

    Attributes:
        holder: the holder key of this process's ingester; None if it has no ingester.
        flush: flushes an ingester, this one or another.
        push_s: how long a push may be in flight.
        index_s: how long queriers may take to notice a flush.
    """

    is_essential = False  # one tenant's failing flush must not end the process

    ring: DataRing
    holder: OwnHolder | None
    own_id: str
    flush: Callable[[InstanceDesc], Awaitable[None]]
    push_s: float
    index_s: float

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_S)
            try:
                await self.repair()
            except (LokiError, OSError) as error:
                log.warning("repair is delayed", reason=str(error))

    async def repair(self) -> None:
        """Flush and sign for the repairs that are currently in progress.

        Raises: Unavailable, CorruptData.
        """
        keys, holder = self.ring.keys, self.holder
        if holder is not None and not holder.is_registered:
            return
        markers = markers_in(keys)
        if any(repairs.signed(each, (), keys) != each for each in markers.values()):
            # A marker waits for a holder that has left. Signing with no signers updates
            # the marker, so that it stops waiting for that holder.
            await self.ring.writes.sign(markers, ())
        waiting = {n for m in markers.values() for n in repairs.waiting_for(m, keys)}
        doubts = holder.doubts if holder and holder.needs_flush else None
        if doubts is None and not self._instances_to_sign_for(waiting):
            return
        await asyncio.sleep(self.push_s)
        if holder and doubts == holder.doubts:  # no new under-replicated push came
            waiting.add(self.own_id)
        due = self._instances_to_sign_for(waiting)
        outcomes = await asyncio.gather(*map(self._try_flush, due))
        flushed = {i.instance_id for i, ok in zip(due, outcomes, strict=True) if ok}
        if not flushed:
            return
        await asyncio.sleep(self.index_s)
        if markers:
            await self.ring.writes.sign(markers, flushed)
        if holder and doubts is not None and self.own_id in flushed:
            await holder.note_flush(doubts)

    def _instances_to_sign_for(self, names: set[str]) -> Sequence[InstanceDesc]:
        """Return the named instances that are our ingester or run an older release."""
        own_id = self.own_id if self.holder else None
        return [
            each
            for each in (self.ring.read_set().queried if names else ())
            if each.instance_id in names
            and (each.instance_id == own_id or not each.disk_id)
        ]

    async def _try_flush(self, instance: InstanceDesc) -> bool:
        try:
            await self.flush(instance)
        except LokiError as error:
            name = instance.instance_id
            log.warning("repair is delayed", ingester=name, reason=str(error))
            return False
        return True
