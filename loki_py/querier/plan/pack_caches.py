"""What a process has decoded of packs, and the reads that fill these caches.

A scan uses only a share of each cache. So one that exceeds a cache leaves the other
queries' values in it, and finds its own first ones again when it is repeated.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.lru import Lru
from loki_py.chunks.pack.byte_ranges import Fetched, PackRead
from loki_py.chunks.pack.footer import PackFooter, RollupBlock, ShapeBlockRef
from loki_py.chunks.pack.reader import RangeReader
from loki_py.chunks.pack.rollups import RollupTable
from loki_py.shapes.block import ShapeBlock

FOOTERS_BYTES_MAX = 512 << 20
"""The memory limit for parsed footers and open objects; each get half."""

ROLLUPS_BYTES_MAX = 64 << 20
"""The memory limit for decoded rollups, enough for about four million rollups."""

SHAPES_BYTES_MAX = 128 << 20
"""The memory limit for decoded shapes, enough for about two million lines."""

IDLE_S_MAX = 900
"""How long unused values stay cached. Most packs are merged within minutes."""

SCAN_SHARE_MAX = 1 / 2
"""A scan adds nothing to a cache once it has used this share of it."""


class PackCaches:
    """The caches of a process; their keys begin with the key of a pack."""

    def __init__(self) -> None:
        self.packs: Lru[Any] = _cache_of("footers", FOOTERS_BYTES_MAX // 2)
        self.objects: Lru[RangeReader] = _cache_of("footers", FOOTERS_BYTES_MAX // 2)
        self.rollups: Lru[RollupTable] = _cache_of("rollups", ROLLUPS_BYTES_MAX)
        self.shapes: Lru[ShapeBlock] = _cache_of("shapes", SHAPES_BYTES_MAX)


def _cache_of(name: str, bytes_max: int) -> Lru[Any]:
    return Lru(CACHES.scaled(bytes_max), name=name, idle_s_max=IDLE_S_MAX)


@dataclass(slots=True)
class CacheUse:
    """One scan's access to one cache. Threads may race, which only blurs its share."""

    used_bytes: int = 0

    def get(self, cache: Lru[Any], key: Hashable) -> Any:
        if (value := cache.get(key)) is not None:
            self.used_bytes += value.memory_bytes
        return value

    def put(self, cache: Lru[Any], key: Hashable, value: Any) -> None:
        self.used_bytes += value.memory_bytes
        if self.used_bytes <= SCAN_SHARE_MAX * cache.size_max:
            cache.put(key, value, value.memory_bytes)


class BlockReads[Ref: RollupBlock | ShapeBlockRef, Block: RollupTable | ShapeBlock]:
    """One scan's reads of rollups, or of shapes.

    Args:
        decode: yields the blocks that are not damaged.
    """

    def __init__(
        self,
        decode: Callable[
            [PackFooter, Fetched, Sequence[Ref]], Iterable[tuple[Ref, Block]]
        ],
    ) -> None:
        self._decode = decode
        self._use = CacheUse()

    def read_of(
        self, cache: Lru[Block], key: str, footer: PackFooter, refs: Sequence[Ref]
    ) -> PackRead[list[Block]]:
        """Return a read of the intact blocks, in order; cached ones need no bytes."""
        blocks = {ref: self._use.get(cache, (key, ref)) for ref in refs}
        missing = [ref for ref, block in blocks.items() if block is None]

        def decode(fetched: Fetched) -> list[Block]:
            for ref, block in self._decode(footer, fetched, missing) if missing else ():
                self._use.put(cache, (key, ref), block)
                blocks[ref] = block
            return [*filter(None, blocks.values())]

        return PackRead([(ref.offset, ref.length) for ref in missing], decode)
