"""Refuse pushed entries that a delete request or retention would hide at once.

Most pushes are only compared with the time ranges of the known tombstones. The others
leave their group, and are checked entry by entry. A push does not depend on the object
store: if the delete requests cannot be listed in time, the known ones apply.

Used on one event loop.
"""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

import numpy as np

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import FairThreadPool
from loki_py.base.runtime.tasks import Tasks
from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.cluster.protocols import Discard
from loki_py.deletion.active import ActiveTombstones
from loki_py.distributor import refusals
from loki_py.distributor.pending import PendingPush
from loki_py.distributor.preparation import Prepared
from loki_py.distributor.refusals import Refusals
from loki_py.errors import LokiError
from loki_py.model.batch import EntryBatch
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.tombstones import Tombstone, Tombstones
from loki_py.scan.scopes import END_NS

LATE_NS = 10 * NS_PER_S
"""A younger entry causes no listing of delete requests, unless one was just created.

The range of a request never ends in the future.
"""

KNOWN_NS = 10 * MINUTE_NS
"""How long a listing serves pushes. A new request is announced to all processes."""

LISTING_S_MAX = 2.0
"""How long a push waits for a listing."""

LISTINGS_MAX = 8
"""How many tenants are listed at once; after an outage, all of them send late lines."""

RETRY_NS = MINUTE_NS
"""After a listing has failed or was slow, no push waits for one for this long."""

THREADS_COUNT = 2

log = logger_of("distributor")


class HiddenEntries:
    """Finds the entries that no query would return."""

    def __init__(self, tombstones: ActiveTombstones, clock: Clock) -> None:
        self._tombstones = tombstones
        self._clock = clock
        self._retry_ns = clock.monotonic_ns()
        self._listings = Tasks()
        self._slots = asyncio.Semaphore(LISTINGS_MAX)
        self._threads = FairThreadPool(THREADS_COUNT, each_max=1, name="hidden-entries")

    def suspects(self, pushes: Sequence[PendingPush]) -> list[PendingPush]:
        """Return those pushes of one batch that may have such entries."""
        joined = pushes[0].unwritten[0].joined
        of_all_ns = int(joined.batch.timestamp_ns.min())
        late_ns = self._clock.now_ns() - LATE_NS

        def is_suspect(pending: PendingPush) -> bool:
            tenant = pending.push.sender.tenant
            is_alone = len(pending.unwritten) == 1
            if is_alone and not self._may_hide(tenant, of_all_ns, late_ns):
                return False
            return self._may_hide(tenant, _oldest_ns_of(pending), late_ns)

        return [*filter(is_suspect, pushes)]

    async def refuse(self, pending: PendingPush) -> list[tuple[Discard, str]]:
        """Move a push's hidden entries to its refusals; return their discards."""
        tenant = pending.push.sender.tenant
        if self._needs_listing(tenant, is_late=True):
            listing = self._listings.start(self._list(tenant))
            if not (await asyncio.wait([listing], timeout=LISTING_S_MAX))[0]:
                self._retry_ns = self._clock.monotonic_ns() + RETRY_NS
        start_ns, discards = _oldest_ns_of(pending), list[tuple[Discard, str]]()
        if found := self._tombstones.of(tenant).within(
            start_ns=start_ns, end_ns=END_NS
        ):
            check = partial(_without_hidden, tenant, [*pending.unwritten], found)
            checking = self._threads.of(tenant).submit(check)
            parts, discards = await asyncio.wrap_future(checking)
            pending.unwritten.clear()
            pending.note_prepared(parts)
        return discards

    def _may_hide(self, tenant: str, oldest_ns: int, late_ns: int) -> bool:
        if self._needs_listing(tenant, is_late=oldest_ns < late_ns):
            return True
        known = self._tombstones.of(tenant)
        return bool(known and known.within(start_ns=oldest_ns, end_ns=END_NS))

    def _needs_listing(self, tenant: str, *, is_late: bool) -> bool:
        known = self._tombstones
        if not (is_late or known.has_changed(tenant, within_ns=LATE_NS)):
            return False
        is_outdated = not known.is_prepared(tenant, age_ns_max=KNOWN_NS)
        return is_outdated and self._clock.monotonic_ns() >= self._retry_ns

    async def _list(self, tenant: str) -> None:
        async with self._slots:
            try:
                if self._clock.monotonic_ns() >= self._retry_ns:
                    await self._tombstones.prepare(tenant)
            except (LokiError, OSError) as error:
                self._retry_ns = self._clock.monotonic_ns() + RETRY_NS
                log.warning("delete requests cannot be listed", reason=str(error))


def hidden_parts(
    batch: EntryBatch, tombstones: Tombstones
) -> Iterator[tuple[Tombstone | None, EntryBatch, EntryBatch]]:
    """Yield each cause that hides entries, those entries, and the remaining ones.

    A cause is a delete request, or None for retention. The first of several counts.
    """
    causes: list[tuple[Tombstone | None, Tombstones]] = [
        *((request, Tombstones((request,))) for request in tombstones.requests),
        (None, replace(tombstones, requests=())),
    ]
    for request, alone in causes:
        if alone and len(batch):
            is_visible = alone.over(batch.streams).live(batch)
            if not is_visible.all():
                hidden, batch = batch.filter(~is_visible), batch.filter(is_visible)
                yield request, hidden, batch


def _oldest_ns_of(pending: PendingPush) -> int:
    times = (
        part.joined.batch.timestamp_ns[
            slice(*part.joined.row_edges[part.position : part.position + 2])
        ]
        for part in pending.unwritten
    )
    return min(int(each.min(initial=END_NS)) for each in times)


def _without_hidden(
    tenant: str, parts: Sequence[Prepared], tombstones: Tombstones
) -> tuple[list[Prepared], list[tuple[Discard, str]]]:
    """Return what remains of the parts, and the discards."""
    checked, discards = [], []
    for part in parts:
        causes = [*hidden_parts(part.joined.batch_of(part.position), tombstones)]
        if not (causes and part.tenants):  # see `Prepared.unchecked`
            checked.append(part)
            continue
        found, batch = Refusals(), causes[-1][-1]
        for request, hidden, _ in causes:
            _refuse(found, _with_used_streams(hidden), request)
        discards += found.discards
        left_bytes = part.size_bytes - sum(each.bytes for each, _ in found.discards)
        found.add(part.refusals or Refusals())
        own = JoinedBatch.of(_with_used_streams(batch))
        left = part._replace(joined=own, tenants=[tenant], position=0, refusals=found)
        checked.append(left._replace(size_bytes=max(left_bytes, 0)))
    return checked, discards


def _refuse(found: Refusals, hidden: EntryBatch, request: Tombstone | None) -> None:
    reason, why = refusals.EXPIRED, "is older than the retention period"
    if request is not None:
        reason, why = refusals.DELETED, f"matches the delete request {request.id}"
    discard = refusals.all_discarded(reason, hidden)
    found.discards.append((replace(discard, detail=f"an entry {why}"), ""))
    message = f"entry for stream '{refusals.shown(discard.example)}' {why}"
    found.say(message, times=len(hidden))


def _with_used_streams(batch: EntryBatch) -> EntryBatch:
    used, stream = np.unique(batch.stream, return_inverse=True)
    streams = [batch.streams[number] for number in used.tolist()]
    return batch.with_streams(streams, stream.astype(np.uint32))
