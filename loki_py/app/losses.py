"""Spread the news of vanished objects, and accept known losses of any kind."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from loki_py.app.base import Base
from loki_py.app.deletion import Deletion
from loki_py.app.ingester import Ingesters
from loki_py.app.notifications import notifications_of
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.tasks import Tasks
from loki_py.base.time_units import NS_PER_S
from loki_py.compaction.audit import accept_packs
from loki_py.deletion.store import DeleteStore
from loki_py.errors import RequestRejected
from loki_py.model.object_keys import tenant_of
from loki_py.querier.sources.federation import SEPARATOR

if TYPE_CHECKING:
    from loki_py.app.member.cluster import Cluster

SUSPICION_NS_MIN = 10 * NS_PER_S
"""The failing queries of a process ask for a tenant's audit at most this often."""

TENANTS_MAX = 1_000
"""For how many tenants that time is remembered."""

_log = logger_of("store")


class LossNews:
    """Tells all processes that a tenant's vanished objects may have changed.

    Attributes:
        listeners: get the tenant. Queriers list its index, and its compactor audits it.
        notify: calls the listeners of all processes.
    """

    def __init__(self, base: Base, cluster: Cluster | None) -> None:
        self.listeners: list[Callable[[str], None]] = []
        if base.workers is not None:
            self.listeners.append(base.workers.index_changed)
        self.services, self.notify = notifications_of(
            base, cluster, "audit", changed=self._changed, all_changed=lambda: None
        )
        self._clock = base.clock
        self._next_ns = Lru[int](TENANTS_MAX)
        self._tasks = Tasks()

    def suspect(self, tenants: str) -> None:
        """Notify in the background, because a query has met a vanished object."""
        now_ns = self._clock.monotonic_ns()
        for tenant in tenants.split(SEPARATOR):
            if now_ns >= (self._next_ns.get(tenant) or now_ns):
                self._next_ns.put(tenant, now_ns + SUSPICION_NS_MIN)
                self._tasks.start(self._notify(tenant))

    async def _notify(self, tenant: str) -> None:
        await self.notify(tenant)

    def _changed(self, tenant: str) -> None:
        for listener in self.listeners:
            listener(tenant)


@dataclass(frozen=True, slots=True)
class LossAcceptance:
    """Ends a loss in the place that records it: the ring, our disk or the store."""

    base: Base
    ingesters: Ingesters
    deletion: Deletion
    news: LossNews

    async def accept(self, loss_id: str) -> None:
        """Raises: RequestRejected if there is no such loss; Unavailable."""
        cluster, own = self.ingesters.cluster, self.ingesters.own
        # A member hands its own losses to the ring.
        local = own.losses.known() if own and not cluster else ()
        if cluster and any(each.id == loss_id for each in cluster.status().losses):
            await cluster.accept(loss_id)
        elif own and (losses := [each for each in local if each.id == loss_id]):
            await asyncio.to_thread(own.losses.accept, losses)
        elif not await self._accept_objects(loss_id):
            why = f"no known loss has the id {loss_id!r}; see `loki-py status`"
            raise RequestRejected(why, status=404)
        _log.warning("an operator has accepted a loss", id=loss_id)

    async def _accept_objects(self, loss_id: str) -> bool:
        ledger, requests = self.base.ledger, self.deletion.requests
        if (tenant := tenant_of(loss_id.partition("/")[0])) is None:
            return False
        stored = DeleteStore(ledger.store, ledger)
        if await asyncio.to_thread(stored.cancel_lost, tenant, loss_id):
            if requests is not None:
                await requests.notify(tenant)
        elif not await asyncio.to_thread(accept_packs, ledger, tenant, loss_id):
            return False
        await self.news.notify(tenant)
        return True
