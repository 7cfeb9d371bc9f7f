"""Bound the streams that backfills leave in an ingester's memory.

The tenant's stream limit does not do that, because it counts only active streams.
"""

import asyncio
from dataclasses import dataclass

from loki_py.base.runtime.clock import Clock
from loki_py.errors import Overloaded
from loki_py.ingester.flush.eviction import Eviction
from loki_py.ingester.flush.scheduler import FlushReason
from loki_py.ingester.head.generation import IngesterState

BACKFILL_STREAMS_MAX = 500_000
"""The maximum number of a tenant's idle or backfilled streams in memory."""


@dataclass(frozen=True, slots=True)
class IdleStreams:
    """Frees a tenant's idle streams before a backfill; used on the event loop."""

    state: IngesterState
    eviction: Eviction
    clock: Clock
    idle_ns: int

    async def make_room(self, tenant: str) -> None:
        """Return once the tenant may backfill more streams. Raises: Unavailable."""
        if self._count(tenant) >= BACKFILL_STREAMS_MAX:
            # A flush that outlasts the request continues, so that a retry succeeds.
            await asyncio.shield(self._release(tenant))
        if (count := self._count(tenant)) >= BACKFILL_STREAMS_MAX:
            raise Overloaded(
                f"an ingester holds {count} imported or idle streams of '{tenant}' "
                f"until queriers know of their flush; limit is {BACKFILL_STREAMS_MAX}"
            )

    def _count(self, tenant: str) -> int:
        table = self.state.indexed_table_of(tenant)
        if table is None:
            return 0
        since_ns = self.clock.now_ns() - self.idle_ns
        return len(table) - int(table.active(appended_since_ns=since_ns).sum())

    async def _release(self, tenant: str) -> None:
        """Flush a tenant and drop it from the hot tier, so that idle streams are freed.

        The flush is skipped if few streams are unflushed. That is so on a retry, when
        an earlier call has flushed but the hot tier has not dropped the files yet.
        """
        eviction, blocks = self.eviction, self.eviction.blocks
        unflushed = [head.refs() for _, head in self.state.heads_of(tenant)]
        unflushed += [each.parts[tenant].refs for each in blocks.unflushed(tenant)]
        if sum(map(len, unflushed)) >= BACKFILL_STREAMS_MAX // 2:
            eviction.cutter.seal()
            await eviction.cutter.drained()
            await eviction.flushes.flush(tenant, FlushReason.FULL)
        await eviction.drop_replaced(
            tenant, blocks.packs_covered(part for _, part in blocks.parts_of(tenant))
        )
        await eviction.flushes.forget_idle_streams()
