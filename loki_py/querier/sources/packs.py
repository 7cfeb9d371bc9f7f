"""Flushed data: list packs through the index, and fetch from them.

Owns the request threads and the caches of footers, rollups and shapes; `close` waits
for running requests.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.scheduler import TENANTS_AT_ONCE, FairThreadPool
from loki_py.base.runtime.threads import ThreadPool
from loki_py.chunks.pack.byte_ranges import Fetched, PackRead, SparseFile, coalesce
from loki_py.chunks.pack.digests import PackDigests
from loki_py.chunks.pack.footer import PackFooter, RollupBlock, ShapeBlockRef
from loki_py.chunks.pack.reader import Pack
from loki_py.chunks.pack.rollups import RollupTable, decoded_blocks
from loki_py.chunks.pack.shape_reader import intact_shape_blocks
from loki_py.errors import CorruptData, DataUnreadable, ObjectNotFound, PackGone
from loki_py.index.chunk_table import ChunkSelection
from loki_py.index.files import PackRef
from loki_py.model.matchers import Conditions
from loki_py.model.stream_list import StreamList
from loki_py.querier.plan.pack_fragments import PackFragment, PackScan
from loki_py.querier.sources.index import INDEX_REFRESH_NS, StoreIndex
from loki_py.scan.spec import NOTHING_SKIPPED, ReadStats, Scan, Skipped
from loki_py.scan.versions import PackSpans, spans_from
from loki_py.shapes.block import ShapeBlock
from loki_py.storage.abc import ObjectStore
from loki_py.storage.fetch import REQUESTS_MAX, Fetch
from loki_py.storage.packs import open_pack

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

INLINE_CHUNKS_MAX = 10_000
"""A table with up to this many chunks is searched on the event loop, because handing
the search to a thread would cost more."""


@dataclass(frozen=True, slots=True)
class StoreSelection:
    """The flushed data for a scan.

    Attributes:
        chunks_matched, line_bytes, streams_matched: totals of the matching chunks.
        missing: descriptions of data that could not be read.
        skipped: the numbers of chunks that were left out, by reason.
        spans: if the scan asks for changes, those of all packs in that range or later.
    """

    fragments: Sequence[PackFragment]
    chunks_matched: int = 0
    line_bytes: int = 0
    streams_matched: int = 0
    missing: tuple[str, ...] = ()
    skipped: Skipped = NOTHING_SKIPPED
    spans: PackSpans | None = None


class StoreReader:
    """Reads flushed data; a `plan.pack_fragments.PackReader`.

    Args:
        refresh_ns, ahead_ns: see `StoreIndex`.
    """

    def __init__(
        self,
        store: ObjectStore,
        clock: Clock,
        *,
        refresh_ns: int = INDEX_REFRESH_NS,
        ahead_ns: Callable[[str], int] = lambda _: 0,
    ) -> None:
        self._store = store
        self._index_pool = ThreadPool(REQUESTS_MAX, "index")
        self._requests = FairThreadPool(
            REQUESTS_MAX * TENANTS_AT_ONCE, each_max=REQUESTS_MAX, name="request"
        )
        self._packs = Lru[Pack](
            CACHES.scaled(FOOTERS_BYTES_MAX),
            name="footers",
            idle_s_max=FOOTER_IDLE_S_MAX,
        )
        self._rollups = Lru[RollupTable](
            CACHES.scaled(ROLLUPS_BYTES_MAX),
            name="rollups",
            idle_s_max=FOOTER_IDLE_S_MAX,
        )
        self._shapes = Lru[ShapeBlock](
            CACHES.scaled(SHAPES_BYTES_MAX), name="shapes", idle_s_max=FOOTER_IDLE_S_MAX
        )
        self.index = StoreIndex(
            store, clock, self._index_pool, refresh_ns=refresh_ns, ahead_ns=ahead_ns
        )

    async def select(
        self, tenant: str, scan: Scan, *, skip: frozenset[str] = frozenset()
    ) -> StoreSelection:
        """Return the packs that match the scan, without fetching from them.

        Args:
            skip: packs whose entries another source returns.

        Raises: Unavailable if the index cannot be listed.
        """
        index = await self.index.get(tenant, (scan.since or scan).start_ns)

        def select() -> StoreSelection:
            times = {"start_ns": scan.start_ns, "end_ns": scan.end_ns}
            found = index.table.select(scan.matchers, skip=skip, **times)
            return StoreSelection(
                PackFragment.all_of(PackScan(self, found, **times)),
                len(found),
                found.line_bytes,
                len(found.streams),
                index.missing,
                Skipped(found.outside_time, found.other_streams, found.held),
                spans_from(found.all_spans, scan.since.start_ns)
                if scan.since
                else None,
            )

        is_small = len(index.table) <= INLINE_CHUNKS_MAX
        return select() if is_small else await asyncio.to_thread(select)

    async def series(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> StreamList:
        """Return the label sets of matching streams with chunks in [start, end).

        Raises: DataUnreadable, Unavailable.
        """
        select = await self._selector(tenant, matchers, start_ns, end_ns)
        return await asyncio.to_thread(lambda: select().streams)

    async def labels(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> Sequence[str]:
        """Return the sorted label names of matching streams, or one label's values.

        Raises: DataUnreadable, Unavailable.
        """
        select = await self._selector(tenant, matchers, start_ns, end_ns)
        return await asyncio.to_thread(lambda: select().streams.listed(name))

    @property
    def waits(self) -> bool:
        return self._store.has_slow_reads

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

        is_cached = all(self._packs.get(ref.key) for ref in refs)
        return self._map(digests_of, refs, stats, concurrently=not is_cached)

    def footers(
        self,
        refs: Sequence[PackRef],
        stats: ReadStats,
        ahead_bytes: Mapping[PackRef, int] = {},
    ) -> list[PackFooter]:
        def footer_of(ref: PackRef, cost: ReadStats) -> PackFooter:
            return self._opened(ref, cost, ahead_bytes.get(ref, 0)).footer

        waits = self.waits and not all(self._packs.get(ref.key) for ref in refs)
        return self._map(footer_of, refs, stats, concurrently=waits and len(refs) > 1)

    def rollups(
        self, wanted: Sequence[tuple[PackRef, Sequence[RollupBlock]]], stats: ReadStats
    ) -> list[list[RollupTable]]:
        found = self._blocks(self._rollups, decoded_blocks, wanted, stats)
        return [[*filter(None, tables)] for tables in found]

    def shapes(
        self,
        wanted: Sequence[tuple[PackRef, Sequence[ShapeBlockRef]]],
        stats: ReadStats,
    ) -> list[list[ShapeBlock | None]]:
        return self._blocks(self._shapes, intact_shape_blocks, wanted, stats)

    def fetch(self, ref: PackRef, read: PackRead[T], stats: ReadStats) -> T:
        ranges = read.ranges
        source = self._opened(ref, stats).source
        assert callable(source)
        with _errors_of_pack(ref):
            # This thread would only wait, so it makes the first request itself.
            own = 1 if self.waits else len(ranges)
            others = Fetch(self._requests.of(), source, ranges[own:])
            buffers = [(at, source(at, size)) for at, size in ranges[:own]]
            buffers += others.result()
            stats.compressed_bytes += read.size_bytes
            return read.decode(SparseFile(buffers))

    def close(self) -> None:
        self._index_pool.shutdown(wait=True)
        self._requests.close()

    def _map(
        self,
        function: Callable[[PackRef, ReadStats], T],
        refs: Sequence[PackRef],
        stats: ReadStats,
        *,
        concurrently: bool,
    ) -> list[T]:
        """Call `function` for each pack; `function` must not fetch on other threads."""
        if not concurrently:
            return [function(ref, stats) for ref in refs]
        costs = [ReadStats() for _ in refs]
        found = [*self._requests.of().map(function, refs, costs)]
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
            with _errors_of_pack(ref):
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
        fetch = Fetch(self._requests.of(), pack.read, ranges) if self.waits else None

        def finish() -> tuple[PackFooter, Fetched]:
            data = fetch.result() if fetch else [(r[0], pack.read(*r)) for r in ranges]
            return pack.footer, SparseFile(data)

        return finish

    def _opened(self, ref: PackRef, stats: ReadStats, ahead_bytes: int = 0) -> Pack:
        pack = self._packs.get(ref.key)
        if pack is None:
            with _errors_of_pack(ref):
                pack = open_pack(self._store, ref, ahead_bytes=ahead_bytes)
            stats.packs_fetched += 1
            stats.compressed_bytes += ref.footer_bytes
            pack.footer.drop_chunks()
            held_bytes = OPEN_PACK_BYTES
            if ahead_bytes:
                held_bytes += ahead_bytes + ref.footer_bytes
            self._packs.put(ref.key, pack, pack.footer.memory_bytes + held_bytes)
        return pack

    async def _selector(
        self, tenant: str, matchers: Conditions, start_ns: int, end_ns: int
    ) -> Callable[[], ChunkSelection]:
        index = await self.index.get(tenant, start_ns)
        for problem in index.missing:
            raise DataUnreadable(problem)
        return partial(index.table.select, matchers, start_ns=start_ns, end_ns=end_ns)


@contextmanager
def _errors_of_pack(ref: PackRef) -> Iterator[None]:
    """Add the pack's key to errors about corrupt or missing data."""
    try:
        yield
    except CorruptData as error:
        raise DataUnreadable(error.problem_of(f"pack {ref.key}")) from error
    except ObjectNotFound as error:
        raise PackGone(
            f"pack {ref.key} is gone; `loki-py verify` names the repair"
        ) from error
