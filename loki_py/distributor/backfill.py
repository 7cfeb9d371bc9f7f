"""Accept entries of any age and order, at low priority.

A backfill takes the same path as a push: validation of labels and sizes, replication
and WAL. It is not rate limited. Instead, batches are split into parts that are stored
one at a time. While live pushes arrive, there is a pause after each part.

Owns a thread; nothing to start or stop.
"""

import asyncio
from collections.abc import Callable
from functools import lru_cache

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.metrics import TENANTS_MAX
from loki_py.base.runtime.scheduler import FairSemaphore, FairThreadPool
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import EntrySink
from loki_py.config.limits import Limits, Overrides
from loki_py.deletion.active import ActiveTombstones
from loki_py.distributor.hidden import hidden_parts
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.preparation import Preparation, Received, parts_of
from loki_py.distributor.refusals import Refusals
from loki_py.distributor.sender import NO_ORIGIN, Origin, Sender
from loki_py.errors import RequestRejected
from loki_py.model.backfill import RETENTION, BackfillResult
from loki_py.model.batch import EntryBatch
from loki_py.model.group_batch import GroupBatch, PushKind
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.tombstones import NO_TOMBSTONES, Tombstones

FORMAT = "backfill"
"""The value of the `format` label in metrics."""

PAUSE_RATIO = 3
"""During live pushes, a pause is this many times as long as the work before it."""

PAUSE_S_MAX = 5.0

_VERBATIM: dict[str, object] = {
    "discover_service_name": (),
    "discover_log_levels": False,
    "discover_generic_fields": {},
    "increment_duplicate_timestamp": False,
}


class Backfill:
    """The entry point for imports; used on one event loop.

    Args:
        tombstones: None if nothing is ever deleted or expired.
        live_pushes: returns a count that grows with every live push.
    """

    def __init__(
        self,
        sink: EntrySink,
        *,
        overrides: Overrides,
        tombstones: ActiveTombstones | None,
        metrics: DistributorMetrics,
        clock: Clock,
        live_pushes: Callable[[], int] = lambda: 0,
    ) -> None:
        self._sink = sink
        self._overrides = overrides
        self._tombstones = tombstones
        self._metrics = metrics
        self._clock = clock
        self._live_pushes = live_pushes
        self._live_seen = 0
        self._preparation = Preparation()
        self._thread = FairThreadPool(1, each_max=1, name="backfill")
        self._slots = FairSemaphore(1, each_max=1)
        self._limits_for = lru_cache(TENANTS_MAX)(_limits_for)

    async def push(
        self,
        tenant: str,
        batch: EntryBatch,
        *,
        is_verbatim: bool = False,
        origin: Origin = NO_ORIGIN,
    ) -> BackfillResult:
        """Store the valid entries; return once they are durable.

        Args:
            is_verbatim: add no labels, levels or fields, and change no timestamps.

        Raises:
            RequestRejected: 403 if the tenant may not backfill. With a status that
                clients retry, such as 429, the same batch may succeed later.
            Unavailable: the outcome is unknown; the caller should try again.
        """
        limits = self._limits_for(
            self._overrides.limits_of(tenant), is_verbatim=is_verbatim
        )
        if not limits.allow_backfill:
            raise RequestRejected(
                f"limits_config.allow_backfill is false for the tenant '{tenant}'",
                status=403,
            )
        sender = Sender(tenant, FORMAT, limits.retention_period_ns, origin)
        sizes = batch.total_line_bytes(), batch.total_metadata_bytes()
        self._metrics.received(sender, Received(len(batch), *sizes))
        tombstones = NO_TOMBSTONES
        result = BackfillResult(tenant=tenant)
        if self._tombstones is not None:
            await self._tombstones.prepare(tenant)
            tombstones = self._tombstones.of(tenant)
        for part in parts_of(batch, limits):
            async with self._slots.slot(tenant):
                started_ns = self._clock.monotonic_ns()
                result.add(await self._ingest(sender, part, limits, tombstones))
                await self._throttle(self._clock.monotonic_ns() - started_ns)
        for cause, count in result.hidden.items():
            reason = RETENTION if cause == RETENTION else "delete_request"
            self._metrics.hidden(tenant, reason, count)
        return result

    async def _ingest(
        self, sender: Sender, part: EntryBatch, limits: Limits, tombstones: Tombstones
    ) -> BackfillResult:
        tenant = sender.tenant
        prepared = self._thread.of(tenant).submit(
            self._prepare, tenant, part, limits, tombstones
        )
        batch, size_bytes, refusals, hidden = await asyncio.wrap_future(prepared)
        self._metrics.discarded(sender, refusals.discards)
        error = refusals.error()
        if error is not None and error.status != 400:
            # Ingestion is blocked. Its usual status, 260, would look like a success.
            raise RequestRejected(str(error), status=max(error.status, 403))
        if len(batch):
            group = GroupBatch.of_tenant(tenant, batch, PushKind.BACKFILL)
            response = await self._sink.push(group)
            for rejection in response.rejected.values():
                raise rejection
            self._metrics.accepted(tenant, size_bytes)
        errors = [] if error is None else [str(error)]
        return BackfillResult(len(batch), refusals.entries_count, hidden, errors)

    def _prepare(
        self, tenant: str, part: EntryBatch, limits: Limits, tombstones: Tombstones
    ) -> tuple[EntryBatch, int, Refusals, dict[str, int]]:
        """Return the entries to store, their size, refusals, and counts of hidden ones.

        The counts say how many entries each delete request, or retention, will hide
        from queries. Blocking.
        """
        [prepared] = self._preparation.prepare(
            JoinedBatch.of(part), [tenant], limits, self._clock.now_ns()
        )
        self._metrics.truncated(tenant, prepared.truncated_count)
        batch = prepared.joined.batch
        hidden = {
            request.id if request else RETENTION: len(entries)
            for request, entries, _ in hidden_parts(batch, tombstones)
        }
        return batch, prepared.size_bytes, prepared.refusals or Refusals(), hidden

    async def _throttle(self, took_ns: int) -> None:
        """Pause if live pushes have arrived since the last part."""
        live_count = self._live_pushes()
        if live_count != self._live_seen:
            self._live_seen = live_count
            await asyncio.sleep(min(PAUSE_RATIO * took_ns / NS_PER_S, PAUSE_S_MAX))


def _limits_for(limits: Limits, *, is_verbatim: bool) -> Limits:
    changes = {"reject_old_samples": False} | (_VERBATIM if is_verbatim else {})
    return limits.model_copy(update=changes)
