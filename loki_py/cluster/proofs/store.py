"""Check this process's object store against the mark in etcd, and renew that mark.

An ingester writes a new mark whenever a process starts, so the newcomer cannot pass
with a copy of the store. The oldest ingester goes first; the others only step in if it
does not. Owns two tasks.
"""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from loki_py.base.encoding.ulid import created_ns_of
from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s, in_own_thread
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.proofs.reports import older_writers_count
from loki_py.errors import LokiError, Unavailable, ValidationFailed
from loki_py.ring.kv.abc import KvStore, RevisionConflict
from loki_py.ring.kv.notifications import Notifications
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.mirror import GRACE_HEARTBEATS
from loki_py.ring.watcher import RingWatcher
from loki_py.storage.identity import (
    RENEWAL_S,
    CheckedStore,
    Expected,
    Mark,
    mark_of,
    marks_in,
    remove_marks_before,
    write_mark,
)
from loki_py.storage.removal import Reason, remove_object

MARK_KEY = "store-mark"

CHECK_S = 60.0
"""The longest time between two checks; a volume may be unmounted at any time."""

RETRY_S_MAX = 5.0
"""The longest pause after a check that failed, or that left the store in doubt."""

STAGGER_S = 2.0
"""How long an ingester waits for each older one to renew the mark."""

START_S_MAX = 5.0
"""How long the start of the process waits for a new mark, and for the store."""

_log = logger_of("store")


