"""Flush tenants when they are due, trim the hot tier, remove idle streams.

Owns one task. Flushes run one at a time, so that memory stays bounded. A flush that
fails is repeated in the next round; its entries stay where they are.
"""

import asyncio
from collections.abc import Callable, Sequence
from enum import Enum

import msgspec

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import BackgroundJob
from loki_py.base.runtime.tasks import end_task, report_failure, supervise
from loki_py.config.schema import IngesterConfig
from loki_py.errors import LokiError, Unavailable
from loki_py.ingester.blockstore import BlockStore, LocalFile
from loki_py.ingester.flush_records import DUPLICATES_UNCOUNTED, FlushRecord
from loki_py.ingester.flusher import Flusher, FlushOutcome
from loki_py.ingester.generation import IngesterState
from loki_py.ingester.handover import (
    Successors,
    handed_over,
    record_of,
    streams_of,
)
from loki_py.ingester.hot_tier import HotTier
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.model.labels import LabelSet


class FlushReason(Enum):
    """Why blocks are flushed; the values are Loki's metric labels."""

    FULL = "full"
    IDLE = "idle"
    MAX_AGE = "max_age"
    FORCED = "forced"


OnFlushed = Callable[[str, str, bytes], None]
"""Called with tenant, index key and index bytes once a flush is durable."""

BACKLOG_PACKS = 3
"""A flush larger than this multiple of `pack_target_size` does not yield to queries."""

TASK = "ingester-flushes"

log = logger_of("ingester")


