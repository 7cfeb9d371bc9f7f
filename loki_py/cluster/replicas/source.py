"""Read the ingesters of a ring, and fail if an acknowledged entry could be missing.

An `EntrySource` over the ring. It first calls only as many ingesters as a complete
result needs, and calls the rest if a call fails or is slow. It stops waiting once every
acknowledged entry must be on an ingester that has responded. If too few ingesters
respond, it looks up the claims of the others. If the read may still lack an entry, it
fails with an error that names them. An incomplete result is never presented as
complete. An ingester that reports a loss counts as one that has failed, because other
replicas may have the entries.

An instance that was lost during a query is left out for a while, if reads are complete
without it, so that a repeated query does not fail again.
"""

import asyncio
import copy
import itertools
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, NamedTuple, Protocol
from zlib import crc32

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import (
    EntrySource,
    InstanceLost,
    Selection,
    WithWarnings,
)
from loki_py.cluster.replicas.assignment import are_few, assigned_fragments, scoped
from loki_py.cluster.replicas.collection import (
    REFRESH_SPARE_S,
    SPARE_S,
    ClaimSource,
    Collector,
)
from loki_py.errors import EntriesMissing
from loki_py.holders.affected import WHY_UNKNOWN
from loki_py.holders.claims.desc import reaches
from loki_py.holders.read_quorum import ReadOutcome, ReadSet, ReadTracker
from loki_py.holders.repairs import loss_of
from loki_py.model.labels import LabelSet
from loki_py.model.losses import warnings_about
from loki_py.model.matchers import Conditions
from loki_py.model.partial_responses import WARNING_PREFIX
from loki_py.ring.desc import InstanceDesc
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import Scan, Skipped
from loki_py.scan.versions import joined_changes

TENANTS_MAX = 10_000
"""Maximum number of tenants remembered as having flushed data in a hot tier."""

SUSPECT_NS = 10 * NS_PER_S
"""How long an instance that was lost during a query is left out, if possible."""


@dataclass(slots=True)
class Suspects:
    """Instances that were recently lost during a query."""

    _until_ns: dict[str, int] = field(default_factory=dict)

    def add(self, instance_id: str, now_ns: int) -> None:
        self.at(now_ns)
        self._until_ns[instance_id] = now_ns + SUSPECT_NS

    def at(self, now_ns: int) -> Collection[str]:
        """Return the instances suspected now, and forget the others."""
        self._until_ns = {n: u for n, u in self._until_ns.items() if u > now_ns}
        return self._until_ns.keys()


class _Responses[T: Selection | WithWarnings[Any]](NamedTuple):
    """The responses by instance, and the final state of their read."""

    found: dict[str, T]
    read: Collector[T]


class ReadRing(Protocol):
    """The part of the ingester ring that reads need."""

    def read_set(self) -> ReadSet: ...


