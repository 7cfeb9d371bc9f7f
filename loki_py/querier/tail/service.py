"""Tails: the entries that a log query matches from now on, after the stored ones.

Each tail belongs to the caller that opened it. A tail joins its tenant's hub before
it reads the stored entries (the backlog), so that no entry is missed in between.
Entries that arrive both ways are shown once.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field, replace

import numpy as np
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import EntryFeed
from loki_py.config.limits import Overrides
from loki_py.errors import LokiError
from loki_py.logql import ast
from loki_py.logql.exec.tail_leaf import TailEntries, TailEvaluator
from loki_py.logql.parser import parse
from loki_py.model.entry_queue import EntryQueue
from loki_py.model.label_policy import UNRESTRICTED, LabelPolicy, restricted
from loki_py.model.results import Labels, Streams
from loki_py.querier import limits as rules
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.limits import QueryLimitExceeded
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.tail.entries import (
    NOTHING,
    BacklogOverlap,
    DelayBuffer,
    frame_bounds,
    in_order,
    merged,
)
from loki_py.querier.tail.hub import Part, Reader, TailHub
from loki_py.querier.tail.ticks import TICK_S

QUICK_UPDATES_MAX = 2
"""A tail that is further behind evaluates its updates on a runner."""

OVERLAP_NS = 30 * NS_PER_S
"""For this long after the backlog was read, new entries are checked against the backlog
for duplicates."""

REACHED_DURATION = "reached tail max duration limit"
ONLY_SELECTORS = "only log selector is supported"


class TailEnded(LokiError):
    """A tail is over, for the reason given."""


@dataclass(frozen=True, slots=True)
class TailQuery:
    """What a tail shows.

    Attributes:
        start_ns: stored entries since then are sent first.
        limit: the maximum number of stored entries; the newest are sent.
        delay_ns: how long new entries are delayed so that they can be sorted.
        categorized: return stream labels, metadata and parsed labels separately.
    """

    query: str
    start_ns: int
    limit: int
    delay_ns: int = 0
    categorized: bool = False


@dataclass(frozen=True, slots=True)
class Dropped:
    """An entry that was dropped because the reader was too slow."""

    labels: Labels
    timestamp_ns: int


@dataclass(frozen=True, slots=True)
class TailFrame:
    """Some entries, and what was dropped before them."""

    entries: TailEntries | None
    dropped: Sequence[Dropped] = ()


class TailMetrics:
    """Metrics of tails, under Loki's names."""

    def __init__(self, registry: CollectorRegistry) -> None:
        new = Metrics(registry, "loki_querier_tail_")
        self.active = new.gauge("active", "Tails that are open.")
        self.bytes = new.counter("bytes_total", "Line bytes sent to tails.")
        self.dropped = new.counter(
            "dropped_entries_total", "Entries dropped because a tail's reader was slow."
        )


@dataclass(slots=True)
class TailSlots:
    """Counts the open tails of each tenant, also those of worker processes."""

    _open: Counter[str] = field(default_factory=Counter)

    @asynccontextmanager
    async def slot(self, tenant: str, count_max: int) -> AsyncIterator[None]:
        """Count a tail until the end of the context. Raises: QueryLimitExceeded."""
        count = self._open[tenant] + 1
        if count_max and count > count_max:
            raise QueryLimitExceeded(
                "max concurrent tail requests limit exceeded, count > limit"
                f" ({count} > {count_max})"
            )
        self._open[tenant] = count
        try:
            yield
        finally:
            self._open[tenant] -= 1
            if not self._open[tenant]:
                del self._open[tenant]


@dataclass(slots=True)
class TailQuerier:
    """Opens tails for all tenants.

    Attributes:
        feed: sends new entries.
        querier: reads stored entries.
        duration_ns_max: how long a tail may last.
        policy: hides streams from the feed; `querier` must have the same.
    """

    feed: EntryFeed
    querier: Querier
    executor: QueryExecutor
    overrides: Overrides
    clock: Clock
    metrics: TailMetrics
    duration_ns_max: int
    policy: LabelPolicy = field(default_factory=lambda: UNRESTRICTED)
    slots: TailSlots = field(default_factory=TailSlots)
    _hubs: dict[str, TailHub] = field(default_factory=dict)

    def restricted_to(self, policy: LabelPolicy) -> TailQuerier:
        """Return a view that sees only some streams; it shares the count of tails."""
        return replace(self, querier=self.querier.restricted_to(policy), policy=policy)

    @asynccontextmanager
    async def opened(
        self, tenant: str, request: TailQuery
    ) -> AsyncIterator[TailSession]:
        """Check a request and return its tail, open until the end of the context.

        Raises: RequestRejected.
        """
        limits = self.overrides.limits_of(tenant)
        expr = parse(request.query)
        rules.check_query(limits, request.query, expr, tags={})
        rules.check_entries(limits, request.limit)
        now_ns = self.clock.now_ns()
        end_ns = max(now_ns, request.start_ns)
        rules.metadata_span(
            limits, start_ns=request.start_ns, end_ns=end_ns, now_ns=now_ns
        )
        async with self.slots.slot(tenant, limits.tail_requests_max):
            with self.metrics.active.track_inprogress():
                yield TailSession(self, tenant, request)

    @contextmanager
    def joined(self, tenant: str, reader: Reader) -> Iterator[TailHub]:
        """Offer the tenant's new entries to a reader, until the end of the context."""
        hub = self._hubs.get(tenant)
        if hub is None or hub.is_over:
            hub = self._hubs[tenant] = TailHub(
                self.feed.tail(tenant), self.metrics.dropped
            )
        hub.add(reader)
        try:
            yield hub
        finally:
            hub.remove(reader)
            if hub.is_over and self._hubs.get(tenant) is hub:
                del self._hubs[tenant]


