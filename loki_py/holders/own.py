"""Maintain the etcd key that marks this ingester as a holder; see `holders.ring`.

A placement is the replication factor and zone awareness with which entries were
written. Invariant: a push is accepted only after the key names this disk, and states no
stronger placement than the push has. Used on the event loop.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Protocol

from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import backoff_s
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import NotReady
from loki_py.holders import repairs
from loki_py.holders.desc import Holder, Holding
from loki_py.holders.disk_id import DiskId
from loki_py.holders.history import History
from loki_py.holders.history_files import HistoryFiles
from loki_py.holders.keys import Decide
from loki_py.holders.ring import HolderRing
from loki_py.holders.stamps import NOTICE_S
from loki_py.model.losses import Loss
from loki_py.ring.desc import Placement
from loki_py.ring.kv.abc import KvUnavailable
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.mirror import GRACE_HEARTBEATS

REFRESH_NS = 10 * NS_PER_S
"""How often the disk's serial is incremented while there are unflushed entries.

A backup taken less than this long before a crash cannot be told apart from the original
disk.
"""

RELEASE_ATTEMPTS_MAX = 20
"""The maximum number of attempts to delete the holder key, over about half a minute.

No other process deletes the key.
"""

UNREPLICATED = Placement(1)
"""The placement assumed for entries that no holder key describes.

