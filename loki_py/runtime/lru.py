"""A cache of bounded size that drops the least recently used values first."""

import threading
from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

T = TypeVar("T")


class Lru(Generic[T]):
    """Values by key, each with a size in the unit of `size_max`. Thread-safe."""

    def __init__(self, size_max: int) -> None:
        self.size = 0
        self._size_max = size_max
        self._lock = threading.RLock()
        self._kept: OrderedDict[Hashable, tuple[T, int]] = OrderedDict()

    def get(self, key: Hashable) -> T | None:
        with self._lock:
            found = self._kept.get(key)
            if found is None:
                return None
            self._kept.move_to_end(key)
            return found[0]

    def put(self, key: Hashable, value: T, size: int = 1) -> None:
        """Replace the key's value; one larger than the whole cache is not kept."""
        with self._lock:
            self.drop(key)
            if size <= self._size_max:
                self._kept[key] = value, size
                self.size += size
            while self.size > self._size_max:
                self.drop(next(iter(self._kept)))

    def drop(self, key: Hashable) -> None:
        with self._lock:
            if key in self._kept:
                self.size -= self._kept.pop(key)[1]
