"""A cache of bounded size that drops the least recently used values first."""

import math
import threading
import time
from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

T = TypeVar("T")

IDLE_S_MAX = 180
"""For what a dashboard of the last minutes leaves behind, and is cheap to get again."""


class Lru(Generic[T]):
    """Values by key, each with a size in the unit of `size_max`. Thread-safe.

    Args:
        idle_s_max: a value that was not used for so long goes when another one comes.
    """

    def __init__(self, size_max: int, *, idle_s_max: float = math.inf) -> None:
        self._idle_s_max = idle_s_max
        self.size = 0
        self._size_max = size_max
        self._lock = threading.RLock()
        self._kept: OrderedDict[Hashable, tuple[T, int, float]] = OrderedDict()

    def get(self, key: Hashable) -> T | None:
        with self._lock:
            found = self._kept.get(key)
            if found is None:
                return None
            self._kept[key] = found[0], found[1], time.monotonic()
            self._kept.move_to_end(key)
            return found[0]

    def put(self, key: Hashable, value: T, size: int = 1) -> None:
        """Replace the key's value; one larger than the whole cache is not kept."""
        with self._lock:
            self.drop(key)
            if size <= self._size_max:
                self._kept[key] = value, size, time.monotonic()
                self.size += size
            since_s = time.monotonic() - self._idle_s_max
            while self._kept:
                oldest, (_, _, used_s) = next(iter(self._kept.items()))
                if self.size <= self._size_max and used_s >= since_s:
                    break
                self.drop(oldest)

    def drop(self, key: Hashable) -> None:
        with self._lock:
            if key in self._kept:
                self.size -= self._kept.pop(key)[1]
