"""The memory budget of running queries, and each tenant's quota of it.

The budget covers fetched bytes, the batches being evaluated, and partial and
accumulated results, which all grow with a query. A query that runs out of memory
releases everything, waits until it can reserve what it needs, and restarts. So queries
cannot deadlock.
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from loki_py.base.encoding.sizes import size_text
from loki_py.base.runtime.scheduler import HELD_PER_FREE, NewQuota, Quota
from loki_py.base.runtime.tracebacks import drop_tracebacks
from loki_py.errors import LimitExceeded

WAIT_S_MAX = 10.0
"""How long a query waits for memory each time that it runs out."""

POLL_S = 0.05

RESTART_RATIO = 2
"""A restarted query reserves this multiple of the memory that it needed when it ran
out, because it may need more later."""

QUERY_MEMORY_BYTES = 1 << 30
"""The default budget for all queries together."""

PREFETCH_BYTES_MAX = 64 << 20
PREFETCH_RATIO = 8
"""A leaf prefetches at most its tenant's quota divided by this ratio, and never more
than PREFETCH_BYTES_MAX."""


class OutOfBudget(Exception):
    """A query needs more memory than it can have now.

    Attributes:
        needed_bytes: the total that the query needs.
    """

    def __init__(self, needed_bytes: int) -> None:
        super().__init__(needed_bytes)
        self.needed_bytes = needed_bytes


class QueryMemory:
    """The memory budget for the running queries of a process. Thread-safe.

    Attributes:
        tenant_bytes_max: the quota of one tenant: three quarters of the budget.
    """

    def __init__(
        self,
        total_bytes: int = QUERY_MEMORY_BYTES,
        *,
        wait_s_max: float = WAIT_S_MAX,
        new_quota: NewQuota = Quota,
    ) -> None:
        self.total_bytes = total_bytes
        self.tenant_bytes_max = total_bytes * HELD_PER_FREE // (HELD_PER_FREE + 1)
        self._quota = new_quota(total_bytes, each_max=self.tenant_bytes_max)
        self._wait_s_max = wait_s_max
        self._lock = threading.Lock()

    @property
    def taken(self) -> int:
        """The bytes reserved by all queries."""
        return self._quota.taken

    async def run[T](
        self, tenant: str, query: Callable[[Reservation], Awaitable[T]]
    ) -> T:
        """Call `query` and return its result; restart it if it runs out of memory.

        Raises: LimitExceeded if it needs more than a tenant's quota, or more than
            other queries leave free.
        """
        async with self.holding(tenant, query) as result:
            return result

    @asynccontextmanager
    async def holding[T](
        self, tenant: str, query: Callable[[Reservation], Awaitable[T]]
    ) -> AsyncIterator[T]:
        """Like `run`, but keep the query's memory reserved until the block ends."""
        reservation = Reservation(self, tenant)
        while True:
            try:
                result = await query(reservation)
            except OutOfBudget as error:
                needed_bytes = error.needed_bytes
                drop_tracebacks(error)
            else:
                yield result
                return
            finally:
                self._release(reservation)
            reservation = await self._wait_for(tenant, needed_bytes)

    def resize(self, reservation: Reservation, size_bytes: int) -> bool:
        """Resize the reservation if the quota allows it; return whether it did."""
        with self._lock:
            if reservation.is_released:
                return True
            tenant, taken = reservation.tenant, reservation.taken
            delta = max(size_bytes, reservation.bytes_min) - taken
            if delta > 0 and not self._quota.take(tenant, delta, own=taken):
                return False
            if delta < 0:
                self._quota.give(tenant, -delta)
            reservation.taken += delta
            return True

    def _release(self, reservation: Reservation) -> None:
        with self._lock:
            self._quota.give(reservation.tenant, reservation.taken)
            reservation.taken, reservation.is_released = 0, True

    async def _wait_for(self, tenant: str, needed_bytes: int) -> Reservation:
        bytes_max = self.tenant_bytes_max
        if needed_bytes > bytes_max:
            raise LimitExceeded(
                f"the query needs at least {size_text(needed_bytes)} of memory, more "
                f"than the {size_text(bytes_max)} for the queries of one tenant; "
                "consider more specific stream selectors, a shorter time range, or "
                "fewer labels to group by",
                status=400,
            )
        reservation = Reservation(
            self, tenant, min(needed_bytes * RESTART_RATIO, bytes_max)
        )
        deadline_s = asyncio.get_running_loop().time() + self._wait_s_max
        while asyncio.get_running_loop().time() < deadline_s:
            if self.resize(reservation, 0):
                return reservation
            await asyncio.sleep(POLL_S)
        raise LimitExceeded(
            f"the query waited {self._wait_s_max:g} s for {size_text(needed_bytes)} of "
            f"memory, which running queries use (limits: {size_text(bytes_max)} per "
            f"tenant, {size_text(self._quota.total)} in total); try again, or run "
            "fewer queries at once"
        )


@dataclass(slots=True, eq=False)
class Reservation:
    """The memory reserved by one query. Thread-safe.

    Attributes:
        memory: the budget that it is charged to; None for no limit.
        bytes_min: stays reserved even while the query uses less.
        taken: the bytes reserved now.
        peak_bytes: the most that its parts have needed at once.
    """

    memory: QueryMemory | None = None
    tenant: str = ""
    bytes_min: int = 0
    taken: int = 0
    peak_bytes: int = 0
    is_released: bool = False
    _parts: dict[object, int] = field(default_factory=dict)
    _size_bytes: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def prefetch_bytes_max(self) -> int:
        if self.memory is None:
            return PREFETCH_BYTES_MAX
        return min(PREFETCH_BYTES_MAX, self.memory.tenant_bytes_max // PREFETCH_RATIO)

    def try_set(self, part: object, size_bytes: int) -> bool:
        """Set the bytes reserved for the key `part`; False if there is no room."""
        with self._lock:
            total = self._size_bytes - self._parts.get(part, 0) + size_bytes
            if self.memory is not None and not self.memory.resize(self, total):
                return False
            self._size_bytes, self._parts[part] = total, size_bytes
            self.peak_bytes = max(self.peak_bytes, total)
            if not size_bytes:
                del self._parts[part]
            return True

    def set(self, part: object, size_bytes: int) -> None:
        """Like `try_set`, but raise OutOfBudget if there is no room."""
        if not self.try_set(part, size_bytes):
            raise OutOfBudget(self._size_bytes - self._parts.get(part, 0) + size_bytes)
