"""A cache of bounded size that evicts the least recently used values first."""

import math
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Hashable

from loki_py.base.runtime.caches import CACHES


class Lru[T]:
    """A thread-safe LRU cache; each value has a size, in the unit of `size_max`.

    Args:
        name: if set, the metrics show the cache under this name.
        unit_bytes: how much memory one unit of size stands for.
        idle_s_max: `put` and `trim` evict the values that were unused for this long.
        on_evict: called, under the lock, with each value that is evicted or too large
            to store; not with values that the caller replaces or drops.

    Attributes:
        size: the sum of the sizes of all values.
    """

    def __init__(
        self,
        size_max: int,
        *,
        name: str = "",
        unit_bytes: int = 1,
        idle_s_max: float = math.inf,
        on_evict: Callable[[T], object] = lambda _: None,
    ) -> None:
        self.size = 0
        self.size_max = size_max
        self._unit_bytes = unit_bytes
        self._idle_s_max = idle_s_max
        self._on_evict = on_evict
        self._lock = threading.RLock()
        self._entries: OrderedDict[Hashable, tuple[T, int, float]] = OrderedDict()
        if name:
            CACHES.add(name, self)

    @property
    def size_bytes(self) -> int:
        return self.size * self._unit_bytes

    @property
    def size_bytes_max(self) -> int:
        return self.size_max * self._unit_bytes

    def get(self, key: Hashable) -> T | None:
        """Return the key's value and mark it as used; None if it is not cached."""
        with self._lock:
            found = self._entries.get(key)
            if found is None:
                return None
            self._entries[key] = found[0], found[1], time.monotonic()
            self._entries.move_to_end(key)
            return found[0]

    def put(self, key: Hashable, value: T, size: int = 1) -> None:
        """Set the key's value; a value larger than the whole cache is not stored."""
        with self._lock:
            self.drop(key)
            if size <= self.size_max:
                self._entries[key] = value, size, time.monotonic()
                self.size += size
            else:
                self._on_evict(value)
            self.trim()

    def resize(self, key: Hashable, value: T, size: int) -> None:
        """Set the size of a value, unless it has been evicted or replaced."""
        with self._lock:
            if self.get(key) is value:
                self.put(key, value, size)

    def trim(self) -> None:
        """Evict the values that are idle, or that exceed the size limit."""
        with self._lock:
            since_s = time.monotonic() - self._idle_s_max
            while self._entries:
                oldest, (evicted, _, used_s) = next(iter(self._entries.items()))
                if self.size <= self.size_max and used_s >= since_s:
                    break
                self.drop(oldest)
                self._on_evict(evicted)

    def drop(self, key: Hashable) -> T | None:
        """Remove the key's value and return it; None if it is not cached."""
        with self._lock:
            found = self._entries.pop(key, None)
            if found is None:
                return None
            self.size -= found[1]
            return found[0]

    def values(self) -> list[T]:
        """Return all values, least recently used first; this does not count as use."""
        with self._lock:
            return [value for value, _, _ in self._entries.values()]

    def clear(self) -> None:
        with self._lock:
            self._entries.clear()
            self.size = 0
