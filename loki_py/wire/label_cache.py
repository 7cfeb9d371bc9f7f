"""A cache of label sets by their raw bytes, so that each is parsed once."""

import time
from collections.abc import Callable, Sequence
from itertools import compress
from operator import not_

from loki_py.base.encoding.expansion import LABEL_SET_BYTES, Reserve, unreserved
from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.generations import GenerationCache
from loki_py.model.labels import LabelSet

KEYS_MAX = 100_000
"""The maximum number of keys in each of the cache's two tables, young and old."""
CACHED_BYTES_MAX = 384 << 20
"""The limit of both tables; keys of up to about 500 bytes reach KEYS_MAX first."""
PAIRS_MAX = 20_000
"""The maximum number of label pairs that are interned for label sets to share."""
KEY_BYTES_MAX = 4096
"""The maximum size of a cached key; longer keys are parsed each time."""
_PARSED_COPIES = 8
"""About how many times its size a key takes as pairs and as canonical text."""
_ENTRY_BYTES = 400


class LabelCache:
    """A bounded cache that retains recently used keys.

    Args:
        clock: returns seconds.
    """

    def __init__(
        self, *, keys_max: int = KEYS_MAX, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._cache = GenerationCache[bytes, LabelSet](
            keys_max,
            clock,
            size_bytes_max=CACHES.scaled(CACHED_BYTES_MAX),
            bytes_of=_bytes_of,
        )
        CACHES.add("label_sets", self._cache)
        self._pairs: dict[tuple[str, str], tuple[str, str]] = {}

    def get_all(
        self,
        keys: Sequence[bytes],
        parse: Callable[[bytes], LabelSet],
        reserve: Reserve = unreserved,
    ) -> list[LabelSet]:
        """Return the label set of each key, parsing and caching it on a miss.

        Raises: whatever `parse` and `reserve` do.
        """
        found = self._cache.find_young(keys)
        if all(found):
            return found  # type: ignore[return-value]
        new = set(compress(keys, map(not_, found)))
        reserve(LABEL_SET_BYTES * len(new) + _PARSED_COPIES * sum(map(len, new)))
        return [
            labels or self.find(key) or self._parsed(key, parse)
            for key, labels in zip(keys, found, strict=True)
        ]

    def _parsed(self, key: bytes, parse: Callable[[bytes], LabelSet]) -> LabelSet:
        labels = parse(key)
        if len(key) <= KEY_BYTES_MAX:
            labels = self._with_interned_pairs(labels)
            self.put(key, labels)
        return labels

    def _with_interned_pairs(self, labels: LabelSet) -> LabelSet:
        """Return the label set with interned pairs; most pairs occur in many sets."""
        pairs = self._pairs
        if len(pairs) > PAIRS_MAX:
            pairs.clear()
        return LabelSet(tuple([pairs.setdefault(pair, pair) for pair in labels.pairs]))

    def find(self, key: bytes) -> LabelSet | None:
        return self._cache.find(key)

    def put(self, key: bytes, labels: LabelSet) -> None:
        if len(key) <= KEY_BYTES_MAX:
            if self._cache.rotate_if_due():
                self._pairs.clear()  # or they would outlive their label sets
            self._cache.put(key, labels)


def _bytes_of(key: bytes, _labels: LabelSet) -> int:
    return _ENTRY_BYTES + 3 * len(key)  # the key, the pairs and the canonical text
