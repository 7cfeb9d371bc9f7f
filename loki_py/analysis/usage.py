"""What tenants and their services have sent, and what they use of the bucket."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import msgspec
import numpy as np
import numpy.typing as npt

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.base.runtime.tasks import all_of
from loki_py.errors import LokiError
from loki_py.index.chunk_table import CHUNK_NUMBERS, ChunkSelection
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.model.results import Labels
from loki_py.querier.context import QueryContext
from loki_py.querier.metadata.volume import VolumeCounter, Volumes
from loki_py.querier.plan.tasks import LeafScan
from loki_py.querier.service import Querier
from loki_py.querier.sources.index import StoreIndex
from loki_py.scan.spec import Columns, Scan
from loki_py.storage.abc import ObjectStore
from loki_py.storage.inventory import tenants_in

TENANTS_MAX = 10_000
TENANTS_AT_ONCE = 16
WARNINGS_MAX = 20

_FROM, _THROUGH, _, _ROWS, _BYTES = range(len(CHUNK_NUMBERS))
_LINES = Columns(metadata=frozenset(), in_place=True)
_SERVICE = ("service_name",)


class Usage(msgspec.Struct, frozen=True, rename="camel"):
    """The flushed entries of a tenant or a service, with those of all replicas."""

    name: str
    stored_bytes: int
    line_bytes: int
    lines: int


@dataclass(slots=True)
class Share:
    """A tenant or a service in a time range; a figure is None if it cannot be read.

    Attributes:
        lines, line_bytes: those that a query of the range finds.
        stored_bytes: of its packs, whatever their time.
        growth_bytes: the part of those that holds lines of the range.
    """

    name: str
    lines: int | None = 0
    line_bytes: int | None = 0
    stored_bytes: int | None = 0
    growth_bytes: int | None = 0
    services: list[Share] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class StorageUsage:
    """Methods return the largest first, and warnings; they may raise Unavailable.

    Attributes:
        querier: allows partial responses.
    """

    store: ObjectStore
    index: StoreIndex
    querier: Querier

    async def tenants(self, only: str | None = None) -> list[str]:
        return [only] if only else await asyncio.to_thread(tenants_in, self.store)

    async def by_service(self, tenant: str) -> tuple[list[Usage], list[str]]:
        chunks, warnings = await self._chunks_of(tenant)
        sums = await asyncio.to_thread(_stored_by_service, chunks, 0, 0)
        found = [Usage(name, *own[:3]) for name, own in sums.items()]
        return _largest_first(found), warnings

    async def by_tenant(self) -> tuple[list[Usage], list[str]]:
        async def usage_of(tenant: str) -> tuple[Usage, list[str]]:
            chunks, missing = await self._chunks_of(tenant)
            lines = int(chunks.totals[_ROWS].sum())
            return Usage(tenant, _bytes_of(chunks), chunks.line_bytes, lines), missing

        found, warnings = await _for_each(sorted(await self.tenants()), usage_of)
        return _largest_first(found), warnings

    async def shares(
        self, tenants: Sequence[str], *, start_ns: int, end_ns: int, by_service: bool
    ) -> tuple[list[Share], list[str]]:
        scan = Scan((), start_ns, end_ns, _LINES)

        async def share_of(tenant: str) -> tuple[Share, list[str]]:
            try:
                return await self._share_of(tenant, scan, by_service=by_service)
            except LokiError as error:
                return Share(tenant, None, None, None, None), [f"{tenant}: {error}"]

        found, warnings = await _for_each(tenants, share_of)
        return _busiest_first(found), warnings

    async def _share_of(
        self, tenant: str, scan: Scan, *, by_service: bool
    ) -> tuple[Share, list[str]]:
        async def attempt(context: QueryContext) -> tuple[Volumes, Sequence[str]]:
            counter = VolumeCounter(np.array([scan.start_ns]), with_metadata=False)
            outcome = await self.querier.scan(context, LeafScan(scan, counter))
            return counter.volumes(), outcome.selected.warnings

        chunks, missing = await self._chunks_of(tenant)
        volumes, warnings = await self.querier.run_unqueued(tenant, attempt)
        share = Share(
            tenant,
            int(volumes.entries.sum()),
            int(volumes.size_bytes.sum()),
            _bytes_of(chunks),
            _growth_of(chunks, scan),
        )
        if by_service:
            share.services = await asyncio.to_thread(_services, chunks, volumes, scan)
        return share, [*missing, *warnings]

    async def _chunks_of(self, tenant: str) -> tuple[ChunkSelection, list[str]]:
        index = await self.index.get(tenant)
        chunks = index.table.select((), start_ns=-(2**63), end_ns=2**63 - 1)
        return chunks, list(index.missing)


async def _for_each[T](
    tenants: Sequence[str], work: Callable[[str], Awaitable[tuple[T, list[str]]]]
) -> tuple[list[T], list[str]]:
    found: list[T] = []
    warnings: list[str] = []
    if len(tenants) > TENANTS_MAX:
        warnings.append(f"only {TENANTS_MAX} of {len(tenants)} tenants are counted")
    left = iter(tenants[:TENANTS_MAX])

    async def one_after_another() -> None:
        for tenant in left:
            value, own = await work(tenant)
            found.append(value)
            warnings.extend(own)
            await asyncio.sleep(0)  # pushes need the event loop too

    await all_of([one_after_another() for _ in range(TENANTS_AT_ONCE)])
    return found, [*dict.fromkeys(warnings)][:WARNINGS_MAX]


def _bytes_of(chunks: ChunkSelection) -> int:
    return sum(pack.object_bytes for pack in chunks.packs)


def _parts_within(
    numbers: npt.NDArray[np.int64], start_ns: int, end_ns: int
) -> npt.NDArray[np.float64]:
    """Return the part of each pack's or chunk's time that is in the range."""
    first, end = numbers[_FROM], numbers[_THROUGH] + 1
    within = np.clip(end, start_ns, end_ns) - np.clip(first, start_ns, end_ns)
    parts: npt.NDArray[np.float64] = within / (end - first)
    return parts


def _growth_of(chunks: ChunkSelection, scan: Scan) -> int:
    sizes = [pack.object_bytes for pack in chunks.packs]
    parts = _parts_within(chunks.totals, scan.start_ns, scan.end_ns)
    return round(float(parts @ sizes))


def _stored_by_service(
    chunks: ChunkSelection, start_ns: int, end_ns: int
) -> dict[str, list[int]]:
    """Return stored bytes, line bytes, lines, and stored bytes of the range.

    Each pack is divided among its services, in proportion to their lines' size.
    """
    if not chunks.packs:
        return {}
    names, service = StreamTable(chunks.streams).groups_by_stream(_SERVICE)
    sums = np.zeros((len(names), 4))
    parts = _parts_within(chunks.totals, start_ns, end_ns)
    for at, pack in enumerate(chunks.packs):
        checkpoint()
        stream, numbers = chunks.chunks_of(at)
        size = numbers[_BYTES] + numbers[_ROWS]  # empty lines take space too
        stored = size * (pack.object_bytes / size.sum())
        columns = [stored, numbers[_BYTES], numbers[_ROWS], stored * parts[at]]
        np.add.at(sums, service[stream], np.stack(columns, axis=1))
    return dict(
        zip(map(_name_of, names), sums.round().astype(int).tolist(), strict=True)
    )


def _services(chunks: ChunkSelection, volumes: Volumes, scan: Scan) -> list[Share]:
    stored = _stored_by_service(chunks, scan.start_ns, scan.end_ns)
    shares = {
        name: Share(name, stored_bytes=stored_bytes, growth_bytes=growth_bytes)
        for name, (stored_bytes, _, _, growth_bytes) in stored.items()
    }
    if len(volumes.stream):
        names, service = StreamTable(volumes.streams).groups_by_stream(_SERVICE)
        sums = np.zeros((len(names), 2), np.int64)
        columns = np.stack([volumes.entries, volumes.size_bytes], axis=1)
        np.add.at(sums, service[volumes.stream], columns)
        totals = zip(map(_name_of, names), sums.tolist(), strict=True)
        for name, (lines, line_bytes) in totals:
            if lines:
                share = shares.setdefault(name, Share(name))
                share.lines = lines
                share.line_bytes = line_bytes
    return _busiest_first([*shares.values()])


def _name_of(labels: Labels) -> str:
    return labels[0][1] if labels else ""


def _largest_first(found: list[Usage]) -> list[Usage]:
    return sorted(found, key=lambda each: (-each.stored_bytes, each.name))


def _busiest_first(found: list[Share]) -> list[Share]:
    return sorted(found, key=lambda each: (-(each.line_bytes or 0), each.name))
