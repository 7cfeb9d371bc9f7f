"""Track the running queries of a process, and stop them. Used on one event loop.

A query is one request, export or evaluation of a rule, however many scans it makes.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field

from msgspec.structs import replace

from loki_py.base.runtime.clock import Clock
from loki_py.config.limits import Overrides
from loki_py.errors import (
    ClientGone,
    LokiError,
    QueryCancelled,
    QueryTimeout,
    RequestRejected,
)
from loki_py.logql.parser import parse
from loki_py.model.query_records import (
    TEXT_CHARS_MAX,
    Outcome,
    QueryRecord,
    QueryScope,
    cut,
)
from loki_py.querier import limits as rules
from loki_py.querier.blocking import hash_of, parse_tags
from loki_py.querier.meter import Meter, current_meter
from loki_py.querier.sources.federation import SEPARATOR

ID_BITS = 40

HASHED_CHARS_MAX = 128 << 10
"""A longer text is no valid query, and gets no hash."""


@dataclass(slots=True, eq=False)
class RunningQuery:
    """A query between its request and the end of its response.

    Attributes:
        record: has the whole text and tags; `snapshot` adds the current figures.
        stopped: the error that its client gets, once it was told to stop.
    """

    record: QueryRecord
    meter: Meter
    stopped: RequestRejected | None = None
    _scope: asyncio.Timeout | None = None

    @asynccontextmanager
    async def stoppable(self) -> AsyncIterator[None]:
        """Interrupt the block on `stop`; one block at a time. Raises: `stopped`."""
        if self.stopped is None:
            try:
                async with asyncio.timeout(None) as self._scope:
                    yield
            except TimeoutError:
                if self.stopped is None:
                    raise
            else:
                return
            finally:
                self._scope = None
        raise type(self.stopped)(str(self.stopped))

    def stop(self, error: RequestRejected) -> None:
        if self.stopped is None:
            self.stopped = error
            if self._scope is not None:
                self._scope.reschedule(0)

    def fail(self, error: BaseException) -> None:
        """Record the first error that has ended it."""
        if self.record.outcome == "running":
            self.record.outcome = _outcome_of(error, is_stopped=bool(self.stopped))
            text = str(error) if isinstance(error, LokiError) else type(error).__name__
            self.record.error = cut(text, TEXT_CHARS_MAX)

    def snapshot(self) -> QueryRecord:
        record, reading = self.record, self.meter.reading()
        is_waiting = reading.is_waiting and record.outcome == "running"
        return replace(
            record,
            query=cut(record.query, TEXT_CHARS_MAX),
            tags=cut(record.tags, TEXT_CHARS_MAX),
            waited_ns=reading.waited_ns,
            ran_ns=max(self.meter.elapsed_ns() - reading.waited_ns, 0),
            read_bytes=reading.read_bytes,
            memory_bytes=reading.memory_bytes,
            outcome="waiting" if is_waiting else record.outcome,
        )


@dataclass(slots=True, eq=False)
class RunningQueries:
    """The queries that this process has received, one for each open request.

    Attributes:
        on_end: gets the record of each finished query.
    """

    clock: Clock
    member: str = ""
    on_end: Callable[[QueryRecord], None] = lambda _: None
    _running: dict[str, RunningQuery] = field(default_factory=dict)

    @contextmanager
    def tracking(self, record: QueryRecord) -> Iterator[RunningQuery]:
        """Complete a new record; all that the block reads counts for it."""
        record.id = f"{random.getrandbits(ID_BITS):0{ID_BITS // 4}x}"
        record.member, record.began_ns = self.member, self.clock.now_ns()
        if 0 < len(record.query) <= HASHED_CHARS_MAX:
            record.hash = hash_of(record.query)
        query = self._running[record.id] = RunningQuery(record, Meter(self.clock))
        outer = current_meter.set(query.meter)
        try:
            yield query
        except BaseException as error:
            query.fail(error)
            raise
        finally:
            current_meter.reset(outer)
            self._running.pop(record.id, None)
            if record.outcome == "running":
                record.outcome = "ok"
            self.on_end(query.snapshot())

    @asynccontextmanager
    async def running(self, record: QueryRecord) -> AsyncIterator[None]:
        """Track a query that can be stopped during the whole block."""
        with self.tracking(record) as query:
            async with query.stoppable():
                yield

    async def listed(self, scope: QueryScope) -> list[QueryRecord]:
        return [each.snapshot() for each in self._within(scope)]

    async def cancel(
        self, scope: QueryScope, ids: Collection[str] | None, by: str
    ) -> list[str]:
        """Stop those with these ids, or with None all; return the ids that were found.

        Args:
            by: who the clients are told has done it.
        """
        chosen = [q for q in self._within(scope) if ids is None or q.record.id in ids]
        for each in chosen:
            each.stop(QueryCancelled(f"query {each.record.id} was cancelled by {by}"))
        return [each.record.id for each in chosen]

    def stop_blocked(self, overrides: Overrides) -> None:
        """Stop the queries that their tenant's `blocked_queries` would now refuse."""
        for query in self._running.values():
            record = query.record
            limits = map(overrides.limits_of, record.tenant.split(SEPARATOR))
            for own in (each for each in limits if each.blocked_queries):
                with suppress(RequestRejected):  # such as a text that is no query
                    expr, tags = parse(record.query), parse_tags(record.tags)
                    if rules.blocks(own, record.query, expr, tags):
                        query.stop(rules.QueryBlocked(rules.BLOCKED))

    def _within(self, scope: QueryScope) -> list[RunningQuery]:
        return [each for each in self._running.values() if scope.has(each.record)]


def _outcome_of(error: BaseException, *, is_stopped: bool) -> Outcome:
    match error:
        case RequestRejected():
            return "cancelled" if is_stopped else "refused"
        case ClientGone() | asyncio.CancelledError():
            return "abandoned"
        case QueryTimeout():
            return "timeout"
        case BaseExceptionGroup():
            return _outcome_of(error.exceptions[0], is_stopped=is_stopped)
        case _:
            return "failed"
