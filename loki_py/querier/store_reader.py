"""Flushed data: chunks selected from the index, packs opened when needed.

Owns a bounded pool of threads for fetching, and open packs. `close` waits for running
fetches.
"""

import asyncio
import threading
from collections import OrderedDict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from loki_py.chunks.bloom_filters import BloomQuery
from loki_py.chunks.pack_reader import Pack
from loki_py.chunks.pack_selection import PackSelection
from loki_py.errors import (
    DataUnreadable,
)
from loki_py.index.chunk_table import ChunkSelection
from loki_py.index.files import PackRef
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.scan import (
    NOTHING_SKIPPED,
    ReadStats,
    Scan,
    Skipped,
)
from loki_py.querier.filter_search import FilterSearch
from loki_py.querier.pack_units import (
    UNIT_LINE_BYTES,
    PackScan,
    PackUnit,
    PackUnits,
    naming,
)
from loki_py.querier.store_index import INDEX_REFRESH_NS, StoreIndex, TenantIndex
from loki_py.runtime.clock import Clock
from loki_py.runtime.lru import IDLE_S_MAX, Lru
from loki_py.storage.abc import ObjectStore
from loki_py.storage.packs import open_pack

PACKS_OPEN_MAX = 512
"""Packs whose footers are kept."""

FOOTER_BYTES_MAX = 128 * 1024 * 1024
"""Bytes of footers that are kept, as they are stored; these grow with the streams."""

PARSED_BYTES_MAX = 512 * 1024 * 1024
"""Memory that they take besides once they are parsed; it grows with the row groups."""

ROWS_BYTES_MAX = 32 * 1024 * 1024
"""Memory for row groups that log queries read last, unpacked. People look at the newest
lines again and again, and at the lines around them. Each look would unpack 1 MiB for
each stream, for a hundred lines in all."""

FETCH_THREADS = 8
"""Fetches that may wait for the object store at once."""

CHUNKS_AT_ONCE_MAX = 10_000
"""Up to this many chunks are searched on the event loop: a thread costs more."""

_ROW_GROUP_ALONE_BYTES = 1
_FIRST_NS = -(1 << 63)


@dataclass(frozen=True, slots=True)
class StoreSelection:
    """The flushed data for a scan.

    Attributes:
        chunks_matched: the number of matching chunks in the index.
        line_bytes: bytes of their lines.
        streams_matched: the number of their streams.
        missing: descriptions of data that could not be read.
        skipped: the other chunks.
    """

    units: Sequence[PackUnit]
    chunks_matched: int = 0
    line_bytes: int = 0
    streams_matched: int = 0
    missing: tuple[str, ...] = ()
    skipped: Skipped = NOTHING_SKIPPED


