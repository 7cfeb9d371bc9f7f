"""The ingester: accepts pushes and serves scans, also after a restart.

Owns the WAL, the block files and three tasks (cuts, flushes and periodic checks). Start
order: block files, WAL replay, WAL, tasks; stop order is the reverse, with a last cut,
so that the next start finds nothing to replay.

The event loop makes all changes to data in memory; pool threads read only immutable
data.
"""

import asyncio
import math
import secrets
import shutil
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lanes import Lanes
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import end_task, stepwise, supervise
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import (
    OnDecided,
    PushResult,
    Selection,
    Subscription,
    WithWarnings,
)
from loki_py.config.limits import Overrides
from loki_py.config.schema import IngesterConfig
from loki_py.deletion.removals import Removals
from loki_py.errors import CopyDamaged
from loki_py.ingester.admission import (
    AdmissionRules,
    OwnershipOf,
    owns_everything,
    stream_count_of,
)
from loki_py.ingester.blocks.cutter import Cutter, register
from loki_py.ingester.blocks.damaged_files import DamagedFiles
from loki_py.ingester.blocks.store import BlockStore
from loki_py.ingester.flush.audit import FlushAudit
from loki_py.ingester.flush.checks import FlushChecks
from loki_py.ingester.flush.eviction import Eviction
from loki_py.ingester.flush.flusher import Flusher, WriteElsewhere
from loki_py.ingester.flush.handover import Successors
from loki_py.ingester.flush.hot_tier import HotTier
from loki_py.ingester.flush.idle_streams import IdleStreams
from loki_py.ingester.flush.scheduler import FlushScheduler
from loki_py.ingester.head.generation import Generation, IngesterState
from loki_py.ingester.intake import Claimant, Intake
from loki_py.ingester.losses import LocalLosses
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.range_digests import DigestCache
from loki_py.ingester.recovery import Replay, delete_cut_segments
from loki_py.ingester.scans import select
from loki_py.ingester.tails import Tails
from loki_py.ingester.wal.log import Log, LogSettings
from loki_py.ingester.wal.replay import ReplayStats, quarantined_copies, replay
from loki_py.ingester.wal.segment_file import Disk, ExpectedSegments
from loki_py.model.group_batch import GroupBatch, PushKind
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Conditions
from loki_py.model.tenant_loads import StreamCount
from loki_py.scan.spec import Scan
from loki_py.storage.abc import ObjectStore
from loki_py.storage.ledger import Ledger

TICK_SECONDS = 1.0
"""How often the age of the heads and the free disk space are checked."""

type FlushListener = Callable[[str, str, bytes], None]
"""Gets the arguments of `OnFlushed`, on a thread. The flush waits for it."""

log = logger_of("ingester")


@dataclass(frozen=True, slots=True)
class IngesterSettings:
    """The id of the ingester, and the folders of its files.

    Attributes:
        instance_id: part of object keys and file headers.
        config: the `ingester` section.
        wal_folder, block_folder, flush_folder: folders that only this ingester uses.
        index_lag_ns: how long queriers may take to notice a flush.
        erase_delay_ns: how long a damaged file stays if it may hold deleted lines.
        removals: says which entries of a lost flush are not uploaded again.
        ledger: that of the object store.
    """

    instance_id: str
    config: IngesterConfig
    wal_folder: Path
    block_folder: Path
    flush_folder: Path
    index_lag_ns: int = 0
    erase_delay_ns: int = 0
    removals: Removals = field(default_factory=Removals)
    ledger: Ledger | None = None


