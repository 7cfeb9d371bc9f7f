"""Let other processes read an ingester: its selections, fragments and partial results.

Owns a session for each reader. A session holds the fragments that the reader may read.
It ends when the reader releases it, when it has been idle for a while, or when there
are too many sessions. Reads from an ended session fail, and the reader selects again.
"""

import asyncio
import secrets
import threading
from collections.abc import (
    AsyncIterator,
    Callable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import AbstractAsyncContextManager
from contextvars import Context
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Protocol

import numpy as np
import polars as pl

from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.scheduler import (
    FairSemaphore,
)
from loki_py.cluster.protocols import Selection, ServedIngester
from loki_py.cluster.replicas.assignment import are_few
from loki_py.cluster.replicas.epochs import EPOCHS_MAX
from loki_py.cluster.replicas.outbox import Take, responses
from loki_py.cluster.replicas.partials import encode_counts, leaf_spec_of
from loki_py.errors import CorruptData, TenantInvalid, Unavailable
from loki_py.logql.query_spec import LeafSpec
from loki_py.model.batch import EntryBatch
from loki_py.model.label_policy import Restrictions, restrictions_in
from loki_py.model.labels import LabelSet
from loki_py.scan.digests import KIND, digests_of
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.fragments import Fragment, no_rows, projected
from loki_py.scan.overlaps import Overlaps
from loki_py.scan.range_digests import DIGESTS_MAX, NO_DIGESTS, RangeDigests
from loki_py.scan.scopes import Scope
from loki_py.scan.spec import Columns, ReadStats, Scan
from loki_py.wire import messages as wire
from loki_py.wire.messages import ScopeDesc, encode_message
from loki_py.wire.payloads import (
    encode_batch,
    encode_selection,
    split_batch,
)

SESSIONS_MAX = 4_096
IDLE_S_MAX = 120

EXPIRY_CHECK_S = 10
"""How often idle sessions are ended. A session keeps its block files mapped, so their
disk space stays in use after they are deleted."""

SCOPES_MAX = EPOCHS_MAX + 1
"""Maximum number of scopes that a session caches. A reader needs one for each epoch,
and one for the time ranges in which the replicas differ."""

READS_MAX = 8
"""Maximum number of fragments held in memory while they are sent. A single tenant
cannot use all of these slots."""


@dataclass(frozen=True, slots=True)
class Scoped:
    """The fragments of a session that have rows in a scope, keyed by fragment number.

    Attributes:
        duplicates: the duplicate filter that all calls for the scope share; None if no
            fragments overlap.
        restrictions: those that the fragments were selected under.
    """

    fragments: Mapping[int, Fragment]
    duplicates: DuplicateFilter | None = None
    restrictions: Restrictions = ()


@dataclass(slots=True)
class Session:
    """The fragments that one reader may read, and the label sets that they refer to."""

    tenant: str
    scan: Scan
    fragments: Sequence[Fragment]
    streams: Sequence[LabelSet]
    _scopes: Lru[Scoped] = field(default_factory=lambda: Lru(SCOPES_MAX))
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def scoped(self, request: ScopeDesc | None, bits: memoryview) -> Scoped:
        """Return the session's fragments in a scope; computed once. Blocking."""
        if request is None:
            return Scoped(dict(enumerate(self.fragments)))
        scope = scope_of(request, bits, self.streams)
        key = scope.spans, bytes(bits)
        with self._lock:
            found = self._scopes.get(key)
            if found is None:
                cut = (
                    f if scope.is_whole else f.restrict(scope) for f in self.fragments
                )
                left = {n: each for n, each in enumerate(cut) if each is not None}
                overlaps = Overlaps.of([*left.values()])
                found = Scoped(left, DuplicateFilter(overlaps) if overlaps else None)
                self._scopes.put(key, found)
            return found

    def read(
        self, scoped: Scoped, number: int, columns: Columns, stats: ReadStats
    ) -> EntryBatch:
        """Return a fragment's rows, prefiltered by the scan's literals if possible."""
        if not 0 <= number < len(self.fragments):
            raise CorruptData(f"session has no fragment {number}")
        fragment, duplicates = scoped.fragments.get(number), scoped.duplicates
        # A reader may ask for a fragment that turns out to have no rows in the scope.
        if fragment is None:
            return no_rows(self.streams, columns)
        if duplicates and duplicates.overlaps.touch(fragment):
            whole = fragment.read(columns.whole(), stats)
            batch = projected(duplicates.unique(whole, fragment.origin, stats), columns)
        else:
            batch = fragment.read(columns, stats)
        literals = self.scan.prefilter.literals
        if not (len(batch) and literals and columns.line and self.scan.columns.line):
            return batch
        lines = pl.Series(pl.from_arrow(batch.line))
        mask = np.ones(len(batch), np.bool_)
        for literal in literals:
            mask &= lines.str.contains(literal, literal=True).to_numpy()
        return batch.filter(mask)


class LeafRunner(Protocol):
    """Works for queriers in other processes, within our limits on queries."""

    async def call[T](self, tenant: str, work: Callable[[], T]) -> T:
        """Do short work on a runner of the tenant, before its queued work."""
        ...

    def holding(
        self, tenant: str, read: Callable[[], EntryBatch]
    ) -> AbstractAsyncContextManager[EntryBatch]:
        """Read rows on a runner, and reserve their memory until the block ends.

        Raises: LimitExceeded if there is no memory, and the errors of `read`.
        """
        ...

    async def run(
        self, tenant: str, scoped: Scoped, leaf: LeafSpec, take: Take
    ) -> ReadStats:
        """Evaluate the fragments; return the read statistics.

        Args:
            take: receives each partial result in merge order. It may be called on any
                thread, but never concurrently. Fragments that cannot change the result
                are not read.

        Raises: QueryInvalid, LimitExceeded, DataUnreadable, Unavailable.
        """
        ...

    def close(self) -> None:
        """Wait for running work, and refuse more."""
        ...


def scope_of(
    request: ScopeDesc, bits: memoryview, streams: Sequence[LabelSet]
) -> Scope:
    """Decode a scope from a request's time spans and its bit mask of streams.

    Raises: CorruptData if the mask has the wrong length, or there is no time span.
    """
    if not request.spans:
        raise CorruptData("scope has no time span")
    if len(bits) != -(-len(streams) // 8):
        raise CorruptData(f"scope of {len(streams)} streams has {len(bits)} bytes")
    flags = np.unpackbits(np.frombuffer(bits, np.uint8), count=len(streams))
    return Scope(flags.astype(np.bool_), tuple(request.spans))


def _messages_of(batch: EntryBatch, stats: ReadStats) -> Iterator[bytes]:
    for part in split_batch(batch):
        shape, rows = encode_batch(part, part.stream)
        yield encode_message(wire.ReadResponse(shape, encode_counts(stats)), [rows])
        stats = ReadStats()


class ReadCalls:
    """The handlers of an ingester's read calls. Used on one event loop.

    Each handler takes the header and the payload of a request.

    Attributes:
        sessions: the open sessions, keyed by name.
    """

    def __init__(self, ingester: ServedIngester, *, leaves: LeafRunner) -> None:
        self.sessions: Lru[Session] = Lru(SESSIONS_MAX, idle_s_max=IDLE_S_MAX)
        self._is_expiry_scheduled = False
        self._ingester = ingester
        self._leaves = leaves
        self._reads = FairSemaphore(READS_MAX)

    def close(self) -> None:
        self._leaves.close()

    async def select(self, request: wire.SelectRequest, _: memoryview) -> bytes:
        """Open a session with the fragments that match a scan, and describe them."""
        scan = request.scan()
        found = await self._ingester.select(request.tenant, scan)
        header = wire.SelectResponse(
            session="",
            chunks_matched=found.chunks_matched,
            packs_covered=sorted(found.packs_covered),
            missing=list(found.missing),
            skipped=encode_counts(found.skipped),
            changes=found.changes,
        )
        if not (fragments := found.fragments):
            return encode_message(header)
        digests = (
            await self._range_digests_of(request.tenant, found)
            if request.cells
            else None
        )
        header.digests, header.evaluates = KIND, wire.PLANS
        header.session = self.open(
            Session(request.tenant, scan, fragments, fragments[0].streams)
        )
        arrivals = found.arrivals() if digests and request.arrivals else NO_DIGESTS
        return encode_selection(header, fragments, digests, arrivals)

    async def read(
        self, request: wire.ReadRequest, bits: memoryview
    ) -> AsyncIterator[bytes]:
        session = self._session_of(request.tenant, request.session)
        scoped = await self._scoped(session, request.share, bits)

        tenant, columns, stats = request.tenant, request.columns.columns(), ReadStats()

        def rows() -> EntryBatch:
            nonlocal stats
            stats = ReadStats()  # a read that finds no memory is repeated
            return session.read(scoped, request.unit, columns, stats)

        async with (
            self._reads.slot(tenant),
            self._leaves.holding(tenant, rows) as batch,
        ):
            encode = partial(next, _messages_of(batch, stats), b"")
            while message := await self._leaves.call(tenant, encode):
                yield message

    async def digests(self, request: wire.DigestsRequest, bits: memoryview) -> bytes:
        """Return a hash of each row that `read` would send when asked for lines."""
        session = self._session_of(request.tenant, request.session)
        scoped = await self._scoped(session, request.share, bits)
        # The read statistics are discarded, because these entries are only hashed to
        # compare replicas.
        read = partial(session.read, scoped, request.unit, Columns(), ReadStats())
        async with (
            self._reads.slot(request.tenant),
            self._leaves.holding(request.tenant, read) as batch,
        ):
            found = await self._leaves.call(request.tenant, partial(digests_of, batch))
        columns = [found.keys.tobytes(), found.timestamp_ns.tobytes()]
        return encode_message(wire.DigestsResponse(len(found)), columns)

    async def map(
        self, request: wire.MapRequest, bits: memoryview
    ) -> AsyncIterator[bytes]:
        """Send the partial results of some fragments, in order."""
        session = self._session_of(request.tenant, request.session)
        scoped = await self._scoped(session, request.share, bits)
        some = {n: scoped.fragments[n] for n in request.units if n in scoped.fragments}
        leaf = leaf_spec_of(request.question)
        restrictions = restrictions_in(session.scan.matchers)
        chosen = replace(scoped, fragments=some, restrictions=restrictions)
        work = partial(self._leaves.run, request.tenant, chosen, leaf)
        async for message in responses(request.tenant, self._reads, work):
            yield message

    async def release(self, request: wire.ReleaseRequest, _: memoryview) -> bytes:
        for name in (request.session, *request.more):
            self.sessions.drop(name)
        return encode_message(wire.Done())

    def open(self, session: Session) -> str:
        """Store a session and return its name; ends idle and surplus sessions."""
        name = secrets.token_hex(8)
        self.sessions.put(name, session)
        if not self._is_expiry_scheduled:
            self._end_idle_sessions()
        return name

    def _end_idle_sessions(self) -> None:
        """End idle sessions, and repeat that for as long as any is open."""
        self.sessions.trim()
        self._is_expiry_scheduled = self.sessions.size > 0
        if self._is_expiry_scheduled:
            # The timer must not keep the context of the current request alive.
            asyncio.get_running_loop().call_later(
                EXPIRY_CHECK_S, self._end_idle_sessions, context=Context()
            )

    def _session_of(self, tenant: str, name: str) -> Session:
        session = self.sessions.get(name)
        if session is None:
            raise Unavailable(f"no session {name}; select again")
        if session.tenant != tenant:
            raise TenantInvalid(f"session {name} does not belong to tenant {tenant}")
        return session

    async def _scoped(
        self, session: Session, request: ScopeDesc | None, bits: memoryview
    ) -> Scoped:
        scope = partial(session.scoped, request, bits)
        is_quick = request is None or are_few(session.fragments)
        return scope() if is_quick else await self._leaves.call(session.tenant, scope)

    async def _range_digests_of(
        self, tenant: str, found: Selection
    ) -> RangeDigests | None:
        """Return a selection's digests, if all its fragments share one stream list."""
        if not found.range_digests or any(
            u.streams is not found.streams for u in found.fragments
        ):
            return None
        count = partial(found.range_digests, DIGESTS_MAX)
        return (
            count()
            if found.are_digests_cached
            else await self._leaves.call(tenant, count)
        )
