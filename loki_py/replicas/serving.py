"""Let other processes read an ingester: its selections, units and partial results.

Owns a pool of reading threads, and a session for each reader: the units that it may
read. A session ends when its reader releases it, when it was not read for a while, or
when there are too many. Reading it then fails, and the reader selects again.
"""

import asyncio
import secrets
import threading
from collections import OrderedDict
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterator,
    Mapping,
    Sequence,
)
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol, TypeVar

import numpy as np
import polars as pl

from loki_py.errors import CorruptData, TenantInvalid, Unavailable
from loki_py.logql.question import LeafQuestion
from loki_py.model.batch import EntryBatch
from loki_py.model.cells import CELLS_MAX, Cells
from loki_py.model.components import Selection, ServedIngester
from loki_py.model.digests import KIND, digests_of
from loki_py.model.labels import LabelSet
from loki_py.model.scan import Columns, ReadStats, Scan
from loki_py.model.shares import Share
from loki_py.model.units import ScanUnit
from loki_py.replicas.outbox import Take, answers
from loki_py.replicas.partials import counts_told, question_of
from loki_py.replicas.sharing import are_few
from loki_py.runtime.clock import Clock
from loki_py.runtime.lru import Lru
from loki_py.runtime.scheduler import (
    TENANTS_AT_ONCE,
    FairSemaphore,
    FairThreadPool,
)
from loki_py.wire import messages as wire
from loki_py.wire.messages import ShareAsked, encode_message
from loki_py.wire.payloads import (
    encode_batch,
    encode_selection,
    pieces_of,
)

SESSIONS_MAX = 4_096
IDLE_NS_MAX = 120_000_000_000

SHARES_MAX = 4
"""Shares that a session keeps; a reader needs two."""

READ_THREADS = 2
"""Threads that read for one tenant."""

READS_MAX = 8
"""Units that may be in memory at once while they are sent; no tenant gets them all."""

T = TypeVar("T")

Distinct = Callable[[Sequence[ScanUnit]], Sequence[ScanUnit]]
"""Returns one unit for each, with duplicates among them removed; blocking."""


