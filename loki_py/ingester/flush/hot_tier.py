"""The hot tier: how long block files stay on local disk after their flush.

A flush is dropped as a whole, and only after every querier has had time to see its
index file. That time is measured with the monotonic clock, so that a change of the wall
clock cannot hide entries. The object store must also have been seen to hold the flush
since the last trim; see `audit`.

Used on the event loop.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.tasks import stepwise
from loki_py.base.time_units import DAY_NS, MINUTE_NS
from loki_py.config.schema import IngesterConfig
from loki_py.errors import Unavailable
from loki_py.ingester.blocks.flush_records import FlushRecord
from loki_py.ingester.blocks.store import BlockStore, LocalFile, TenantPart
from loki_py.ingester.flush.audit import FlushAudit
from loki_py.ingester.head.generation import IngesterState

HOT_FILE_BYTES = 16 << 20
"""The hot tier's size limit divided by this value is its maximum number of files."""

HOT_FILES_MIN = 128
"""The number of hot files that is allowed however small the hot tier is.

A quiet ingester cuts a file every five minutes. Each file adds a few µs to every query,
and 1 ms to startup.
"""

HOT_AGE_NS_MAX = DAY_NS
"""The maximum age of a flush in the hot tier.

Without this limit, an idle ingester would keep expired lines forever.
"""

UNSEEN_NS_MAX = MINUTE_NS
"""`check_all` may skip the flushes that were seen more recently."""


