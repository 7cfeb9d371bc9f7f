"""A read-through cache in front of an object store; objects are cached in pages.

A page is a fixed-size part of an object. Reads are looked up page by page; adjacent
missing pages are fetched from the store in one request. A cached value that fails its
checksum counts as a miss. Does I/O.
"""

import struct
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import groupby
from pathlib import Path

from loki_py.errors import TruncatedData
from loki_py.storage.abc import ObjectInput, ObjectStore, check_key
from loki_py.storage.cache.abc import (
    Cache,
    CacheMetrics,
    cache_key,
    current_scan,
    decode_value,
    encode_value,
)
from loki_py.storage.ranges import RangeInput

PAGE_BYTES = 128 << 10
"""The size of a page, which is one cache value. Opening an object fetches this much of
the object's end, so the last page needs no further request."""

_SIZE = struct.Struct("<Q")
_SIZE_NAME = "size"


class CachingStore:
    """An `ObjectStore` that serves reads from a cache where possible.

    Results are the same as without the cache, except that an object that another
    process deleted may stay readable for a while.
    """

    has_slow_reads = True

    def __init__(self, store: ObjectStore, cache: Cache, metrics: CacheMetrics) -> None:
        self._store = store
        self._cache = cache
        self._metrics = metrics

    def put(self, key: str, source: bytes | Path) -> None:
        """Store the object; it is cached only when it is read."""
        self._store.put(key, source)

    def get(self, key: str) -> bytes:
        """Return the object, from the cache if all of it is there."""
        check_key(key)
        size = self._cached_size(key)
        if size is not None:
            pages = range(_pages_count(size))
            found = self._cached_pages(key, pages, size)
            if len(found) == len(pages):
                return b"".join(found[page] for page in pages)
        data = self._store.get(key)
        self._put_cached_size(key, len(data))
        self._put_cached_pages(key, 0, data)
        return data

    def open_input(self, key: str, tail_bytes: int = 0) -> RangeInput:
        """Return a reader that opens the stored object only at the first cache miss."""
        check_key(key)
        lock, opened_once = threading.Lock(), cache(self._store.open_input)

        def opened() -> ObjectInput:
            with lock:
                # The tail's first page may start before the tail, so add one page.
                return opened_once(key, tail_bytes and tail_bytes + PAGE_BYTES)

        size = self._cached_size(key)
        if size is None:
            size = opened().size()
            self._put_cached_size(key, size)
        fetch = partial(self._fetch, key, opened, size)
        return RangeInput(fetch, size=size)

    def list(self, prefix: str) -> Iterator[str]:
        return self._store.list(prefix)

    def folders(self, prefix: str) -> Iterator[str]:
        return self._store.folders(prefix)

    def delete(self, key: str) -> None:
        """Remove the object and its cached size, so that later reads do not find it."""
        self._store.delete(key)
        self._cache.forget([cache_key(object_key=key, what=_SIZE_NAME)])

    def size(self, key: str) -> int:
        return self._store.size(key)

    def _fetch(
        self,
        key: str,
        opened: Callable[[], ObjectInput],
        size: int,
        offset: int,
        length: int,
    ) -> bytes:
        """Return bytes of an open object, through the cache; never beyond its end."""
        first, last = offset // PAGE_BYTES, (offset + length - 1) // PAGE_BYTES
        pages = range(first, last + 1)
        if scan := current_scan.get():
            scan.size_bytes += len(pages) * PAGE_BYTES
        found = dict(self._cached_pages(key, pages, size))
        for run in _runs([page for page in pages if page not in found]):
            start = run[0] * PAGE_BYTES
            end = min((run[-1] + 1) * PAGE_BYTES, size)
            data = opened().read_at(end - start, start)
            if len(data) != end - start:
                raise TruncatedData(f"{len(data)} bytes of {end - start} arrived")
            found.update(self._put_cached_pages(key, run[0], data))
        joined = b"".join(found[page] for page in pages)
        start = offset - first * PAGE_BYTES
        return joined[start : start + length]

    def _cached_size(self, key: str) -> int | None:
        found = self._looked_up([cache_key(object_key=key, what=_SIZE_NAME)])
        for payload in found.values():
            if len(payload) == _SIZE.size:
                return int(_SIZE.unpack(payload)[0])
        return None

    def _put_cached_size(self, key: str, size: int) -> None:
        name = cache_key(object_key=key, what=_SIZE_NAME)
        self._cache.put_many({name: encode_value(name, _SIZE.pack(size))})

    def _cached_pages(
        self, key: str, pages: Sequence[int], size: int
    ) -> Mapping[int, bytes]:
        """Return the pages that are cached completely."""
        names = {_page_key(key, page): page for page in pages}
        found = self._looked_up(list(names))
        return {
            names[name]: payload
            for name, payload in found.items()
            if len(payload) == min(PAGE_BYTES, size - names[name] * PAGE_BYTES)
        }

    def _put_cached_pages(self, key: str, first: int, data: bytes) -> dict[int, bytes]:
        """Split `data` into pages numbered from `first`; cache and return the pages."""
        pages = {
            first + number: data[number * PAGE_BYTES : (number + 1) * PAGE_BYTES]
            for number in range(_pages_count(len(data)))
        }
        names = {page: _page_key(key, page) for page in pages}
        self._cache.put_many(
            {names[page]: encode_value(names[page], pages[page]) for page in pages}
        )
        return pages

    def _looked_up(self, keys: Sequence[bytes]) -> Mapping[bytes, bytes]:
        """Return the payloads of the cached values that pass verification."""
        self._metrics.fetched_keys.inc(len(keys))
        good = {}
        for key, value in self._cache.get_many(keys).items():
            payload = decode_value(key, value)
            if payload is None:
                self._metrics.corrupt.inc()
            else:
                good[key] = payload
        self._metrics.hits.inc(len(good))
        return good


def _pages_count(size: int) -> int:
    return -(-size // PAGE_BYTES)


def _page_key(key: str, page: int) -> bytes:
    return cache_key(object_key=key, what=f"{page * PAGE_BYTES}+{PAGE_BYTES}")


def _runs(pages: Sequence[int]) -> Iterator[Sequence[int]]:
    """Yield runs of consecutive pages."""
    numbered = enumerate(pages)
    for _, run in groupby(numbered, key=lambda item: item[1] - item[0]):
        yield [page for _, page in run]
