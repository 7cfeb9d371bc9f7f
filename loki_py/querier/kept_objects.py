"""An LRU cache of objects, limited by their memory."""

import threading
from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

T = TypeVar("T")


class KeptObjects(Generic[T]):
    """Objects by key, up to `bytes_max` in total. Thread-safe."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        self._kept: OrderedDict[Hashable, tuple[T, int]] = OrderedDict()
        self._bytes = 0

    def get(self, key: Hashable) -> T | None:
        with self._lock:
            found = self._kept.get(key)
            if found is None:
                return None
            self._kept.move_to_end(key)
            return found[0]

    def put(self, key: Hashable, kept: T, size_bytes: int) -> None:
        with self._lock:
            if key in self._kept:
                return
            self._kept[key] = (kept, size_bytes)
            self._bytes += size_bytes
            while self._bytes > self._bytes_max:
                _, (_, gone_bytes) = self._kept.popitem(last=False)
                self._bytes -= gone_bytes
