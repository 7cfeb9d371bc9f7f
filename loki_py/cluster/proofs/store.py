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
from typing import TypeVar

from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s, in_own_thread
from loki_py.config.units import NS_PER_S
from loki_py.errors import Unavailable, ValidationFailed
from loki_py.ring.kv.abc import KvStore, RevisionConflict
from loki_py.ring.kv.notifications import Notifications
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.reports import older_writers_count
from loki_py.ring.watcher import RingWatcher
from loki_py.storage.identity import (
    CheckedStore,
    Expected,
    mark_of,
    remove_marks_before,
    write_mark,
)
from loki_py.storage.removal import Reason, remove_object

T = TypeVar("T")

MARK_KEY = "store-mark"

CHECK_S = 60.0
"""The longest time between two checks; a volume may be unmounted at any time."""

RETRY_S_MAX = 5.0
"""The longest pause after a check that could not be made, or that refused the store."""

RENEWAL_S = 600.0
"""How often the mark is renewed, so that no lifecycle rule of the bucket expires it."""

STAGGER_S = 2.0
"""How long an ingester waits for each older one to renew the mark."""

START_S_MAX = 5.0
"""How long the start of the process waits for a new mark, and for the store."""

_log = logger_of("store")


class StoreProof(TaskService):
    """Keeps a `CheckedStore` up to date. Used on one event loop.

    Args:
        processes, own: the ring of all processes, and our entry in it.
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
        self._may_be_copy = False  # whether the mark for our own start is yet to come
        self._logged = ""
        processes.on_change = self._note_processes

    @property
    def store_id(self) -> str:
        """The id of our store, as far as it is known."""
        proven = self._store.proven
        return proven.store_id if proven else self._expected.disk_store_id

    def note_disk(self, store_id: str) -> None:
        """Expect the store that our ingester's disk was used with; before `start`."""
        if store_id:
            self._store.expected = self._expected = Expected(None, store_id)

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
                await self._tried.wait()
                while self._may_be_copy:
                    await self._next_check()
        while self._store.refusal:
            await self._next_check()

    async def accept(self) -> None:
        """Make our store the cluster's; processes with another are then refused.

        Raises: ValidationFailed if our store is not refused; Unavailable.
        """
        if not self._store.refusal:
            raise ValidationFailed("the store of this process is the cluster's already")
        if not await self._renew(await self._read()):
            raise Unavailable("the store's mark was renewed meanwhile; try again")
        _log.warning("an operator accepts the store of this process for the cluster")
        self._wakeup.set()

    async def check(self) -> None:
        """Check the store, and renew its mark if that is due. Raises: Unavailable."""
        revision = await self._read()
        await _blocking(self._store.check)
        if self._is_writer and (not revision or self._renewal_s() <= self._now_s()):
            await self._renew(revision)
            revision = await self._read()
            await _blocking(self._store.check)
        is_old = 0 < revision < self._own.first_revision
        self._may_be_copy = is_old and self._older_writers_count() > 0

    async def _next_check(self) -> None:
        self._tried.clear()
        await self._tried.wait()

    async def _run(self) -> None:
        failures = 0
        while True:
            self._wakeup.clear()
            try:
                await self.check()
                failures, pause_s = 0, RETRY_S_MAX if self._store.refusal else CHECK_S
                if self._is_writer:
                    pause_s = min(pause_s, self._renewal_s() - self._now_s())
            except Unavailable as error:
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
        if mark := mark_of(entry.value.decode(errors="replace")) if entry else None:
            if mark != self._expected.mark and self._expected.mark:
                self._renewed_s, self._newcomer_s = self._now_s(), math.inf
            self._expected = self._expected._replace(mark=mark)
        self._store.expected = self._expected
        return entry.revision if entry else 0

    async def _renew(self, revision: int) -> bool:
        """Write and record a new mark; return False if another process was first."""
        store, now_ns, known = self._store.unchecked, self._clock.now_ns(), self._known
        last = self._expected.mark
        store_id = last.store_id if last else self.store_id or new_ulid(now_ns)
        write = partial(write_mark, store, store_id, after=last, now_ns=now_ns)
        mark = await _blocking(write)
        try:
            await self._kv.write(
                {self._key: mark.key.encode()}, expected={self._key: revision}
            )
        except RevisionConflict:
            remove = partial(remove_object, store, mark.key, Reason.FAILED_WRITE)
            await _blocking(partial(remove, quiet=True))
            return False
        self._expected = self._expected._replace(mark=mark)
        self._renewed_s = self._now_s()
        if self._known <= known:  # a process that started meanwhile needs another mark
            self._newcomer_s = math.inf
        await _blocking(partial(remove_marks_before, store, mark))
        return True

    @property
    def _is_writer(self) -> bool:
        """Whether we may write marks; other processes may have read-only access."""
        return bool(self._own.desc.disk_id) and not self._store.refusal

    def _renewal_s(self) -> float:
        due_s = min(self._newcomer_s, self._renewed_s + RENEWAL_S)
        return due_s + self._older_writers_count() * STAGGER_S

    def _older_writers_count(self) -> int:
        return older_writers_count(self._processes.writable(), self._own.desc)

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


async def _blocking(call: Callable[[], T]) -> T:
    """Call the store on a daemon thread, so that a hanging bucket delays no exit."""
    return await in_own_thread(call, name="store-proof")
