"""What uses the bucket: the bytes of live packs, by tenant and by service."""

import asyncio

import msgspec
import numpy as np

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.index.chunk_table import CHUNK_NUMBERS, ChunkSelection
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.querier.sources.index import StoreIndex
from loki_py.storage.abc import ObjectStore
from loki_py.storage.inventory import tenants_in

TENANTS_MAX = 1_000

_ROWS, _BYTES = CHUNK_NUMBERS.index("rows"), CHUNK_NUMBERS.index("bytes")


class Usage(msgspec.Struct, frozen=True, rename="camel"):
    """The flushed entries of a tenant or a service."""

    name: str
    stored_bytes: int
    line_bytes: int
    lines: int


class StorageUsage:
    """Each method returns the largest first, and warnings; it may raise Unavailable."""

    def __init__(self, store: ObjectStore, index: StoreIndex) -> None:
        self._store, self._index = store, index

    async def by_service(self, tenant: str) -> tuple[list[Usage], list[str]]:
        chunks, warnings = await self._chunks_of(tenant)
        return _largest_first(await asyncio.to_thread(_by_service, chunks)), warnings

    async def by_tenant(self) -> tuple[list[Usage], list[str]]:
        tenants = await asyncio.to_thread(lambda: sorted(tenants_in(self._store)))
        found, warnings = [], []
        if len(tenants) > TENANTS_MAX:
            warnings.append(f"only {TENANTS_MAX} of {len(tenants)} tenants are counted")
        for tenant in tenants[:TENANTS_MAX]:
            chunks, missing = await self._chunks_of(tenant)
            stored_bytes = sum(pack.object_bytes for pack in chunks.packs)
            lines = int(chunks.totals[_ROWS].sum())
            found.append(Usage(tenant, stored_bytes, chunks.line_bytes, lines))
            warnings += missing
        return _largest_first(found), warnings

    async def _chunks_of(self, tenant: str) -> tuple[ChunkSelection, list[str]]:
        index = await self._index.get(tenant)
        chunks = await asyncio.to_thread(
            index.table.select, (), start_ns=-(2**63), end_ns=2**63 - 1
        )
        return chunks, list(index.missing)


def _by_service(chunks: ChunkSelection) -> list[Usage]:
    """Divide each pack among its services, in proportion to their lines' size."""
    if not chunks.packs:
        return []
    names, service = StreamTable(chunks.streams).groups_by_stream(("service_name",))
    sums = np.zeros((len(names), 3))
    for at, pack in enumerate(chunks.packs):
        checkpoint()
        stream, numbers = chunks.chunks_of(at)
        size = numbers[_BYTES] + numbers[_ROWS]  # empty lines take space too
        stored = size * (pack.object_bytes / size.sum())
        columns = np.stack([stored, numbers[_BYTES], numbers[_ROWS]], axis=1)
        np.add.at(sums, service[stream], columns)
    return [
        Usage(labels[0][1] if labels else "", *map(round, own))
        for labels, own in zip(names, sums.tolist(), strict=True)
    ]


def _largest_first(found: list[Usage]) -> list[Usage]:
    return sorted(found, key=lambda each: (-each.stored_bytes, each.name))
