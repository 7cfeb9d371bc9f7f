"""Keep a mirror up to date: watch its keys, and read all of them now and then.

Owns one task. Start it before the components that use it, and stop it after them. While
the store cannot be reached, the last snapshot stays in use; if the store was rolled
back, the snapshot is written to it. A process that has never read the ring is not
ready.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import LokiError
from loki_py.ring.desc import InstanceDesc, RingDesc
from loki_py.ring.key_mirror import KeyMirror, Timestamped
from loki_py.ring.kv.abc import (
    KvStore,
    KvUnavailable,
    RevisionCompacted,
    RevisionConflict,
)
from loki_py.ring.lookup import ReplicaTable, TableCache
from loki_py.ring.mirror import RingMirror
from loki_py.ring.settings import RingSettings

SETTLE_NS = 5 * NS_PER_S
"""How long a process that started during a store outage waits before it trusts the
recovered store. By then, running processes have written back any lost keys."""

CORRECTING_NS = 15 * NS_PER_S
"""How long processes may write keys back to a rolled-back store, counted from the first
such correction. A later correction would bring back keys that were deleted since."""

_log = logger_of("ring")


class KeyWatcher[T: Timestamped](TaskService):
    """The keys below one prefix, as this process sees them. Used on one event loop.

    Attributes:
        rollbacks: how often the store was rolled back.
    """

    is_essential = False  # the last snapshot stays in use, and `/ring` says so

    def __init__(self, kv: KvStore, mirror: KeyMirror[T], clock: Clock) -> None:
        self.settings = mirror.settings
        self.rollbacks = 0
        self._kv = kv
        self._mirror = mirror
        self._clock = clock
        self._listeners: list[Callable[[], None]] = []
        self._settled_ns: int | None = None  # monotonic
        self._tried = asyncio.Event()
        self._trouble = "not read yet"

    def subscribe(self, listener: Callable[[], None]) -> None:
        """Call the listener after each change of the keys."""
        self._listeners.append(listener)

    async def start(self) -> None:
        """Begin to watch; returns after the first try, even if it fails."""
        await super().start()
        await self._tried.wait()

    @property
    def values(self) -> Mapping[str, T]:
        """A snapshot of the values, by name."""
        return self._mirror.values()

    @property
    def is_unreachable(self) -> bool:
        return self._mirror.is_unreachable

    @property
    def revision(self) -> int:
        return self._mirror.revision

    @property
    def is_settling(self) -> bool:
        """Whether we started in a store outage that ended less than SETTLE_NS ago."""
        settled_ns = self._settled_ns
        return settled_ns is not None and self._clock.monotonic_ns() < settled_ns

    @property
    def store_error(self) -> str:
        """Why the store cannot be read; empty if it can."""
        return self._trouble

    def reason_not_ready(self) -> str | None:
        """Return why the ring cannot be used yet, None if it can.

        Once the ring has been read, it stays usable while the store is unreachable.
        """
        name = self.settings.name
        if not self._mirror.is_loaded:
            return f"{name} ring is not loaded: {self._trouble}"
        for instance_id, why in self._mirror.refused.items():
            return f"{name} ring: instance {instance_id}: {why}"
        return None

    async def load(self) -> int:
        """Read the whole ring once; return the store's revision.

        Raises: KvUnavailable.
        """
        prefix = self.settings.instances_prefix
        is_check = not self._mirror.is_unreachable
        listing = await self._kv.read(prefix, keys_only=is_check)
        if is_check and not self._mirror.has_all(listing):
            listing = await self._kv.read(prefix)
        if self._tried.is_set() and not self._mirror.is_loaded:
            self._settled_ns = self._clock.monotonic_ns() + SETTLE_NS
        is_corrected = False
        if self._mirror.was_rolled_back(listing):
            is_corrected = await self._was_corrected()
            self.rollbacks += 1
            _log.warning("etcd's revision has gone backwards", ring=self.settings.name)
        self._mirror.load(listing, is_corrected=is_corrected)
        self._notify()
        await self._correct()
        return listing.revision

    async def _was_corrected(self) -> bool:
        """Return whether the rollback was first noticed more than CORRECTING_NS ago.

        If no process has noticed the rollback yet, record the current time.
        """
        key, now_ns = self.settings.corrected_key, self._clock.now_ns()
        entry = (await self._kv.read(key)).entries.get(key)
        corrected_ns = int(entry.value) if entry and entry.value.isdigit() else 0
        if corrected_ns > self._mirror.heard_ns:
            return now_ns - corrected_ns > CORRECTING_NS
        with contextlib.suppress(KvUnavailable):
            await self._kv.write({key: b"%d" % now_ns})
        return False

    async def _correct(self) -> None:
        """Write back the keys that the store lost; the next full read retries."""
        for each in self._mirror.corrections():
            value = self._mirror.encode(each.value) if each.value else None
            try:
                await self._kv.write(
                    {each.key: value}, expected={each.key: each.revision}
                )
            except RevisionConflict:
                pass  # another process was first
            except KvUnavailable as error:
                _log.warning("key not corrected", key=each.key, error=str(error))
                return
            self._mirror.note_corrected(each.key)

    async def _run(self) -> None:
        failures = 0
        while True:
            try:
                revision = await self.load()
                if self._trouble:
                    _log.info("ring loaded", ring=self.settings.name)
                self._trouble, failures = "", 0
                self._tried.set()
                await self._follow(revision)
            except TimeoutError, RevisionCompacted:
                continue
            except LokiError as error:
                self._note_away(str(error))
            except Exception as error:
                self._note_away(repr(error))
                raise
            failures += 1
            await asyncio.sleep(backoff_s(failures))

    async def _follow(self, revision: int) -> None:
        """Apply changes until it is time for a full read.

        Raises: TimeoutError when a full read is due; KvUnavailable, RevisionCompacted.
        """
        watch = self._kv.watch(self.settings.instances_prefix, after_revision=revision)
        async with (
            asyncio.timeout(self.settings.full_read_period_ns / NS_PER_S),
            contextlib.aclosing(watch) as batches,
        ):
            async for changes in batches:
                self._mirror.apply(changes)
                self._notify()

    def _notify(self) -> None:
        for listener in self._listeners:
            listener()

    def _note_away(self, why: str) -> None:
        if not self._mirror.is_unreachable or self._trouble == "not read yet":
            _log.warning("ring cannot be read", ring=self.settings.name, error=why)
        self._trouble = why
        self._mirror.away()
        self._tried.set()


class RingWatcher(KeyWatcher[InstanceDesc]):
    """The members of one ring, as this process sees them."""

    _mirror: RingMirror

    def __init__(self, kv: KvStore, settings: RingSettings, *, clock: Clock) -> None:
        super().__init__(kv, RingMirror(settings, clock), clock)
        self._tables = TableCache(
            replication_factor=settings.replication_factor,
            zone_aware=settings.zone_aware,
        )
        self._writable: tuple[RingDesc, tuple[InstanceDesc, ...]] = RingDesc(), ()

    @property
    def ring(self) -> RingDesc:
        return self._mirror.ring()

    @property
    def shown(self) -> RingDesc:
        """The ring as pages and metrics show it."""
        return self.ring

    async def forget(self, instance_id: str) -> None:
        """Remove an instance; if it is still running, it will register again."""
        await self._kv.delete(self.settings.instance_key(instance_id))

    def note_heartbeats(self, heartbeats: Mapping[str, int]) -> None:
        """Take the time of each process's latest heartbeat; see `heartbeats`."""
        self._mirror.note_heartbeats(heartbeats)

    def writable(self) -> tuple[InstanceDesc, ...]:
        ring, timeout_ns = self.ring, self.settings.heartbeat_timeout_ns
        if ring is not self._writable[0]:
            self._writable = ring, ring.writable(heartbeat_ns_max=timeout_ns)
        return self._writable[1]

    def unhealthy(self) -> tuple[InstanceDesc, ...]:
        return self.ring.unhealthy(heartbeat_ns_max=self.settings.heartbeat_timeout_ns)

    def write_table(self) -> ReplicaTable:
        return self._tables.table_of(self.writable())
