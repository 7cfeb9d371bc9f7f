"""Check a single process's object store against its recorded mark, and renew that mark.

`cluster.proofs.store` does the same for a member. Owns one task.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from threading import Lock

from loki_py.app.member.settings import disk_folders_of
from loki_py.app.stores import WiredStore
from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s, in_own_thread
from loki_py.config.schema import Config
from loki_py.datadir.store_record import mark_to_expect, write_record
from loki_py.errors import ConfigInvalid, LokiError
from loki_py.holders.history_files import HistoryFiles
from loki_py.storage.identity import (
    RENEWAL_S,
    CheckedStore,
    Expected,
    mark_of,
    remove_marks_before,
    write_mark,
)

RETRY_S_MAX = 60.0

WAIT_S_MAX = 5.0
"""How long the start and the stop of the process wait for the store."""

_log = logger_of("store")


@dataclass
class OwnStore(TaskService):
    """Renews the mark at the start, regularly, and at the stop.

    So a copy that was made before the last flush is an outdated copy.
    """

    config: Config
    wired: WiredStore
    clock: Clock
    _tried: asyncio.Event = field(default_factory=asyncio.Event)
    _renewing: Lock = field(default_factory=Lock)

    @property
    def _store(self) -> CheckedStore:
        assert isinstance(self.wired.store, CheckedStore)
        return self.wired.store

    async def start(self) -> None:
        """Raises: ConfigInvalid if the store is another one; OSError, Unavailable."""
        self._store.expected = await asyncio.to_thread(self._expected)
        await super().start()
        with suppress(TimeoutError):
            async with asyncio.timeout(self._wait_s()):
                await self._tried.wait()
        if self._store.refusal:
            await super().stop()
            raise ConfigInvalid(self._store.refusal)

    async def stop(self) -> None:
        await super().stop()
        if wait_s := self._wait_s():
            with suppress(LokiError, OSError, TimeoutError):
                async with asyncio.timeout(wait_s):
                    await in_own_thread(self.renew, name="store-mark")

    def renew(self) -> None:
        """Write and record a new mark. Blocking. Raises: OSError, Unavailable."""
        with self._renewing:
            store, now_ns = self._store, self.clock.now_ns()
            store.check()
            assert store.expected is not None
            last = store.expected.mark
            store_id = last.store_id if last else new_ulid(now_ns)
            mark = write_mark(store, store_id, after=last, now_ns=now_ns)
            store.expected = Expected(mark)
            store.check()
            remove_marks_before(store, mark)
            write_record(self.config, mark)

    async def _run(self) -> None:
        failures = 0
        while True:
            try:
                await in_own_thread(self.renew, name="store-mark")
                failures = 0
            except (LokiError, OSError) as error:
                failures += 1
                if failures == 1 and not self._store.refusal:
                    _log.warning("store's mark not renewed", error=str(error))
            self._tried.set()
            retry_s = backoff_s(failures, max_s=RETRY_S_MAX)
            await asyncio.sleep(retry_s if failures else RENEWAL_S)

    def _expected(self) -> Expected:
        """A member's disk must also have the store of its cluster. Blocking."""
        history = HistoryFiles(disk_folders_of(self.config))
        history.read()
        of_cluster = mark_of(history.stored.store_mark)
        mark = mark_to_expect(self.config, self._store.unchecked)
        return Expected(mark, of_cluster.store_id if of_cluster else "")

    def _wait_s(self) -> float:
        return 0 if self.wired.is_unresponsive else WAIT_S_MAX
