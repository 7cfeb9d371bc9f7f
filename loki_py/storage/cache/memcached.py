"""memcached as the backend of a `RemoteCache`. Imports pymemcache. Does I/O."""

import contextlib
import socket
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import methodcaller
from typing import Any

from pymemcache import Client
from pymemcache.exceptions import MemcacheServerError

from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import NS_PER_S
from loki_py.config.cache_schema import MemcachedConfig
from loki_py.storage.cache.abc import FRAME_BYTES, CacheMetrics
from loki_py.storage.cache.remote import Backend, CacheServer, RequestDeclined
from loki_py.storage.cache.store import PAGE_BYTES

type Address = tuple[str, int]
type Request = Callable[[Client], Any]

DEFAULT_PORT = 11_211

WRITTEN_BYTES_PER_S_MIN = 4 << 20
"""A write times out if the server accepts its bytes more slowly than this."""

log = logger_of("cache")


def memcached_backend(config: MemcachedConfig, metrics: CacheMetrics) -> Backend:
    def find_servers() -> Mapping[str, CacheServer]:
        timeout_s = config.call_ns_max / NS_PER_S
        return {"{}:{}".format(*a): _Server(a, timeout_s) for a in _resolved(config)}

    if config.value_bytes_max < PAGE_BYTES + FRAME_BYTES:
        log.warning(
            "memcached_client.max_item_size is too small for the pages of objects",
            bytes=config.value_bytes_max,
            needed_bytes=PAGE_BYTES + FRAME_BYTES,
        )
    return Backend(
        "memcached",
        metrics.memcached_seconds,
        ("Memcache.GetMulti", "Memcache.PutMulti", "Memcache.Delete"),
        find_servers,
        call_ns_max=config.call_ns_max,
        threads_max=config.connections_max,
        value_bytes_max=config.value_bytes_max,
        resolve_ns=config.resolve_ns,
    )


@dataclass(slots=True, eq=False)
class _Server:
    """A `CacheServer` with its idle connections, at most one per thread."""

    address: Address
    timeout_s: float
    _idle: deque[Client] = field(default_factory=deque)

    def get_many(self, names: Sequence[str]) -> Mapping[str, bytes]:
        return dict(self._send(methodcaller("get_many", names)))

    def put_many(self, values: Mapping[str, bytes]) -> None:
        # Without a reply we would not notice that the connection is stale.
        request = methodcaller("set_many", values, noreply=False)
        self._send(request, sum(map(len, values.values())))

    def delete_many(self, names: Sequence[str]) -> None:
        self._send(methodcaller("delete_many", names, noreply=False))

    def size_bytes_max(self) -> float:
        return int(self._send(methodcaller("stats"))[b"limit_maxbytes"])

    def _send(self, request: Request, sent_bytes: int = 0) -> Any:
        timeout_s = self.timeout_s + sent_bytes / WRITTEN_BYTES_PER_S_MIN
        try:
            return self._call(self._idle.pop(), request, timeout_s)
        except TimeoutError:
            raise
        except Exception:  # noqa: BLE001
            # No connection was idle, or it was stale because the server restarted.
            new = Client(self.address, connect_timeout=self.timeout_s, no_delay=True)
            try:
                return self._call(new, request, timeout_s)
            except MemcacheServerError as error:
                raise RequestDeclined(str(error)) from error

    def _call(self, client: Client, request: Request, timeout_s: float) -> Any:
        client.timeout = timeout_s
        if client.sock is not None:
            client.sock.settimeout(timeout_s)
        try:
            response = request(client)
        except BaseException:
            client.close()
            raise
        self._idle.append(client)
        return response

    def close(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop().close()


def _resolved(config: MemcachedConfig) -> list[Address]:
    """Return the address of every server."""
    found = []
    for text in filter(None, config.addresses.split(",")):
        host, _, port = text.strip().rpartition(":")
        address = host.removeprefix("dns+").strip("[]"), int(port)
        found += _all_of(*address) if host.startswith("dns+") else [address]
    if config.host:
        found += _all_of(config.host, _port_of(config.service))
    return found


def _port_of(service: str) -> int:
    if service.isdecimal():
        return int(service)
    try:
        return socket.getservbyname(service, "tcp")
    except OSError:  # for Loki, it names an SRV record, such as `memcached-client`
        return DEFAULT_PORT


def _all_of(host: str, port: int) -> list[Address]:
    try:
        responses = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        raise OSError(f"cannot resolve {host}: {error}") from error
    return sorted({(str(response[4][0]), port) for response in responses})
