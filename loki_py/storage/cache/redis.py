"""Redis or Valkey as the backend of a `RemoteCache`. Imports redis. Does I/O.

A cluster, or a group that sentinels watch, counts as one server.
"""

import math
import ssl
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, LoadBalancingStrategy
from redis.exceptions import ClusterError, RedisClusterException
from redis.retry import Retry

from loki_py.base.time_units import HOUR_NS, NS_PER_MS, NS_PER_S
from loki_py.config.cache_schema import RedisConfig
from loki_py.config.units import MIB
from loki_py.storage.cache.abc import CacheMetrics
from loki_py.storage.cache.remote import Backend, RequestDeclined

VALUE_BYTES_MAX = 1 * MIB
"""Larger values are not stored; this bounds the memory of queued writes."""

SILENCE_S_MIN = 1.0
"""Connections are patient for this long, although queries may stop waiting earlier."""

_LOST = (redis.ConnectionError, redis.TimeoutError, ClusterError, RedisClusterException)


def redis_backend(config: RedisConfig, metrics: CacheMetrics) -> Backend:
    servers = {config.endpoint: _Server(config)}
    return Backend(
        "redis",
        metrics.redis_seconds,
        ("RedisCache.MGet", "RedisCache.MSet", "RedisCache.Delete"),
        lambda: servers,
        call_ns_max=config.call_ns_max,
        threads_max=config.pool_size,
        value_bytes_max=VALUE_BYTES_MAX,
        resolve_ns=HOUR_NS,  # the client resolves names for each new connection
    )


class _Server:
    """A `CacheServer` that connects at its first request."""

    def __init__(self, config: RedisConfig) -> None:
        self._config = config
        # Values always expire, because a server without `maxmemory` evicts nothing.
        self._ttl_ms = -(-config.expiration_ns // NS_PER_MS)
        self._lock = threading.Lock()
        self._client: Any = None

    def get_many(self, names: Sequence[str]) -> Mapping[str, bytes]:
        with self._connection() as client:
            is_cluster = isinstance(client, redis.RedisCluster)
            values = client.mget_nonatomic(names) if is_cluster else client.mget(names)
        found = zip(names, values, strict=True)
        return {name: value for name, value in found if isinstance(value, bytes)}

    def put_many(self, values: Mapping[str, bytes]) -> None:
        try:
            with (
                self._connection() as client,
                client.pipeline(transaction=False) as pipeline,
            ):
                for name, value in values.items():
                    pipeline.set(name, value, px=self._ttl_ms)
                pipeline.execute()
        except redis.ResponseError as error:
            # A full or read-only server still serves reads. The error's text quotes
            # the command, and so the logs in the value.
            raise RequestDeclined(
                f"it refuses writes: {type(error).__name__}"
            ) from None

    def delete_many(self, names: Sequence[str]) -> None:
        with self._connection() as client:
            client.delete(*names)

    def size_bytes_max(self) -> float:
        """Of a cluster, this is the limit of one node."""
        with self._connection() as client:
            return int(client.info("memory")["maxmemory"]) or math.inf

    def close(self) -> None:
        if self._client is not None:
            _close(self._client)

    @contextmanager
    def _connection(self) -> Iterator[Any]:
        """Yield the client; drop that of a cluster if it fails.

        It knows only the nodes that it has found, and all of them may have moved. A
        new client starts from the configured endpoint.
        """
        client = self._client or self._connect()
        try:
            yield client
        except _LOST:
            if isinstance(client, redis.RedisCluster):
                with self._lock:
                    self._client = None if self._client is client else self._client
                _close(client)
            raise

    def _connect(self) -> Any:
        # Connect outside the lock, so that no thread waits for another's timeout.
        new = _client_of(self._config)
        with self._lock:
            client = self._client = self._client or new
        if client is not new:
            _close(new)
        return client


def _client_of(config: RedisConfig) -> Any:
    """Return a client of the sentinels' master, of a cluster, or of one server."""
    options, addresses = _options_of(config), config.addresses
    credentials: dict[str, Any] = {
        "username": config.username or None,
        "password": config.password.get_secret_value() or None,
    }
    if config.master_name:
        sentinels = redis.Sentinel(addresses, sentinel_kwargs=options)
        return sentinels.master_for(
            config.master_name, db=config.db, **options, **credentials
        )
    if len(addresses) == 1:
        [(host, port)] = addresses
        single = redis.Redis(host, port, db=config.db, **options, **credentials)
        if not _is_cluster_node(single):
            return single
        single.close()
    balancing = LoadBalancingStrategy.ROUND_ROBIN if config.route_randomly else None
    return redis.RedisCluster(
        startup_nodes=[ClusterNode(*each) for each in addresses],  # type: ignore[no-untyped-call]
        load_balancing_strategy=balancing,
        require_full_coverage=False,
        **options,
        **credentials,
    )


def _is_cluster_node(client: Any) -> bool:
    try:
        return bool(client.info("cluster").get("cluster_enabled"))
    except redis.ResponseError:  # this user may not run INFO
        return False


def _options_of(config: RedisConfig) -> dict[str, Any]:
    silence_s = max(config.call_ns_max / NS_PER_S, SILENCE_S_MIN)
    options: dict[str, Any] = {
        "socket_timeout": silence_s,
        "socket_connect_timeout": silence_s,
        # One retry replaces a connection that a restart of the server has closed.
        "retry": Retry(NoBackoff(), 1, (redis.ConnectionError,)),
    }
    if config.tls_enabled:
        options |= {"ssl": True, "ssl_exclude_verify_flags": [ssl.VERIFY_X509_STRICT]}
        if config.tls_insecure_skip_verify:
            options |= {"ssl_cert_reqs": "none", "ssl_check_hostname": False}
    return options


def _close(client: Any) -> None:
    pool = getattr(client, "connection_pool", None)
    if isinstance(pool, redis.SentinelConnectionPool):
        for sentinel in pool.sentinel_manager.sentinels:
            sentinel.close()
    client.close()
