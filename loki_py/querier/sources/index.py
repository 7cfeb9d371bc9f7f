"""The index of flushed data: a chunk table in memory for each tenant.

Index files are listed again after `refresh_ns`; files that this process flushes are
added at once. A file is stored under the day of its newest entry, so a read skips the
files of days before its time range. A file is live unless a listed file replaces it.

The same listing has the markers of vanished packs. In a directory, the ledger also
shows at once that an index file has vanished; its packs are then read instead.
"""

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

import pyarrow as pa

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import DAY_NS, HOUR_NS, NS_PER_S
from loki_py.errors import (
    CorruptData,
    LokiError,
    NotReady,
    ObjectNotFound,
    UnknownVersion,
)
from loki_py.index.chunk_table import ChunkTable
from loki_py.index.files import (
    REPAIR_WRITER,
    IndexFile,
    IndexLinks,
    decode_index_file,
    decode_index_links,
    encode_index_file,
)
from loki_py.model.losses import Span, marked_in
from loki_py.model.object_keys import day_prefix, parts_of_key, prefix_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import LISTINGS_MAX, listed_but_missing
from loki_py.storage.fetch import REQUESTS_MAX
from loki_py.storage.inventory import problem_of, read_entry, unindexed_entries
from loki_py.storage.ledger import Ledger

INDEX_REFRESH_NS = 30 * NS_PER_S
"""How old a listing of index files may be. Ingesters retain flushed data for longer
than this, so every entry is found in an ingester or in the index."""

AHEAD_NS = DAY_NS
"""A read also fetches the index files of days before its start, going back this long
plus the time by which entries may be ahead of the clock. The margin is needed because
earlier releases stored a file under the day of writing, not of its newest entry."""

FILE_BYTES = 2_048
"""The estimated fixed memory per index file, for its keys and its pack reference."""

INDEX_FILES_SPARE_MAX = 1_000
"""Maximum number of old, unused index files in a tenant's table; beyond it, the table
is rebuilt without them."""

INDEX_IN_USE_NS = HOUR_NS
"""How long index files count as in use after a read has listed their days."""

INDEX_BYTES_MAX = 512 * 1024 * 1024
"""The memory limit for chunk tables; beyond it, the least recently used are dropped."""

TENANTS_MAX = 10_000
"""Maximum number of tenants with a cached chunk table, however small the tables are."""

WAITING_CHUNKS_MAX = 150_000
"""Index files are added to a table together, up to about this many chunks. Each
addition copies the table's label sets, and needs ten times the memory of the new
ones."""

LARGE_FILE_CHUNKS = 10_000
"""After adding files with more chunks than this, unused Arrow memory is returned to
the operating system."""

_FIRST_NS = -(1 << 63)

log = logger_of("querier")