An example is entries that were written in single-process mode.
"""

log = logger_of("ring")


class OwnLosses(Protocol):
    """What the ingester has lost; see `ingester.losses`."""

    def known(self) -> Sequence[Loss]: ...

    def accept(self, losses: Sequence[Loss]) -> None: ...


class OwnHolder:
    """Writes, refreshes and deletes the holder key of this process.

    Attributes:
        history: the disk's history, once `open_disk` has read it.

    Args:
        unflushed_since_ns: see `Ingester.unflushed_since_ns`.
        store_mark: returns the key of our object store's mark, for the history.
        rollbacks: counts the rollbacks of etcd that this process has noticed.
    """

    def __init__(
        self,
        ring: HolderRing,
        lifecycler: Lifecycler,
        disk: DiskId,
        *,
        unflushed_since_ns: Callable[[], int | None],
        store_mark: Callable[[], str],
        rollbacks: Callable[[], int],
        losses: OwnLosses,
        clock: Clock,
    ) -> None:
        self._losses = losses
        self._reported: Sequence[Loss] = ()  # that a marker stands for
        self.history = HistoryFiles(disk.folders)
        self._ring = ring
        self._lifecycler = lifecycler
        self._disk = disk
        self._unflushed_since_ns = unflushed_since_ns
        self._store_mark = store_mark
        self._rollbacks = rollbacks
        self._clock = clock
        self._was_member = False  # whether the disk has been in a ring before
        self._configured = ring.settings.placement
        self._holding: Holding | None = None
        self._doubts = 0
        self._doubts_flushed = 0
        self._is_released = False
        self._was_key_lost = False
        self._history_ns = 0  # when a failed write of the history is repeated
        self._refresh_ns = 0  # when the next refresh is due, on the monotonic clock
        self._writing, self._reporting = asyncio.Lock(), asyncio.Lock()

    @property
    def is_registered(self) -> bool:
        return self._holding is not None

    @property
    def doubts(self) -> int:
        """Counts the events after which entries may have too few replicas.

        One such event is a push whose placement is weaker than configured, or unknown.
        The other is a rollback of the key-value store, which may have lost a repair
        marker.
        """
        return self._doubts + self._rollbacks()

    @property
    def needs_flush(self) -> bool:
        return self._is_weak or self.doubts != self._doubts_flushed

    @property
    def _is_weak(self) -> bool:
        return self._holding is not None and self._holding.placement != self._configured

    @property
    def _is_seen(self) -> bool:
        """Whether our view of the ring has our key, with the expected content."""
        seen = self._ring.keys.get(self._lifecycler.desc.instance_id)
        return (
            seen is not None
            and seen.started_ns == self._lifecycler.desc.started_ns
            and self._holding is not None
            and seen.placement == self._holding.placement
        )

    async def open_disk(self) -> None:
        """Read the disk's id and history; call it before any ring entry is written."""
        await asyncio.to_thread(self._disk.open, new_ulid(self._clock.now_ns()))
        self._lifecycler.set_disk_id(self._disk.id)
        self._was_member = bool(self._lifecycler.desc.tokens) and self._disk.had_folders
        await asyncio.to_thread(self.history.read)

    async def update(self) -> None:
        """Write the key at startup, when it is wrong, and when a refresh is due.

        Raises: Unavailable, CorruptData.
        """
        if not self._lifecycler.is_registered:
            return
        if self._holding is None and (
            self._ring.is_unreachable or self._ring.is_settling
        ):
            return  # the key of our previous disk may still reappear in etcd
        async with self._writing:
            if self._holding is None:
                await self._register()
            elif not self._is_seen:
                await self._write(partial(self._next_key, self._holding))
            await self._store_history()
            since_ns = self._unflushed_since_ns()
            now_ns = self._clock.monotonic_ns()
            needs_refresh = since_ns is not None or not self._disk.is_stored
            if self._holding and needs_refresh and now_ns >= self._refresh_ns:
                self._refresh_ns = now_ns + REFRESH_NS
                await asyncio.to_thread(self._disk.advance)
                since_ns = max(since_ns or 0, self._holding.since_ns)
                holding = Holding(self._holding.placement, since_ns, self._disk.serial)
                await self._write(partial(self._next_key, holding))
        await self.report_losses()

    async def report_losses(self) -> None:
        """Have the ring repair what a damaged file held, as it does for a lost disk.

        Until then, the ingester's responses report the loss.

        Raises: Unavailable, CorruptData.
        """
        if self._holding is None or not self._losses.known():
            return
        async with self._reporting:
            if not (losses := self._losses.known()):
                return
            if losses is not self._reported:
                await self._ring.writes.note_damage(self._lifecycler.desc)
                self._reported = losses
            await asyncio.sleep(NOTICE_S)
            await asyncio.to_thread(self._losses.accept, losses)

    async def admit(self) -> None:
        """Check that the holder key is written, so that calls may be served.

        Raises: NotReady.
        """
        if self._holding is None:
            # Callers may see our key before its write has returned.
            async with self._writing:
                if self._holding is None:
                    raise NotReady("it has not registered its disk in the ring yet")

    async def admit_push(self, placement: Placement | None) -> None:
        """Before a push is stored, weaken the key's placement to the push's if needed.

        `placement` is None if the push's placement is unknown.

        Raises: Unavailable, CorruptData.
        """
        assert self._holding is not None
        if placement is not None and placement.covers(self._configured):
            return
        self._doubts += 1
        if placement is None or placement.covers(self._holding.placement):
            return
        async with self._writing:
            before = self._holding
            if not placement.covers(before.placement):
                weaker = _with_placement(before, before.placement.weakest(placement))
                await self._write(partial(self._next_key, weaker), pause_s=NOTICE_S)
                self._log_if_weak()

    async def note_flush(self, doubts: int) -> None:
        """Record a flush that queriers have seen.

        `doubts` is the value that `self.doubts` had when the flush started.

        Raises: Unavailable, CorruptData; `update` then writes the key.
        """
        async with self._writing:
            self._doubts_flushed = doubts
            if self._holding and self._is_weak and doubts == self.doubts:
                # Update memory first, so that the next push with a weaker placement has
                # to write the key again before it is stored.
                self._holding = _with_placement(self._holding, self._configured)
                await self._write(partial(self._next_key, self._holding))
                log.info("entries with fewer replicas are flushed")

    async def release(self) -> None:
        """Delete the key after the final flush, unless another process owns it now.

        Raises: Unavailable, CorruptData.
        """
        for failures in range(1, RELEASE_ATTEMPTS_MAX):
            with suppress(KvUnavailable):
                return await self._release()
            await asyncio.sleep(backoff_s(failures))
        return await self._release()

    async def _release(self) -> None:
        async with self._writing:
            if self._holding is None and self._lifecycler.is_registered:
                # The stored key may belong to a previous disk. Register first, so that
                # the loss of that disk is recorded for repair.
                await self._register()
            await self.report_losses()
            self._is_released = True
            await self._ring.writes.release(self._lifecycler.desc)
            try:
                await asyncio.to_thread(self.history.delete)
            except OSError as error:
                log.warning("history not deleted", reason=str(error))

    async def _register(self) -> None:
        """Write the first key, unless our disk's former process may still run."""
        own = self._lifecycler.desc
        ring = self._ring
        history = self.history.stored
        keys = ring.keys
        if history.is_lost_by(own.cluster_id, ring.keys_revision, keys):
            self._was_key_lost = True
        if self._was_key_lost:
            log.warning("etcd has lost its holders; writing back those of this disk")
            await ring.writes.restore(history.keys)
            keys = await ring.writes.read()
        former = history.former_name(own, keys)
        if former == own.instance_id:
            former = ""
        if own.disk_id != self._disk.id or await self._may_still_run(former):
            return
        # Reads count a marker and a holder with the same name as one failure. If we
        # take another disk's name they are two, so our entries count as unreplicated.
        names = {each.instance_id for each in keys.values()}
        is_reused = bool(former) and own.instance_id in names
        is_unknown = history.ran_alone or self._was_key_lost or is_reused
        await self._write(
            partial(self._first_key, is_unknown=is_unknown),
            former_name=former,
            pause_s=NOTICE_S if is_unknown or own.instance_id not in keys else 0,
        )
        if former:
            log.info("this disk has a new instance id", former=former)
        self._log_if_weak()

    async def _may_still_run(self, name: str) -> bool:
        """Return whether a process with our disk id sends heartbeats under this name.

        If it keeps doing so, our disk is a copy of its disk, and gets a new id.
        """
        ring = self._ring.ring
        entry = ring.instances.get(name)
        if entry is None or entry.disk_id != self._disk.id:
            return False
        grace_ns = GRACE_HEARTBEATS * self._ring.settings.heartbeat_period_ns
        if entry.seen_ns > grace_ns:  # `seen_ns` counts from the start of our process
            log.warning("this disk is a copy of a running ingester's", of=name)
            await asyncio.to_thread(self._disk.reset, new_ulid(self._clock.now_ns()))
            self._lifecycler.set_disk_id(self._disk.id)
            return True
        return ring.is_healthy(name, heartbeat_ns_max=grace_ns)

    async def _store_history(self) -> None:
        own = self._lifecycler.desc
        ring = self._ring
        stored = self.history.stored
        history = History(
            cluster_id=own.cluster_id,
            store_mark=self._store_mark(),
            instance_id=own.instance_id,
            revision=ring.keys_revision,
            keys=ring.keys,
        )
        is_new = history.facts() != stored.facts() or history.revision < stored.revision
        now_ns = self._clock.monotonic_ns()
        if is_new and self._is_seen and now_ns >= self._history_ns:
            try:
                await asyncio.to_thread(self.history.write, history)
            except OSError as error:
                self._history_ns = now_ns + REFRESH_NS
                log.warning("history not stored", reason=str(error))

    async def _write(
        self,
        decide: Decide,
        *,
        former_name: str = "",
        pause_s: float = 0,
    ) -> None:
        if self._is_released:
            raise NotReady("Ingester is shutting down")
        written = await self._ring.writes.register(
            self._lifecycler.desc, decide, former_name=former_name
        )
        await asyncio.sleep(pause_s)
        self._holding = written.holding

    def _first_key(
        self, former: Holder | None, *, is_unknown: bool
    ) -> tuple[Holder, str | None]:
        """Build the holder key to write at startup; implements `keys.Decide`.

        Args:
            is_unknown: whether the disk may have entries that no key describes.
        """
        serial = self._disk.serial
        cause = None
        holding = Holding(self._configured, self._clock.now_ns(), serial)
        own = self._key_of(holding)
        if former is not None:
            cause = repairs.cause_of(former, own, was_member=self._was_member)
        if former is not None and cause is None:
            if former.holding is None:
                self._doubts += 1
            before = former.holding or Holding(
                self._configured, former.entry.registered_ns
            )
            # If our zone has changed, we may now share it with another replica, so the
            # stored entries no longer count as spread across zones.
            is_in_zone = (
                self._configured.zone_aware and former.entry.zone == own.entry.zone
            )
            now = Placement(self._configured.replication_factor, is_in_zone)
            holding = Holding(before.placement.weakest(now), before.since_ns, serial)
        elif self._unflushed_since_ns() is not None:
            holding = Holding(UNREPLICATED, 0, serial)
        if is_unknown:
            holding = _with_placement(holding, UNREPLICATED)
        return self._key_of(holding), cause

    def _next_key(
        self, holding: Holding, stored: Holder | None
    ) -> tuple[Holder, str | None]:
        """Build the holder key for a later update; implements `keys.Decide`."""
        own = self._key_of(holding)
        # A stored key with an earlier start time comes from a restored etcd snapshot. A
        # later start time means that another process accepted entries under our id.
        if stored is not None and stored.started_ns > own.started_ns:
            return own, repairs.NEW_DISK
        return own, None

    def _key_of(self, holding: Holding) -> Holder:
        own = self._lifecycler.desc
        now_ns = self._clock.now_ns()
        return Holder(replace(own, tokens=(), heartbeat_ns=now_ns), holding)

    def _log_if_weak(self) -> None:
        if self._holding is not None and self._is_weak:
            log.warning(
                "entries may have fewer replicas than configured; they will be flushed",
                replication_factor=self._holding.placement.replication_factor,
                zones=self._holding.placement.zone_aware,
            )


def _with_placement(holding: Holding, placement: Placement) -> Holding:
    return Holding(placement, holding.since_ns, holding.serial)