class ReplicatedSource:
    """Reads all ingesters of a ring as one source. Used on one event loop.

    Args:
        own_id: the ingester of this process, if there is one. It is always read, and
            preferred among equal replicas, because reading it needs no gRPC call.
        ahead_ns: how far ahead of the clock a tenant's entries may be.
    """

    def __init__(
        self,
        ring: ReadRing,
        client_of: Callable[[InstanceDesc], EntrySource],
        clock: Clock,
        *,
        claims: ClaimSource,
        replication_factor: int,
        zone_aware: bool,
        own_id: str = "",
        ahead_ns: Callable[[str], int] = lambda _: 0,
    ) -> None:
        self._ahead_ns = ahead_ns
        self._own_id = own_id
        self._ring = ring
        self._client_of = client_of
        self._clock = clock
        self._claims = claims
        self._replication_factor = replication_factor
        self._zone_aware = zone_aware
        self._suspects = Suspects()
        self._flushed = Lru[bool](TENANTS_MAX)
        self._rotation = itertools.count(1)
        self._allows_partial = self._waits_for_all = False

    def allowing_partial(self) -> ReplicatedSource:
        """Return a view that warns of absent ingesters, where this source fails."""
        view = copy.copy(self)
        view._allows_partial = True  # noqa: SLF001
        return view

    def waiting_for_all(self) -> ReplicatedSource:
        """Return a view that also finds entries which only one replica has so far."""
        view = copy.copy(self)
        view._waits_for_all = True  # noqa: SLF001
        return view

    def suspect(self, instance_id: str) -> None:
        """Leave an instance out for a while, if possible; "" stands for our own."""
        self._suspects.add(instance_id or self._own_id, self._clock.monotonic_ns())

    async def select(self, tenant: str, scan: Scan) -> Selection:
        """Return the ingesters' matching fragments; each replica has its own origins.

        Raises: EntriesMissing.
        """
        wait_for_all = self._waits_for_all or bool(self._flushed.get(tenant))
        responses, read = await self._responses(
            lambda one: one.select(tenant, scan),
            tenant,
            scan.end_ns,
            wait_for_all=wait_for_all,
            repeated=scan if scan.since else None,
        )
        own = responses.get(self._own_id)
        names = sorted(responses, key=lambda name: (name != self._own_id, name))
        found = [responses[name] for name in names]
        covered = frozenset[str]().union(*(each.packs_covered for each in found))
        if not covered:
            self._flushed.drop(tenant)
        elif not wait_for_all:
            # Some hot tier covers packs of this tenant. Select again and wait for all
            # ingesters, to learn every covered pack and not read it from the bucket
            # too.
            self._flushed.put(tenant, True)
            return await self.select(tenant, scan)
        fragments, left_out = await _fragments_of(found, own)

        def per_replica(count: int) -> int:
            """Convert a count summed over all replicas into the count for one copy."""
            return -(-count // min(self._replication_factor, len(found) or 1))

        total = Skipped.total_of(each.skipped for each in found)
        return Selection(
            fragments,
            covered,
            per_replica(sum(each.chunks_matched for each in found)),
            await self._warnings(read, (scan.since or scan).start_ns),
            ingesters_count=len(found),
            skipped=Skipped(
                outside_time=per_replica(total.outside_time),
                other_streams=per_replica(total.other_streams),
                held_locally=per_replica(total.held_locally),
                other_replicas=left_out,
            ),
            changes=joined_changes([each.changes for each in found]),
        )

    async def series(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> WithWarnings[Sequence[LabelSet]]:
        """Return the label sets that any ingester has."""
        found, read = await self._responses(
            lambda one: one.series(tenant, matchers, start_ns=start_ns, end_ns=end_ns),
            tenant,
            end_ns,
        )
        return WithWarnings(
            tuple({labels for each in found.values() for labels in each.value}),
            await self._warnings(read, start_ns),
        )

    async def labels(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> WithWarnings[Collection[str]]:
        """Return the label names, or values of one label, that any ingester has."""
        found, read = await self._responses(
            lambda one: one.labels(
                tenant, matchers, name=name, start_ns=start_ns, end_ns=end_ns
            ),
            tenant,
            end_ns,
        )
        return WithWarnings(
            set[str]().union(*(each.value for each in found.values())),
            await self._warnings(read, start_ns),
        )

    async def _warnings[T: Selection | WithWarnings[Any]](
        self, read: Collector[T], start_ns: int
    ) -> tuple[str, ...]:
        """Return warnings about absent ingesters, lost disks and wrong settings."""
        known, tenant, ahead_ns = self._ring.read_set(), read.tenant, self._ahead_ns
        warnings = known.warnings
        if markers := {
            name: marker
            for name, marker in known.losses.items()
            if start_ns < marker.repair.began_ns + ahead_ns(tenant)
        }:
            claims = await self._claims.claims_of(known, markers.values())
            losses = (
                loss_of(name, marker)
                for name, marker in sorted(markers.items())
                if marker.tenure not in claims
                or reaches(claims[marker.tenure], tenant, read.end_ns)
            )
            warnings = (*warnings_about(losses), *warnings)
        if read.tracker.outcome is not ReadOutcome.COMPLETE:
            warnings = (_partial_warning(read), *warnings)
        return warnings

    async def _responses[T: Selection | WithWarnings[Any]](
        self,
        call: Callable[[EntrySource], Awaitable[T]],
        tenant: str,
        end_ns: int,
        *,
        wait_for_all: bool = False,
        repeated: Scan | None = None,
    ) -> _Responses[T]:
        """Return the responses of a read of a tenant's entries before `end_ns`.

        Args:
            wait_for_all: whether to wait briefly for the remaining responses too.
            repeated: a scan that should go to the same ingesters each time, because
                only they know what is new to it. Other reads take turns.

        Raises: EntriesMissing; RequestRejected if an instance refuses the request.
        """
        turn = crc32(repr((tenant, repeated.matchers)).encode()) if repeated else None
        is_refresh = bool(repeated and repeated.since and repeated.since.positions)
        read_set = self._ring.read_set()
        suspects = {instance.instance_id for instance in read_set.queried}
        suspects.intersection_update(self._suspects.at(self._clock.monotonic_ns()))
        for left_out in (suspects, ()) if suspects else ((),):
            tracker = ReadTracker(read_set, self._replication_factor, self._zone_aware)
            for name in left_out:
                tracker.fail(name, InstanceLost(name, "was lost recently"))
            if left_out and tracker.outcome is ReadOutcome.LOST:
                continue
            collector = Collector(
                tracker,
                lambda instance: call(self._client_of(instance)),
                claims=self._claims,
                losses_in=_losses_in,
                tenant=tenant,
                end_ns=end_ns,
                accepts_loss=self._allows_partial and not left_out,
                spare_s=REFRESH_SPARE_S if is_refresh else SPARE_S,
            )
            spare = [] if wait_for_all else self._spare_of(tracker, turn)
            found = await collector.collect(spare, wait_for_all=wait_for_all)
            if collector.accepts_loss or tracker.outcome is ReadOutcome.COMPLETE:
                return _Responses(found, collector)
        raise EntriesMissing(_reason_lost(collector))

    def _spare_of(self, tracker: ReadTracker, turn: int | None) -> list[InstanceDesc]:
        """Return the instances to call only if others fail or are slow.

        One instance or one zone is held back, but never the local ingester or its zone.
        """
        queried = tracker.pending()
        own = {tracker.domain_of(i) for i in queried if i.instance_id == self._own_id}
        domains = sorted(set(map(tracker.domain_of, queried)) - own)
        if not domains:
            return []
        spared = domains[(turn or next(self._rotation)) % len(domains)]
        others = {i.instance_id for i in queried if tracker.domain_of(i) != spared}
        if replace(tracker, responded=others).outcome is not ReadOutcome.COMPLETE:
            return []
        return [instance for instance in queried if instance.instance_id not in others]


async def _fragments_of(
    selections: Sequence[Selection], local: Selection | None
) -> tuple[list[Fragment], int]:
    """Return the fragments to read, and the number of chunks left to other replicas."""
    holding = [selection for selection in selections if selection.fragments]
    fragments = [fragment for selection in holding for fragment in selection.fragments]
    left_out = 0
    if len(holding) > 1 and all(selection.range_digests for selection in holding):
        assign = partial(assigned_fragments, holding, prefers_first=holding[0] is local)
        is_quick = are_few(fragments) and (not local or local.are_digests_cached)
        fragments, left_out = assign() if is_quick else await asyncio.to_thread(assign)
    return scoped(fragments), left_out


def _losses_in(response: Selection | WithWarnings[Any]) -> str:
    texts = response.missing if isinstance(response, Selection) else response.warnings
    return "; ".join(text.removeprefix(WARNING_PREFIX) for text in texts)


def _reason_lost[T: Selection | WithWarnings[Any]](read: Collector[T]) -> str:
    reason, affected = read.tracker.reason_lost(), read.affected()
    if affected is None:
        return reason
    if affected.is_everyone:
        return f"{reason}; {WHY_UNKNOWN}"
    return f"{reason}; they may hold entries of this tenant from {affected.since} on"


def _partial_warning[T: Selection | WithWarnings[Any]](read: Collector[T]) -> str:
    if (affected := read.affected()) is None:
        return f"{WARNING_PREFIX}entries may be missing: {read.tracker.reason_lost()}"
    since = "" if affected.is_everyone else f" from {affected.since} on"
    return (
        f"{WARNING_PREFIX}entries may be missing{since}, because these ingesters are "
        f"absent: {', '.join(affected.absent)}"
    )
