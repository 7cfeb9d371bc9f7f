"""Keep a snapshot of a ring: watch its keys, and read all of them now and then.

Owns one task. Start it before the components that use it, and stop it after them. While
the store cannot be reached, the last snapshot stays in use. A process that has never
read the ring is not ready.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import replace

from loki_py.config.units import NS_PER_S
from loki_py.errors import CorruptData, LokiError
from loki_py.kv.abc import KvChange, KvEntry, KvStore, RevisionCompacted
from loki_py.ring.desc import InstanceDesc, RingDesc, decode_instance
from loki_py.ring.lookup import ReplicaTable, TableCache
from loki_py.ring.replication import ReadSet, read_set
from loki_py.ring.settings import RingSettings
from loki_py.runtime.clock import Clock
from loki_py.runtime.logs import logger_of
from loki_py.runtime.tasks import TaskService, backoff_s


class RingMirror:
    """The last known state of a ring, and the age of its heartbeats. Pure.

    Ages are measured in *contact time*, which stands still while the store cannot be
    reached. If instances are missing when the store is back, they get time to register
    again, because a store that lost its keys does not mean that all instances died. A
    long silence between two messages counts only in part: the store or this process may
    have been slow, and heartbeats from that time are still to come.

    Attributes:
        refused: instances whose entries this program cannot read, and why.
    """

    def __init__(self, settings: RingSettings) -> None:
        self._settings = settings
        self._instances: dict[str, InstanceDesc] = {}
        self._revisions: dict[str, int] = {}
        self.refused: dict[str, str] = {}
        self._contact_ns = 0
        self._heard_ns: int | None = None
        self.is_away = True

    @property
    def is_loaded(self) -> bool:
        return self._heard_ns is not None

    def ring(self) -> RingDesc:
        """Return the ring; instances silent for too long are not in it."""
        ring = RingDesc(self._instances, self._contact_ns)
        return ring.without_forgotten(forget_ns=self._settings.forget_ns)

    def heard(self, *, now_ns: int) -> None:
        """Record that the store responded at this monotonic time."""
        if self._heard_ns is not None and not self.is_away:
            silence_ns = max(now_ns - self._heard_ns, 0)
            counted_ns_max = self._settings.heartbeat_timeout_ns // 2
            self._contact_ns += min(silence_ns, counted_ns_max or silence_ns)
        self._heard_ns = now_ns
        self.is_away = False

    def away(self) -> None:
        """Record that the store does not respond."""
        self.is_away = True

    def load(self, entries: Mapping[str, KvEntry], *, now_ns: int) -> None:
        was_away = self.is_away
        self.heard(now_ns=now_ns)
        found = {self._id_of(key): entry for key, entry in entries.items()}
        self._instances = dict(self._instances)
        for name in self._instances.keys() - found.keys():
            # An entry that vanished while the store was reachable was removed. If it
            # was not reachable, it may have lost the entry: then the age decides.
            was_stored = self._revisions.pop(name, None) is not None
            age_s = (self._contact_ns - self._instances[name].seen_ns) / NS_PER_S
            if (was_stored and not was_away) or age_s > self._settings.lease_s:
                del self._instances[name]
        self.refused = {n: why for n, why in self.refused.items() if n in found}
        for name, entry in found.items():
            self._put(name, entry)

    def apply(self, changes: Sequence[KvChange], *, now_ns: int) -> None:
        self.heard(now_ns=now_ns)
        self._instances = dict(self._instances)
        for change in changes:
            name = self._id_of(change.key)
            if change.entry is not None:
                self._put(name, change.entry)
                continue
            self._instances.pop(name, None)
            self._revisions.pop(name, None)
            self.refused.pop(name, None)

    def _put(self, name: str, entry: KvEntry) -> None:
        if self._revisions.get(name) == entry.revision:
            return
        try:
            instance = decode_instance(entry.value)
        except CorruptData as error:
            self.refused[name] = str(error)
            return
        self.refused.pop(name, None)
        self._revisions[name] = entry.revision
        self._instances[name] = replace(instance, seen_ns=self._contact_ns)

    def _id_of(self, key: str) -> str:
        return key.removeprefix(self._settings.instances_prefix)


_log = logger_of("ring")


class RingWatcher(TaskService):
    """One ring as this process sees it. Used on one event loop."""

    def __init__(self, kv: KvStore, settings: RingSettings, *, clock: Clock) -> None:
        self.settings = settings
        self._kv = kv
        self._clock = clock
        self._mirror = RingMirror(settings)
        self._tables = TableCache(
            replication_factor=settings.replication_factor,
            zone_aware=settings.zone_aware,
        )
        self._tried = asyncio.Event()
        self._trouble = "not read yet"

    async def start(self) -> None:
        """Begin to watch; returns after the first try, even if it fails."""
        await super().start()
        await self._tried.wait()

    @property
    def ring(self) -> RingDesc:
        return self._mirror.ring()

    @property
    def shown(self) -> RingDesc:
        """The ring as pages and metrics show it."""
        return self.ring

    @property
    def is_away(self) -> bool:
        return self._mirror.is_away

    async def forget(self, instance_id: str) -> None:
        """Remove an instance; one that still runs registers again."""
        await self._kv.delete(self.settings.instance_key(instance_id))

    def writable(self) -> tuple[InstanceDesc, ...]:
        return self.ring.writable(heartbeat_ns_max=self.settings.heartbeat_timeout_ns)

    def unhealthy(self) -> tuple[InstanceDesc, ...]:
        return self.ring.unhealthy(heartbeat_ns_max=self.settings.heartbeat_timeout_ns)

    def write_table(self) -> ReplicaTable:
        return self._tables.table_of(self.writable())

    def read_set(self) -> ReadSet:
        """Return the instances that a query must call now."""
        timeout_ns = self.settings.heartbeat_timeout_ns
        return read_set(self.ring, heartbeat_ns_max=timeout_ns)

    def reason_not_ready(self) -> str | None:
        """Return why the ring cannot be used yet, None if it can.

        It can be used while the store is unreachable, if it was read before.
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
        listing = await self._kv.read(self.settings.instances_prefix)
        self._mirror.load(listing.entries, now_ns=self._clock.monotonic_ns())
        return listing.revision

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
            except (TimeoutError, RevisionCompacted):
                continue
            except LokiError as error:
                self._note_away(str(error))
            except Exception as error:  # noqa: BLE001  # /ready reports it
                _log.exception("ring watch failed", ring=self.settings.name)
                self._note_away(repr(error))
            self._tried.set()
            failures += 1
            await asyncio.sleep(backoff_s(failures))

    async def _follow(self, revision: int) -> None:
        """Apply changes until it is time for a full read.

        Raises: TimeoutError when it is; KvUnavailable, RevisionCompacted.
        """
        watch = self._kv.watch(self.settings.instances_prefix, after_revision=revision)
        async with (
            asyncio.timeout(self.settings.full_read_period_ns / NS_PER_S),
            contextlib.aclosing(watch) as batches,
        ):
            async for changes in batches:
                self._mirror.apply(changes, now_ns=self._clock.monotonic_ns())

    def _note_away(self, why: str) -> None:
        if not self._mirror.is_away or self._trouble == "not read yet":
            _log.warning("ring cannot be read", ring=self.settings.name, error=why)
        self._trouble = why
        self._mirror.away()
