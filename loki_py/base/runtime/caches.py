"""The large caches of this process: their common scale, and their sizes for metrics."""

import threading
from typing import Protocol
from weakref import WeakKeyDictionary


class SizedCache(Protocol):
    """A cache that estimates its memory; any thread may ask."""

    @property
    def size_bytes(self) -> int: ...

    @property
    def size_bytes_max(self) -> int: ...


class Caches:
    """Knows caches by name, for as long as they exist.

    Attributes:
        scale: the setting `server.cache_scale`; set it before any cache is made.
    """

    def __init__(self) -> None:
        self.scale = 1.0
        self._names = WeakKeyDictionary[SizedCache, str]()
        self._lock = threading.Lock()

    def scaled(self, size_max: int) -> int:
        """Return the limit of a cache whose default limit is `size_max`."""
        return int(size_max * self.scale)

    def add(self, name: str, cache: SizedCache) -> None:
        """Name a cache; several may share a name."""
        with self._lock:
            self._names[cache] = name

    def named(self) -> list[tuple[str, SizedCache]]:
        with self._lock:
            return [(name, cache) for cache, name in self._names.items()]


CACHES = Caches()
