"""Create, list and cancel the delete requests of tenants.

Owns no tasks. `notify` informs every process that a tenant's requests changed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from loki_py.base.runtime.clock import Clock
from loki_py.config.limits import Overrides
from loki_py.deletion.active import DISABLED
from loki_py.deletion.requests import (
    DeleteRequest,
    ListedRequest,
    RequestState,
    deleting_query,
)
from loki_py.deletion.store import DeleteStore
from loki_py.errors import RequestRejected, ValidationFailed
from loki_py.logql.literals import print_go_duration

NOT_AVAILABLE = "deletion is not available for this tenant"
UNKNOWN = "could not find delete request with given id"
PROCESSED = (
    "deletion of request which is in process or already processed is not allowed"
)


@dataclass(frozen=True, slots=True)
class Deletions:
    """The delete request operations of all tenants.

    Attributes:
        cancel_ns: how long a request can be cancelled without force.
        interval_ns_max: the largest allowed `max_interval`.
        notify: called with a tenant whose requests changed, or with "" for all.
    """

    store: DeleteStore
    overrides: Overrides
    clock: Clock
    cancel_ns: int
    interval_ns_max: int
    notify: Callable[[str], Awaitable[None]]

    async def create(
        self, tenant: str, query: str, *, start_ns: int, end_ns: int
    ) -> DeleteRequest:
        """Create a delete request for [start, end); it hides the entries at once."""
        self._check_available(tenant)
        deleting_query(query)
        request = await asyncio.to_thread(
            self.store.create,
            tenant,
            query,
            start_ns=start_ns,
            end_ns=end_ns,
            now_ns=self.clock.now_ns(),
        )
        await self.notify(tenant)
        return request

    async def list(self, tenant: str) -> Sequence[ListedRequest]:
        """Return the requests that are not cancelled, the oldest first."""
        self._check_available(tenant)
        return await asyncio.to_thread(self.store.list, tenant)

    async def cancel(self, tenant: str, request_id: str, *, force: bool) -> None:
        """Cancel a request; entries that the compactor has removed do not return.

        Args:
            force: cancel even if the request's entries may already be removed. A
                processed request then stops hiding matching entries pushed later.

        Raises: RequestRejected, Unavailable.
        """
        self._check_available(tenant)
        found = await asyncio.to_thread(self.store.find, tenant, request_id)
        if found is None:
            raise RequestRejected(UNKNOWN, status=404)
        state, created_ns = found
        if state is RequestState.PROCESSED and not force:
            raise ValidationFailed(PROCESSED)
        if not force and self.clock.now_ns() - created_ns > self.cancel_ns:
            raise ValidationFailed(
                "Cancellation of partially completed delete request or delete request "
                f"past the deadline of {print_go_duration(self.cancel_ns)} since its "
                "creation is not allowed. To force, use the ?force query parameter"
            )
        await asyncio.to_thread(
            self.store.mark, tenant, request_id, RequestState.CANCELLED
        )
        await self.notify(tenant)

    def _check_available(self, tenant: str) -> None:
        if self.overrides.limits_of(tenant).deletion_mode == DISABLED:
            raise RequestRejected(NOT_AVAILABLE, status=403)
