"""Simulated etcd, bucket and memcached.

etcd and the bucket are the in-memory fakes that other tests use, reached over the
simulated network.
"""

import asyncio
import contextlib
import zlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial, partialmethod
from pathlib import Path

from fakes.memory_kv import MemoryKv
from fakes.memory_store import MemoryStore
from simulation.platform.loop import Loop
from simulation.platform.network import Broken, Call, Listener, Network
from simulation.platform.scheduler import SCHEDULER, Process

from loki_py.base.runtime.clock import SystemClock
from loki_py.errors import LokiError, Unavailable
from loki_py.ring.kv.abc import KvUnavailable
from loki_py.storage import listings
from loki_py.storage.listings import Page, Position
from loki_py.storage.ranges import RangeInput

ETCD = "etcd:2379"
RESTORE_S = 1.0
EXPIRY_S = 0.5
"""The interval at which etcd checks for expired leases."""

SILENCE_S_MAX = 15.0
"""The longest time until an unanswered bucket call fails, including its retries."""

LATE_SHARE, LATE_S_MAX = 0.2, 5.0
"""The fraction of timed-out writes that still take effect, and their maximum delay."""

PAGE_KEYS = 7
"""The page size of a listing; it is small so that listings often race with writes."""


class Etcd:
    """The simulated etcd server, which runs as its own process.

    Attributes:
        traffic: counts calls by name, watch events, and the bytes of keys and values.
    """

    def __init__(self, network: Network) -> None:
        self.traffic: Counter[str] = Counter()
        self.kv = MemoryKv(SystemClock())
        self._network = network
        self._loop = loop = Loop(Process("etcd"), SCHEDULER.fail)
        network.listen(ETCD, Listener(loop, self._serve))
        loop.call_soon(self._expire)

    def set_state(self, *, is_reachable: bool = True, is_full: bool = False) -> None:
        def change() -> None:
            self.kv.is_reachable, self.kv.is_full = is_reachable, is_full

        self._loop.call_soon_threadsafe(change)

    def wipe(self) -> None:
        self._loop.call_soon_threadsafe(self.kv.restore)

    def restore(self, snapshot: object) -> None:
        """Go back to a snapshot; like any restart of etcd, that ends all watches."""
        self.set_state(is_reachable=False)
        SCHEDULER.sleep(RESTORE_S)
        self._loop.call_soon_threadsafe(self.kv.restore, snapshot)
        self.set_state()

    def holds(self, instance_id: str) -> bool:
        """Return whether etcd lists this ingester as a holder."""
        keys = (key for key in self.kv._entries if "-holders/" in key)
        return any(key.endswith(f"/{instance_id}") for key in keys)

    def _expire(self) -> None:
        if self.kv.is_reachable:
            self.kv.expire_leases()
        self._loop.call_later(EXPIRY_S, self._expire)

    def _count(self, what: str, pairs: Iterable[tuple]) -> None:
        for key, value in pairs:
            self.traffic[what] += len(key) + len(getattr(value, "value", value) or b"")

    async def _serve(self, request: tuple) -> AsyncIterator[object]:
        name, args, options = request
        self.traffic[name] += 1
        try:
            if name != "watch":
                result = await getattr(self.kv, name)(*args, **options)
                if name == "write":
                    self._count("written_bytes", args[0].items())
                elif name == "read":
                    self._count("read_bytes", result.entries.items())
                yield result
                return
            async with contextlib.aclosing(self.kv.watch(*args, **options)) as watch:
                async for changes in watch:
                    self.traffic["events"] += len(changes)
                    self._count("event_bytes", ((c.key, c.entry) for c in changes))
                    yield changes
        except LokiError as error:
            if isinstance(error, KvUnavailable):
                self._network.reached("etcd: refused")
            yield error


@dataclass(frozen=True)
class EtcdClient:
    """A `KvStore` that calls the simulated etcd server."""

    network: Network
    timeout_s: float

    async def _unary(self, name: str, /, *args: object, **options: object) -> object:
        with _as_unavailable():
            request = name, args, options
            return await Call(self.network, ETCD, request, self.timeout_s).read()

    read = partialmethod(_unary, "read")
    write = partialmethod(_unary, "write")
    delete = partialmethod(_unary, "delete")
    compact_if_only = partialmethod(_unary, "compact_if_only")
    grant = partialmethod(_unary, "grant")
    keep_alive = partialmethod(_unary, "keep_alive")

    async def watch(self, prefix: str, **options: object) -> AsyncIterator[object]:
        call = Call(self.network, ETCD, ("watch", (prefix,), options), None)
        try:
            with _as_unavailable():
                async with asyncio.timeout(self.timeout_s):
                    first = await call.read()
                yield first
                while True:
                    yield await call.read()
        finally:
            call.end(asyncio.CancelledError())

    async def close(self) -> None:
        pass


@contextlib.contextmanager
def _as_unavailable() -> Iterator[None]:
    try:
        yield
    except (Broken, TimeoutError) as error:
        raise KvUnavailable(f"etcd: {error!r}") from None


