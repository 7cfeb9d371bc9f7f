"""Flushed data: the index of each tenant in memory, packs opened when needed.

Owns a pool of threads for fetching, the chunk tables of recently queried tenants, and
open packs; each is bounded. Index files are listed again after `refresh_ns`; those that
this process writes itself are added at once. `close` waits for running fetches.

A read lists the index files from the day before its start, because a file contains no
entries much newer than itself.
"""

import asyncio
import threading
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

import pyarrow as pa

from loki_py.chunks.content_filters import Sought
from loki_py.chunks.pack_reader import Pack
from loki_py.errors import (
    CorruptData,
    DataUnreadable,
    ObjectNotFound,
)
from loki_py.index.chunk_table import ChunkSelection, ChunkTable
from loki_py.index.files import IndexFile, PackRef, decode_index_file
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.object_keys import index_day_prefix, prefix_of
from loki_py.model.scan import (
    NOTHING_SKIPPED,
    LabelNeedles,
    ReadStats,
    Scan,
    Skipped,
)
from loki_py.querier.filter_search import FilterSearch
from loki_py.querier.index_repair import rebuild_index
from loki_py.querier.pack_units import (
    UNIT_LINE_BYTES,
    PackScan,
    PackUnit,
    PackUnits,
    naming,
)
from loki_py.runtime.clock import Clock
from loki_py.runtime.logs import logger_of
from loki_py.runtime.lru import IDLE_S_MAX, Lru
from loki_py.storage.abc import ObjectStore
from loki_py.storage.packs import open_pack

T = TypeVar("T")

INDEX_REFRESH_NS = 30_000_000_000
"""How old a listing of index files may be. Ingesters keep what they flushed for
longer than this, so that no entry is in neither place."""

DAY_NS = 86_400_000_000_000
AHEAD_NS = DAY_NS
"""How long before its entries a file may have been written, besides the time that
entries may be in the future: clocks differ, and limits may have changed."""

DAYS_LISTED_MAX = 8
"""Up to this many days are listed one by one; for more, the whole index is listed."""

STREAMS_LOOKED_AT_MAX = 10_000
"""In more streams it is not looked whether they have a label that is asked for."""

FILE_BYTES = 2_048
"""Memory of an index file's keys and pack, however few chunks it names."""

INDEX_FILES_SPARE_MAX = 1_000
"""Unused old index files in a tenant's table; if there are more, the table is built
again without them."""

INDEX_ASKED_NS = 3_600_000_000_000
"""How long the start of a query counts as in use."""

INDEX_BYTES_MAX = 512 * 1024 * 1024
"""Memory for chunk tables; beyond it, the least recently used are dropped."""

TENANTS_MAX = 10_000
"""Tenants whose chunk tables are kept, however small they are."""

PACKS_OPEN_MAX = 512
"""Packs whose footers are kept."""

FOOTER_BYTES_MAX = 128 * 1024 * 1024
"""Bytes of footers that are kept, as they are stored; these grow with the streams."""

PARSED_BYTES_MAX = 512 * 1024 * 1024
"""Memory that they take besides once they are parsed; it grows with the row groups."""

TALLIES_BYTES_MAX = 128 * 1024 * 1024
"""Memory for tallies of packs that are kept. Those of others are unpacked each time."""

ROWS_BYTES_MAX = 32 * 1024 * 1024
"""Memory for row groups that log queries read last, unpacked. People look at the newest
lines again and again, and at the lines around them. Each look would unpack 1 MiB for
each stream, for a hundred lines in all."""

FETCH_THREADS = 8
"""Fetches that may wait for the object store at once."""

CHUNKS_AT_ONCE_MAX = 10_000
"""Up to this many chunks are searched on the event loop: a thread costs more."""

_ROW_GROUP_ALONE_BYTES = 1
_FIRST_NS, _LAST_NS = -(1 << 63), (1 << 63) - 1

log = logger_of("querier")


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