class FlushScheduler:
    """Flushes a tenant's block files together, so that objects stay few and large.

    Attributes:
        errors: why the last flush of a tenant failed; such a tenant stays due.
        round_began_ns: when the running round over all tenants began, on the monotonic
            clock; None between rounds.
    """

    def __init__(
        self,
        state: IngesterState,
        blocks: BlockStore,
        flusher: Flusher,
        config: IngesterConfig,
        *,
        hot_tier: HotTier,
        clock: Clock,
        metrics: IngesterMetrics,
        on_flushed: OnFlushed,
    ) -> None:
        self._state = state
        self._blocks = blocks
        self._flusher = flusher
        self._config = config
        self._hot_tier = hot_tier
        self._clock = clock
        self._metrics = metrics
        self._on_flushed = on_flushed
        self._one_at_a_time = asyncio.Lock()
        # By tenant: since when its unflushed files have waited, on the monotonic clock.
        self._waiting_ns: dict[str, int] = {}
        self.errors: dict[str, str] = {}
        self.round_began_ns: int | None = None
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin to flush tenants when they are due."""
        self._task = supervise(self._run, TASK, is_essential=True)

    async def stop(self) -> None:
        """Wait for the current flush to finish, then stop the task."""
        async with self._one_at_a_time:
            await end_task(self._task)

    async def flush_all(self, successors: Successors | None = None) -> None:
        """Flush every tenant's block files; durable on return.

        Args:
            successors: the ingesters that take over small chunks when this ingester
                leaves; refused chunks are uploaded.

        Raises: Unavailable if the object store refuses.
        """
        for tenant in list(self._state.tables):
            await self.flush(tenant, FlushReason.FORCED, successors)
        await self._enforce_limits()

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(self._config.flush_check_ns / 1e9)
            self.round_began_ns = self._clock.monotonic_ns()
            try:
                await self.flush_due()
            except OSError as error:
                log.warning("cannot trim the hot tier", reason=str(error))
            finally:
                self.round_began_ns = None

    async def flush_due(self) -> None:
        """Flush the tenants that are due; failed flushes are counted and repeated."""
        for tenant in list(self._state.tables):
            await self._flush_if_due(tenant)
        await self._enforce_limits()

    async def _flush_if_due(self, tenant: str) -> None:
        """Flush a tenant if it is due; a failure does not affect other tenants."""
        try:
            reason = self._reason(tenant)
            if reason is not None:
                await self.flush(tenant, reason)
        except Unavailable:
            return  # counted and logged by `_try_flush`
        except Exception as error:  # noqa: BLE001  # reported
            self._metrics.flush_failures.inc()
            self.errors[tenant] = "an unexpected error; see the log"
            report_failure(TASK, error, tenant=tenant)

    def _reason(self, tenant: str) -> FlushReason | None:
        files = self._blocks.unflushed(tenant)
        if not files:
            self.errors.pop(tenant, None)
            return None
        if any(local.is_damaged for local in files):
            return FlushReason.FORCED
        config, now_ns = self._config, self._clock.now_ns()
        if sum(f.parts[tenant].line_bytes for f in files) >= config.pack_bytes_target:
            return FlushReason.FULL
        if now_ns - self._state.appended_ns[tenant] > config.chunk_idle_ns:
            return FlushReason.IDLE
        # Measure the age on both clocks, in case the wall clock was set back.
        monotonic_ns = self._clock.monotonic_ns()
        age_ns = max(
            now_ns - min(local.created_ns for local in files),
            monotonic_ns - self._waiting_ns.setdefault(tenant, monotonic_ns),
        )
        if age_ns > config.chunk_age_ns_max:
            return FlushReason.MAX_AGE
        return FlushReason.FORCED if tenant in self.errors else None

    async def flush(
        self, tenant: str, reason: FlushReason, successors: Successors | None = None
    ) -> None:
        """Flush one tenant's block files; see `flush_all`."""
        async with self._one_at_a_time:
            files = self._blocks.unflushed(tenant)
            if not files:
                return
            started_ns = self._clock.monotonic_ns()
            elsewhere: frozenset[LabelSet] = frozenset()
            if successors is not None:
                elsewhere = await handed_over(tenant, files, successors)
                if elsewhere == streams_of(tenant, files):
                    record = record_of(tenant, files, self._clock.now_ns())
                    await self._record_flush(record, files)
                    self._metrics.chunks_sent.inc(len(elsewhere))
                    return
            outcome = await self._try_flush(tenant, files, elsewhere, reason)
            self._on_flushed(tenant, outcome.index_key, outcome.index)
            if outcome.damage:
                await asyncio.to_thread(self._blocks.quarantine_damaged, outcome.damage)
            record = outcome.record
            if elsewhere or outcome.damage:  # those entries were not compared
                record = msgspec.structs.replace(
                    record, duplicates=DUPLICATES_UNCOUNTED
                )
            await self._record_flush(record, files)
        seconds = (self._clock.monotonic_ns() - started_ns) / 1e9
        self._metrics.flush_seconds.observe(seconds)
        self._metrics.chunks_sent.inc(len(elsewhere))
        self._metrics.duplicates.inc(outcome.record.duplicates)
        self._metrics.chunks_flushed.labels(reason.value).inc(outcome.chunks_count)
        log.info(
            "flushed",
            tenant=tenant,
            reason=reason.value,
            chunks=outcome.chunks_count,
            packs=len(outcome.record.packs),
            seconds=round(seconds, 3),
        )

    async def _record_flush(
        self, record: FlushRecord, files: Sequence[LocalFile]
    ) -> None:
        """Remember a flush, and write its record to disk if that is possible.

        Without the record, the next start flushes the same files again and queries drop
        the duplicates. That is better than keeping files on a full disk. No record is
        written if a file is damaged, because an intact copy restored from a backup
        would then count as flushed.
        """
        try:
            if not any(local.is_damaged for local in files):
                await asyncio.to_thread(self._blocks.write_record, record)
        except OSError as error:
            log.warning(
                "flush record not written", tenant=record.tenant, reason=str(error)
            )
        self._blocks.add_record(record, files)
        self._hot_tier.note_flush(record)
        self._waiting_ns.pop(record.tenant, None)
        self.errors.pop(record.tenant, None)

    async def _try_flush(
        self,
        tenant: str,
        files: Sequence[LocalFile],
        elsewhere: frozenset[LabelSet],
        reason: FlushReason,
    ) -> FlushOutcome:
        waiting_bytes = sum(local.parts[tenant].line_bytes for local in files)
        has_backlog = waiting_bytes > BACKLOG_PACKS * self._config.pack_bytes_target
        is_urgent = has_backlog or reason is FlushReason.FORCED
        try:
            return await asyncio.to_thread(
                BackgroundJob(is_urgent=lambda: is_urgent).run,
                self._flusher.flush,
                tenant,
                files,
                clock=self._clock,
                without=elsewhere,
            )
        except (OSError, LokiError) as error:
            self._metrics.flush_failures.inc()
            self.errors[tenant] = str(error)
            log.warning("flush failed", tenant=tenant, reason=str(error))
            raise Unavailable(f"flush failed: {error}") from error

    async def _enforce_limits(self) -> None:
        await self._hot_tier.trim()
        self.forget_idle_streams()

    def forget_idle_streams(self) -> None:
        """Remove the idle streams that have no entries in any head or block file."""
        idle_ns = self._clock.now_ns() - self._config.chunk_idle_ns
        state = self._state
        for tenant in state.tables:
            removed = state.remove_unused_streams(tenant, appended_before_ns=idle_ns)
            if removed:
                self._metrics.streams_removed.labels(tenant).inc(removed)
