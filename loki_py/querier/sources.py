"""Read ingesters and object storage for a scan, and join their answers."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import TypeVar

from loki_py.deletion.in_force import RemovalsInForce
from loki_py.errors import DataUnreadable, PackGone
from loki_py.model.components import InstanceLost, LabelledSource
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.removals import NO_REMOVALS, Removals
from loki_py.model.scan import NOTHING_SKIPPED, TIMES_ONLY, Scan, Skipped
from loki_py.model.units import ScanUnit
from loki_py.querier.kept_units import kept_units, streams_with_entries, without_gone
from loki_py.querier.merge import DistinctUnit, MergedUnits, merged, merged_with_packs
from loki_py.querier.pack_units import PackUnit, PackUnits
from loki_py.querier.store_reader import StoreReader

T = TypeVar("T")

LOSSES_MAX = 2
"""How often a read is repeated because an instance was lost during it."""

SERIES_READ_MAX = 2
"""Questions about labels that read entries at once, because some are deleted."""


@dataclass(frozen=True, slots=True)
class Selected:
    """What all sources hold for one scan.

    Attributes:
        units: free of duplicates, in the scan's order.
        chunks_matched: chunks that matched, of all sources.
        streams_matched: streams that matched, of the source that has most.
        line_bytes: line bytes of the chunks in object storage.
        missing: descriptions of data that could not be read.
        gone: descriptions of data that is lost for good. Answers report it as a
            warning, because refusing every answer forever would help nobody.
        ingesters_count: how many ingesters answered.
        skipped: chunks that sources hold and no unit has.
        start_ns: from when on entries are in the units; what is older is expired.
        stored: what was selected of packs, before anything was left out.
    """

    units: Sequence[ScanUnit]
    chunks_matched: int
    streams_matched: int
    line_bytes: int
    missing: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()
    ingesters_count: int = 0
    skipped: Skipped = NOTHING_SKIPPED
    start_ns: int = 0
    stored: Sequence[PackUnit] = ()


@dataclass(frozen=True, slots=True)
class Sources:
    """Where entries are: some ingesters and one store.

    The index is searched after the ingesters have answered. So entries that are flushed
    in the meantime are found in both places, and dropped as duplicates, instead of in
    neither. The index files are listed while the ingesters answer: a listing that is a
    moment older misses only what ingesters still keep.

    Attributes:
        ingesters: one, or one that stands for all of a ring.
        on_lost: called with an instance that was lost while it was read.
        removals: what is deleted or expired; None if nothing ever is.
    """

    ingesters: Sequence[LabelledSource]
    store: StoreReader
    on_lost: Callable[[str], None] | None = None
    removals: RemovalsInForce | None = None
    _series_turns: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(SERIES_READ_MAX)
    )

    async def whole(self, read: Callable[[], Awaitable[T]]) -> T:
        """Return what a read returns; repeat it if others can replace what was lost.

        That is an instance, or a pack that was merged into others and deleted.

        Raises: Unavailable where too many were lost, and whatever `read` raises.
        """
        for _ in range(LOSSES_MAX):
            try:
                return await read()
            except PackGone:
                self.store.look_again()
            except InstanceLost as lost:
                if self.on_lost is None:
                    raise
                self.on_lost(lost.instance_id)
        return await read()

    async def select(
        self,
        tenant: str,
        scan: Scan,
        *,
        stops_early: bool,
    ) -> Selected:
        """Return what matches the scan; next to nothing is read.

        Args:
            stops_early: whether the first few rows may suffice.

        Raises: Unavailable.
        """
        removals, start_ns = await self._removals(tenant, scan.start_ns, scan.end_ns)
        if start_ns != scan.start_ns:
            scan = replace(scan, start_ns=start_ns)
        asked = [ingester.select(tenant, scan) for ingester in self.ingesters]
        selections = await self._prepared(tenant, scan.start_ns, _all_of(asked))
        covered = frozenset[str]().union(*(each.packs_covered for each in selections))
        stored = await self.store.select(
            tenant, scan, skip=covered, stops_early=stops_early
        )
        local = [unit for each in selections for unit in each.units]
        streams = max((len(unit.streams) for unit in local), default=0)
        packs: Sequence[PackUnit] = stored.units
        units = _joined(local, packs, removals, scan)
        made = units.first if isinstance(units, MergedUnits) else units
        if any(map(_repeats_others, made)):
            # Such units are read even where tallies would do, and compared with others.
            packs = [small for unit in packs for small in unit.small()]
            units = _joined(local, packs, removals, scan)
        return Selected(
            kept_units(units, removals) if removals else units,
            sum(each.chunks_matched for each in selections) + stored.chunks_matched,
            max(streams, stored.streams_matched),
            stored.line_bytes,
            stored.missing,
            tuple(text for each in selections for text in each.missing),
            sum(each.ingesters_count for each in selections),
            Skipped.total_of([stored.skipped, *(s.skipped for s in selections)]),
            scan.start_ns,
            packs,
        )

    async def of_packs(
        self, tenant: str, scan: Scan, packs: frozenset[str]
    ) -> Sequence[ScanUnit]:
        """Return what some packs hold for a scan, for another querier.

        Raises: Unavailable, also if a pack is not in the index.
        """
        removals, _ = await self._removals(tenant, scan.start_ns, scan.end_ns)
        units = await self._units_of(tenant, scan, packs)
        if units is None:
            self.store.look_again()
            units = await self._units_of(tenant, scan, packs)
        if units is None:
            raise PackGone(f"one of {len(packs)} packs is not in the index")
        if not removals:
            return units
        return kept_units(without_gone(units, removals), removals)

    async def _units_of(
        self, tenant: str, scan: Scan, packs: frozenset[str]
    ) -> list[PackUnit] | None:
        """Return what packs hold; None if one of them has nothing."""
        stored = await self.store.select(tenant, scan)
        units = [unit for unit in stored.units if unit.origin in packs]
        return units if len({unit.origin for unit in units}) == len(packs) else None

    async def _prepared(self, tenant: str, start_ns: int, answers: Awaitable[T]) -> T:
        """Return the ingesters' answers, after the index was refreshed too.

        Raises: Unavailable.
        """
        if self.store.is_prepared(tenant, start_ns):
            return await answers
        found, _ = await asyncio.gather(answers, self.store.prepare(tenant, start_ns))
        return found

    async def _removals(
        self, tenant: str, start_ns: int, end_ns: int
    ) -> tuple[Removals, int]:
        """Return what is deleted or expired in [start, end), and a start to read from.

        The time before that start holds nothing that is kept.

        Raises: Unavailable.
        """
        if self.removals is None:
            return NO_REMOVALS, start_ns
        if not self.removals.is_prepared(tenant):
            await asyncio.gather(
                self.removals.prepare(tenant), self.store.prepare(tenant, start_ns)
            )
        removals = self.removals.of(tenant)
        start_ns = max(start_ns, min(removals.kept_from_ns, end_ns - 1))
        return removals.within(start_ns=start_ns, end_ns=end_ns), start_ns

    async def series(
        self, tenant: str, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
    ) -> set[LabelSet]:
        """Return the label sets of matching streams with entries in [start, end).

        Raises: Unavailable.
        """
        removals, start_ns = await self._removals(tenant, start_ns, end_ns)
        if removals:
            return await self._kept_series(tenant, matchers, start_ns, end_ns)
        asked = [
            source.series(tenant, matchers, start_ns=start_ns, end_ns=end_ns)
            for source in self.ingesters
        ]
        found = await _all_of(asked)
        stored = await self.store.series(
            tenant, matchers, start_ns=start_ns, end_ns=end_ns
        )
        return set(stored).union(*found)

    async def labels(
        self,
        tenant: str,
        matchers: Sequence[Matcher],
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> list[str]:
        """Return the label names of such streams, or the values of one label.

        Those of each source are sorted, and may repeat those of another.

        Raises: Unavailable.
        """
        removals, start_ns = await self._removals(tenant, start_ns, end_ns)
        if removals:
            kept = await self._kept_series(tenant, matchers, start_ns, end_ns)
            return labels_in(kept, name)
        times = {"start_ns": start_ns, "end_ns": end_ns}
        asked = [
            each.labels(tenant, matchers, name=name, **times) for each in self.ingesters
        ]
        found = await _all_of(asked)
        stored = await self.store.labels(tenant, matchers, name=name, **times)
        return list(chain(stored, *found))

    async def _kept_series(
        self, tenant: str, matchers: Sequence[Matcher], start_ns: int, end_ns: int
    ) -> set[LabelSet]:
        """Return the label sets with entries that are neither deleted nor expired."""
        scan = Scan(tuple(matchers), start_ns, end_ns, TIMES_ONLY)
        found = await Sources.select(self, tenant, scan, stops_early=False)
        if found.missing:
            raise DataUnreadable("; ".join(found.missing))
        async with self._series_turns:
            return await asyncio.to_thread(streams_with_entries, found.units)


async def _all_of(asked: Sequence[Awaitable[T]]) -> Sequence[T]:
    """Return all answers; a single one is awaited without the cost of a task."""
    return [await asked[0]] if len(asked) == 1 else await asyncio.gather(*asked)


def labels_in(streams: Iterable[LabelSet], name: str | None) -> list[str]:
    """Return the label names of streams, or the values of one label; sorted."""
    if name is None:
        return sorted({name for labels in streams for name, _ in labels.pairs})
    return sorted({labels.get(name) for labels in streams} - {""})


def _joined(
    local: Sequence[ScanUnit],
    packs: Sequence[PackUnit],
    removals: Removals,
    scan: Scan,
) -> Sequence[ScanUnit]:
    """Return the units of all sources: no entry twice, no chunk that is gone."""
    if not removals and isinstance(packs, PackUnits):
        return merged_with_packs(local, packs, scan)
    kept = without_gone(packs, removals) if removals else packs
    return merged([*local, *kept], scan)


def _repeats_others(unit: ScanUnit) -> bool:
    """Return whether a unit of a pack may have entries of others."""
    return isinstance(unit, DistinctUnit) and isinstance(unit.unit, PackUnit)
