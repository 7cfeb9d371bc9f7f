"""Flush tenants when they are due, trim the hot tier, remove idle streams.

Owns one task, and during a round one for each tenant with unflushed files. Small
flushes run concurrently and large ones one at a time, so that memory stays bounded. A
flush that fails is repeated in the next round; its entries stay where they are.
"""

import asyncio
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from enum import Enum

import msgspec

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lanes import Lanes, is_small
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import BackgroundJob
from loki_py.base.runtime.tasks import (
    end_task,
    for_each,
    report_failure,
    stepwise,
    supervise,
)
from loki_py.base.time_units import NS_PER_S
from loki_py.config.schema import IngesterConfig
from loki_py.errors import LokiError, Unavailable
from loki_py.ingester.blocks.flush_records import DUPLICATES_UNCOUNTED, FlushRecord
from loki_py.ingester.blocks.store import BlockStore, LocalFile
from loki_py.ingester.flush.flusher import Flusher, FlushOutcome, OnFlushed
from loki_py.ingester.flush.handover import (
    Successors,
    handed_over,
    record_of,
    streams_of,
)
from loki_py.ingester.flush.hot_tier import HotTier
from loki_py.ingester.head.generation import IngesterState
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.stagger import staggered
from loki_py.model.labels import LabelSet