@dataclass(eq=False)
class BucketClient:
    """A simulated `Bucket`; one call represents an S3 request with all its retries."""

    network: Network
    objects: MemoryStore
    has_slow_reads: bool = True
    was_reachable: bool = False
    is_unresponsive: bool = False
    _gives_up: bool = False

    def start(self) -> None:
        with contextlib.suppress(Unavailable):
            self.was_reachable = self._call("list", lambda: True)

    def fail_fast_if_unresponsive(self) -> None:
        self._gives_up = True

    def close(self) -> None:
        pass

    def put(self, key: str, source: bytes | Path) -> None:
        data = source.read_bytes() if isinstance(source, Path) else bytes(source)
        is_data = any(f"/{kind}/" in key for kind in ("packs", "index", "deletes"))
        is_lost = is_data and self._suffers("forgotten", "write lost")
        objects = MemoryStore() if is_lost else self.objects
        self._call("put", partial(objects.put, key, data))

    def delete(self, key: str) -> None:
        self._call("delete", partial(self.objects.delete, key))

    def get(self, key: str) -> bytes:
        is_denied = "/index/" in key and self._suffers("denied", "listed file missing")
        objects = MemoryStore() if is_denied else self.objects
        return self._call("get", partial(objects.get, key))

    def size(self, key: str) -> int:
        return len(self.get(key))

    def open_input(self, key: str, tail_bytes: int = 0) -> RangeInput:
        def fetch(offset: int, length: int) -> bytes:
            return self.get(key)[offset : offset + length]

        data = self.get(key)
        start = max(len(data) - max(tail_bytes, 1_024), 0)
        return RangeInput(fetch, size=len(data), held=(start, data[start:]))

    def list(self, prefix: str) -> Iterator[str]:
        def page_at(position: Position) -> Page[None]:
            keys = sorted(k for k in self.objects.list(prefix) if k > max(position))
            if keys and self._suffers("cut", "listing cut"):
                count = SCHEDULER.rng.randrange(min(len(keys), PAGE_KEYS))
                return Page(
                    dict.fromkeys(keys[:count]), [], is_truncated=True, token=""
                )
            token = keys[PAGE_KEYS - 1] if len(keys) > PAGE_KEYS else ""
            return Page(dict.fromkeys(keys[:PAGE_KEYS]), [], bool(token), token)

        def request(position: Position) -> Page[None]:
            return self._call("list", partial(page_at, position))

        # Some buckets list their keys in the order of a hash.
        pages = listings.whole_listing(request, "bucket")
        keys = (key for page in pages for key in page.objects)
        yield from sorted(keys, key=lambda key: zlib.crc32(key.encode()))

    def folders(self, prefix: str) -> Iterator[str]:
        yield from self._call("list", lambda: [*self.objects.folders(prefix)])

    def _suffers(self, rate: str, what: str) -> bool:
        share = getattr(self.network.weather.get("bucket"), rate, 0)
        if is_hit := bool(share) and SCHEDULER.rng.random() < share:
            self.network.reached(f"bucket: {what}")
        return is_hit

    def _call(self, verb: str, action: Callable[[], object]):
        process = SCHEDULER.current.process
        is_write = verb in {"put", "delete"}
        if self._gives_up and self.is_unresponsive:
            raise Unavailable("bucket: not tried, because the process stops")
        self.network.reached(f"request to the bucket: {verb}")
        if is_write:
            process.on_io(verb)
        try:
            self._pass(process, "request")
        except Unavailable:
            if is_write and SCHEDULER.rng.random() < LATE_SHARE:
                self.network.reached("bucket: write applied late")
                late_s = SCHEDULER.rng.random() * LATE_S_MAX
                SCHEDULER.call_at(SCHEDULER.now_s + late_s, action)
            raise
        try:
            return action()
        finally:
            if is_write:
                process.on_io(f"response to {verb}")
            self._pass(process, "response to a write" if is_write else "response")

    def _pass(self, process: Process, what: str) -> None:
        delay_s = self.network.delay_s(process.host, "bucket", what)
        self.is_unresponsive = delay_s is None
        if delay_s is None:
            SCHEDULER.sleep(SCHEDULER.rng.random() ** 4 * SILENCE_S_MAX)
            raise Unavailable("bucket: no response")
        SCHEDULER.sleep(delay_s)


@dataclass(frozen=True)
class Memcached:
    """A `SharedCache` that all processes use, with random cache misses."""

    values: dict[bytes, bytes] = field(default_factory=dict)

    def get_many(self, keys) -> dict[bytes, bytes]:
        found = (key for key in keys if key in self.values)
        return {key: self.values[key] for key in found if SCHEDULER.rng.random() < 0.9}

    def put_many(self, values) -> None:
        self.values.update((key, bytes(value)) for key, value in values.items())

    def forget(self, keys) -> None:
        for key in keys:
            self.values.pop(key, None)

    def check(self) -> None:
        pass

    def close(self) -> None:
        pass