@dataclass(slots=True)
class Session:
    """The units that one reader may read, and the label sets that they refer to."""

    tenant: str
    scan: Scan
    units: Sequence[ScanUnit]
    streams: Sequence[LabelSet]
    used_ns: int = 0
    _shares: Lru[Mapping[int, ScanUnit]] = field(
        default_factory=lambda: Lru(SHARES_MAX)
    )
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def shared(
        self, asked: ShareAsked, bits: memoryview, distinct: Distinct
    ) -> Mapping[int, ScanUnit]:
        """Return the units reduced to a share, without duplicates, by number.

        Blocking; computed once. Units without a row in the share are left out.
        """
        share = share_of(asked, bits, self.streams)
        key = share.spans, bytes(bits)
        with self._lock:
            found = self._shares.get(key)
            if found is None:
                cut = (u if share.is_whole else u.shared(share) for u in self.units)
                left = {n: unit for n, unit in enumerate(cut) if unit is not None}
                found = dict(zip(left, distinct([*left.values()]), strict=True))
                self._shares.put(key, found)
            return found

    def read(self, unit: ScanUnit, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return a unit's rows; of lines only those with all of the scan's literals."""
        batch, literals = unit.read(columns, stats), self.scan.literals
        if not (len(batch) and literals and columns.line and self.scan.columns.line):
            return batch
        lines = pl.Series(pl.from_arrow(batch.line))
        mask = np.ones(len(batch), np.bool_)
        for literal in literals:
            mask &= lines.str.contains(literal, literal=True).to_numpy()
        return batch.filter(mask)


class LeafRunner(Protocol):
    """Evaluates leaves of plans for queriers in other processes."""

    async def run(
        self, units: Sequence[ScanUnit], question: LeafQuestion, take: Take
    ) -> ReadStats:
        """Evaluate units without duplicates; return what reading cost.

        Args:
            take: gets each partial result, on any thread, one call at a time, in the
                order in which to merge them. Units that cannot change the result are
                not read.

        Raises: QueryInvalid, DataUnreadable, Unavailable.
        """
        ...

    def close(self) -> None:
        """Wait for the units at work."""
        ...


def share_of(asked: ShareAsked, bits: memoryview, streams: Sequence[LabelSet]) -> Share:
    """Return the share in a header.

    Raises: CorruptData if it has too few bits for the label sets, or no time span.
    """
    if not asked.spans:
        raise CorruptData("share has no time span")
    if len(bits) != -(-len(streams) // 8):
        raise CorruptData(f"share of {len(streams)} streams has {len(bits)} bytes")
    flags = np.unpackbits(np.frombuffer(bits, np.uint8), count=len(streams))
    return Share(flags.astype(np.bool_), tuple(asked.spans))


class ReadCalls:
    """The calls that read; each takes header and payload. Used on one event loop.

    Attributes:
        sessions: by name, the least recently used first.
    """

    def __init__(
        self,
        ingester: ServedIngester,
        *,
        clock: Clock,
        distinct: Distinct,
        leaves: LeafRunner,
    ) -> None:
        self.sessions: OrderedDict[str, Session] = OrderedDict()
        self._ingester = ingester
        self._clock = clock
        self._distinct = distinct
        self._leaves = leaves
        self._reads = FairSemaphore(READS_MAX)
        self._threads = FairThreadPool(
            READ_THREADS * TENANTS_AT_ONCE, each_max=READ_THREADS, name="grpc-read"
        )

    def close(self) -> None:
        self._threads.close()
        self._leaves.close()

    async def select(self, asked: wire.SelectAsked, _: memoryview) -> bytes:
        """Open a session with the units that match a scan, and describe them."""
        scan = asked.scan()
        found = await self._ingester.select(asked.tenant, scan)
        told = wire.SelectAnswered(
            "", found.chunks_matched, sorted(found.packs_covered)
        )
        told.missing, told.skipped = list(found.missing), counts_told(found.skipped)
        if not (units := found.units):
            return encode_message(told)
        cells = await self._cells_of(asked.tenant, found) if asked.cells else None
        told.digests, told.evaluates = KIND, wire.PLANS
        told.session = self.open(Session(asked.tenant, scan, units, units[0].streams))
        return encode_selection(told, units, cells)

    async def read(
        self, asked: wire.ReadAsked, bits: memoryview
    ) -> AsyncIterator[bytes]:
        session = self._session_of(asked.tenant, asked.session)
        unit = await self._unit_of(session, asked, bits)

        def encoded() -> Iterator[bytes]:
            stats = ReadStats()
            for piece in pieces_of(session.read(unit, asked.columns.columns(), stats)):
                shape, rows = encode_batch(piece, piece.stream)
                yield encode_message(
                    wire.ReadAnswered(shape, counts_told(stats)), [rows]
                )
                stats = ReadStats()

        messages = encoded()
        async with self._reads.slot(asked.tenant):
            while message := await self._run(asked.tenant, lambda: next(messages, b"")):
                yield message

    async def digests(self, asked: wire.DigestsAsked, bits: memoryview) -> bytes:
        """Return digests of the rows that `read` sends if it reads lines."""
        session = self._session_of(asked.tenant, asked.session)
        unit = await self._unit_of(session, asked, bits)
        # The cost is not counted, because the entries are only compared.
        read = partial(session.read, unit, Columns(), ReadStats())
        async with self._reads.slot(asked.tenant):
            found = await self._run(asked.tenant, lambda: digests_of(read()))
        columns = [found.keys.tobytes(), found.timestamp_ns.tobytes()]
        return encode_message(wire.DigestsAnswered(len(found)), columns)

    async def map(self, asked: wire.MapAsked, bits: memoryview) -> AsyncIterator[bytes]:
        """Send the partial results of some units, in order."""
        session = self._session_of(asked.tenant, asked.session)
        shared = await self._shared(session, asked.share, bits)
        units = [shared[number] for number in asked.units if number in shared]
        work = partial(self._leaves.run, units, question_of(asked.question))
        async for message in answers(asked.tenant, self._reads, work):
            yield message

    async def release(self, asked: wire.ReleaseAsked, _: memoryview) -> bytes:
        for name in (asked.session, *asked.more):
            self.sessions.pop(name, None)
        return encode_message(wire.Done())

    def open(self, session: Session) -> str:
        """Keep a session and return its name; ends idle and surplus sessions."""
        session.used_ns = self._clock.monotonic_ns()
        name = secrets.token_hex(8)
        self.sessions[name] = session
        while (
            len(self.sessions) > SESSIONS_MAX
            or next(iter(self.sessions.values())).used_ns
            < session.used_ns - IDLE_NS_MAX
        ):
            self.sessions.popitem(last=False)
        return name

    def _session_of(self, tenant: str, name: str) -> Session:
        session = self.sessions.get(name)
        if session is None:
            raise Unavailable(f"no session {name}; select again")
        if session.tenant != tenant:
            raise TenantInvalid(f"session {name} does not belong to tenant {tenant}")
        session.used_ns = self._clock.monotonic_ns()
        self.sessions.move_to_end(name)
        return session

    async def _unit_of(
        self,
        session: Session,
        asked: wire.ReadAsked | wire.DigestsAsked,
        bits: memoryview,
    ) -> ScanUnit:
        if asked.share is None:
            if not 0 <= asked.unit < len(session.units):
                raise CorruptData(f"session has no unit {asked.unit}")
            return session.units[asked.unit]
        shared = await self._shared(session, asked.share, bits)
        if asked.unit not in shared:
            raise CorruptData(f"unit {asked.unit} has no row in the share")
        return shared[asked.unit]

    async def _shared(
        self, session: Session, asked: ShareAsked, bits: memoryview
    ) -> Mapping[int, ScanUnit]:
        share = partial(session.shared, asked, bits, self._distinct)
        return (
            share()
            if are_few(session.units)
            else await self._run(session.tenant, share)
        )

    async def _cells_of(self, tenant: str, found: Selection) -> Cells | None:
        """Return the cells of a selection, if all its units use one table."""
        if not found.cells or any(u.streams is not found.streams for u in found.units):
            return None
        count = partial(found.cells, CELLS_MAX)
        return count() if found.cells_counted else await self._run(tenant, count)

    def _run(self, tenant: str, work: Callable[[], T]) -> Awaitable[T]:
        return asyncio.wrap_future(self._threads.of(tenant).submit(work))
