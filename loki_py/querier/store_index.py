"""The index of flushed data: a chunk table in memory for each tenant."""

import asyncio
import threading
from collections import OrderedDict
from collections.abc import Callable, Mapping
from concurrent.futures import Executor
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

import pyarrow as pa

from loki_py.errors import CorruptData, ObjectNotFound
from loki_py.index.chunk_table import ChunkTable
from loki_py.index.files import IndexFile, decode_index_file
from loki_py.model.object_keys import index_day_prefix, prefix_of
from loki_py.querier.index_repair import rebuild_index
from loki_py.runtime.clock import Clock
from loki_py.runtime.logs import logger_of
from loki_py.storage.abc import ObjectStore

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

CHUNKS_AT_ONCE_MAX = 10_000

_FIRST_NS, _LAST_NS = -(1 << 63), (1 << 63) - 1

log = logger_of("querier")


@dataclass(slots=True, eq=False)
class TenantIndex:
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


class StoreIndex:
    """Keeps the chunk tables of recently queried tenants up to date.

    Args:
        pool: runs the listings and fetches.
        refresh_ns: how old a listing may be.
        ahead_ns: how far ahead of the clock a tenant's entries may be.
    """

    def __init__(
        self,
        store: ObjectStore,
        clock: Clock,
        pool: Executor,
        *,
        refresh_ns: int = INDEX_REFRESH_NS,
        ahead_ns: Callable[[str], int] = lambda _: 0,
    ) -> None:
        self._store = store
        self._clock = clock
        self._pool = pool
        self._refresh_ns = refresh_ns
        self._ahead_ns = ahead_ns
        self._tenants: OrderedDict[str, TenantIndex] = OrderedDict()

    def is_prepared(self, tenant: str, start_ns: int = _FIRST_NS) -> bool:
        """Return whether a read from `start_ns` can use the index as it is."""
        index = self._tenants.get(tenant)
        return index is not None and self._is_fresh(
            index, self._first_day(tenant, index, start_ns)
        )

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

    async def get(self, tenant: str, start_ns: int = _FIRST_NS) -> TenantIndex:
        """Return the tenant's index, refreshed if a read from `start_ns` needs it.

        Raises: Unavailable if the index cannot be listed.
        """
        # Known before it is listed: what is flushed from here on is either in
        # the listing or comes through `index_added`.
        index = self._tenants.setdefault(tenant, TenantIndex())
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

    def _first_day(self, tenant: str, index: TenantIndex, start_ns: int) -> int:
        """Return the first day whose index files a read from `start_ns` needs."""
        if index.missing:
            return 0  # What is missing is found out from all files.
        written_ns = start_ns - AHEAD_NS - self._ahead_ns(tenant)
        return max(written_ns, 0) // DAY_NS

    def _is_fresh(self, index: TenantIndex, first_day: int) -> bool:
        since_ns = self._clock.monotonic_ns() - self._refresh_ns
        return index.is_listed(first_day, since_ns=since_ns)

    async def _refresh(self, tenant: str, index: TenantIndex, first_day: int) -> None:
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

    async def _load(self, index: TenantIndex, key: str) -> str | None:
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
        self, tenant: str, index: TenantIndex, damaged: Mapping[str, str]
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

    def _forget_spare(self, tenant: str, index: TenantIndex) -> None:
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