@dataclass(slots=True, eq=False)
class TenantIndex:
    """The chunk table of one tenant and how fresh it is.

    Attributes:
        table: the chunks of the live files.
        files: all files that were read, replaced ones too.
        listed_ns: the monotonic time of each listing, keyed by the first day that the
            listing covered.
        changes: how often a compactor has reported a change.
        size_bytes: approximate memory of the table.
        missing: descriptions of data that cannot be read.
        lost: the vanished packs, by key.
        unindexed: the expected packs that no index file lists and no marker names. The
            table has those that exist, under their own keys.
    """

    table: ChunkTable = field(default_factory=ChunkTable)
    files: dict[str, IndexLinks] = field(default_factory=dict)
    listed_ns: dict[int, int] = field(default_factory=dict)
    changes: int = 0
    size_bytes: int = 0
    missing: tuple[str, ...] = ()
    lost: Mapping[str, Span] = field(default_factory=dict)
    unindexed: Collection[str] = ()
    refreshing: asyncio.Lock = field(default_factory=asyncio.Lock)
    writing: threading.Lock = field(default_factory=threading.Lock)
    _waiting: dict[str, IndexFile] = field(default_factory=dict)
    _waiting_chunks: int = 0

    def add(self, key: str, data: bytes) -> None:
        """Add an index file to the table."""
        self.read(key, data)
        self.settle()

    def read(self, key: str, data: bytes, *, is_replaced: bool = False) -> None:
        """Decode an index file; its chunks are in the table after `settle`.

        Args:
            is_replaced: whether a newer file replaces this file. If so, only its
                references to other files are read, so that the files it replaced stay
                hidden and its packs stay known.
        """
        with self.writing:
            if is_replaced:
                self.files[key] = decode_index_links(data)
                return
            self._waiting[key] = decoded = decode_index_file(data)
            self.files[key] = decoded.links
            self._waiting_chunks += len(decoded.chunks)
        if self._waiting_chunks >= WAITING_CHUNKS_MAX:
            self.settle()

    def settle(self) -> None:
        """Add the files that were read to the table, all at once."""
        with self.writing:
            self.table.add(self._waiting)
            self._waiting.clear()
            self._count()
            if self._waiting_chunks > LARGE_FILE_CHUNKS:
                # Otherwise each fetching thread retains this memory.
                pa.default_memory_pool().release_unused()
            self._waiting_chunks = 0

    def replaced_by(self, keys: Iterable[str], listed: set[str]) -> set[str]:
        """Return the files that the given files replace; unread keys are ignored.

        A merge replaces nothing while one of its other files is not `listed`, because
        then only its sources have all entries.
        """
        known = filter(None, map(self.files.get, keys))
        whole = (links for links in known if listed >= set(links.siblings))
        return {old for links in whole for old in links.replaces}

    def named_by(self, keys: Iterable[str]) -> set[str]:
        """Return the packs that these files list, or that their merges replace."""
        known = filter(None, map(self.files.get, keys))
        return {key for each in known for key in (*each.packs, *each.replaced_packs)}

    def lost_in(self, start_ns: int, end_ns: int) -> dict[str, Span]:
        return {
            k: span for k, span in self.lost.items() if span.overlaps(start_ns, end_ns)
        }

    def drop(self, *, gone: Collection[str], replaced: Collection[str]) -> None:
        """Stop using files that were deleted or replaced."""
        with self.writing:
            self.table.remove([*gone, *replaced])
            for key in (*gone, *replaced):  # left by a refresh that failed
                self._waiting.pop(key, None)
            for key in gone:
                self.files.pop(key, None)
            self._count()

    def _count(self) -> None:
        self.size_bytes = self.table.nbytes + FILE_BYTES * len(self.files)

    def is_listed(self, first_day: int, *, since_ns: int) -> bool:
        """Return whether all files from `first_day` on were listed since `since_ns`."""
        return any(
            day <= first_day and listed_ns >= since_ns
            for day, listed_ns in self.listed_ns.items()
        )

    def note_listed(self, first_day: int, now_ns: int) -> None:
        self.listed_ns[first_day] = now_ns
        oldest_ns = now_ns - INDEX_IN_USE_NS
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
        ledger: Ledger | None = None,
    ) -> None:
        self._ledger = ledger or Ledger(store, clock)
        self._store = store
        self._clock = clock
        self._pool = pool
        self._refresh_ns = refresh_ns
        self._ahead_ns = ahead_ns
        self.size_bytes_max = CACHES.scaled(INDEX_BYTES_MAX)
        self._tenants = Lru[TenantIndex](self.size_bytes_max)
        CACHES.add("index", self)

    @property
    def size_bytes(self) -> int:
        """The size of all tables; a single one may exceed the limit."""
        return sum(map(_size_bytes_of, self._tenants.values()))

    def is_prepared(self, tenant: str, start_ns: int = _FIRST_NS) -> bool:
        """Return whether a read from `start_ns` can use the index as it is."""
        index = self._tenants.get(tenant)
        return index is not None and self._is_fresh(
            index, self._first_day(tenant, index, start_ns)
        )

    def index_added(self, tenant: str, key: str, data: bytes) -> None:
        """Add an index file that this process has just written; any thread.

        Has no effect for a tenant that was not queried yet, because its first query
        lists the index anyway.
        """
        index = self._tenants.get(tenant)
        if index is not None:
            index.add(key, data)
            self._tenants.resize(tenant, index, self._charge_of(index))

    def refresh_listing(self, tenant: str | None = None) -> None:
        """Make the next read of a tenant, or of every tenant, list the index again."""
        chosen = [self._tenants.get(tenant)] if tenant else self._tenants.values()
        for index in filter(None, chosen):
            index.changes += 1
            index.listed_ns = {}

    async def get(self, tenant: str, start_ns: int = _FIRST_NS) -> TenantIndex:
        """Return the tenant's index, refreshed if a read from `start_ns` needs it.

        Raises: Unavailable if the index cannot be read completely.
        """
        # Cache the index before listing it: a file that is flushed from now on is
        # either in the listing or arrives through `index_added`.
        index = self._tenants.get(tenant)
        if index is None:
            index = TenantIndex()
            self._tenants.put(tenant, index, self._charge_of(index))
        first_day = self._first_day(tenant, index, start_ns)
        if not self._is_fresh(index, first_day):
            async with index.refreshing:
                if not self._is_fresh(index, first_day):
                    now_ns, changes = self._clock.monotonic_ns(), index.changes
                    await self._refresh(tenant, index, first_day)
                    if changes == index.changes:
                        index.note_listed(first_day, now_ns)
                        self._drop_if_too_many_spare(tenant, index)
            self._tenants.resize(tenant, index, self._charge_of(index))
        return index

    def _first_day(self, tenant: str, index: TenantIndex, start_ns: int) -> int:
        """Return the first day whose index files a read from `start_ns` needs."""
        if index.missing or index.unindexed:
            return 0  # All files are needed to determine which data is missing.
        written_ns = start_ns - AHEAD_NS - self._ahead_ns(tenant)
        return max(written_ns, 0) // DAY_NS

    def _is_fresh(self, index: TenantIndex, first_day: int) -> bool:
        since_ns = self._clock.monotonic_ns() - self._refresh_ns
        return index.is_listed(first_day, since_ns=since_ns)

    async def _refresh(self, tenant: str, index: TenantIndex, first_day: int) -> None:
        """Bring the table up to date with the index files from `first_day` on.

        Chunks are dropped only at the end, so reads meanwhile miss nothing. Neither do
        reads after a refresh that failed.
        """
        first_key = _first_key(tenant, first_day)
        known = {key for key in index.files.copy() if key >= first_key}
        lacked: set[str] = set()
        for _ in range(LISTINGS_MAX):
            expected, all_keys, lost = await self._call(partial(self._list, tenant))
            listed = {key for key in all_keys if key >= first_key}
            known |= listed
            replaced = index.replaced_by(listed, all_keys)
            # A replaced file is read once too, since it may itself replace other files.
            wanted = sorted(
                listed - index.table.keys - (replaced & index.files.copy().keys())
            )
            errors = await self._load(index, wanted, replaced, all_keys)
            # A listing is not atomic. It may show the last file of a merge without the
            # earlier files, or a file that has been deleted since. So list again,
            # unless that has not helped.
            new = filter(None, map(index.files.get, wanted))
            unlisted = {key for links in new for key in links.siblings} - all_keys
            absent = {k for k, e in errors.items() if isinstance(e, ObjectNotFound)}
            if lacked >= unlisted | absent:
                break
            lacked |= unlisted | absent
        replaced = index.replaced_by(listed, all_keys)
        if needed := absent - replaced:
            raise listed_but_missing(min(needed))
        unreadable = {
            key: error
            for key, error in errors.items()
            if isinstance(error, CorruptData) and key not in replaced
        }
        unindexed = {
            key: expected[key]
            for key in expected.keys() - lost.keys() - index.named_by(listed)
            if not first_day or expected[key].end_ns > first_day * DAY_NS
        }
        if first_day and (unreadable or unindexed):
            # Which packs lack an index file is known only after reading all of those.
            await self._refresh(tenant, index, 0)
            return
        gone, problems = await self._call(
            partial(self._read_packs, tenant, index, unindexed)
        )
        index.lost = lost | {key: unindexed[key] for key in gone}
        index.unindexed = unindexed.keys()
        index.drop(gone=known - listed - unindexed.keys(), replaced=replaced)
        index.missing = (*problems, *await self._repair(tenant, index, unreadable))

    def _list(self, tenant: str) -> tuple[dict[str, Span], set[str], dict[str, Span]]:
        """Return the expected packs, the index files and the lost packs. Blocking."""
        # A pack enters the ledger after its index file, so the ledger is read first.
        expected = self._ledger.expected_locally(tenant, "packs")
        keys = set(self._store.list(prefix_of(tenant, "index")))
        files = set(filter(parts_of_key, keys))
        return expected, files, dict(marked_in(keys - files).values())

    def _read_packs(
        self, tenant: str, index: TenantIndex, keys: Collection[str]
    ) -> tuple[set[str], list[str]]:
        """Add packs to the table; return those that have vanished, and problems."""
        absent, problems = [], []
        for key in sorted(set(keys) - index.table.keys):
            try:
                entries = [read_entry(self._store, tenant, key)]
            except ObjectNotFound:
                absent.append(key)
            except CorruptData as error:
                problems.append(problem_of(key, error))
            else:
                log.warning("a pack has lost its index file, and was read", key=key)
                data = encode_index_file(entries, tenant=tenant, writer=REPAIR_WRITER)
                index.add(key, data)
        return self._ledger.vanished(tenant, absent), problems

    async def _load(
        self,
        index: TenantIndex,
        keys: Sequence[str],
        replaced: set[str],
        listed: set[str],
    ) -> dict[str, LokiError]:
        """Add index files in descending key order; return the errors by key.

        In this order, a merged file comes before the files that it replaces.

        Args:
            replaced: the files that are known to be replaced; updated in place.
            listed: all index files of the tenant.
        """
        errors: dict[str, LokiError] = {}
        requests = (self._call(partial(self._store.get, key)) for key in keys[::-1])
        window = deque(islice(requests, REQUESTS_MAX))
        try:
            for key in reversed(keys):
                try:
                    read = partial(index.read, key, await window.popleft())
                    await self._call(partial(read, is_replaced=key in replaced))
                except (CorruptData, ObjectNotFound) as error:
                    errors[key] = error
                else:
                    replaced |= index.replaced_by([key], listed)
                window += islice(requests, 1)
        finally:
            for request in window:
                if not request.cancel():
                    request.exception()  # otherwise asyncio logs it as not retrieved
        if keys:
            await self._call(index.settle)
        return errors

    async def _repair(
        self, tenant: str, index: TenantIndex, unreadable: Mapping[str, CorruptData]
    ) -> tuple[str, ...]:
        """Rebuild the content of damaged index files from the packs, in memory.

        Returns descriptions of the data that is still missing.
        """
        problems = tuple(problem_of(*each) for each in unreadable.items())
        if not unreadable or UnknownVersion in map(type, unreadable.values()):
            return problems
        named = {pack for links in index.files.copy().values() for pack in links.packs}
        entries, damaged = await self._call(
            lambda: unindexed_entries(self._store, tenant, named)
        )
        log.warning(
            "index files cannot be read, packs were read instead",
            tenant=tenant,
            damaged=list(problems),
            packs_count=len(entries),
            problems=list(damaged.values()),
        )
        # Add the content under the damaged files' keys, so that it stays until they are
        # deleted. If it is incomplete, use a key that the next refresh drops.
        data = encode_index_file(entries, tenant=tenant, writer=REPAIR_WRITER)
        for key in [f"{min(unreadable)}.partial"] if damaged else unreadable:
            index.add(key, data)
        return (*problems, *damaged.values()) if damaged else ()

    def _drop_if_too_many_spare(self, tenant: str, index: TenantIndex) -> None:
        """Drop a tenant's table if too many files are older than recent queries need.

        The next read builds a new table from the files that it needs.
        """
        first_key = _first_key(tenant, min(index.listed_ns))
        spare = sum(key < first_key for key in index.table.keys)
        if spare > INDEX_FILES_SPARE_MAX and self._tenants.get(tenant) is index:
            self._tenants.drop(tenant)

    def _charge_of(self, index: TenantIndex) -> int:
        """Return a table's size in the cache; an oversized table evicts all others."""
        return min(_size_bytes_of(index), self.size_bytes_max)

    def _call[T](self, function: Callable[[], T]) -> asyncio.Future[T]:
        try:
            return asyncio.get_running_loop().run_in_executor(self._pool, function)
        except RuntimeError:  # a listing has outlived its query, and the pool is closed
            raise NotReady("the querier is stopping") from None


def _size_bytes_of(index: TenantIndex) -> int:
    return max(index.size_bytes, INDEX_BYTES_MAX // TENANTS_MAX)


def _first_key(tenant: str, first_day: int) -> str:
    """Return a lower bound for the keys of the index files from `first_day` on."""
    return day_prefix(tenant, "index", first_day * DAY_NS)