class StoreProof(TaskService):
    """Keeps a `CheckedStore` up to date. Used on one event loop.

    Args:
        processes, own: the ring of all processes, and our entry in it.

    Attributes:
        foreign_mark: the key of a mark that another cluster has recently written to our
            store. Only the oldest ingester looks for one.
    """

    def __init__(
        self,
        store: CheckedStore,
        kv: KvStore,
        processes: RingWatcher,
        own: Lifecycler,
        clock: Clock,
    ) -> None:
        self._store, self._kv, self._clock = store, kv, clock
        self._processes, self._own = processes, own
        self._key = f"{processes.settings.prefix}{MARK_KEY}"
        self._wakeup, self._tried = asyncio.Event(), asyncio.Event()
        self._changes = Notifications(
            kv,
            self._key,
            changed=lambda _: self._wakeup.set(),
            all_changed=self._wakeup.set,
        )
        self._known: set[str] = set()  # the processes that were seen
        self._newcomer_s = math.inf  # when one was first seen since the last renewal
        self._renewed_s = self._now_s()
        self._expected = Expected(None)
        self._disk_mark: Mark | None = None
        self.foreign_mark = ""
        # True until an older ingester has written a mark since our start, or none runs.
        self._may_be_copy = True
        self._unrecorded: Mark | None = None  # written to the store, but not to etcd
        self._logged = ""
        processes.subscribe(self._note_processes)

    @property
    def mark_key(self) -> str:
        """The key of the last mark that our store had, for the disk's history."""
        mark = self._store.proven or self._disk_mark
        return mark.key if mark else ""

    def note_disk(self, mark_key: str) -> None:
        """Expect the store that our ingester's disk was used with; before `start`."""
        if mark := mark_of(mark_key):
            self._disk_mark, self._expected = mark, Expected(mark, mark.store_id)

    async def start(self) -> None:
        await super().start()
        await self._changes.start()

    async def stop(self) -> None:
        await self._changes.stop()
        await super().stop()

    def reason_not_ready(self) -> str | None:
        return self._store.refusal or None

    async def wait_while_refused(self) -> None:
        """Keep the components from starting, and from taking work, on a wrong store."""
        with suppress(TimeoutError):
            async with asyncio.timeout(START_S_MAX):
                while self._may_be_copy:
                    await self._next_check()
        while self._store.refusal:
            await self._next_check()

    async def accept(self) -> None:
        """Make our store the cluster's; processes with another are then refused.

        Raises: ValidationFailed if our store has the mark; Unavailable.
        """
        revision, mark = await self._read(), self._expected.mark
        if mark is None or await _blocking(partial(self._store.has, mark)):
            raise ValidationFailed(
                self._store.refusal or "this process has the cluster's store already"
            )
        if not await self._renew(revision):
            raise Unavailable("the store's mark was renewed meanwhile; try again")
        _log.warning("an operator accepts the store of this process for the cluster")
        self._wakeup.set()

    async def check(self) -> None:
        """Check the store, and renew its mark if that is due. Raises: Unavailable."""
        try:
            revision = await self._read()
        except LokiError:  # without etcd, check against the last known mark
            if self._store.expected is not None:
                await _blocking(self._store.check)
            raise
        await _blocking(self._store.check)
        if self._may_be_copy and self._own.desc.instance_id in self._known:
            is_old = 0 < revision < self._own.first_revision
            self._may_be_copy = is_old and self._older_writers_count() > 0
        if self._is_writer and (not revision or self._renewal_s() <= self._now_s()):
            await self._renew(revision)
            await self._read()
            await _blocking(self._store.check)
        looks = self._is_writer and not self._older_writers_count()
        foreign_mark = await _blocking(self._find_foreign_mark) if looks else ""
        if foreign_mark and not self.foreign_mark:
            self._newcomer_s = self._now_s()  # a new mark shows us to the other cluster
        self.foreign_mark = foreign_mark

    def _find_foreign_mark(self) -> str:
        """Return the key of another cluster's mark from after our start. Blocking."""
        own, now_ns = self._store.proven, self._clock.now_ns()
        since_ns = now_ns - int((RENEWAL_S + CHECK_S) * NS_PER_S)
        # A very new mark may be that of an ingester that lost the race for the first.
        until_ns = now_ns - (0 if self.foreign_mark else int(RETRY_S_MAX * NS_PER_S))
        recent = range(max(since_ns, self._own.desc.started_ns), until_ns)
        for mark in marks_in(self._store.unchecked):
            if (
                own
                and mark.store_id != own.store_id
                and created_ns_of(mark.ulid) in recent
            ):
                return mark.key
        return ""

    async def _next_check(self) -> None:
        self._tried.clear()
        await self._tried.wait()

    async def _run(self) -> None:
        failures = 0
        while True:
            self._wakeup.clear()
            try:
                await self.check()
                is_in_doubt = self._store.refusal or self._may_be_copy
                failures, pause_s = 0, RETRY_S_MAX if is_in_doubt else CHECK_S
                if self._is_writer:
                    pause_s = min(pause_s, self._renewal_s() - self._now_s())
            except LokiError as error:
                failures += 1
                pause_s = backoff_s(failures, max_s=RETRY_S_MAX)
                if failures == 1:
                    _log.warning(
                        "store's mark not checked or renewed", error=str(error)
                    )
            self._log_refusal()
            self._tried.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._wakeup.wait()

    async def _read(self) -> int:
        """Read the cluster's mark; return the revision of its key, 0 if it has none."""
        entry = (await self._kv.read(self._key)).entries.get(self._key)
        mark = mark_of(entry.value.decode(errors="replace")) if entry else None
        known = self._expected.mark
        # An older mark than the known one comes from a snapshot of etcd.
        if mark and not (known and known.store_id == mark.store_id and known >= mark):
            self._expected, self._unrecorded = self._expected._replace(mark=mark), None
            if self._store.expected is not None:  # another ingester has renewed it
                self._renewed_s, self._newcomer_s = self._now_s(), math.inf
        self._store.expected = self._expected
        return entry.revision if entry else 0

    async def _renew(self, revision: int) -> bool:
        """Write and record a new mark; return False if another process was first."""
        store, now_ns, known = self._store.unchecked, self._clock.now_ns(), self._known
        last = self._expected.mark
        store_id = last.store_id if last else new_ulid(now_ns)
        # Retries record the same mark, or they would pile up while etcd is full.
        is_retry = self._unrecorded is not None
        write = partial(write_mark, store, store_id, after=last, now_ns=now_ns)
        if self._unrecorded is None:
            self._unrecorded = await _blocking(write)
        mark = self._unrecorded
        try:
            await self._kv.write(
                {self._key: mark.key.encode()}, expected={self._key: revision}
            )
        except RevisionConflict:
            self._unrecorded = None
            if not is_retry:  # otherwise the conflict may be our own delayed write
                remove = partial(remove_object, store, mark.key, Reason.FAILED_WRITE)
                await _blocking(partial(remove, quiet=True))
            return False
        self._unrecorded = None
        self._expected = self._expected._replace(mark=mark)
        self._renewed_s = self._now_s()
        # A process that has started since the mark was written needs another one.
        if self._known <= known and not is_retry:
            self._newcomer_s = math.inf
        await _blocking(partial(remove_marks_before, store, mark))
        return True

    @property
    def _is_writer(self) -> bool:
        """Whether we may write marks; other processes may have read-only access."""
        is_trusted = not (self._store.refusal or self._may_be_copy)
        return is_trusted and bool(self._own.desc.disk_id)

    def _renewal_s(self) -> float:
        due_s = min(self._newcomer_s, self._renewed_s + RENEWAL_S)
        return due_s + self._older_writers_count() * STAGGER_S

    def _older_writers_count(self) -> int:
        silence_ns = GRACE_HEARTBEATS * self._processes.settings.heartbeat_period_ns
        running = self._processes.ring.writable(heartbeat_ns_max=silence_ns)
        return older_writers_count(running, self._own.desc)

    def _note_processes(self) -> None:
        running = {each.instance_id for each in self._processes.writable()}
        known, self._known = self._known, running
        if self._known - known:
            self._newcomer_s = min(self._newcomer_s, self._now_s())
            self._wakeup.set()

    def _log_refusal(self) -> None:
        logged, self._logged = self._logged, self._store.refusal
        if self._logged and not logged:
            _log.error("object store refused", reason=self._logged)

    def _now_s(self) -> float:
        return self._clock.monotonic_ns() / NS_PER_S


async def _blocking[T](call: Callable[[], T]) -> T:
    """Call the store on a daemon thread, so that a hanging bucket delays no exit."""
    return await in_own_thread(call, name="store-proof")
