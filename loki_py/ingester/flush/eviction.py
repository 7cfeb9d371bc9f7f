"""Remove entries from an ingester's memory and disk, so that only packs have them.

Eviction does not filter out single entries. Heads are cut, the block files that hold
the entries are flushed for all their tenants, and then deleted; the compactor rewrites
the packs.
"""

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from loki_py.base.runtime.logs import logger_of
from loki_py.errors import LokiError
from loki_py.ingester.blocks.cutter import Cutter
from loki_py.ingester.blocks.damaged_files import DamagedFiles
from loki_py.ingester.blocks.store import BlockStore, LocalFile, has_entries
from loki_py.ingester.flush.hot_tier import HotTier
from loki_py.ingester.flush.scheduler import FlushScheduler
from loki_py.model.tombstones import FIRST_NS

FENCES_MAX = 10_000
"""The maximum number of evictions whose progress is remembered.

A forgotten eviction starts over, which only costs time.
"""

log = logger_of("ingester")


@dataclass(slots=True)
class _Fence:
    """The progress of one eviction, across all `evict` calls with the same token.

    Attributes:
        generation: the first generation that began after the first of these calls. Only
            the files of earlier generations are evicted.
    """

    generation: int


@dataclass(frozen=True, slots=True)
class Eviction:
    """Implements `LocalCopies` for one ingester; used on the ingester's event loop."""

    cutter: Cutter
    blocks: BlockStore
    flushes: FlushScheduler
    hot_tier: HotTier
    damaged: DamagedFiles
    _fences: dict[tuple[str, str], _Fence] = field(default_factory=dict)

    async def evict(
        self, tenant: str, *, start_ns: int, end_ns: int, token: str
    ) -> bool:
        """See `LocalCopies.evict`."""
        fence = self._fence_of(tenant, token)

        def is_affected(local: LocalFile) -> bool:
            is_before = local.generation < fence.generation
            return is_before and has_entries(local.file, tenant, start_ns, end_ns)

        try:
            await self.cutter.drained()
            await self.cutter.delete_cut_segments()
            are_deleted = await self._delete_files(is_affected)
            are_marked = await asyncio.to_thread(
                self.damaged.mark, tenant, start_ns=start_ns, end_ns=end_ns
            )
        except (LokiError, OSError) as error:
            log.warning("entries not evicted", tenant=tenant, reason=str(error))
            return False
        return are_deleted and are_marked and self._fences.get((tenant, token)) is fence

    async def drop_copies(self, tenant: str, *, end_ns: int) -> bool:
        """See `LocalCopies.drop_copies`."""

        def is_affected(local: LocalFile) -> bool:
            part = local.parts.get(tenant)
            is_flushed = part is None or bool(part.flushed)
            return is_flushed and has_entries(local.file, tenant, FIRST_NS, end_ns)

        try:
            return await self._delete_files(is_affected)
        except (LokiError, OSError) as error:
            log.warning("copies not dropped", tenant=tenant, reason=str(error))
            return False

    async def drop_replaced(self, tenant: str, packs: Collection[str]) -> None:
        """See `LocalCopies.drop_replaced`."""
        try:
            await self.hot_tier.drop_replaced(tenant, frozenset(packs))
        except OSError as error:
            log.warning("copies not dropped", tenant=tenant, reason=str(error))

    def forget_tokens(self, tenant: str) -> None:
        """Restart the tenant's evictions, because older entries have arrived."""
        for key in [key for key in self._fences if key[0] == tenant]:
            del self._fences[key]

    def _fence_of(self, tenant: str, token: str) -> _Fence:
        fence = self._fences.get((tenant, token))
        if fence is None:
            if len(self._fences) >= FENCES_MAX:
                del self._fences[next(iter(self._fences))]
            fence = self._fences[tenant, token] = _Fence(self.cutter.seal())
        return fence

    async def _delete_files(self, is_affected: Callable[[LocalFile], bool]) -> bool:
        """Flush and delete block files; return False if queriers still need one."""
        files = list(filter(is_affected, self.blocks.files.values()))
        if not (files or self.blocks.has_unused):
            return True
        self.hot_tier.mark_evicted(files)
        await self.hot_tier.trim()  # flushed files are dropped even if a flush fails
        await self.flushes.flush_files(files)
        await self.hot_tier.trim()
        return not any(local.generation in self.blocks.files for local in files)