class StoreReader:
    """Reads flushed data.

    Args:
        store: the object store.
        clock: for the age of a listing.
        refresh_ns: how old a listing may be.
        ahead_ns: how far ahead of the clock a tenant's entries may be.
    """

    def __init__(
        self,
        store: ObjectStore,
        clock: Clock,
        *,
        refresh_ns: int = INDEX_REFRESH_NS,
        ahead_ns: Callable[[str], int] = lambda _: 0,
    ) -> None:
        self._pool = ThreadPoolExecutor(FETCH_THREADS, thread_name_prefix="store")
        self.index = StoreIndex(
            store, clock, self._pool, refresh_ns=refresh_ns, ahead_ns=ahead_ns
        )
        self._packs = _OpenPacks(store, clock)
        self._rows = Lru[EntryBatch](ROWS_BYTES_MAX, idle_s_max=IDLE_S_MAX)

    async def select(
        self,
        tenant: str,
        scan: Scan,
        *,
        skip: frozenset[str] = frozenset(),
        stops_early: bool = False,
    ) -> StoreSelection:
        """Return units for the scan, without reading packs.

        Args:
            skip: packs whose entries another source returns.
            stops_early: whether a few of the newest (oldest) rows may be enough, so
                that row groups should be read one by one.

        Raises: Unavailable if the index cannot be listed.
        """
        index = await self.index.get(tenant, scan.start_ns)
        select = partial(self._selected, index, scan, skip, stops_early=stops_early)
        is_small = len(index.table) <= CHUNKS_AT_ONCE_MAX
        return select() if is_small else await asyncio.to_thread(select)

    def _selected(
        self,
        index: TenantIndex,
        scan: Scan,
        skip: frozenset[str],
        *,
        stops_early: bool,
    ) -> StoreSelection:
        start_ns, end_ns = scan.start_ns, scan.end_ns
        found = index.table.select(
            scan.matchers, start_ns=start_ns, end_ns=end_ns, skip=skip
        )
        skipped = Skipped(
            found.outside_time, found.other_streams, held_locally=found.held
        )
        if not found.packs:
            return StoreSelection([], missing=index.missing, skipped=skipped)
        of_pack = PackScan(
            self._packs.open,
            found.packs[0],
            found.streams,
            start_ns,
            end_ns,
            piece_bytes=_ROW_GROUP_ALONE_BYTES if stops_early else UNIT_LINE_BYTES,
            search=self._search_of(scan, found),
            kept=self._rows if stops_early else None,
        )
        units: Sequence[PackUnit] = PackUnits(found, of_pack)
        if not (scan.tallied or stops_early or of_pack.search):
            units = [small for unit in units for small in unit.small()]
        return StoreSelection(
            units,
            len(found),
            found.line_bytes,
            len(found.streams),
            index.missing,
            skipped,
        )

    def _search_of(self, scan: Scan, found: ChunkSelection) -> FilterSearch | None:
        """Return the search in the packs' filters; None if they cannot help."""
        query = BloomQuery.of(scan.needles, found.streams)
        if query is None:
            return None
        times = -found.totals[1] if scan.newest_first else found.totals[0]
        packs = [found.packs[at] for at in times.argsort(kind="stable").tolist()]
        places = {ref.key: at for at, ref in enumerate(found.packs)}

        def selection_of(ref: PackRef, pack: Pack) -> PackSelection:
            chunks = found.chunks_of(places[ref.key])
            return PackSelection.of(pack.footer, found.streams, *chunks)

        return FilterSearch(query, packs, self._packs.open, selection_of, self._pool)

    async def series(
        self, tenant: str, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
    ) -> Sequence[LabelSet]:
        """Return the label sets of matching streams with chunks in [start, end).

        Raises: DataUnreadable, Unavailable.
        """
        select = await self._selector(tenant, matchers, start_ns, end_ns)
        return await asyncio.to_thread(lambda: list(select().streams))

    async def labels(
        self,
        tenant: str,
        matchers: Sequence[Matcher],
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> Sequence[str]:
        """Return the label names of such streams, or the values of one label; sorted.

        Raises: DataUnreadable, Unavailable.
        """
        select = await self._selector(tenant, matchers, start_ns, end_ns)
        return await asyncio.to_thread(lambda: select().labels(name))

    def is_prepared(self, tenant: str, start_ns: int = _FIRST_NS) -> bool:
        return self.index.is_prepared(tenant, start_ns)

    async def prepare(self, tenant: str, start_ns: int = _FIRST_NS) -> None:
        await self.index.get(tenant, start_ns)

    def index_added(self, tenant: str, key: str, data: bytes) -> None:
        self.index.index_added(tenant, key, data)

    def look_again(self) -> None:
        self.index.look_again()

    def close(self) -> None:
        """Wait for running fetches."""
        self._pool.shutdown(wait=True)

    async def _selector(
        self, tenant: str, matchers: Sequence[Matcher], start_ns: int, end_ns: int
    ) -> Callable[[], ChunkSelection]:
        index = await self.index.get(tenant, start_ns)
        for problem in index.missing:
            raise DataUnreadable(problem)
        return partial(index.table.select, matchers, start_ns=start_ns, end_ns=end_ns)


class _OpenPacks:
    """Packs with their footers, those used last kept; for any thread.

    Packs of flushes come every few minutes and are soon merged. So they are also closed
    if they were idle for IDLE_S_MAX when another pack is opened.
    """

    def __init__(self, store: ObjectStore, clock: Clock) -> None:
        self._store, self._clock = store, clock
        self._lock = threading.Lock()
        self._kept: OrderedDict[str, tuple[Pack, int, int]] = OrderedDict()
        self._bytes = 0
        self._parsed_bytes = 0

    def open(self, ref: PackRef, stats: ReadStats) -> Pack:
        """Return the open pack, see `pack_units.OpenPack`."""
        now_ns = self._clock.monotonic_ns()
        with self._lock:
            kept = self._kept.get(ref.key)
            if kept is not None:
                self._kept[ref.key] = kept[0], kept[1], now_ns
                self._kept.move_to_end(ref.key)
                return kept[0]
        with naming(ref):
            pack = open_pack(self._store, ref)
        stats.packs_fetched += 1
        stats.compressed_bytes += ref.footer_bytes
        with self._lock:
            for key, (old, _, used_ns) in list(self._kept.items()):
                if now_ns - used_ns < IDLE_S_MAX * 1e9:
                    break
                if not old.footer.is_merged:
                    self._close(key)
            if ref.key not in self._kept:
                self._kept[ref.key] = pack, ref.footer_bytes, now_ns
                self._bytes += ref.footer_bytes
                self._parsed_bytes += pack.footer.memory_bytes
            while (
                len(self._kept) > PACKS_OPEN_MAX
                or self._bytes > FOOTER_BYTES_MAX
                or self._parsed_bytes > PARSED_BYTES_MAX
            ):
                self._close(next(iter(self._kept)))
        return pack

    def _close(self, key: str) -> None:
        pack, footer_bytes, _ = self._kept.pop(key)
        self._bytes -= footer_bytes
        self._parsed_bytes -= pack.footer.memory_bytes
