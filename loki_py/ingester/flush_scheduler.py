"""Flush tenants when it is time, limit the hot tier, forget idle streams.

Owns one task. Flushes run one at a time, so that memory stays bounded. A flush that
fails is repeated in the next round; its entries stay where they are.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Sequence
from enum import Enum

from loki_py.config.schema import IngesterConfig
from loki_py.config.units import DAY_NS
from loki_py.errors import LokiError, Unavailable
from loki_py.ingester.blockstore import BlockStore, FlushRecord, LocalFile
from loki_py.ingester.flusher import Flusher, FlushOutcome
from loki_py.ingester.generation import IngesterState
from loki_py.ingester.handover import (
    Successors,
    handed_over,
    record_of,
    streams_of,
)
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.model.labels import LabelSet
from loki_py.runtime.clock import Clock
from loki_py.runtime.logs import logger_of
from loki_py.runtime.tasks import end_task
from loki_py.runtime.turns import Background


class FlushReason(Enum):
    """Why blocks are flushed; the values are Loki's metric labels."""

    FULL = "full"
    IDLE = "idle"
    MAX_AGE = "max_age"
    FORCED = "forced"


OnFlushed = Callable[[str, str, bytes], None]
"""Called with tenant, index key and index bytes once a flush is durable."""

HOT_FILE_BYTES = 16 << 20
"""The limit on the number of hot files: the size of the hot tier divided by this."""

HOT_FILES_MIN = 128
"""This many hot files are allowed however small the hot tier is: a quiet store cuts a
file every five minutes. Each costs every query some microseconds, and a start 1 ms."""

BEHIND_PACKS = 3
"""A flush of more than this many times `pack_target_size` does not rest for queries."""

REPLACED_LOOK_NS = 600_000_000_000
"""How often to check which flushes of earlier days a compactor has merged."""

log = logger_of("ingester")


