"""Notify the other processes of a cluster that a tenant's or a shared state changed.

Owns one task, which watches one key of the ring's store. A message that is lost only
causes a delay, because listeners also poll.
"""

import asyncio
import contextlib
from collections.abc import Callable

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s
from loki_py.errors import LokiError
from loki_py.ring.kv.abc import KvStore, KvUnavailable

_log = logger_of("news")


class Notifications(TaskService):
    """Sends and receives the change notifications of one topic.

    Args:
        key: the topic's key in the store; its value is the tenant that changed last.
        changed: called with the tenant whose state changed.
        all_changed: called when messages may have been missed.

    Attributes:
        is_watching: whether messages arrive at present.
    """

    def __init__(
        self,
        kv: KvStore,
        key: str,
        *,
        changed: Callable[[str], None],
        all_changed: Callable[[], None],
    ) -> None:
        self._kv = kv
        self._key = key
        self._changed = changed
        self._all_changed = all_changed
        self.is_watching = False

    async def notify(self, tenant: str) -> None:
        """Notify all processes, this one first, that the tenant's state changed."""
        self._changed(tenant)
        try:
            await self._kv.write({self._key: tenant.encode()})
        except KvUnavailable as error:
            _log.warning(
                "change notification not sent", key=self._key, error=str(error)
            )

    async def _run(self) -> None:
        failures = 0
        while True:
            try:
                revision = (await self._kv.read(self._key)).revision
                self._all_changed()
                self.is_watching = True
                failures = 0
                watch = self._kv.watch(self._key, after_revision=revision)
                async with contextlib.aclosing(watch) as batches:
                    async for changes in batches:
                        for change in changes:
                            if change.entry is not None:
                                self._changed(change.entry.value.decode())
            except LokiError as error:
                _log.info(
                    "change notifications interrupted", key=self._key, error=str(error)
                )
            self.is_watching = False
            failures += 1
            await asyncio.sleep(backoff_s(failures))