@dataclass(slots=True, eq=False)
class _TenantIndex:
    """The chunk table of one tenant and how fresh it is.

    Attributes:
        listed_ns: when files were listed, monotonic, by the first day listed.
        size_bytes: memory of the table, about.
        repaired: damaged index files whose packs were read instead.
        missing: descriptions of data that cannot be read.
    """

    table: ChunkTable = field(default_factory=ChunkTable)
    listed_ns: dict[int, int] = field(default_factory=dict)
    size_bytes: int = 0
    repaired: set[str] = field(default_factory=set)
    missing: tuple[str, ...] = ()
    refreshing: asyncio.Lock = field(default_factory=asyncio.Lock)
    writing: threading.Lock = field(default_factory=threading.Lock)

    def add(self, key: str, file: IndexFile | bytes) -> None:
        """Add an index file; one is decoded at a time, since that takes much memory."""
        with self.writing:
            decoded = file if isinstance(file, IndexFile) else decode_index_file(file)
            self.table.add(key, decoded)
            self._count()
            if len(decoded.chunks) > CHUNKS_AT_ONCE_MAX:
                del decoded  # else each fetching thread keeps what decoding took
                pa.default_memory_pool().release_unused()

    def remove(self, key: str) -> None:
        with self.writing:
            self.table.remove(key)
            self._count()

    def _count(self) -> None:
        self.size_bytes = self.table.nbytes + FILE_BYTES * len(self.table.keys)

    def is_listed(self, first_day: int, *, since_ns: int) -> bool:
        """Return whether all files from that day on were listed since then."""
        return any(
            day <= first_day and listed_ns >= since_ns
            for day, listed_ns in self.listed_ns.items()
        )

    def note_listed(self, first_day: int, now_ns: int) -> None:
        self.listed_ns[first_day] = now_ns
        oldest_ns = now_ns - INDEX_ASKED_NS
        self.listed_ns = {d: t for d, t in self.listed_ns.items() if t >= oldest_ns}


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
        self._store = store
        self._clock = clock
        self._refresh_ns = refresh_ns
        self._ahead_ns = ahead_ns
        self._pool = ThreadPoolExecutor(FETCH_THREADS, thread_name_prefix="store")
        self._tenants: OrderedDict[str, _TenantIndex] = OrderedDict()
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
        index = await self._fresh_index(tenant, scan.start_ns)
        select = partial(self._selected, index, scan, skip, stops_early=stops_early)
        is_small = len(index.table) <= CHUNKS_AT_ONCE_MAX
        return select() if is_small else await asyncio.to_thread(select)

    def _selected(
        self,
        index: _TenantIndex,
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
        labels = _not_of(found.streams, scan.label_needles)
        if not labels and (not scan.needles or Sought.of(scan.needles) is None):
            return None
        times = -found.totals[1] if scan.newest_first else found.totals[0]
        packs = [found.packs[at] for at in times.argsort(kind="stable").tolist()]
        return FilterSearch(scan.needles, labels, packs, self._packs.open, self._pool)

    def is_prepared(self, tenant: str, start_ns: int = _FIRST_NS) -> bool:
        """Return whether a read from `start_ns` can use the index as it is."""
        index = self._tenants.get(tenant)
        return index is not None and self._is_fresh(
            index, self._first_day(tenant, index, start_ns)
        )

    async def prepare(self, tenant: str, start_ns: int = _FIRST_NS) -> None:
        """Refresh the index if a read from `start_ns` needs it.

        Raises: Unavailable if the index cannot be listed.
        """
        await self._fresh_index(tenant, start_ns)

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

    def index_added(self, tenant: str, key: str, data: bytes) -> None:
        """Add an index file that this process has just written; any thread.

        Has no effect for tenants that were not queried yet; their index is listed then.
        """
        index = self._tenants.get(tenant)
        if index is not None:
            index.add(key, data)

    def look_again(self) -> None:
        """Make the next read of each tenant list its index files again."""
        for index in self._tenants.values():
            index.listed_ns.clear()

    def close(self) -> None:
        """Wait for running fetches."""
        self._pool.shutdown(wait=True)

    async def _selector(
        self, tenant: str, matchers: Sequence[Matcher], start_ns: int, end_ns: int
    ) -> Callable[[], ChunkSelection]:
        index = await self._fresh_index(tenant, start_ns)
        for problem in index.missing:
            raise DataUnreadable(problem)
        return partial(index.table.select, matchers, start_ns=start_ns, end_ns=end_ns)

    async def _fresh_index(self, tenant: str, start_ns: int) -> _TenantIndex:
        # Known before it is listed: what is flushed from here on is either in
        # the listing or comes through `index_added`.
        index = self._tenants.setdefault(tenant, _TenantIndex())
        self._tenants.move_to_end(tenant)
        first_day = self._first_day(tenant, index, start_ns)
        if not self._is_fresh(index, first_day):
            async with index.refreshing:
                if not self._is_fresh(index, first_day):
                    now_ns = self._clock.monotonic_ns()
                    await self._refresh(tenant, index, first_day)
                    index.note_listed(first_day, now_ns)
                    self._forget_spare(tenant, index)
            self._forget_oldest()
        return index

    def _first_day(self, tenant: str, index: _TenantIndex, start_ns: int) -> int:
        """Return the first day whose index files a read from `start_ns` needs."""
        if index.missing:
            return 0  # What is missing is found out from all files.
        written_ns = start_ns - AHEAD_NS - self._ahead_ns(tenant)
        return max(written_ns, 0) // DAY_NS

    def _is_fresh(self, index: _TenantIndex, first_day: int) -> bool:
        since_ns = self._clock.monotonic_ns() - self._refresh_ns
        return index.is_listed(first_day, since_ns=since_ns)

    async def _refresh(self, tenant: str, index: _TenantIndex, first_day: int) -> None:
        first_key = index_day_prefix(tenant, written_ns=first_day * DAY_NS)
        known = [key for key in index.table.keys if key >= first_key]
        listed = await self._listed(tenant, first_day)
        wanted = sorted(listed - index.table.keys - index.repaired)
        loaded = await asyncio.gather(*(self._load(index, key) for key in wanted))
        damaged = {
            key: problem
            for key, problem in zip(wanted, loaded, strict=True)
            if problem is not None
        }
        if damaged and first_day:
            # What their packs are is known once all other files are.
            await self._refresh(tenant, index, 0)
            return
        for key in known:
            if key not in listed:
                index.remove(key)
        index.missing = await self._repair(tenant, index, damaged) if damaged else ()

    async def _listed(self, tenant: str, first_day: int) -> frozenset[str]:
        """Return the keys of the index files written from that day on."""
        # Another writer's clock may be ahead.
        days = range(first_day, self._clock.now_ns() // DAY_NS + 2)
        if len(days) <= DAYS_LISTED_MAX:
            prefixes = [index_day_prefix(tenant, written_ns=d * DAY_NS) for d in days]
        else:
            prefixes = [prefix_of(tenant, "index")]
        first_key = index_day_prefix(tenant, written_ns=first_day * DAY_NS)

        def keys_of(prefix: str) -> list[str]:
            return [key for key in self._store.list(prefix) if key >= first_key]

        found = await asyncio.gather(
            *(self._call(partial(keys_of, prefix)) for prefix in prefixes)
        )
        return frozenset(key for keys in found for key in keys)

    async def _load(self, index: _TenantIndex, key: str) -> str | None:
        """Add an index file; return what is wrong with it."""
        try:
            await self._call(lambda: index.add(key, self._store.get(key)))
        except CorruptData as error:
            return f"index file {key} is damaged: {error}"
        except ObjectNotFound:
            # Deleted since the listing: another file, listed too, replaces it.
            return None
        return None

    async def _repair(
        self, tenant: str, index: _TenantIndex, damaged: Mapping[str, str]
    ) -> tuple[str, ...]:
        """Rebuild the content of damaged index files from the packs.

        Returns descriptions of what is still missing.
        """
        everything = await self._call(
            lambda: index.table.select((), start_ns=_FIRST_NS, end_ns=_LAST_NS)
        )
        known = {ref.key for ref in everything.packs}
        rebuilt = await self._call(
            lambda: rebuild_index(self._store, tenant, known=known)
        )
        log.warning(
            "index files are damaged, packs were read instead",
            tenant=tenant,
            damaged=list(damaged.values()),
            packs_count=rebuilt.packs_count,
            problems=list(rebuilt.problems),
        )
        if rebuilt.file is not None:
            # In the place of a file that is listed, so that it stays.
            index.add(min(damaged), rebuilt.file)
        if rebuilt.problems:
            return (*damaged.values(), *rebuilt.problems)
        index.repaired.update(damaged)
        return ()

    def _forget_spare(self, tenant: str, index: _TenantIndex) -> None:
        """Drop a tenant's table if most of it is older than recent queries need.

        The next read begins another one with what it needs.
        """
        first_day = min(index.listed_ns)
        first_key = index_day_prefix(tenant, written_ns=first_day * DAY_NS)
        spare = sum(key < first_key for key in index.table.keys)
        if spare > INDEX_FILES_SPARE_MAX and self._tenants.get(tenant) is index:
            del self._tenants[tenant]

    def _forget_oldest(self) -> None:
        total = sum(index.size_bytes for index in self._tenants.values())
        while len(self._tenants) > 1 and (
            total > INDEX_BYTES_MAX or len(self._tenants) > TENANTS_MAX
        ):
            _, oldest = self._tenants.popitem(last=False)
            total -= oldest.size_bytes

    async def _call(self, function: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._pool, function)


def _not_of(streams: Sequence[LabelSet], needles: LabelNeedles) -> LabelNeedles:
    """Return the needles whose label no stream has; none if the streams are many."""
    if len(streams) > STREAMS_LOOKED_AT_MAX:
        return ()
    return tuple(
        (name, text)
        for name, text in needles
        if not any(labels.get(name) for labels in streams)
    )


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
        self._tallies_bytes = 0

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
                if old.footer.filters_in_grid:
                    self._close(key)
            if ref.key not in self._kept:
                self._kept[ref.key] = pack, ref.footer_bytes, now_ns
                self._bytes += ref.footer_bytes
                self._parsed_bytes += pack.footer.parsed_bytes
                tallies_bytes = self._tallies_bytes + pack.footer.tallies_bytes
                if tallies_bytes <= TALLIES_BYTES_MAX:
                    self._tallies_bytes = tallies_bytes
                    pack.keeps_tallies = True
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
        self._parsed_bytes -= pack.footer.parsed_bytes
        if pack.keeps_tallies:
            self._tallies_bytes -= pack.footer.tallies_bytes
