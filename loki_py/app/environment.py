"""The external dependencies of a process: clock, remote services, child processes.

`serve` uses `SYSTEM`; the simulator passes a simulated environment. Threads, local
files and randomness come from the standard library, which the simulator replaces too
(docs/decisions/0020-the-simulator-replaces-the-standard-library.md).
"""

import os
import signal
from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from prometheus_client import CollectorRegistry

from loki_py.app.machine import memory_bytes
from loki_py.base.runtime.clock import Clock, SystemClock
from loki_py.base.system.extras import require_extra
from loki_py.compaction.process import JobRunner, MergeProcess
from loki_py.config.schema import Config
from loki_py.config.storage_schema import StorageConfig
from loki_py.ring.kv.abc import KvStore
from loki_py.storage.abc import Bucket
from loki_py.storage.buckets import buckets_of
from loki_py.storage.cache.abc import CacheMetrics, SharedCache

if TYPE_CHECKING:
    from loki_py.cluster.transport.network import Network
    from loki_py.workers.link import Link
    from loki_py.workers.pool import Child


class Environment(Protocol):
    """A factory for a process's clients of external services; it connects to none."""

    @property
    def clock(self) -> Clock: ...

    def memory_bytes(self) -> int:
        """Return how much memory the process may use."""

    def buckets_of(
        self, places: Sequence[StorageConfig], registry: CollectorRegistry
    ) -> Sequence[Bucket]: ...

    def shared_cache_of(self, config: Config, metrics: CacheMetrics) -> SharedCache:
        """Return memcached, or else Redis. Raises: ConfigInvalid."""

    def kv_of(self, config: Config) -> KvStore: ...

    def network(self) -> Network: ...

    def job_runner_of(self, config: Config, instance_id: str) -> JobRunner:
        """Return the runner for a compactor's jobs."""

    async def spawn_worker(self, link: Link, *, threads_count: int) -> Child:
        """Start a worker process, and connect the link to it. Raises: OSError."""

    def terminate(self) -> None:
        """Begin a clean stop of the process."""


class SystemEnvironment:
    """The real environment. Libraries are imported lazily to keep startup fast."""

    # ruff: disable[PLC0415]

    clock = SystemClock()

    def memory_bytes(self) -> int:
        return memory_bytes()

    def buckets_of(
        self, places: Sequence[StorageConfig], registry: CollectorRegistry
    ) -> Sequence[Bucket]:
        return list(buckets_of(places, registry))

    def shared_cache_of(self, config: Config, metrics: CacheMetrics) -> SharedCache:
        from loki_py.storage.cache.memcached import memcached_backend
        from loki_py.storage.cache.remote import RemoteCache

        caches, prefix = config.chunk_store.cache, config.common.storage.prefix
        if caches.memcached.is_enabled:
            backend = memcached_backend(caches.memcached, metrics)
        else:
            require_extra("redis", "redis", needed_by="chunk_cache_config.redis")
            from loki_py.storage.cache.redis import redis_backend

            backend = redis_backend(caches.redis, metrics)
        return RemoteCache(backend, self.clock, metrics, namespace=prefix)

    def kv_of(self, config: Config) -> KvStore:
        from loki_py.ring.kv.etcd import EtcdKv

        return EtcdKv(config.common.ring.kvstore.etcd)

    def network(self) -> Network:
        from loki_py.cluster.transport.network import TcpNetwork

        return TcpNetwork()

    async def spawn_worker(self, link: Link, *, threads_count: int) -> Child:
        from loki_py.app.children.worker_sockets import spawn

        return await spawn(link, threads_count=threads_count)

    # ruff: enable[PLC0415]

    def job_runner_of(self, config: Config, instance_id: str) -> JobRunner:
        return MergeProcess((config, instance_id))

    def terminate(self) -> None:
        os.kill(os.getpid(), signal.SIGTERM)


SYSTEM: Environment = SystemEnvironment()
