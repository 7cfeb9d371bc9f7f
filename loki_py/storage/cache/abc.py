"""Caches for object store data, and the checksummed frame around their values.

    value := "LKC" version:u8  key:u8[16]  length:u32le  crc:u32le  payload

`crc` is CRC-32C of the key, the length and the payload, so a reader notices a value
that was truncated, changed or stored under another key. Such a value is a miss: a cache
never makes a query fail.
"""

import hashlib
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Protocol

from prometheus_client import CollectorRegistry, Histogram

from loki_py.base.encoding.checksum import crc32c, crc32c_of_all
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.metrics import Metrics

FORMAT_VERSION = 1
"""Included in frames and keys, so that values cached in an older format are ignored."""

KEY_BYTES = 16

_MAGIC = b"LKC" + bytes([FORMAT_VERSION])
_HEAD = struct.Struct("<4s16sII")

FRAME_BYTES = _HEAD.size
"""The size of the header that precedes each payload."""

ENTRY_BYTES = 280
"""What Python needs for an entry in memory. A small result has a quarter of that."""


SCAN_SHARE_MAX = 1 / 4
"""A scan adds no rows to a cache once it has read this share of the cache's size."""


@dataclass(slots=True)
class ScanBytes:
    """The bytes of rows that one scan has read through the caches.

    A scan that exceeds a cache would evict everything, even its own first rows.
    """

    size_bytes: int = 0

    @contextmanager
    def counting(self, *, reads_rows: bool) -> Iterator[None]:
        """Count the reads that start in the block, if they are of rows."""
        token = current_scan.set(self if reads_rows else None)
        try:
            yield
        finally:
            current_scan.reset(token)


current_scan = ContextVar[ScanBytes | None]("scan", default=None)


def cache_bytes_min() -> float:
    """Return the size of the smallest cache that takes the current read."""
    scan = current_scan.get()
    return scan.size_bytes / SCAN_SHARE_MAX if scan else 0


class Cache(Protocol):
    """Maps keys to bytes, and evicts them when full. Thread-safe; no method raises.

    Objects are immutable, so values never become stale.
    """

    def get_many(self, keys: Sequence[bytes]) -> Mapping[bytes, bytes]:
        """Return the values that are cached; the caller verifies them."""
        ...

    def put_many(self, values: Mapping[bytes, bytes]) -> None:
        """Store the values, possibly in the background; they may be dropped.

        They are if the cache is smaller than `cache_bytes_min`.
        """
        ...

    def forget(self, keys: Sequence[bytes]) -> None:
        """Drop the values, on a best-effort basis."""
        ...


class SharedCache(Cache, Protocol):
    """A cache that other processes use too."""

    def check(self) -> None:
        """Raise Unavailable unless all servers respond. Blocking."""

    def close(self) -> None: ...


def cache_key(*, object_key: str, what: str, version: int = FORMAT_VERSION) -> bytes:
    """Return the cache key for a byte range of an object, or for the object's size.

    Args:
        object_key: begins with its tenant, so that no two tenants share a key.
        what: names the byte range, or the size.
    """
    tenant = object_key.partition("/")[0]
    text = f"{version}\0{tenant}\0{object_key}\0{what}"
    return hashlib.blake2b(text.encode(), digest_size=KEY_BYTES).digest()


def encode_value(key: bytes, payload: bytes) -> bytes:
    """Return the framed value."""
    head = _HEAD.pack(_MAGIC, key, len(payload), 0)[4:-4]
    crc = crc32c_of_all([head, payload])
    return _HEAD.pack(_MAGIC, key, len(payload), crc) + payload


def decode_value(key: bytes, value: bytes) -> bytes | None:
    """Return the payload; None if the value is corrupt or belongs to another key."""
    if len(value) < FRAME_BYTES:
        return None
    magic, stored_key, length, crc = _HEAD.unpack_from(value)
    if magic != _MAGIC or stored_key != key or length != len(value) - FRAME_BYTES:
        return None
    payload = value[FRAME_BYTES:]
    if crc32c(payload, seed=crc32c(value[4 : FRAME_BYTES - 4])) != crc:
        return None
    return payload


class EmbeddedCache(Lru[bytes]):
    """A `Cache` in memory; an entry counts as its key, its value and `entry_bytes`."""

    def __init__(self, bytes_max: int, *, name: str = "", entry_bytes: int = 0) -> None:
        super().__init__(bytes_max, name=name)
        self._entry_bytes = entry_bytes

    def get_many(self, keys: Sequence[bytes]) -> Mapping[bytes, bytes]:
        return {key: value for key in keys if (value := self.get(key)) is not None}

    def put_many(self, values: Mapping[bytes, bytes]) -> None:
        for key, value in values.items() if cache_bytes_min() <= self.size_max else ():
            self.put(key, value, len(key) + len(value) + self._entry_bytes)

    def forget(self, keys: Sequence[bytes]) -> None:
        for key in keys:
            self.drop(key)


class TieredCache:
    """A near cache in front of a far one; far hits are copied into the near cache."""

    def __init__(self, near: Cache, far: Cache) -> None:
        self._near = near
        self._far = far

    def get_many(self, keys: Sequence[bytes]) -> Mapping[bytes, bytes]:
        found = dict(self._near.get_many(keys))
        wanted = [key for key in keys if key not in found]
        if wanted:
            far = self._far.get_many(wanted)
            self._near.put_many(far)
            found.update(far)
        return found

    def put_many(self, values: Mapping[bytes, bytes]) -> None:
        self._near.put_many(values)
        self._far.put_many(values)

    def forget(self, keys: Sequence[bytes]) -> None:
        self._near.forget(keys)
        self._far.forget(keys)


_SECONDS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25)


class CacheMetrics:
    """The cache metrics; each attribute is one metric.

    Key counts only grow, but are exported as gauges: a counter would get a `_total`
    suffix, which Loki's names for these metrics do not have.
    """

    def __init__(self, registry: CollectorRegistry) -> None:
        new = Metrics(registry, "loki_cache_")
        fetched = new.gauge(
            "fetched_keys", "Parts of objects looked up in the cache.", "name"
        )
        hits = new.gauge("hits", "Parts of objects found in the cache.", "name")
        self.fetched_keys, self.hits = fetched.labels("chunks"), hits.labels("chunks")
        self.corrupt = new.counter(
            "corrupt_chunks_total",
            "Cached values rejected as corrupt.",
        )
        self.memcached_seconds, self.redis_seconds = (
            Histogram(
                f"loki_{name}_request_duration_seconds",
                f"Time of one request to {server}.",
                ("method", "status_code"),
                buckets=_SECONDS,
                registry=registry,
            )
            for name, server in (("memcache", "memcached"), ("rediscache", "Redis"))
        )
        self.dropped_writes = new.counter(
            "dropped_background_writes_total",
            "Values not stored: the queue was full, the server did not respond, "
            "or they exceed its item size limit.",
        )
        self.breaker_open = new.gauge(
            "breaker_open",
            "1 while the shared cache is not used because it failed repeatedly.",
        )
