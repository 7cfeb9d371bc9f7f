"""A cache in other servers, each of which may be slow, down or removed.

Owns threads that talk to the servers. Whatever a server does, a caller waits at most
`call_ns_max` per 16 values that it reads, and never for a write. Reads from a failed
server count as misses; after repeated failures, the server only gets an occasional
probe. Does I/O.
"""

import hashlib
import math
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol

from prometheus_client import Histogram
from pymemcache.client.rendezvous import RendezvousHash

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import Throttle, logger_of
from loki_py.base.runtime.threads import ThreadPool
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import Unavailable
from loki_py.storage.cache.abc import CacheMetrics, cache_bytes_min

KEYS_MAX = 16
"""Maximum values per request: about as many as can be received within 100 ms."""

PENDING_MAX = 64
"""Maximum queued and running requests; further requests are dropped."""

SERVER_BYTES_MIN = 64 << 20
"""The size that is assumed of a server until it is asked; memcached's default."""

PROBE_NS = 5 * NS_PER_S
"""How long to wait before trying a failed server, or a failed DNS lookup, again."""

log = logger_of("cache")


class RequestDeclined(Exception):
    """The server is alive, but a value is too large for it, for example."""


class CacheServer(Protocol):
    """A client of one server. Thread-safe; its requests may raise anything."""

    def get_many(self, names: Sequence[str]) -> Mapping[str, bytes]: ...

    def put_many(self, values: Mapping[str, bytes]) -> None: ...

    def delete_many(self, names: Sequence[str]) -> None: ...

    def size_bytes_max(self) -> float:
        """Return the server's memory limit, which may be infinite."""
        ...

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Backend:
    """A kind of server, and its settings.

    Attributes:
        name: for logs and threads.
        seconds: records the requests.
        methods: the names of get, put and delete in `seconds`.
        find_servers: returns unconnected clients by address. May block, and raise
            OSError.
        resolve_ns: how often `find_servers` is called.
    """

    name: str
    seconds: Histogram
    methods: tuple[str, str, str]
    find_servers: Callable[[], Mapping[str, CacheServer]]
    call_ns_max: int
    threads_max: int
    value_bytes_max: int
    resolve_ns: int


@dataclass(slots=True)
class Breaker:
    """A circuit breaker: opens after consecutive failures, and closes on a success.

    While it is open, one probe passes every `probe_ns`. Thread-safe.
    """

    failures_max: int = 5
    probe_ns: int = PROBE_NS
    _failures: int = 0
    _probed_ns: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def is_open(self) -> bool:
        return self._failures >= self.failures_max

    def may_pass(self, *, now_ns: int) -> bool:
        with self._lock:
            if self.is_open and now_ns - self._probed_ns < self.probe_ns:
                return False
            self._probed_ns = now_ns
            return True

    def succeeded(self) -> None:
        with self._lock:
            self._failures = 0

    def failed(self, *, now_ns: int) -> None:
        with self._lock:
            self._failures += 1
            self._probed_ns = now_ns


@dataclass(slots=True, eq=False)
class _Server:
    """`size_bytes_max` is None until a large scan has needed it."""

    name: str
    client: CacheServer
    breaker: Breaker
    size_bytes_max: float | None = None


