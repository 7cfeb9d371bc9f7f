"""Fetch from packs or their sidecars, and cache footers, rollups and shapes."""

import io
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Executor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import pyarrow as pa

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.lru import Lru
from loki_py.chunks.pack.byte_ranges import Fetched, PackRead, SparseFile, coalesce
from loki_py.chunks.pack.digests import PackDigests
from loki_py.chunks.pack.footer import PackFooter, RollupBlock, ShapeBlockRef
from loki_py.chunks.pack.reader import Pack
from loki_py.chunks.pack.rollups import RollupTable, decoded_blocks
from loki_py.chunks.pack.shape_reader import intact_shape_blocks
from loki_py.chunks.pack.sidecar import Sidecar, open_sidecar
from loki_py.errors import CorruptData, DataUnreadable, ObjectNotFound, PackGone
from loki_py.index.files import PackRef
from loki_py.scan.spec import ReadStats
from loki_py.shapes.block import ShapeBlock
from loki_py.storage.fetch import Fetch

T = TypeVar("T")
Ref = TypeVar("Ref", bound=RollupBlock | ShapeBlockRef)
Block = TypeVar("Block", bound=RollupTable | ShapeBlock)

FOOTERS_BYTES_MAX = 512 << 20
"""The memory limit for cached, parsed footers."""

FOOTER_IDLE_S_MAX = 900
"""How long unused footers, rollups and shapes stay cached. Most packs are merged within
minutes, after which their footers are not needed."""

ROLLUPS_BYTES_MAX = 64 << 20
"""The memory limit for decoded rollups, enough for about four million rollups."""

SHAPES_BYTES_MAX = 128 << 20
"""The memory limit for decoded shapes, enough for about two million lines."""

OPEN_PACK_BYTES = 128 << 10
"""Memory that an open object may use in addition to its footer."""

REQUEST_BYTES, LOCAL_REQUEST_BYTES = 512 << 10, 16 << 10
"""A request takes as much CPU as this many bytes: in a bucket, and on a fast disk."""


class PackCaches:
    """What a process has decoded of packs and sidecars, by their keys."""

    def __init__(self) -> None:
        self.packs: Lru[Pack] = _cache_of("footers", FOOTERS_BYTES_MAX)
        self.rollups: Lru[RollupTable] = _cache_of("rollups", ROLLUPS_BYTES_MAX)
        self.shapes: Lru[ShapeBlock] = _cache_of("shapes", SHAPES_BYTES_MAX)


def _cache_of(name: str, bytes_max: int) -> Lru[T]:
    return Lru(CACHES.scaled(bytes_max), name=name, idle_s_max=FOOTER_IDLE_S_MAX)


