"""Discard old versions of keys, if the key-value store belongs to this cluster alone.

By default etcd keeps every version until it is full. Compaction affects all its keys,
so a store that has other users is left to its operator.

Owns one task.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

from loki_py.base.runtime.tasks import TaskService
from loki_py.ring.heartbeats import Heartbeats
from loki_py.ring.kv.abc import KvStore, KvUnavailable

RETAINED_S = 600.0
"""How often the store is compacted; versions of this age stay for lagging watches."""


@dataclass
class KvCompaction(TaskService):
    """Runs in every process; the one with the lowest id does the work."""

    is_essential = False

    kv: KvStore
    heartbeats: Heartbeats

    async def _run(self) -> None:
        watcher = self.heartbeats.watcher
        while True:
            revision, rollbacks = watcher.revision, watcher.rollbacks
            await asyncio.sleep(RETAINED_S)
            is_first = min(watcher.values, default="") == self.heartbeats.process_id
            if is_first and rollbacks == watcher.rollbacks:
                with suppress(KvUnavailable):  # the heartbeat reports an outage
                    await self.kv.compact_if_only(watcher.settings.prefix, revision)
