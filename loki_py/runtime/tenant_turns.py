"""A semaphore whose turns are handed out fairly among tenants."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from loki_py.model.tenant_shares import FairQueue, Shares


class TenantTurns:
    """Hands out turns; use it on one event loop.

    Args:
        shares: how many turns there are, and what one tenant may have of them.
        outstanding_max: how many of one tenant may wait; 0 for any number.
    """

    def __init__(self, shares: Shares, *, outstanding_max: int = 0) -> None:
        self._queue: FairQueue[asyncio.Future[None]] = FairQueue(
            shares, outstanding_max=outstanding_max
        )

    @property
    def waiting_count(self) -> int:
        return len(self._queue)

    @property
    def running_count(self) -> int:
        return self._queue.working_count

    @asynccontextmanager
    async def turn(self, tenant: str) -> AsyncIterator[None]:
        """Wait for the tenant's turn, and hold it.

        Raises: LimitExceeded if too many of the tenant's requests wait.
        """
        await self._wait(tenant)
        try:
            yield
        finally:
            self._end(tenant)

    async def _wait(self, tenant: str) -> None:
        turn = asyncio.get_running_loop().create_future()
        self._queue.push(tenant, turn)
        self._hand_out()
        try:
            await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled():
                self._end(tenant)
            else:
                self._queue.discard(tenant, turn)
            raise

    def _end(self, tenant: str) -> None:
        self._queue.done(tenant)
        self._hand_out()

    def _hand_out(self) -> None:
        while (taken := self._queue.pop()) is not None:
            tenant, turn = taken
            if turn.done():
                self._queue.done(tenant)
            else:
                turn.set_result(None)
