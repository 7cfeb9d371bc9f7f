"""Construct the object store and its caches, as the settings say."""

import asyncio
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import Self

from prometheus_client import CollectorRegistry

from loki_py.app.environment import Environment
from loki_py.app.member.settings import disk_folders_of
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.config.schema import Config
from loki_py.config.storage_schema import LASTING_CLASSES, StorageConfig
from loki_py.datadir.former_store import choose_store, mark_if_new
from loki_py.datadir.store_record import remedy_of
from loki_py.errors import ConfigInvalid, Unavailable
from loki_py.holders.history_files import HistoryFiles
from loki_py.storage.abc import Bucket, ObjectStore
from loki_py.storage.cache.abc import (
    ENTRY_BYTES,
    CacheMetrics,
    EmbeddedCache,
    SharedCache,
    TieredCache,
)
from loki_py.storage.cache.store import CachingStore
from loki_py.storage.deferred import DeferredStore
from loki_py.storage.filesystem import FilesystemStore
from loki_py.storage.identity import CLUSTER, CheckedStore, Owner
from loki_py.storage.ledger import Ledger
from loki_py.storage.watched import WatchedStore

log = logger_of("store")


@dataclass(frozen=True, slots=True)
class WiredStore:
    """An object store with its caches, and the hooks that open and close them.

    Attributes:
        store: the uncached store, used for writing.
        reads: used by queries; either `store` or a cache in front of `store`.
        watched: the layer of `store` that all requests pass.
        open: connects; may block.
        location: returns the base URL of object keys, for other programs; may block.
        closing: the functions to call on shutdown, in this order.
        buckets: the remote stores behind `store`.
        shared: memcached or Redis; None if neither is configured.
        uses_former: returns whether objects are in `storage.former`; may block.
    """

    store: ObjectStore
    reads: ObjectStore
    watched: WatchedStore
    open: Callable[[], None]
    location: Callable[[], str]
    closing: tuple[Callable[[], None], ...] = ()
    buckets: Sequence[Bucket] = ()
    shared: SharedCache | None = None
    uses_former: Callable[[], bool] = lambda: False

    @classmethod
    def of(
        cls, store: ObjectStore, start: Callable[[], None], location: Callable[[], str]
    ) -> Self:
        watched = WatchedStore(store)
        return cls(watched, watched, watched, start, location)

    def check(self) -> bool:
        """Return `uses_former`; raise Unavailable if a listing would be refused."""
        if isinstance(self.store, CheckedStore):
            self.store.check_directory()
            self.store.chosen()
        return self.uses_former()

    @property
    def is_unresponsive(self) -> bool:
        """Whether the last request to a bucket got no response."""
        return any(bucket.is_unresponsive for bucket in self.buckets)

    def fail_fast_if_unresponsive(self) -> None:
        for bucket in self.buckets:
            bucket.fail_fast_if_unresponsive()

    async def start(self) -> None:
        await asyncio.to_thread(self.open)

    async def stop(self) -> None:
        """Close connections, which nothing uses any more."""
        for close in self.closing:
            close()


def store_of(
    config: Config,
    environment: Environment,
    registry: CollectorRegistry,
    *,
    server_id: str = "",
    check_in_main: Callable[[], bool] | None = None,
    is_for_lasting: bool = False,
) -> WiredStore:
    """Return the store of `common.storage`, not opened yet.

    Args:
        server_id: the instance id of a server, whose store must be checked.
        check_in_main: for a worker, calls `WiredStore.check` of the main process.
        is_for_lasting: whether a storage class of `LASTING_CLASSES` applies.
    """
    storage, caches = config.common.storage, config.chunk_store.cache
    wired = _uncached(
        config, environment, registry, check_in_main, is_for_lasting=is_for_lasting
    )
    if server_id:
        checked = _checked(wired.store, config, server_id)
        wired = replace(wired, store=checked, reads=checked)
    is_shared = caches.memcached.is_enabled or bool(caches.redis.addresses)
    if not (is_shared or caches.embedded.enabled):
        return wired
    if storage.remote is None:
        log.warning("objects are files, the cache is not used")
        return wired
    metrics = CacheMetrics(registry)
    processes_count = (
        1 + workers if isinstance(workers := config.server.workers, int) else 1
    )
    near = EmbeddedCache(
        (caches.embedded.mib_max << 20) // processes_count,
        name="embedded",
        entry_bytes=ENTRY_BYTES,
    )
    far = _shared_cache_of(config, environment, metrics) if is_shared else None
    if far is None:
        if not caches.embedded.enabled:
            return wired
        return replace(wired, reads=CachingStore(wired.store, near, metrics))
    chosen = TieredCache(near, far) if caches.embedded.enabled else far
    reads = CachingStore(wired.store, chosen, metrics)
    return replace(wired, reads=reads, closing=(far.close, *wired.closing), shared=far)