class HotTier:
    """Drops flushed tenant parts of block files, and deletes files with none left.

    Args:
        index_lag_ns: how long queriers may take to notice a flush.
    """

    def __init__(
        self,
        state: IngesterState,
        blocks: BlockStore,
        config: IngesterConfig,
        clock: Clock,
        *,
        audit: FlushAudit,
        index_lag_ns: int,
    ) -> None:
        self._state = state
        self._blocks = blocks
        self._config = config
        self._clock = clock
        self._index_lag_ns = index_lag_ns
        # When each flush entered the hot tier, on the monotonic clock; keyed by ULID.
        self._seen_ns: dict[str, int] = {}
        self._audit = audit
        self._evicted: set[int] = set()  # generations of the files to evict
        self._deleting = asyncio.Lock()

    def size_bytes(self) -> int:
        """Return the size of the files that hold only flushed entries; any thread."""
        return sum(local.file.file_bytes for local in self._blocks.hot_files())

    async def drop_replaced(self, tenant: str, packs: Collection[str]) -> None:
        """Drop the flushes whose packs were replaced by compaction.

        Otherwise queries would read both the block files and the merged pack. It is
        called for each merge, so it looks at no other tenant. A flush that must stay
        for a while is left to `trim`.

        Raises: as `trim`.
        """
        replaced = [
            record
            for record in self._blocks.records_of(tenant)
            if any(pack in packs for pack in record.packs)
        ]
        self._audit.replaced.update(record.ulid for record in replaced)
        await asyncio.shield(self._drop_if_old_enough(replaced))

    def mark_evicted(self, files: Iterable[LocalFile]) -> None:
        """Have `trim` drop the flushes of all tenants in these files."""
        self._evicted.update(local.generation for local in files)

    def note_flush(self, record: FlushRecord) -> None:
        """Record the time at which a flush enters the hot tier."""
        self._seen_ns[record.ulid] = self._clock.monotonic_ns()
        self._audit.note_uploaded(record)

    def is_visible(self, flush: str) -> bool:
        """Return whether every querier can see the flush with this ULID."""
        return self._age_ns_of(flush) >= self._index_lag_ns

    def readable_parts(self, tenant: str) -> list[tuple[LocalFile, TenantPart]]:
        """Return a tenant's parts, without damaged flushes whose packs can be read."""
        parts = list(self._blocks.parts_of(tenant))
        damaged = {part.flushed for local, part in parts if local.is_damaged} - {""}
        spared = set(filter(self.is_visible, damaged - self._audit.lost.keys()))
        return (
            [each for each in parts if each[1].flushed not in spared]
            if spared
            else parts
        )

    async def trim(self, bytes_max: int | None = None) -> None:
        """Drop flushes that are replaced, evicted, damaged or too old.

        While the hot tier exceeds its limits, the oldest flushes are dropped too.
        Flushes that are in doubt are checked.

        Args:
            bytes_max: overrides the configured size; if given, `chunk_retain_period` is
                ignored.

        Raises: OSError if a file cannot be deleted; the next call tries again.
        """
        # If the caller is cancelled, the deleting thread continues under the lock.
        await asyncio.shield(self._trim(bytes_max))

    async def check_all(self, *, skips_recent: bool) -> None:
        """Trim, and check all flushes, because the disk may be given up next.

        Raises: OSError; Unavailable if a flush is lost or in doubt, and stays so.
        """
        unseen_ns_max = UNSEEN_NS_MAX if skips_recent else 0
        await asyncio.shield(self._trim(None, unseen_ns_max=unseen_ns_max))
        audit = self._audit
        if audit.errors and not all(map(audit.may_drop, audit.in_doubt())):
            raise Unavailable(f"flush failed: {min(audit.errors.values())}")

    async def stop(self) -> None:
        """Begin no further checks, and wait for the running ones."""
        self._audit.is_stopping = True
        async with self._deleting:
            return

    def _age_ns_of(self, flush: str) -> int:
        now_ns = self._clock.monotonic_ns()
        return now_ns - self._seen_ns.setdefault(flush, now_ns)

    async def _drop_if_old_enough(self, records: Iterable[FlushRecord]) -> None:
        age_ns_min = max(self._index_lag_ns, self._config.chunk_retain_ns)
        async with self._deleting:
            await self._drop_all(
                record
                for record in records
                if record.ulid in self._blocks.records  # unless a trim came first
                and self._age_ns_of(record.ulid) >= age_ns_min
            )

    async def _trim(
        self, bytes_max: int | None, *, unseen_ns_max: float = math.inf
    ) -> None:
        audit = self._audit
        async with self._deleting:
            due = await self._due(bytes_max)
            if await audit.check(due, audit.in_doubt(age_ns_max=unseen_ns_max)):
                due = await self._due(bytes_max)
            try:
                await self._drop_all(due)
            finally:
                audit.end_trim()
        self._evicted.intersection_update(self._blocks.files)

    async def _drop_all(self, records: Iterable[FlushRecord]) -> None:
        """Drop those of the flushes that the audit allows; needs `_deleting`."""
        merged = []
        async for record in stepwise(records):
            if self._audit.may_drop(record):
                if record.ulid in self._audit.replaced:
                    merged.append(record)
                self._drop(record)
        await self._blocks.delete_unused()
        if merged:
            await asyncio.to_thread(self._blocks.mark_merged, merged)

    async def _due(self, bytes_max: int | None) -> list[FlushRecord]:
        """Return the flushes to drop, oldest first; needs `_deleting`.

        There is a flush for each tenant, several times a day, so a thread goes through
        them. Flushes may be added meanwhile, but none is dropped.
        """
        records = [*self._blocks.records.values()]
        now_ns = self._clock.monotonic_ns()
        self._seen_ns = {r.ulid: self._seen_ns.get(r.ulid, now_ns) for r in records}
        if not records:
            return []
        return await asyncio.to_thread(list, self._due_among(records, bytes_max))

    def _due_among(
        self, records: Iterable[FlushRecord], bytes_max: int | None
    ) -> Iterator[FlushRecord]:
        config = self._config
        count_max = max(HOT_FILES_MIN, config.hot_tier_bytes_max // HOT_FILE_BYTES)
        retain_ns = 0
        if bytes_max is None:
            bytes_max, retain_ns = config.hot_tier_bytes_max, config.chunk_retain_ns
        hot_files = self._blocks.hot_files()
        size_bytes = sum(local.file.file_bytes for local in hot_files)
        count = len(hot_files)
        generations_of = self._blocks.generations_of
        dropped_parts = Counter[int]()  # by generation
        for record in sorted(records, key=lambda each: max(generations_of(each))):
            age_ns = self._age_ns_of(record.ulid)
            is_over = size_bytes > bytes_max or count > count_max
            is_due = age_ns >= retain_ns and (is_over or self._is_stale(record))
            is_evicted = not self._evicted.isdisjoint(generations_of(record))
            if age_ns >= self._index_lag_ns and (is_due or is_evicted):
                yield record
                for local in self._blocks.flush_of(record).files:
                    dropped_parts[local.generation] += 1
                    if dropped_parts[local.generation] == len(local.parts):
                        size_bytes -= local.file.file_bytes
                        count -= 1

    def _is_stale(self, record: FlushRecord) -> bool:
        return (
            record.ulid in self._audit.replaced
            or self._blocks.has_damage(record)
            or abs(self._clock.now_ns() - record.flushed_ns) > HOT_AGE_NS_MAX
        )

    def _drop(self, record: FlushRecord) -> None:
        self._audit.forget(record)
        for part, _ in self._blocks.drop(record):
            self._state.tables[record.tenant].use_counts[part.refs] -= 1
