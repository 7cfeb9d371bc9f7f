"""Take part in the repair that follows the loss of another ingester's disk.

To take part, an ingester flushes, waits until queriers can see the flush, and confirms
this by signing the repair marker (`holders.repairs`).

An ingester flushes if a repair marker lacks its signature, or if its entries may have
fewer replicas than is configured now. Owns one task.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService
from loki_py.errors import LokiError
from loki_py.holders import repairs
from loki_py.holders.desc import markers_in
from loki_py.holders.own import OwnHolder
from loki_py.holders.ring import HolderRing
from loki_py.ring.desc import InstanceDesc

CHECK_S = 1.0
"""How often the ring is checked for repairs."""

log = logger_of("ring")


@dataclass
class Repairer(TaskService):
    """Flushes the ingester of this process, and signs repair markers.

    Attributes:
        holder: the holder key of this process's ingester; None if it has no ingester.
        flush: flushes that ingester, given its ring entry.
        push_s: how long a push may be in flight.
        index_s: how long queriers may take to notice a flush.
    """

    is_essential = False  # one tenant's failing flush must not end the process

    ring: HolderRing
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
        keys = self.ring.keys
        holder = self.holder
        if holder is not None and not holder.is_registered:
            return
        markers = markers_in(keys)
        if any(repairs.signed(each, (), keys) != each for each in markers.values()):
            # A marker waits for a holder that has left. Signing with no signers updates
            # the marker, so that it stops waiting for that holder.
            await self.ring.writes.sign(markers, ())
        if holder is None:
            return
        is_awaited = any(
            self.own_id in repairs.waiting_for(each, keys) for each in markers.values()
        )
        doubts = holder.doubts if holder.needs_flush else None
        if doubts is None and not (is_awaited and self._own_entry()):
            return
        await asyncio.sleep(self.push_s)
        # While under-replicated pushes keep coming, a flush would settle nothing.
        is_due = is_awaited or doubts == holder.doubts
        if not is_due or (own := self._own_entry()) is None:
            return
        await self.flush(own)
        await holder.report_losses()  # a signature would say that nothing is lacking
        await asyncio.sleep(self.index_s)
        if markers:
            await self.ring.writes.sign(markers, {self.own_id})
        if doubts is not None:
            await holder.note_flush(doubts)

    def _own_entry(self) -> InstanceDesc | None:
        """Return the entry of our ingester, if queriers read from it."""
        queried = self.ring.read_set().queried
        return next((i for i in queried if i.instance_id == self.own_id), None)