class FlushReason(Enum):
    """Why blocks are flushed; the values are Loki's metric labels."""

    FULL = "full"
    IDLE = "idle"
    MAX_AGE = "max_age"
    FORCED = "forced"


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
        instance_id: str,
        hot_tier: HotTier,
        lanes: Lanes,
        clock: Clock,
        metrics: IngesterMetrics,
        on_flushed: OnFlushed,
    ) -> None:
        self._state = state
        self._blocks = blocks
        self._flusher = flusher
        self._config = config
        self._instance_id = instance_id
        self._hot_tier = hot_tier
        self._clock = clock
        self._metrics = metrics
        self._on_flushed = on_flushed
        self._lanes = lanes
        self._flushing: set[str] = set()  # these tenants flush, or wait for a lane
        self._flush_ended = asyncio.Condition()
        self._quarantining = asyncio.Lock()
        self._is_stopping = False
        # By tenant: since when its unflushed files have waited, on the monotonic clock.
        self._waiting_ns: dict[str, int] = {}
        self.errors: dict[str, str] = {}
        self.round_began_ns: int | None = None
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin to flush tenants when they are due."""
        self._task = supervise(self._run, TASK, is_essential=True)

    async def stop(self) -> None:
        """Wait for the running flushes to finish, then stop the task."""
        self._is_stopping = True
        async with self._flush_ended:
            await self._flush_ended.wait_for(lambda: not self._flushing)
        await end_task(self._task)

    async def flush_all(self, successors: Successors | None = None) -> None:
        """Flush every tenant's block files; durable on return.

        Args:
            successors: the ingesters that take over small chunks when this ingester
                leaves; refused chunks are uploaded.

        Raises: Unavailable if the object store refuses.
        """
        files = [*self._blocks.files.values()]
        # A client that flushes after every push must not pay for all earlier flushes.
        is_last = self._is_stopping or successors is not None
        skips_recent = bool(_unflushed_tenants(files)) and not is_last
        await self.flush_files(files, successors)
        await self._hot_tier.check_all(skips_recent=skips_recent)
        await self.forget_idle_streams()

    async def flush_files(
        self, files: Iterable[LocalFile], successors: Successors | None = None
    ) -> None:
        """Flush the tenants with unflushed entries in some files; see `flush_all`."""
        failures: list[Exception] = []

        async def flush(tenant: str) -> None:
            async with self._turn_of(tenant):
                try:
                    if not failures:  # the store would probably refuse this one too
                        await self._flush(tenant, FlushReason.FORCED, successors)
                except Exception as error:  # noqa: BLE001  # raised when all have ended
                    failures.append(error)

        await for_each(flush, _unflushed_tenants(files))
        for error in failures:
            raise error

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(self._config.flush_check_ns / NS_PER_S)
            self.round_began_ns = self._clock.monotonic_ns()
            try:
                await self.flush_due()
            except OSError as error:
                log.warning("cannot trim the hot tier", reason=str(error))
            finally:
                self.round_began_ns = None

    async def flush_due(self) -> None:
        """Flush the tenants that are due; failed flushes are counted and repeated."""
        await self.flush_vanished()
        tenants = _unflushed_tenants(self._blocks.files.values())
        self.errors = {t: self.errors[t] for t in self.errors if t in tenants}
        await for_each(self._flush_if_due, tenants)
        await self._enforce_limits()

    async def flush_vanished(self) -> None:
        """Save the entries of deleted block files, which would end with the process."""
        if files := self._blocks.vanished():
            log.error("flushing a deleted block file", path=str(files[0].path))
            with suppress(Unavailable):  # counted and logged by `_try_flush`
                await self.flush_files(files)

    async def _flush_if_due(self, tenant: str) -> None:
        """Flush a tenant if it is due; a failure does not affect other tenants."""
        try:
            if not self._is_stopping and (reason := self._reason(tenant)):
                async with self._turn_of(tenant):
                    if not self._is_stopping:
                        await self._flush(tenant, reason)
        except Unavailable:
            return  # counted and logged by `_try_flush`
        except Exception as error:  # noqa: BLE001  # reported
            self._metrics.flush_failures.inc()
            self.errors[tenant] = "an unexpected error; see the log"
            report_failure(TASK, error, tenant=tenant)

    def _reason(self, tenant: str) -> FlushReason | None:
        files = self._blocks.unflushed(tenant)
        if not files:
            return None
        if any(local.is_damaged for local in files):
            return FlushReason.FORCED
        config, now_ns = self._config, self._clock.now_ns()
        if _line_bytes_of(tenant, files) >= config.pack_bytes_target:
            return FlushReason.FULL
        if now_ns - self._state.appended_ns[tenant] > config.chunk_idle_ns:
            return FlushReason.IDLE
        # Measure the age on both clocks, in case the wall clock was set back.
        monotonic_ns = self._clock.monotonic_ns()
        age_ns = max(
            now_ns - min(local.first_pushed_ns for local in files),
            monotonic_ns - self._waiting_ns.setdefault(tenant, monotonic_ns),
        )
        if age_ns > staggered(config.chunk_age_ns_max, self._instance_id, tenant):
            return FlushReason.MAX_AGE
        return FlushReason.FORCED if tenant in self.errors else None

    async def flush(self, tenant: str, reason: FlushReason) -> None:
        """Flush one tenant's block files; see `flush_all`."""
        async with self._turn_of(tenant):
            await self._flush(tenant, reason)

    @asynccontextmanager
    async def _turn_of(self, tenant: str) -> AsyncIterator[None]:
        """Wait for the tenant's running flush to end, and then for a lane."""
        async with self._flush_ended:
            await self._flush_ended.wait_for(lambda: tenant not in self._flushing)
            self._flushing.add(tenant)
        try:
            line_bytes = _line_bytes_of(tenant, self._blocks.unflushed(tenant))
            async with self._lanes.admitted(tenant, line_bytes):
                yield
        finally:
            self._flushing.remove(tenant)
            async with self._flush_ended:
                self._flush_ended.notify_all()

    async def _flush(
        self, tenant: str, reason: FlushReason, successors: Successors | None = None
    ) -> None:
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
        await self._on_flushed(tenant, outcome.index_key, outcome.index)
        if outcome.damage:
            async with self._quarantining:  # tenants share files
                await self._lanes.call(self._blocks.quarantine_damaged, outcome.damage)
        record = outcome.record
        if elsewhere or outcome.damage:  # those entries were not compared
            record = msgspec.structs.replace(record, duplicates=DUPLICATES_UNCOUNTED)
        await self._record_flush(record, files)
        seconds = (self._clock.monotonic_ns() - started_ns) / NS_PER_S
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
                await self._lanes.call(self._blocks.write_record, record)
        except OSError as error:
            log.warning(
                "flush record not written", tenant=record.tenant, reason=str(error)
            )
        self._blocks.add_record(record, files)
        self._hot_tier.note_flush(record)
        self._waiting_ns.pop(record.tenant, None)
        self.errors.pop(record.tenant, None)
        if flushed := [local.path.name for local in files if local.is_flushed]:
            with suppress(OSError):  # the deletion of the files tries again
                await self._lanes.call(self._blocks.expected.discard, flushed)

    async def _try_flush(
        self,
        tenant: str,
        files: Sequence[LocalFile],
        elsewhere: frozenset[LabelSet],
        reason: FlushReason,
    ) -> FlushOutcome:
        waiting_bytes = _line_bytes_of(tenant, files)
        has_backlog = waiting_bytes > BACKLOG_PACKS * self._config.pack_bytes_target
        # A small flush that paused would hold up the others.
        small = is_small(waiting_bytes)
        is_urgent = has_backlog or small or reason is FlushReason.FORCED
        try:
            return await self._lanes.call(
                BackgroundJob(is_urgent=lambda: is_urgent).run,
                self._flusher.flush,
                tenant,
                files,
                clock=self._clock,
                without=elsewhere,
                is_small=small,
                is_urgent=is_urgent,
                stays_hot=waiting_bytes <= self._config.hot_tier_bytes_max,
            )
        except (OSError, LokiError) as error:
            self._metrics.flush_failures.inc()
            self.errors[tenant] = str(error)
            log.warning("flush failed", tenant=tenant, reason=str(error))
            raise Unavailable(f"flush failed: {error}") from error

    async def _enforce_limits(self) -> None:
        await self._hot_tier.trim()
        await self.forget_idle_streams()

    async def forget_idle_streams(self) -> None:
        """Remove the idle streams that have no entries in any head or block file."""
        idle_ns = self._clock.now_ns() - self._config.chunk_idle_ns
        state = self._state
        async for tenant in stepwise([*state.tables]):
            if tenant not in state.tables:
                continue
            removed = state.remove_unused_streams(tenant, appended_before_ns=idle_ns)
            if removed:
                self._metrics.streams_removed.labels(tenant).inc(removed)


def _line_bytes_of(tenant: str, files: Sequence[LocalFile]) -> int:
    return sum(local.parts[tenant].line_bytes for local in files)


def _unflushed_tenants(files: Iterable[LocalFile]) -> Collection[str]:
    parts = (each for local in files for each in local.parts.items())
    return dict.fromkeys(tenant for tenant, part in parts if not part.flushed)