@dataclass(slots=True)
class TailSession:
    """One tail of one reader."""

    _service: TailQuerier
    _tenant: str
    _request: TailQuery

    async def frames(self) -> AsyncGenerator[TailFrame]:
        """Yield frames; each is built after the reader has consumed the previous one.

        Raises: TailEnded, or the error that ended the feed.
        """
        service, request = self._service, self._request
        deadline_ns = service.clock.monotonic_ns() + service.duration_ns_max
        query = parse(request.query)
        if not isinstance(query, ast.LogQuery):
            raise TailEnded(ONLY_SELECTORS)
        reader = Reader(
            tuple(restricted(query.matchers, self._tenant, service.policy)),
            pipeline=repr((query.stages, request.categorized)),
            evaluator=TailEvaluator(query, categorized=request.categorized),
        )
        with service.joined(self._tenant, reader) as hub:
            await hub.begun()
            found = await self._backlog()
            overlap = BacklogOverlap(found)
            overlap_end_ns = service.clock.monotonic_ns() + OVERLAP_NS
            for frame in self._framed(found, ()):
                yield frame
            delay_buffer = DelayBuffer(request.delay_ns)
            while True:
                await self._wait(reader, delay_buffer, deadline_ns)
                arrived = reader.take()
                entries = await self._evaluated(arrived.items)
                if service.clock.monotonic_ns() < overlap_end_ns:
                    entries = overlap.without_known(entries)
                due = delay_buffer.take_due(entries, service.clock.now_ns())
                for frame in self._framed(due, self._dropped_of(arrived)):
                    yield frame

    async def _wait(
        self, reader: Reader, delay_buffer: DelayBuffer, deadline_ns: int
    ) -> None:
        """Wait for new entries, or until delayed entries are due.

        Raises: TailEnded at the deadline.
        """
        clock = self._service.clock
        left_ns = deadline_ns - clock.monotonic_ns()
        if left_ns <= 0:
            raise TailEnded(REACHED_DURATION)
        due_in_ns = max(delay_buffer.due_in_ns(clock.now_ns()), TICK_S * NS_PER_S)
        timer = asyncio.get_running_loop().call_later(
            min(left_ns, due_in_ns) / NS_PER_S, reader.has_news.set
        )
        try:
            await reader.has_news.wait()
        finally:
            timer.cancel()

    async def _backlog(self) -> TailEntries:
        """Return the newest entries since the start, oldest first."""
        service, request = self._service, self._request
        limits = service.overrides.limits_of(self._tenant)
        # Stored entries may have timestamps ahead of our clock.
        end_ns = service.clock.now_ns() + limits.creation_grace_ns + 1
        if request.start_ns >= end_ns:
            return NOTHING
        backlog = RangeRequest(
            query=request.query,
            start_ns=request.start_ns,
            end_ns=end_ns,
            step_ns=NS_PER_S,
            limit=request.limit,
            categorized=request.categorized,
            afresh=True,
        )
        response = await service.querier.query_range(self._tenant, backlog)
        assert isinstance(response.result.data, Streams)
        return in_order(response.result.data)

    async def _evaluated(self, parts: Sequence[Part]) -> TailEntries:
        def evaluate() -> TailEntries:
            return merged([update.entries_of(streams) for update, streams in parts])

        if len(parts) <= QUICK_UPDATES_MAX and all(each.is_quick for each, _ in parts):
            return evaluate()
        return await self._service.executor.call(evaluate, tenant=self._tenant)

    def _dropped_of(self, queue: EntryQueue[Part]) -> Sequence[Dropped]:
        if not queue.dropped_count:
            return ()
        self._service.metrics.dropped.inc(queue.dropped_count)
        return [
            Dropped(batch.streams[stream].pairs, timestamp_ns)
            for batch in queue.dropped
            for stream, timestamp_ns in zip(
                batch.stream.tolist(), batch.timestamp_ns.tolist(), strict=True
            )
        ]

    def _framed(
        self, entries: TailEntries, dropped: Sequence[Dropped]
    ) -> Iterator[TailFrame]:
        if not len(entries):
            if dropped:
                yield TailFrame(None, dropped)
            return
        sizes = entries.line_bytes()
        self._service.metrics.bytes.inc(int(sizes.sum()))
        for start, end in frame_bounds(sizes):
            is_all = end - start == len(entries)
            yield TailFrame(
                entries if is_all else entries.take(np.arange(start, end)), dropped
            )
            dropped = ()