def ledger_of(config: Config, wired: WiredStore, clock: Clock) -> Ledger:
    storage = config.common.storage

    @cache
    def directory() -> Path | None:
        place = storage.former if storage.former and wired.uses_former() else storage
        return None if place.remote else Path(config.directory_of(place))

    return Ledger(wired.store, clock, directory, config.storage.object_lifetime_ns)


def _checked(store: ObjectStore, config: Config, server_id: str) -> CheckedStore:
    storage = config.common.storage
    alone = Owner("this data directory", remedy_of(config))
    return CheckedStore(
        store,
        f"{server_id} uses {config.place_of(storage)}",
        str(HistoryFiles(disk_folders_of(config))),
        is_directory=not storage.remote,
        owner=CLUSTER if config.is_clustered else alone,
    )


def _shared_cache_of(
    config: Config, environment: Environment, metrics: CacheMetrics
) -> SharedCache | None:
    """Return memcached or Redis. A cache never prevents a start."""
    caches = config.chunk_store.cache
    if caches.memcached.is_enabled and caches.redis.addresses:
        log.warning("memcached is configured, so Redis is not used")
    try:
        return environment.shared_cache_of(config, metrics)
    except ConfigInvalid as error:
        log.error("the cache is not used", error=str(error))  # noqa: TRY400  # no bug
        return None


def _uncached(
    config: Config,
    environment: Environment,
    registry: CollectorRegistry,
    check_in_main: Callable[[], bool] | None,
    *,
    is_for_lasting: bool,
) -> WiredStore:
    storage = config.common.storage
    places = [storage] if storage.former is None else [storage, storage.former]
    remote = [each for each in places if each.remote]
    if not is_for_lasting:
        remote = [*map(_without_lasting_class, remote)]
    buckets = environment.buckets_of(remote, registry) if remote else ()
    remaining = iter(buckets)
    stores: list[FilesystemStore | Bucket] = [
        next(remaining)
        if each.remote
        else FilesystemStore(Path(config.directory_of(each)), has_journal=True)
        for each in places
    ]
    closing = tuple(bucket.close for bucket in buckets)
    configured, former = stores[0], stores[-1]
    if check_in_main is not None:
        read = _WorkersStore(configured, former, check_in_main)
        wired = WiredStore.of(read, lambda: None, str)
        wired = replace(wired, uses_former=check_in_main)
    elif former is configured:
        url = partial(_url_of, config, storage)
        wired = WiredStore.of(configured, configured.start, url)
    else:
        wired = _either(config, configured, former, buckets)
    return replace(wired, closing=closing, buckets=buckets)


def _without_lasting_class(place: StorageConfig) -> StorageConfig:
    if place.s3.storage_class not in LASTING_CLASSES:
        return place
    s3 = place.s3.model_copy(update={"storage_class": ""})
    return place.model_copy(update={"s3": s3})


def _either(
    config: Config,
    configured: FilesystemStore | Bucket,
    former: FilesystemStore | Bucket,
    buckets: Sequence[Bucket],
) -> WiredStore:
    """Return whichever store has the objects; see `choose_store`."""
    storage = config.common.storage
    places = storage, storage.former or storage

    def choose() -> ObjectStore:
        chosen = choose_store(config, configured, former)
        if chosen is former and isinstance(former, FilesystemStore):
            # Starting writes to the directory, so do it only if that store is chosen.
            former.start()
        return chosen

    deferred = DeferredStore(choose)

    def open_both() -> None:
        mark_if_new(config)
        configured.start()
        if not isinstance(former, FilesystemStore):
            with suppress(Unavailable):  # we may lack permission for the old bucket
                former.start()
        # Choose between the configured and the former store now. If a bucket is
        # unreachable, the choice is left to the first successful call of the store.
        if all(bucket.was_reachable for bucket in buckets):
            deferred.chosen()

    def uses_former() -> bool:
        return deferred.chosen() is former

    def location() -> str:
        return _url_of(config, places[uses_former()])

    return replace(
        WiredStore.of(deferred, open_both, location), uses_former=uses_former
    )


class _WorkersStore(DeferredStore):
    """The store that the main process uses, which checks it before each listing.

    A worker only reads, and finds all objects through listings.
    """

    def __init__(
        self,
        configured: FilesystemStore | Bucket,
        former: FilesystemStore | Bucket,
        check: Callable[[], bool],
    ) -> None:
        starting = threading.Lock()

        @cache
        def started(*, is_former: bool) -> ObjectStore:
            chosen = former if is_former else configured
            if not isinstance(chosen, FilesystemStore):  # whose start writes
                chosen.start()
            return chosen

        def choose() -> ObjectStore:
            is_former = check()
            with starting:
                return started(is_former=is_former)

        super().__init__(choose)
        self._check = check

    def list(self, prefix: str) -> Iterator[str]:
        self._check()
        return super().list(prefix)

    def folders(self, prefix: str) -> Iterator[str]:
        self._check()
        return super().folders(prefix)


def _url_of(config: Config, place: StorageConfig) -> str:
    if place.remote:
        return f"{place.remote.engine_url(os.environ)}/{place.prefix}"
    return f"file://{Path(config.directory_of(place)).resolve()}/"