class CachingReader(ABC):
    """A `plan.pack_fragments.PackReader`."""

    def __init__(self, caches: PackCaches) -> None:
        self.caches = caches

    @property
    def waits(self) -> bool:
        return False

    @property
    def request_bytes(self) -> int:
        return REQUEST_BYTES if self.waits else LOCAL_REQUEST_BYTES

    def footer(self, ref: PackRef, stats: ReadStats) -> PackFooter:
        return self._opened(ref, stats).footer

    def digests(
        self, refs: Sequence[PackRef], stats: ReadStats
    ) -> list[PackDigests | None]:
        def digests_of(ref: PackRef, cost: ReadStats) -> PackDigests | None:
            try:
                return self.footer(ref, cost).digests
            except DataUnreadable:
                return None  # the error is reported later, if the scan reads this pack

        return self._map(digests_of, refs, stats)

    def footers(
        self,
        refs: Sequence[PackRef],
        stats: ReadStats,
        ahead_bytes: Mapping[PackRef, int] = {},
    ) -> list[PackFooter]:
        def footer_of(ref: PackRef, cost: ReadStats) -> PackFooter:
            return self._opened(ref, cost, ahead_bytes.get(ref, 0)).footer

        return self._map(footer_of, refs, stats)

    def rollups(
        self, wanted: Sequence[tuple[PackRef, Sequence[RollupBlock]]], stats: ReadStats
    ) -> list[list[RollupTable]]:
        found = self._blocks(self.caches.rollups, decoded_blocks, wanted, stats)
        return [[*filter(None, tables)] for tables in found]

    def shapes(
        self,
        wanted: Sequence[tuple[PackRef, Sequence[ShapeBlockRef]]],
        stats: ReadStats,
    ) -> list[list[ShapeBlock | None]]:
        return self._blocks(self.caches.shapes, intact_shape_blocks, wanted, stats)

    def fetch(self, ref: PackRef, read: PackRead[T], stats: ReadStats) -> T:
        ranges = read.ranges
        source = self._opened(ref, stats).source
        assert callable(source)
        with errors_of_pack(ref):
            # This thread would only wait, so it makes the first request itself.
            pool = self._pool()
            others = Fetch(pool, source, ranges[1:]) if pool else None
            own = ranges[:1] if pool else ranges
            buffers = [(at, source(at, size)) for at, size in own]
            buffers += others.result() if others else ()
            stats.compressed_bytes += read.size_bytes
            return read.decode(SparseFile(buffers))

    def _map(
        self,
        function: Callable[[PackRef, ReadStats], T],
        refs: Sequence[PackRef],
        stats: ReadStats,
    ) -> list[T]:
        """Call `function` for each pack; `function` must not fetch on other threads."""
        pool = self._pool() if len(refs) > 1 else None
        if pool is None or all(self.caches.packs.get(ref.key) for ref in refs):
            return [function(ref, stats) for ref in refs]
        costs = [ReadStats() for _ in refs]
        found = [*pool.map(function, refs, costs)]
        for cost in costs:
            stats.add(cost)
        return found

    def _blocks(
        self,
        cache: Lru[Block],
        decode: Callable[
            [PackFooter, Fetched, Sequence[Ref]], Iterable[tuple[Ref, Block]]
        ],
        wanted: Sequence[tuple[PackRef, Sequence[Ref]]],
        stats: ReadStats,
    ) -> list[list[Block | None]]:
        """Return blocks of packs; all requests start before the first is waited for."""
        found = [{at: cache.get((ref.key, at)) for at in own} for ref, own in wanted]
        started = []
        for (ref, _), blocks in zip(wanted, found, strict=True):
            if missing := [at for at, block in blocks.items() if block is None]:
                started.append((ref, blocks, missing, self._start(ref, missing, stats)))
        for ref, blocks, missing, finish in started:
            with errors_of_pack(ref):
                decoded = [*decode(*finish(), missing)]
            for at, block in decoded:
                cache.put((ref.key, at), block, block.memory_bytes)
                blocks[at] = block
        return [[*blocks.values()] for blocks in found]

    def _start(
        self, ref: PackRef, blocks: Sequence[Ref], stats: ReadStats
    ) -> Callable[[], tuple[PackFooter, Fetched]]:
        """Request some blocks; return a function that waits for their bytes."""
        pack = self._opened(ref, stats)
        block_ranges = ((block.offset, block.length) for block in blocks)
        ranges = coalesce(block_ranges, gap_bytes_max=self.request_bytes)
        stats.compressed_bytes += sum(length for _, length in ranges)
        fetch = Fetch(pool, pack.read, ranges) if (pool := self._pool()) else None

        def finish() -> tuple[PackFooter, Fetched]:
            data = fetch.result() if fetch else [(r[0], pack.read(*r)) for r in ranges]
            return pack.footer, SparseFile(data)

        return finish

    def _cache(self, ref: PackRef, pack: Pack, held_bytes: int) -> None:
        pack.footer.drop_chunks()
        held_bytes += OPEN_PACK_BYTES + pack.footer.memory_bytes
        self.caches.packs.put(ref.key, pack, held_bytes)

    @abstractmethod
    def _opened(
        self, ref: PackRef, stats: ReadStats, ahead_bytes: int = 0, /
    ) -> Pack: ...

    def _pool(self) -> Executor | None:
        """Return the threads for requests, if these are likely to wait."""
        return None


class SidecarReader(CachingReader):
    """Reads sidecars for one scan; a `plan.hot_flushes.Sidecars`.

    Bytes that cannot be read are returned as zeros. They fail their checksums, so that
    the plan does without them.
    """

    def __init__(self, caches: PackCaches) -> None:
        super().__init__(caches)
        self._in_use = dict[str, Pack]()

    def sidecar_at(self, tenant: str, path: str) -> tuple[PackRef, Sidecar] | None:
        ref = PackRef(f"{tenant}/hot/{path.rpartition(os.sep)[2]}", 0, 0, "")
        sidecar = self.caches.packs.get(ref.key)
        if not isinstance(sidecar, Sidecar):
            try:
                size_bytes = Path(path).stat().st_size
                sidecar = open_sidecar(partial(_read_or_zeros, path), size_bytes)
            except (OSError, CorruptData):
                return None
            self._cache(ref, sidecar, 4 * sidecar.row_first.nbytes)
        self._in_use[ref.key] = sidecar
        return ref, sidecar

    def _opened(
        self, ref: PackRef, _stats: ReadStats, _ahead_bytes: int = 0, /
    ) -> Pack:
        return self._in_use[ref.key]


def _read_or_zeros(path: str, offset: int, length: int) -> "pa.Buffer":
    data = b""
    with suppress(OSError), io.FileIO(path) as file:
        data = os.pread(file.fileno(), length, offset)
    return pa.py_buffer(data.ljust(length, b"\0"))


@contextmanager
def errors_of_pack(ref: PackRef) -> Iterator[None]:
    """Add the pack's key to errors about corrupt or missing data."""
    try:
        yield
    except CorruptData as error:
        problem = error.problem_of(f"pack {ref.key}")
        raise DataUnreadable(f"{problem}; `loki-py verify` names the repair") from error
    except ObjectNotFound as error:
        raise PackGone(
            f"pack {ref.key} is gone; `loki-py verify` names the repair"
        ) from error
