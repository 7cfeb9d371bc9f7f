"""A cache for hot paths that look up many keys at once; otherwise use `lru`."""

import sys
import time
from collections.abc import Callable, Hashable, Iterable

GENERATION_S = 300
"""The maximum age of a cache generation, so that keys no longer in use expire."""


class GenerationCache[K: Hashable, V]:
    """A cache made of two dictionaries: a young generation and an old one.

    A hit in the young generation costs a single dictionary lookup. A value that is
    unused for two generations is dropped.

    Args:
        keys_max: `rotate_if_due` ends a generation that has this many keys.
        clock: returns seconds.
        size_bytes_max: it also ends a generation that takes half of this.
        bytes_of: estimates the memory of a key with its value.
    """

    def __init__(
        self,
        keys_max: int,
        clock: Callable[[], float] = time.monotonic,
        *,
        size_bytes_max: int = sys.maxsize,
        bytes_of: Callable[[K, V], int] = lambda _key, _value: 0,
    ) -> None:
        self.size_bytes_max = size_bytes_max
        self._bytes_of = bytes_of
        self._keys_max = keys_max
        self._clock = clock
        self._since_s = clock()
        self._young: dict[K, V] = {}
        self._old: dict[K, V] = {}
        self._young_bytes = 0
        self._old_bytes = 0

    @property
    def size_bytes(self) -> int:
        return self._young_bytes + self._old_bytes

    def find_young(self, keys: Iterable[K]) -> list[V | None]:
        """Look up keys in the young generation only; try `find` for the misses."""
        return list(map(self._young.get, keys))

    def find(self, key: K) -> V | None:
        """Return the key's value, and keep it for another generation."""
        value = self._young.get(key)
        if value is None and (value := self._old.get(key)) is not None:
            self.put(key, value)
        return value

    def put(self, key: K, value: V) -> None:
        if key not in self._young:
            self._young_bytes += self._bytes_of(key, value)
        self._young[key] = value

    def rotate_if_due(self) -> bool:
        """Start a new generation if the young one is full or expired.

        Call this before `put`. Returns whether a new generation was started.
        """
        now_s = self._clock()
        if (
            len(self._young) < self._keys_max
            and 2 * self._young_bytes < self.size_bytes_max
            and now_s - self._since_s <= GENERATION_S
        ):
            return False
        self._old, self._young = self._young, {}
        self._old_bytes, self._young_bytes = self._young_bytes, 0
        self._since_s = now_s
        return True
