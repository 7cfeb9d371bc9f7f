"""List what ingesters and object storage hold: fragments, series and labels."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain

from loki_py.base.runtime.tasks import all_of
from loki_py.cluster.protocols import (
    EntrySource,
    InstanceLost,
    WithWarnings,
    warnings_of,
)
from loki_py.deletion.active import ActiveTombstones
from loki_py.deletion.store import RequestsLost
from loki_py.errors import CopyDamaged, DataUnreadable, EntriesMissing, PackGone
from loki_py.model.label_policy import UNRESTRICTED, LabelPolicy, restricted
from loki_py.model.losses import losses_of_packs, warnings_about
from loki_py.model.matchers import Conditions
from loki_py.model.partial_responses import WARNING_PREFIX
from loki_py.model.stream_list import StreamList
from loki_py.model.tombstones import FOR_EVER, NO_TOMBSTONES, Tombstones
from loki_py.querier.plan.tasks import TenantFragments
from loki_py.querier.plan.tombstones import live_streams
from loki_py.querier.sources.copy_reader import CopyReader
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import NOTHING_SKIPPED, TIMES_ONLY, Scan, Skipped
from loki_py.scan.stream_numbers import distinct_streams
from loki_py.scan.versions import UNKNOWN_NS, Version, joined_changes

LOSSES_MAX = 2
"""How often a read is retried because an instance or a pack was lost during it."""

SERIES_READ_MAX = 2
"""Maximum number of concurrent label requests that must read entries because tombstones
apply."""


@dataclass(frozen=True, slots=True)
class Selected:
    """The data of all sources that matches one scan.

    Attributes:
        tenants: the fragments of each tenant of the query.
        chunks_matched: chunks that matched, of all sources.
        streams_matched: the largest number of matching streams in any one source.
        line_bytes: line bytes of the chunks in object storage.
        missing: descriptions of data that could not be read.
        warnings: for the response, such as why it is partial.
        ingesters_count: how many ingesters responded.
        skipped: chunks that the sources hold but that are in no fragment.
        version: of the entries, if the scan asks for changes and they can be known.
    """

    tenants: Sequence[TenantFragments]
    chunks_matched: int
    streams_matched: int
    line_bytes: int
    missing: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    ingesters_count: int = 0
    skipped: Skipped = NOTHING_SKIPPED
    version: Version | None = None


@dataclass(frozen=True, slots=True)
class Sources:
    """The sources of entries: some ingesters and one store.

    The index is searched after the ingesters have responded. So entries that are
    flushed in the meantime cannot be missed: they are found in both places and
    deduplicated. The index files are listed while waiting for the ingesters. That is
    safe because a slightly older listing misses only entries that ingesters still hold.

    Attributes:
        ingesters: one ingester, or one source that represents a whole ring.
        on_lost: called with an instance that was lost while it was read; with "" if a
            block file of our own ingester is damaged.
        on_vanished: called with a tenant whose read has met a vanished object.
        index_lag_s: for how long an ingester reads a flush from its block files, even
            from damaged ones, because some querier may not know its packs yet.
        allows_partial: whether a read that may lack entries warns, instead of failing.
        tombstones: the active tombstones; None if nothing is ever deleted or expired.
        policy: hides streams from every method, and so from all that reads entries,
            series or labels.
        coordinate: calls a function of a tenant on a thread that may wait for other
            processes, which a runner must not do.
        oldest_ns_of: the oldest timestamp that a tenant may read now; None for any.
    """

    ingesters: Sequence[EntrySource]
    store: StoreReader
    on_lost: Callable[[str], None] | None = None
    tombstones: ActiveTombstones | None = None
    policy: LabelPolicy = field(default_factory=lambda: UNRESTRICTED)
    coordinate: Callable[[str, Callable[[], StreamList]], Awaitable[StreamList]] = (
        lambda _, function: asyncio.to_thread(function)
    )
    oldest_ns_of: Callable[[str], int | None] = lambda _: None
    on_vanished: Callable[[str], None] = lambda _: None
    allows_partial: bool = False
    index_lag_s: float = 0
    _series_slots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(SERIES_READ_MAX)
    )

    async def retrying[T](self, tenant: str, read: Callable[[], Awaitable[T]]) -> T:
        """Return the result of `read`; retry if one copy of some entries was lost.

        A retry reads other replicas instead of a lost instance, the merged pack instead
        of a deleted pack, and any other copy instead of a damaged block file.

        Raises: Unavailable after too many losses, and any error of `read`.
        """
        damaged_count = 0
        for _ in range(LOSSES_MAX):
            try:
                return await read()
            except PackGone:
                self.store.index.refresh_listing()
            except CopyDamaged:
                damaged_count += 1
                if self.on_lost is not None:
                    self.on_lost("")
            except InstanceLost as lost:
                if self.on_lost is None:
                    raise
                damaged_count += isinstance(lost.__cause__, CopyDamaged)
                self.on_lost(lost.instance_id)
        if damaged_count == LOSSES_MAX:
            await asyncio.sleep(self.index_lag_s)
        try:
            return await read()
        except PackGone:
            self.on_vanished(tenant)
            raise

    def _admitted(self, warnings: Iterable[str]) -> tuple[str, ...]:
        """Return the warnings of a read that may go on. Raises: EntriesMissing."""
        found = tuple(warnings)
        losses = [
            w.removeprefix(WARNING_PREFIX)
            for w in found
            if w.startswith(WARNING_PREFIX)
        ]
        if losses and not self.allows_partial:
            raise EntriesMissing(". Also, ".join(losses))
        return found

    async def select(self, tenant: str, scan: Scan) -> Selected:
        """Return the fragments that match the scan; no entry is read.

        Raises: EntriesMissing, Unavailable.
        """
        live, scan = await self._live(tenant, scan)
        if live.live_from_ns is not None and scan.start_ns >= scan.end_ns:
            return Selected([live], 0, 0, 0)
        calls = [ingester.select(tenant, scan) for ingester in self.ingesters]
        selections = await self._prepared(tenant, scan.start_ns, all_of(calls))
        covered = frozenset[str]().union(*(each.packs_covered for each in selections))
        stored = await self.store.select(tenant, scan, skip=covered)
        recent = [fragment for each in selections for fragment in each.fragments]
        streams = max((len(fragment.streams) for fragment in recent), default=0)
        warnings = tuple(warning for each in selections for warning in each.missing)
        if stored.lost:
            self.on_vanished(tenant)
            warnings += warnings_about(losses_of_packs(stored.lost))
        changes, version = joined_changes([each.changes for each in selections]), None
        if scan.since and changes.from_ns != UNKNOWN_NS and not warnings:
            assert stored.spans is not None
            version = Version(
                scan.since, changes, stored.spans, live.tombstones.requests
            )
        packs, copies = stored.fragments, CopyReader(self.store.caches)
        return Selected(
            [replace(live, recent=recent, packs=packs, copies=copies)],
            sum(each.chunks_matched for each in selections) + stored.chunks_matched,
            max(streams, stored.streams_matched),
            stored.line_bytes,
            stored.missing,
            self._admitted(warnings),
            sum(each.ingesters_count for each in selections),
            Skipped.total_of([stored.skipped, *(s.skipped for s in selections)]),
            version,
        )

    async def select_packs(
        self, tenant: str, scan: Scan, keys: frozenset[str]
    ) -> TenantFragments:
        """Return the given packs' fragments for a scan, for another querier.

        Raises: Unavailable, also if a pack is not in the index.
        """
        live, scan = await self._live(tenant, scan)
        for is_last in (False, True):
            stored = await self.store.select(tenant, scan)
            packs = [pack for pack in stored.fragments if pack.origin in keys]
            if len(packs) == len(keys):
                return replace(live, packs=packs)
            if not is_last:
                self.store.index.refresh_listing()
        raise PackGone(f"one of {len(keys)} packs is not in the index")

    async def _live(self, tenant: str, scan: Scan) -> tuple[TenantFragments, Scan]:
        """Return what hides entries, and the scan of only what may be visible."""
        first_ns = (scan.since or scan).start_ns
        start_ns = max(first_ns, self.oldest_ns_of(tenant) or first_ns)
        tombstones, start_ns = await self._tombstones_in(tenant, start_ns, scan.end_ns)
        if scan.since and (start_ns > first_ns or tombstones.retention is not FOR_EVER):
            scan = replace(scan, since=None)  # entries expire without any notice
        if restrictions := self.policy.get(tenant, ()):
            scan = replace(scan, matchers=(*scan.matchers, *restrictions))
        live = TenantFragments(tombstones=tombstones, restrictions=restrictions)
        if start_ns <= scan.start_ns:
            return live, scan
        return replace(live, live_from_ns=start_ns), replace(scan, start_ns=start_ns)

    async def _prepared[T](
        self, tenant: str, start_ns: int, responses: Awaitable[T]
    ) -> T:
        """Await the ingesters' responses, refreshing the index concurrently if needed.

        Raises: Unavailable.
        """
        if self.store.index.is_prepared(tenant, start_ns):
            return await responses
        found, _ = await asyncio.gather(
            responses, self.store.index.get(tenant, start_ns)
        )
        return found

    async def _tombstones_in(
        self, tenant: str, start_ns: int, end_ns: int
    ) -> tuple[Tombstones, int]:
        """Return the tombstones in [start, end), and the timestamp to read from.

        There is no live entry before that timestamp.

        Raises: Unavailable.
        """
        if self.tombstones is None:
            return NO_TOMBSTONES, start_ns
        if not self.tombstones.is_prepared(tenant):
            try:
                await asyncio.gather(
                    self.tombstones.prepare(tenant),
                    self.store.index.get(tenant, start_ns),
                )
            except RequestsLost:
                self.on_vanished(tenant)
                raise
        tombstones = self.tombstones.of(tenant)
        start_ns = max(start_ns, min(tombstones.retained_from_ns, end_ns - 1))
        return tombstones.within(start_ns=start_ns, end_ns=end_ns), start_ns

    async def series(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> WithWarnings[StreamList]:
        """Return the label sets of matching streams with entries in [start, end).

        Raises: Unavailable.
        """
        tombstones, start_ns = await self._tombstones_in(tenant, start_ns, end_ns)
        if tombstones or await self._has_lost_packs(tenant, start_ns, end_ns):
            return await self._live_series(tenant, matchers, start_ns, end_ns)
        matchers = restricted(matchers, tenant, self.policy)
        calls = [
            source.series(tenant, matchers, start_ns=start_ns, end_ns=end_ns)
            for source in self.ingesters
        ]
        found = await all_of(calls)
        stored = await self.store.series(
            tenant, matchers, start_ns=start_ns, end_ns=end_ns
        )
        lists = [stored, *(each.value for each in found)]
        warnings = self._admitted(warnings_of(found))
        return WithWarnings(await asyncio.to_thread(distinct_streams, lists), warnings)

    async def labels(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> WithWarnings[list[str]]:
        """Return the label names of matching streams, or the values of one label.

        The result is sorted per source, and may contain duplicates across sources.

        Raises: Unavailable.
        """
        tombstones, start_ns = await self._tombstones_in(tenant, start_ns, end_ns)
        if tombstones or await self._has_lost_packs(tenant, start_ns, end_ns):
            live = await self._live_series(tenant, matchers, start_ns, end_ns)
            listed = await asyncio.to_thread(live.value.listed, name)
            return WithWarnings(listed, live.warnings)
        matchers = restricted(matchers, tenant, self.policy)
        times = {"start_ns": start_ns, "end_ns": end_ns}
        calls = [
            each.labels(tenant, matchers, name=name, **times) for each in self.ingesters
        ]
        found = await all_of(calls)
        stored = await self.store.labels(tenant, matchers, name=name, **times)
        warnings = self._admitted(warnings_of(found))
        return WithWarnings([*chain(stored, *(e.value for e in found))], warnings)

    async def _has_lost_packs(self, tenant: str, start_ns: int, end_ns: int) -> bool:
        """If so, only `select` can tell whether an ingester still has their entries."""
        index = await self.store.index.get(tenant, start_ns)
        return bool(index.lost_in(start_ns, end_ns))

    async def _live_series(
        self, tenant: str, matchers: Conditions, start_ns: int, end_ns: int
    ) -> WithWarnings[StreamList]:
        """Return the label sets with entries that are neither deleted nor expired."""
        scan = Scan(tuple(matchers), start_ns, end_ns, TIMES_ONLY)
        found = await Sources.select(self, tenant, scan)
        if found.missing:
            raise DataUnreadable("; ".join(found.missing))
        async with self._series_slots:
            live = await self.coordinate(tenant, lambda: live_streams(found.tenants[0]))
        return WithWarnings(live, found.warnings)