class RemoteCache:
    """A `SharedCache`; keys are spread over the servers by hash.

    Args:
        namespace: caches with different namespaces share no values.
    """

    def __init__(
        self,
        backend: Backend,
        clock: Clock,
        metrics: CacheMetrics,
        *,
        namespace: str = "",
        new_breaker: Callable[[], Breaker] = Breaker,
    ) -> None:
        self._backend = backend
        self._get_name, self._put_name, self._delete_name = backend.methods
        self._clock = clock
        self._metrics = metrics
        self._new_breaker = new_breaker
        digest = hashlib.blake2b(namespace.encode(), digest_size=8).hexdigest()
        self._namespace = f"{digest}:" if namespace else ""
        self._timeout_s = backend.call_ns_max / NS_PER_S
        self._pool = ThreadPool(backend.threads_max, backend.name)
        self._pending = threading.BoundedSemaphore(PENDING_MAX)
        self._warning_throttle = Throttle(60 * NS_PER_S)
        self._lock = threading.Lock()
        self._servers: Mapping[str, _Server] = {}
        self._look_up_ns = 0
        self._look_up_error = "no server was found"

    @property
    def is_open(self) -> bool:
        """Whether the breakers of all servers are open."""
        return all(server.breaker.is_open for server in self._servers.values())

    def get_many(self, keys: Sequence[bytes]) -> Mapping[bytes, bytes]:
        looking_up = self._is_look_up_due() and self._submit(self._look_up)
        if looking_up and not self._servers:
            wait([looking_up], self._timeout_s)
        names = self._names_of(keys)
        found: dict[str, bytes] = {}
        silent: set[_Server] = set()
        for start in range(0, len(names), KEYS_MAX):
            found |= self._get(names[start : start + KEYS_MAX], silent)
        named = zip(keys, names, strict=True)
        return {key: found[name] for key, name in named if name in found}

    def put_many(self, values: Mapping[bytes, bytes]) -> None:
        """Hand the values to a thread; they are dropped if too many requests wait."""
        bytes_max = self._backend.value_bytes_max
        named = zip(self._names_of(values), values.values(), strict=True)
        small = {name: v for name, v in named if len(v) <= bytes_max}
        if (bytes_min := cache_bytes_min()) > self._size_bytes_max(unknown=math.inf):
            return
        is_queued = small and self._submit(self._put, small, bytes_min)
        queued = len(small) if is_queued else 0
        self._metrics.dropped_writes.inc(len(values) - queued)

    def forget(self, keys: Sequence[bytes]) -> None:
        self._submit(self._delete, self._names_of(keys))

    def check(self) -> None:
        """See `SharedCache.check`; the requests are not counted in metrics."""
        if self._is_look_up_due():
            self._look_up()
        if not (servers := self._servers):
            raise Unavailable(f"{self._backend.name}: {self._look_up_error}")
        errors = []
        for name, server in servers.items():
            try:
                server.client.get_many(self._names_of([b"probe"]))
            except Exception as error:  # noqa: BLE001  # requests may raise anything
                errors.append(f"{name}: {type(error).__name__}: {error}")
        if errors:
            raise Unavailable(f"{self._backend.name} at {'; '.join(errors)}")

    def close(self) -> None:
        """End the threads; queued writes are dropped."""
        self._pool.shutdown(wait=True, cancel_futures=True)
        for server in self._servers.values():
            server.client.close()

    def _names_of(self, keys: Iterable[bytes]) -> list[str]:
        return [self._namespace + key.hex() for key in keys]

    def _get(self, names: Sequence[str], silent: set[_Server]) -> dict[str, bytes]:
        """Return values received within the timeout; add failed servers to `silent`."""
        now_ns = self._clock.monotonic_ns()
        calls = {}
        for server, own in self._spread(names):
            if server not in silent and server.breaker.may_pass(now_ns=now_ns):
                request = partial(server.client.get_many, own)
                if call := self._submit(self._call, self._get_name, server, request):
                    calls[server] = call
        done, _ = wait(calls.values(), self._timeout_s)
        found: dict[str, bytes] = {}
        for server, call in calls.items():
            if call in done and (values := call.result()) is not None:
                found |= values
                server.breaker.succeeded()
                self._metrics.breaker_open.set(0)
                continue
            silent.add(server)
            # It is not the server's fault if the call still waits for a thread.
            if call not in done and not call.cancel():
                self._failed(server, "no response in time")
        return found

    def _size_bytes_max(self, *, unknown: float) -> float:
        sizes = [server.size_bytes_max for server in self._servers.values()] or [None]
        return sum(unknown if size is None else size for size in sizes)

    def _put(self, values: Mapping[str, bytes], bytes_min: float) -> None:
        spread = self._spread(values, may_block=True)
        if bytes_min > self._size_bytes_max(unknown=SERVER_BYTES_MIN):
            for server in self._servers.values():
                if server.size_bytes_max is None and not server.breaker.is_open:
                    server.size_bytes_max = SERVER_BYTES_MIN
                    with suppress(Exception):  # a proxy may not know the request
                        server.size_bytes_max = server.client.size_bytes_max()
            if bytes_min > self._size_bytes_max(unknown=0):
                return
        for server, names in spread:
            # Skip a failed server; only reads test whether it has recovered.
            if server.breaker.is_open:
                self._metrics.dropped_writes.inc(len(names))
                continue
            own = {name: values[name] for name in names}
            self._call(self._put_name, server, partial(server.client.put_many, own))

    def _delete(self, names: Sequence[str]) -> None:
        for server, own in self._spread(names, may_block=True):
            if not server.breaker.is_open:
                request = partial(server.client.delete_many, own)
                self._call(self._delete_name, server, request)

    def _submit(self, call: Callable[..., Any], *args: Any) -> Future[Any] | None:
        if not self._pending.acquire(blocking=False):
            return None
        try:
            future = self._pool.submit(call, *args)
        except RuntimeError:  # the cache was closed
            self._pending.release()
            return None
        future.add_done_callback(lambda _: self._pending.release())
        return future

    def _call(self, method: str, server: _Server, request: Callable[[], Any]) -> Any:
        """Return a server's response, None if the request failed."""
        start_s = time.monotonic()
        response, status = None, "500"
        try:
            response, status = request(), "200"
        except RequestDeclined as error:
            self._warn(server=server.name, reason=str(error))
        except Exception as error:  # noqa: BLE001  # a cache must never fail a query
            self._failed(server, f"{type(error).__name__}: {error}")
        seconds = self._backend.seconds.labels(method, status)
        seconds.observe(time.monotonic() - start_s)
        return response

    def _failed(self, server: _Server, reason: str) -> None:
        server.breaker.failed(now_ns=self._clock.monotonic_ns())
        self._metrics.breaker_open.set(int(self.is_open))
        self._warn(server=server.name, reason=reason)

    def _warn(self, **details: str) -> None:
        if self._warning_throttle.take(self._clock.monotonic_ns()) is not None:
            message = f"{self._backend.name} request failed"
            log.warning(message, **details)

    def _spread(
        self, names: Iterable[str], *, may_block: bool = False
    ) -> Iterable[tuple[_Server, list[str]]]:
        """Group the keys by the server that owns them."""
        if may_block and self._is_look_up_due():
            self._look_up()
        servers = self._servers
        owner_of = RendezvousHash(sorted(servers)).get_node
        own: dict[_Server, list[str]] = {}
        for name in names if servers else ():
            own.setdefault(servers[owner_of(name)], []).append(name)
        return own.items()

    def _is_look_up_due(self) -> bool:
        """Return True to the first caller after each period."""
        now_ns = self._clock.monotonic_ns()
        with self._lock:
            if now_ns < self._look_up_ns:
                return False
            period_ns = self._backend.resolve_ns if self._servers else PROBE_NS
            self._look_up_ns = now_ns + period_ns
            return True

    def _look_up(self) -> None:
        """Resolve the servers' names; if that fails, the known servers stay. Blocks."""
        try:
            clients = self._backend.find_servers()
        except OSError as error:
            self._metrics.breaker_open.set(int(self.is_open))
            self._look_up_error = str(error)
            self._warn(reason=str(error))
            return
        found = [_Server(*each, self._new_breaker()) for each in clients.items()]
        with self._lock:
            before = self._servers
            self._servers = {new.name: before.get(new.name, new) for new in found}
            self._look_up_ns = self._clock.monotonic_ns() + self._backend.resolve_ns
        for name in before.keys() - self._servers.keys():
            before[name].client.close()
