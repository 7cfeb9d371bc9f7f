"""Construct the object store and its caches, as the settings say."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.config.schema import Config
from loki_py.runtime.clock import Clock
from loki_py.runtime.logs import logger_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.cache import Cache, CacheMetrics, EmbeddedCache, TieredCache
from loki_py.storage.caching import CachingStore
from loki_py.storage.filesystem import FilesystemStore

log = logger_of("store")


@dataclass(frozen=True, slots=True)
class WiredStore:
    """An object store as a service.

    Attributes:
        store: for writing.
        reads: for queries; the same store, or a cache in front of it.
        open: connects; may block.
        closing: called in this order at the stop.
        shared: memcached, which other processes read too; None without.
    """

    store: ObjectStore
    reads: ObjectStore
    open: Callable[[], None]
    closing: tuple[Callable[[], None], ...] = ()
    shared: Cache | None = None

    async def start(self) -> None:
        await asyncio.to_thread(self.open)

    async def stop(self) -> None:
        """Close connections, which nothing uses any more."""
        for close in self.closing:
            close()


def store_of(config: Config, clock: Clock, registry: CollectorRegistry) -> WiredStore:
    """Return the store of `common.storage`, not opened yet.

    The libraries for S3 are imported only if it is used.
    """
    cache = config.chunk_store.cache
    if not config.common.storage.s3.bucket:
        if cache.memcached.is_enabled or cache.embedded.enabled:
            log.warning("objects in files are mapped, the cache is not used")
        files = FilesystemStore(Path(config.chunks_directory))
        return WiredStore(files, files, files.start)
    from loki_py.storage.s3 import S3Metrics, S3Store  # noqa: PLC0415

    bucket = S3Store(config.common.storage.s3, S3Metrics(registry))
    if not (cache.memcached.is_enabled or cache.embedded.enabled):
        return WiredStore(bucket, bucket, bucket.start, (bucket.close,))
    metrics = CacheMetrics(registry)
    near = EmbeddedCache(cache.embedded.mib_max << 20)
    if not cache.memcached.is_enabled:
        reads = CachingStore(bucket, near, metrics)
        return WiredStore(bucket, reads, bucket.start, (bucket.close,))
    from loki_py.storage.cache_memcached import MemcachedCache  # noqa: PLC0415

    far = MemcachedCache(cache.memcached, clock, metrics)
    chosen = TieredCache(near, far) if cache.embedded.enabled else far
    reads = CachingStore(bucket, chosen, metrics)
    return WiredStore(bucket, reads, bucket.start, (far.close, bucket.close), far)