class Ingester:
    """One ingester; implements `cluster.protocols.IngesterClient` for local callers.

    Args:
        disk: the WAL's system calls; tests pass ones that fail.
        ownership: see `AdmissionRules`.
        claims: None outside a cluster.
        write_packs: None without workers.
    """

    def __init__(
        self,
        settings: IngesterSettings,
        *,
        store: ObjectStore,
        overrides: Overrides,
        clock: Clock,
        metrics: IngesterMetrics,
        disk: Disk | None = None,
        ownership: OwnershipOf = owns_everything,
        claims: Claimant | None = None,
        write_packs: WriteElsewhere | None = None,
    ) -> None:
        self._claims = claims
        self._settings = settings
        self._config = config = settings.config
        self._clock = clock
        self._metrics = metrics
        self._state = IngesterState()
        self._tails = Tails()
        self._blocks = BlockStore(settings.block_folder, settings.flush_folder)
        self._digests = DigestCache()
        self._run = secrets.token_hex(8)
        wal = LogSettings(
            settings.instance_id, config.wal.sync, config.wal.sync_interval_ns
        )
        self._wal = Log(settings.wal_folder, wal, disk=disk)
        metrics.wal_records.set_function(lambda: self._wal.stats.records)
        metrics.wal_fsyncs.set_function(lambda: self._wal.stats.syncs)
        self._cutter = Cutter(
            self._state,
            self._wal,
            self._blocks,
            metrics,
            instance_id=settings.instance_id,
            block_bytes=config.block_bytes_target,
        )
        self._flusher = Flusher(
            store,
            settings.instance_id,
            settings.flush_folder,
            write_packs,
            settings.ledger,
        )
        self._listeners: list[FlushListener] = []
        self._lanes = Lanes("flush")
        self._connect_flushes(FlushChecks(store, settings.removals, overrides, clock))
        self.rules = AdmissionRules(
            overrides, config.unordered_window_ns, config.chunk_idle_ns, ownership
        )
        self._connect_pushes()
        self.losses = LocalLosses(partial(_ahead_ns_max_of, overrides))
        self._blocks.on_damaged = partial(self.losses.add_file, is_new=True)
        self._ticks: asyncio.Task[None] | None = None
        self.is_running = False
        self.flush_on_stop = config.flush_on_shutdown
        self._started_ns = 0
        self._logged_bytes = 0

    def _connect_flushes(self, checks: FlushChecks) -> None:
        """Construct the components that flush block files and delete them."""
        settings = self._settings
        clock = self._clock
        state = self._state
        blocks = self._blocks
        config = self._config
        lanes = self._lanes
        self.audit = FlushAudit(
            blocks,
            checks,
            self._flusher,
            lanes,
            clock,
            self._metrics,
            self._notify_flushed,
        )
        self._hot_tier = hot_tier = HotTier(
            state,
            blocks,
            config,
            clock,
            audit=self.audit,
            index_lag_ns=settings.index_lag_ns,
        )
        self._flushes = FlushScheduler(
            state,
            blocks,
            self._flusher,
            config,
            instance_id=settings.instance_id,
            hot_tier=hot_tier,
            lanes=lanes,
            clock=clock,
            metrics=self._metrics,
            on_flushed=self._notify_flushed,
        )
        self._damaged = DamagedFiles(
            block_folder=settings.block_folder,
            wal_folder=settings.wal_folder,
            clock=clock,
            delay_ns=settings.erase_delay_ns,
        )
        self._eviction = Eviction(
            self._cutter, blocks, self._flushes, hot_tier, self._damaged
        )

    def _connect_pushes(self) -> None:
        """Construct the write path."""
        config = self._config
        idle_ns = self._config.chunk_idle_ns
        self._intake = Intake(
            instance_id=self._settings.instance_id,
            state=self._state,
            rules=self.rules,
            wal=self._wal,
            cutter=self._cutter,
            tails=self._tails,
            claims=self._claims,
            config=config,
            metrics=self._metrics,
            clock=self._clock,
        )
        self._idle_streams = IdleStreams(
            self._state, self._eviction, self._clock, idle_ns
        )

    @property
    def flushes_by_default(self) -> bool:
        """Whether the settings require a flush at shutdown."""
        return self._config.flush_on_shutdown

    @property
    def has_losses(self) -> bool:
        return bool(self.losses.known())

    @property
    def flush_error(self) -> str:
        """Why a flush failed that has not succeeded since; empty if none did."""
        errors = self._flushes.errors or self.audit.errors
        return next(reversed(errors.values()), "")

    @property
    def flush_delay_ns(self) -> int:
        """How long a tenant that is due may have waited for its flush."""
        began_ns = self._flushes.round_began_ns
        return 0 if began_ns is None else self._clock.monotonic_ns() - began_ns

    @property
    def disk_error(self) -> str:
        """Why the disk takes no entries; empty if it does."""
        of_wal = self._wal.recent_failure
        errors = self._intake.disk_error, of_wal, self._cutter.last_error
        return next(filter(None, errors), "")

    def unflushed_since_ns(self) -> int | None:
        """Return when the oldest unflushed entry was pushed; None if there is none.

        The result is 0 if it was pushed before startup: the WAL has no arrival times.
        """
        since_ns = self.oldest_unflushed_ns()
        return since_ns if since_ns is None or since_ns > self._started_ns else 0

    def oldest_unflushed_ns(self) -> int | None:
        """Like `unflushed_since_ns`, but a replayed entry counts as pushed then."""
        generations = (*self._state.sealed, self._state.open)
        found = [each.created_ns for each in generations if each.heads]
        found += [
            local.first_pushed_ns
            for local in self._blocks.files.values()
            if not local.is_flushed
        ]
        return min(found, default=None)

    def held_from_ns(self, tenant: str) -> int | None:
        """Return the oldest timestamp that a querier may find only here, if any."""
        generations = (*self._state.sealed, self._state.open)
        found = [g.oldest_ns[tenant] for g in generations if tenant in g.oldest_ns]
        found += [
            part.min_ns
            for _, part in self._blocks.parts_of(tenant)
            if not (part.flushed and self._hot_tier.is_visible(part.flushed))
        ]
        return min(found, default=None)

    def tenants(self) -> list[str]:
        """Return the tenants that have streams here, flushed or not."""
        return [tenant for tenant, table in self._state.tables.items() if len(table)]

    def active_streams(self, count_min: int) -> dict[str, int]:
        """Count the active streams of the tenants that may have at least this many."""
        since_ns = self._clock.now_ns() - self._config.chunk_idle_ns
        return {
            tenant: int(table.active(appended_since_ns=since_ns).sum())
            for tenant, table in self._state.tables.items()
            if len(table) >= count_min
        }

    def stream_count(self, tenant: str) -> StreamCount:
        if (table := self._state.tables.get(tenant)) is None:
            return StreamCount()
        return stream_count_of(tenant, table, self.rules, now_ns=self._clock.now_ns())

    def stream_ratios(self, ratio_min: float) -> dict[str, float]:
        """Return `StreamCount.ratio` of the tenants that may have at least this."""
        limits_of, found = self.rules.overrides.limits_of, {}
        for tenant, table in self._state.tables.items():
            limits = limits_of(tenant)
            most = filter(None, (limits.streams_local_max, limits.streams_global_max))
            if len(table) >= ratio_min * min(most, default=math.inf):
                found[tenant] = self.stream_count(tenant).ratio
        return found

    def widest_label(self, tenant: str) -> tuple[str, int]:
        """Return the label with the most values among active streams, and how many."""
        if (table := self._state.tables.get(tenant)) is None:
            return "", 0
        since_ns = self._clock.now_ns() - self._config.chunk_idle_ns
        return table.widest_label(appended_since_ns=since_ns)

    def release_streams(self, tenant: str, *, idle_ns: int) -> int:
        """Stop counting streams that were idle this long; return how many there are."""
        table = self._state.tables.get(tenant)
        now_ns = self._clock.now_ns()
        if table is None:
            return 0
        return table.deactivate(
            appended_since_ns=now_ns - self._config.chunk_idle_ns,
            appended_before_ns=now_ns - idle_ns,
        )

    def note_damaged(self, generation: int) -> bool:
        """Record that a worker cannot read a block file; return whether we hold it."""
        if local := self._blocks.files.get(generation):
            local.is_damaged = True
        return local is not None

    def close_to_pushes(self) -> None:
        """Refuse pushes from now on; reads and flushes continue."""
        self._intake.is_open = False

    def on_flushed(self, listener: FlushListener) -> None:
        """Call the listener with every index file that a flush writes."""
        self._listeners.append(listener)

    def reason_not_ready(self) -> str | None:
        """Return why pushes would be refused, None if they are accepted."""
        if not self._intake.is_open:
            return "ingester is replaying its WAL or stopping"
        return None

    async def start(self) -> None:
        """Open the files on disk, replay the WAL, then serve.

        Raises: OSError, UnknownVersion if the disk cannot be used.
        """
        started_ns = self._clock.monotonic_ns()
        segment_max = await asyncio.to_thread(self._recover)
        self._wal.start(segment_min=segment_max + 1)
        await self._cutter.delete_cut_segments()
        if self.losses.known():
            # Until a damaged segment is cut, every replay finds its loss again.
            self._cutter.seal()
        self._cutter.start()
        self._flushes.start()
        self._ticks = supervise(self._tick_forever, "ingester-ticks", is_essential=True)
        self._intake.is_open = True
        self.is_running = True
        self._started_ns = self._clock.now_ns()
        seconds = (self._clock.monotonic_ns() - started_ns) / NS_PER_S
        self._metrics.wal_replay_seconds.set(seconds)

    async def stop(self) -> None:
        """Stop accepting pushes, cut the heads, and close the WAL."""
        self._intake.is_open = False
        self.is_running = False
        await end_task(self._ticks)
        self._cutter.seal()
        await self._cutter.stop()
        await self._flushes.stop()
        if self.flush_on_stop:
            await self._flushes.flush_all()
        await self._flushes.flush_vanished()
        await self._hot_tier.stop()
        await self._wal.stop()

    async def push(self, group: GroupBatch, _: OnDecided | None = None) -> PushResult:
        """Store the group; see `cluster.protocols.EntrySink.push`."""
        if group.kind is PushKind.BACKFILL:
            for tenant in group.tenants:
                await self._idle_streams.make_room(tenant)
        result = await self._intake.push(group)
        if group.kind is PushKind.HANDOVER:
            for tenant in group.tenants:
                self._eviction.forget_tokens(tenant)
            self._metrics.received.note(group.rows.entries(), result.rejected)
        return result

    async def select(self, tenant: str, scan: Scan) -> Selection:
        """Return the fragments that match a scan; see `IngesterClient.select`."""

        def selected() -> Selection:
            files = self._hot_tier.readable_parts(tenant)
            return select(
                tenant, scan, self._state, self._blocks, files, self._digests, self._run
            )

        found = None
        for _ in self._blocks.files:
            with suppress(CopyDamaged):  # the next attempt may do without that file
                found = selected()
                break
        found = found or selected()
        start_ns = (scan.since or scan).start_ns
        missing = self.losses.warnings_of(tenant, start_ns, scan.end_ns)
        return replace(found, missing=missing) if missing else found

    async def series(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> WithWarnings[Sequence[LabelSet]]:
        """Return matching label sets; see `IngesterClient.series`."""
        table = self._state.indexed_table_of(tenant)
        missing = self.losses.warnings_of(tenant, start_ns, end_ns)
        if table is None:
            return WithWarnings((), missing)
        refs = table.select_held(matchers, start_ns=start_ns, end_ns=end_ns)
        return WithWarnings(table.labels_of(refs), missing)

    async def labels(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> WithWarnings[Collection[str]]:
        """Return label names, or values of one label; see `EntrySource.labels`."""
        table = self._state.indexed_table_of(tenant)
        missing = self.losses.warnings_of(tenant, start_ns, end_ns)
        if table is None:
            return WithWarnings((), missing)
        selected = table.select_held(matchers, start_ns=start_ns, end_ns=end_ns)
        refs = None if len(selected) == len(table) else selected
        index = table.index
        found = index.names(refs) if name is None else index.values(name, refs)
        return WithWarnings(found, missing)

    def tail(self, tenant: str) -> Subscription:
        """Subscribe to new durable entries; see `cluster.protocols.EntryFeed`."""
        return self._tails.subscribe(tenant)

    async def flush(self, successors: Successors | None = None) -> None:
        """Flush all entries to the object store; `successors` get the small chunks."""
        self._cutter.seal()
        await self._cutter.drained()
        await self._flushes.flush_all(successors)

    async def evict(
        self, tenant: str, *, start_ns: int, end_ns: int, token: str
    ) -> bool:
        """Flush entries and delete their local copies; see `LocalCopies.evict`."""
        return self.is_running and await self._eviction.evict(
            tenant, start_ns=start_ns, end_ns=end_ns, token=token
        )

    async def drop_copies(self, tenant: str, *, end_ns: int) -> bool:
        """Delete copies of old flushed entries; see `LocalCopies.drop_copies`."""
        return self.is_running and await self._eviction.drop_copies(
            tenant, end_ns=end_ns
        )

    async def drop_replaced(self, tenant: str, packs: Collection[str]) -> None:
        """Drop copies of merged packs; see `LocalCopies.drop_replaced`."""
        if self.is_running:
            await self._eviction.drop_replaced(tenant, packs)

    def hot_tier_bytes(self) -> int:
        """Return the total size of the fully flushed block files. Thread-safe."""
        return self._hot_tier.size_bytes()

    async def shrink_hot_tier(self, bytes_max: int) -> int:
        """Shrink the hot tier to `bytes_max`, oldest first; return the bytes freed.

        Raises: OSError.
        """
        before = self.hot_tier_bytes()
        await self._hot_tier.trim(bytes_max)
        return max(before - self.hot_tier_bytes(), 0)

    async def _tick_forever(self) -> None:
        while True:
            self._tick()
            await self._wal.note_length()
            await self._count_streams()
            if self._damaged:
                await self._erase_damaged()
            await asyncio.sleep(TICK_SECONDS)

    async def _erase_damaged(self) -> None:
        try:
            await asyncio.to_thread(self._damaged.erase_due)
        except OSError as error:
            log.warning("damaged file not emptied", reason=str(error))

    def _tick(self) -> None:
        now_ns = self._clock.now_ns()
        self._intake.seal_if_due(now_ns)
        if self._has_head_to_flush(now_ns):  # only block files are flushed
            self._cutter.seal()
        if self._wal.has_lost_segment():
            log.error("the WAL was deleted; its entries are written to a block file")
            self._cutter.seal()
        usage = shutil.disk_usage(self._settings.block_folder)
        # As `df` counts: space reserved for root is neither used nor free.
        ratio = usage.used / max(usage.used + usage.free, 1)
        self._intake.disk_error = (
            f"local disk is {ratio:.1%} full, limit is "
            f"{self._config.disk_ratio_max:.1%}; {usage.free} bytes are free"
            if ratio >= self._config.disk_ratio_max
            else ""
        )
        metrics = self._metrics
        metrics.head_bytes.set(self._state.head_bytes)
        before = self._logged_bytes
        self._logged_bytes = self._wal.stats.bytes
        metrics.wal_bytes.inc(self._logged_bytes - before)
        metrics.wal_bytes_in_use.set(self._wal.size_bytes)
        files = self._blocks.files.values()
        metrics.block_file_bytes.set(sum(local.file.file_bytes for local in files))

    def _has_head_to_flush(self, now_ns: int) -> bool:
        """Return whether a tenant with a head is old or idle enough for a flush."""
        config, generation = self._config, self._state.open
        age_ns = now_ns - (generation.created_ns or now_ns)
        if age_ns <= min(config.chunk_age_ns_max, config.chunk_idle_ns):
            return False
        last_ns = min(
            map(self._state.appended_ns.__getitem__, generation.heads), default=now_ns
        )
        return (
            age_ns > config.chunk_age_ns_max or now_ns - last_ns > config.chunk_idle_ns
        )

    async def _count_streams(self) -> None:
        """Forget the tenants without streams, and set the gauges of the others."""
        for tenant in self._state.forget_idle_tenants():
            self._metrics.forget(tenant)
        async for tenant, table in stepwise([*self._state.tables.items()]):
            self._metrics.streams.labels(tenant).set(len(table))

    async def _notify_flushed(self, tenant: str, key: str, data: bytes) -> None:
        if self._claims is not None:
            self._claims.note_flush(tenant)
        for listener in self._listeners:
            await self._lanes.call(listener, tenant, key, data)

    def _recover(self) -> int:
        """Open the block files and replay the WAL.

        Returns the highest WAL segment number that a block file covers.

        Blocking; nothing else runs yet, so the state may be changed here.
        """
        self._blocks.open_all()
        self._damaged.start()
        segment_max = 0
        for local in list(self._blocks.files.values()):
            register(local, self._blocks, self._state)
            segment_max = max(segment_max, local.file.header.segment_max)
        wal_folder = self._settings.wal_folder
        delete_cut_segments(wal_folder, self._blocks.files.values())
        for tenant, part in self._blocks.settle_records():
            self._state.tables[tenant].use_counts[part.refs] -= 1
        records = self._blocks.records.values()
        self._flusher.start(key for record in records for key in record.packs)
        self._state.open = Generation(self._blocks.next_generation())
        stats = ReplayStats()
        replayed = Replay(
            self._state,
            self._config.head_bytes_max,
            self._cutter.seal_replayed,
            self._clock.now_ns(),
        )
        self._cutter.open_replayed(replayed.run(replay(wal_folder, stats)))
        self._find_losses()
        for tenant, table in self._state.tables.items():
            table.recovered_ns = self._clock.now_ns()
            self._state.appended_ns.setdefault(tenant, table.recovered_ns)
        self._metrics.wal_recovered_entries.inc(replayed.entries)
        self._metrics.wal_corruptions.labels("record").inc(stats.quarantined)
        self._metrics.wal_corruptions.labels("orphan").inc(replayed.orphans)
        for reason in stats.reasons:
            log.warning("bytes of the WAL quarantined", reason=reason)
        if stats.records or stats.quarantined:
            log.info(
                "WAL replayed",
                segments=stats.segments,
                entries=replayed.entries,
                torn_bytes=stats.torn_bytes,
                quarantined=stats.quarantined,
                quarantined_bytes=stats.quarantined_bytes,
            )
        return segment_max

    def _find_losses(self) -> None:
        """Add the damaged and the vanished files to the losses. Blocking."""
        blocks, wal_folder = self._blocks, self._settings.wal_folder
        for path in (*blocks.quarantined(), *quarantined_copies(wal_folder)):
            self.losses.add_file(path)
        now_ns, segments = self._clock.now_ns(), ExpectedSegments(wal_folder)
        self.losses.add_vanished(segments, segments.with_records(), now_ns)
        unflushed = [f.path.name for f in blocks.files.values() if not f.is_flushed]
        self.losses.add_vanished(blocks.expected, unflushed, now_ns)


def _ahead_ns_max_of(overrides: Overrides) -> int:
    every = overrides.defaults, *overrides.tenants.values()
    return max(limits.creation_grace_ns for limits in every)