class FlushScheduler:
    """Flushes a tenant's block files together, so that objects stay few and large."""

    def __init__(
        self,
        state: IngesterState,
        blocks: BlockStore,
        flusher: Flusher,
        config: IngesterConfig,
        *,
        clock: Clock,
        metrics: IngesterMetrics,
        on_flushed: OnFlushed,
    ) -> None:
        self._state = state
        self._blocks = blocks
        self._flusher = flusher
        self._config = config
        self._clock = clock
        self._metrics = metrics
        self._on_flushed = on_flushed
        self._one_at_a_time = asyncio.Lock()
        self._look_ns = 0
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin to flush tenants when they are due."""
        self._task = asyncio.create_task(self._run(), name="ingester-flushes")

    async def stop(self) -> None:
        """End after the current flush."""
        async with self._one_at_a_time:
            await end_task(self._task)

    async def flush_all(self, successors: Successors | None = None) -> None:
        """Flush every tenant's block files; durable on return.

        Args:
            successors: get chunks that are small; what they refuse is uploaded.

        Raises: Unavailable if the object store refuses.
        """
        for tenant in list(self._state.tables):
            await self._flush(tenant, FlushReason.FORCED, successors)
        await self._keep_bounds()

    async def let_go(self, tenant: str, replaced: Collection[str]) -> None:
        """Drop hot parts whose packs were merged, or queries would read both."""
        async with self._one_at_a_time:
            since_ns = self._clock.now_ns() - self._config.chunk_retain_ns
            for record in list(self._blocks.records.values()):
                may_go = record.tenant == tenant and record.flushed_ns <= since_ns
                if may_go and not set(record.packs).isdisjoint(replaced):
                    self._drop(record)
            await self._remove_unused()

    async def _let_go_replaced(self) -> None:
        """Drop what compactors of other processes have merged.

        Only flushes of former days are looked at, once in a while.
        """
        now_ns = self._clock.now_ns()
        if now_ns < self._look_ns:
            return
        self._look_ns = now_ns + REPLACED_LOOK_NS
        today_ns = now_ns // DAY_NS * DAY_NS
        for record in list(self._blocks.records.values()):
            if record.flushed_ns >= today_ns or not record.packs:
                continue
            if await asyncio.to_thread(self._flusher.is_replaced, record):
                await self.let_go(record.tenant, record.packs)

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(self._config.flush_check_ns / 1e9)
            try:
                await self.flush_due()
            except Exception:
                log.exception("flushed files were not dropped")

    async def flush_due(self) -> None:
        """Flush the tenants that are due; failed flushes are counted and repeated."""
        for tenant in list(self._state.tables):
            await self._flush_if_due(tenant)
        await self._keep_bounds()
        with contextlib.suppress(Unavailable):
            await self._let_go_replaced()

    async def _flush_if_due(self, tenant: str) -> None:
        """Flush a tenant if it is due; a failure does not affect other tenants."""
        try:
            reason = self._reason(tenant)
            if reason is not None:
                await self._flush(tenant, reason)
        except Unavailable:
            return  # counted and logged by `_try_flush`
        except Exception:
            self._metrics.flush_failures.inc()
            log.exception("flush broke", tenant=tenant)

    def _reason(self, tenant: str) -> FlushReason | None:
        files = self._blocks.unflushed(tenant)
        if not files:
            return None
        config, now_ns = self._config, self._clock.now_ns()
        if sum(f.parts[tenant].line_bytes for f in files) >= config.pack_bytes_target:
            return FlushReason.FULL
        if now_ns - self._state.appended_ns[tenant] > config.chunk_idle_ns:
            return FlushReason.IDLE
        if now_ns - min(local.created_ns for local in files) > config.chunk_age_ns_max:
            return FlushReason.MAX_AGE
        return None

    async def _flush(
        self, tenant: str, reason: FlushReason, successors: Successors | None = None
    ) -> None:
        async with self._one_at_a_time:
            files = self._blocks.unflushed(tenant)
            if not files:
                return
            started_ns = self._clock.monotonic_ns()
            elsewhere: frozenset[LabelSet] = frozenset()
            if successors is not None:
                elsewhere = await handed_over(tenant, files, successors)
                if elsewhere == streams_of(tenant, files):
                    await self._note(record_of(tenant, files, self._clock.now_ns()))
                    self._metrics.chunks_sent.inc(len(elsewhere))
                    return
            outcome = await self._try_flush(tenant, files, elsewhere, reason)
            self._on_flushed(tenant, outcome.index_key, outcome.index)
            if outcome.damage:
                await asyncio.to_thread(self._blocks.keep_damaged, outcome.damage)
            await self._note(outcome.record)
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

    async def _note(self, record: FlushRecord) -> None:
        """Remember a flush, and write its record to disk if that is possible.

        Without the record, the next start flushes the same files again and queries drop
        the duplicates. That is better than keeping files on a full disk.
        """
        try:
            await asyncio.to_thread(self._blocks.write_record, record)
        except OSError as error:
            log.warning("no flush record", tenant=record.tenant, reason=str(error))
        self._blocks.add_record(record)

    async def _try_flush(
        self,
        tenant: str,
        files: Sequence[LocalFile],
        elsewhere: frozenset[LabelSet],
        reason: FlushReason,
    ) -> FlushOutcome:
        waiting_bytes = sum(local.parts[tenant].line_bytes for local in files)
        is_behind = waiting_bytes > BEHIND_PACKS * self._config.pack_bytes_target
        is_urgent = is_behind or reason is FlushReason.FORCED
        try:
            return await asyncio.to_thread(
                Background(is_urgent=lambda: is_urgent).run,
                self._flusher.flush,
                tenant,
                files,
                clock=self._clock,
                without=elsewhere,
            )
        except (OSError, LokiError) as error:
            self._metrics.flush_failures.inc()
            log.warning("flush failed", tenant=tenant, reason=str(error))
            raise Unavailable(f"flush failed: {error}") from error

    async def _keep_bounds(self) -> None:
        """Drop the oldest hot parts over the bound; forget idle streams."""
        async with self._one_at_a_time:
            now_ns = self._clock.now_ns()
            self._drop_hot(now_ns)
            await self._remove_unused()
        idle_ns = now_ns - self._config.chunk_idle_ns
        for tenant, table in self._state.tables.items():
            removed = table.remove_unused(appended_before_ns=idle_ns)
            if removed:
                self._metrics.streams_removed.labels(tenant).inc(removed)

    async def _remove_unused(self) -> None:
        files, ulids = self._blocks.take_unused()
        if files or ulids:
            await asyncio.to_thread(self._blocks.remove, files, ulids)

    def _drop(self, record: FlushRecord) -> list[LocalFile]:
        """Forget the hot parts of a flush; return the files that hold nothing else."""
        dropped = self._blocks.drop(record)
        for part, _ in dropped:
            self._state.tables[record.tenant].holders[part.refs] -= 1
        return [local for _, local in dropped if not local.parts]

    def _drop_hot(self, now_ns: int) -> None:
        """Drop damaged files once their readable part is flushed, and excess files."""
        bytes_max, hot = self._config.hot_tier_bytes_max, self._blocks.hot_files()
        count_max = max(HOT_FILES_MIN, bytes_max // HOT_FILE_BYTES)
        hot_bytes, hot_count = sum(local.file.file_bytes for local in hot), len(hot)
        for record in sorted(self._blocks.records.values(), key=lambda r: r.ulid):
            if now_ns - record.flushed_ns < self._config.chunk_retain_ns:
                break
            is_within = hot_bytes <= bytes_max and hot_count <= count_max
            if is_within and not self._blocks.has_damage(record):
                continue
            for local in self._drop(record):
                hot_bytes -= local.file.file_bytes
                hot_count -= 1
