"""Count and log stored entries that a delete request or retention hides at once.

Such a push gets 204, so the metric and the log are an operator's only sign of it. A
push only compares its time range with the known tombstones. One background task lists
delete requests and checks pushes against them; if the task falls behind, some pushes
are not checked.
"""

import asyncio
from collections import deque
from dataclasses import dataclass, replace
from functools import partial

import numpy as np

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.metrics import TENANTS_MAX
from loki_py.base.runtime.tasks import TaskService, in_own_thread, isolated
from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.cluster.protocols import PushResult
from loki_py.deletion.active import ActiveTombstones
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.errors import LokiError
from loki_py.model.batch import EntryBatch
from loki_py.model.group_batch import GroupBatch
from loki_py.model.tombstones import Tombstone, Tombstones
from loki_py.scan.scopes import END_NS

LATE_NS = 10 * NS_PER_S
"""Only pushes with entries older than this trigger a listing of delete requests.

A delete request's range never ends in the future, so only a request created within this
time could hide a younger entry.
"""

RETRY_NS = MINUTE_NS
"""After a listing has failed, it is not retried for this long."""

LISTING_NS = NS_PER_S
LISTINGS_AT_ONCE = 10
"""On average there is at most one listing per LISTING_NS. After an outage the agents of
all tenants send late entries, and must not cause as many requests to the bucket."""

WAITING_BYTES_MAX = 32 << 20
PUSH_BYTES_MIN = 4 << 10
"""The pushes that wait to be checked may take WAITING_BYTES_MAX in total. Each counts
as at least PUSH_BYTES_MIN."""

LOG_NS = 5 * MINUTE_NS
"""The minimum time between warnings about one tenant's delete request or retention."""

log = logger_of("distributor")


@dataclass(frozen=True, slots=True)
class _Unchecked:
    tenant: str
    batch: EntryBatch
    refused: tuple[int, ...]
    size_bytes: int


class HiddenEntries(TaskService):
    """Counts hidden entries; used on one event loop."""

    def __init__(
        self,
        tombstones: ActiveTombstones,
        metrics: DistributorMetrics,
        clock: Clock,
    ) -> None:
        self._tombstones = tombstones
        self._metrics = metrics
        self._clock = clock
        self._waiting: deque[_Unchecked] = deque()
        self._waiting_bytes = 0
        self._added = asyncio.Event()
        self._next_listing_ns = clock.monotonic_ns() - LISTINGS_AT_ONCE * LISTING_NS
        self._logged_ns = Lru[int](TENANTS_MAX)

    def note(self, group: GroupBatch, result: PushResult) -> None:
        """Queue those parts of a written group that a tombstone may cover."""
        times = group.rows.timestamp_ns
        starts = group.row_edges[:-1]
        late_ns = self._clock.now_ns() - LATE_NS
        for part, oldest_ns in enumerate(np.minimum.reduceat(times, starts).tolist()):
            tenant = group.tenants[part]
            if (oldest_ns < late_ns and self._needs_listing(tenant)) or (
                (tombstones := self._tombstones.of(tenant))
                and tombstones.within(start_ns=oldest_ns, end_ns=END_NS)
            ):
                self._queue(group, part, result)

    def _queue(self, group: GroupBatch, part: int, result: PushResult) -> None:
        if self._waiting_bytes >= WAITING_BYTES_MAX:
            return
        batch = group.batch_of(part)
        size_bytes = batch.total_line_bytes() + batch.total_metadata_bytes()
        size_bytes = max(size_bytes, PUSH_BYTES_MIN)
        refused = tuple(n - group.stream_edges[part] for n in result.rejected)
        self._waiting.append(
            _Unchecked(group.tenants[part], batch, refused, size_bytes)
        )
        self._waiting_bytes += size_bytes
        self._added.set()

    def _needs_listing(self, tenant: str) -> bool:
        is_allowed = self._clock.monotonic_ns() >= self._next_listing_ns
        return is_allowed and not self._tombstones.is_prepared(tenant)

    def _tombstones_of(self, tenant: str, batch: EntryBatch) -> Tombstones:
        tombstones = self._tombstones.of(tenant)
        times = batch.timestamp_ns
        if not (tombstones and len(times)):
            return Tombstones()
        return tombstones.within(start_ns=int(times.min()), end_ns=int(times.max()) + 1)

    async def _run(self) -> None:
        while True:
            await self._added.wait()
            self._added.clear()
            while self._waiting:
                with isolated("hidden-entries"):
                    await self._check(self._waiting[0])
                self._waiting_bytes -= self._waiting.popleft().size_bytes

    async def _check(self, push: _Unchecked) -> None:
        if self._needs_listing(push.tenant):
            earliest_ns = self._clock.monotonic_ns() - LISTINGS_AT_ONCE * LISTING_NS
            self._next_listing_ns = max(self._next_listing_ns, earliest_ns) + LISTING_NS
            try:
                await self._tombstones.prepare(push.tenant)
            except (LokiError, OSError) as error:
                self._next_listing_ns = self._clock.monotonic_ns() + RETRY_NS
                log.warning("delete requests cannot be listed", reason=str(error))
        if tombstones := self._tombstones_of(push.tenant, push.batch):
            batch = push.batch.filter(~np.isin(push.batch.stream, push.refused))
            count = partial(hidden_counts, batch, tombstones)
            for request, entries in await in_own_thread(count, name="hidden-entries"):
                self._report(push.tenant, request, entries)

    def _report(self, tenant: str, request: Tombstone | None, entries: int) -> None:
        reason = "retention" if request is None else "delete_request"
        self._metrics.hidden(tenant, reason, entries)
        cause = (tenant, request and request.id)
        now_ns = self._clock.monotonic_ns()
        logged_ns = self._logged_ns.get(cause)
        if logged_ns is not None and now_ns - logged_ns < LOG_NS:
            return
        self._logged_ns.put(cause, now_ns)
        if request is None:
            log.warning(
                "pushed entries are older than the retention period, and hidden",
                tenant=tenant,
                entries=entries,
                remedy="raise retention_period or retention_stream",
            )
            return
        log.warning(
            "pushed entries are hidden by a delete request",
            tenant=tenant,
            entries=entries,
            request_id=request.id,
            remedy=f"DELETE /loki/api/v1/delete?request_id={request.id}&force=true",
        )


def hidden_counts(
    batch: EntryBatch, tombstones: Tombstones
) -> list[tuple[Tombstone | None, int]]:
    """Count the entries hidden by each delete request, and by retention (as None).

    An entry is counted only for the first cause that hides it.
    """
    causes: list[tuple[Tombstone | None, Tombstones]] = [
        *((request, Tombstones((request,))) for request in tombstones.requests),
        (None, replace(tombstones, requests=())),
    ]
    counts = []
    for request, alone in causes:
        if alone and len(batch):
            is_visible = alone.over(batch.streams).live(batch)
            if count := len(batch) - int(np.count_nonzero(is_visible)):
                counts.append((request, count))
                batch = batch.filter(is_visible)
    return counts
