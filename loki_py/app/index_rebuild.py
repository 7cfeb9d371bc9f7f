"""Rebuild the index of a whole store, while no server uses it."""

import asyncio
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.app.machine import DataLock
from loki_py.app.member_settings import is_clustered
from loki_py.app.stores import store_of
from loki_py.config.schema import Config
from loki_py.errors import NotReady
from loki_py.kv.etcd import EtcdKv
from loki_py.model.object_keys import parts_of_key
from loki_py.querier.index_repair import replace_index
from loki_py.ring.settings import RingSettings
from loki_py.ring.watcher import RingWatcher
from loki_py.runtime.clock import Clock, SystemClock, new_ulid


def rebuild_all(
    config: Config, tenants: Collection[str]
) -> Iterator[tuple[str, str, int, Sequence[str]]]:
    """Write an index file for each day of these tenants, or of all if none is named.

    Yields tenant, day, the number of packs, and the errors of unreadable packs. If
    there are errors, nothing is written for that day.

    Raises: NotReady if a server uses the data directory or the store; Unavailable.
    """
    clock = SystemClock()
    if is_clustered(config):
        asyncio.run(_check_unused(config, clock))
    lock = DataLock(Path(config.common.path_prefix))
    asyncio.run(lock.start())
    wired = store_of(config, clock, CollectorRegistry())
    wired.open()
    store = wired.store
    try:
        for folder in store.folders(""):
            for day in store.folders(f"{folder}/packs/"):
                found = map(parts_of_key, store.list(f"{folder}/packs/{day}/"))
                tenant = next((parts.tenant for parts in found if parts), None)
                if tenant is None or (tenants and tenant not in tenants):
                    continue
                ulid = new_ulid(clock.now_ns())
                yield tenant, day, *replace_index(store, tenant, day, ulid=ulid)
    finally:
        for close in wired.closing:
            close()
        asyncio.run(lock.stop())


async def _check_unused(config: Config, clock: Clock) -> None:
    """Raise NotReady if members of the cluster write to the store."""
    kv = EtcdKv(config.common.ring.kvstore.etcd)
    try:
        for name in ("ingester", "compactor"):
            settings = RingSettings.of(
                config.common.ring, name=name, replication_factor=1
            )
            watcher = RingWatcher(kv, settings, clock=clock)
            await watcher.load()
            members = ", ".join(each.instance_id for each in watcher.writable())
            if members:
                raise NotReady(f"stop what writes to the store first: {name} {members}")
    finally:
        await kv.close()
