"""Schedule the objects that events, listings and retries name, a few at a time.

Owns a thread for each object that is being read. Used on one event loop.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from weakref import WeakValueDictionary

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.scheduler import POOL_NICENESS
from loki_py.base.runtime.tasks import backoff_s, in_own_thread
from loki_py.base.system.linux import lower_thread_priority
from loki_py.errors import (
    LokiError,
    NotReady,
    Overloaded,
    RequestRejected,
    Unavailable,
    ValidationFailed,
)
from loki_py.importing.buckets.abc import SourceBucket
from loki_py.importing.feeder.events import BucketEvent, ObjectRef, notification_of
from loki_py.importing.feeder.ledger import Ledger, Quarantined
from loki_py.importing.feeder.reader import ObjectOutcome, ObjectProgress, ObjectReader
from loki_py.importing.feeder.routing import Route, Router
from loki_py.importing.notes import LineCounts, Notes
from loki_py.model.backfill import BackfillResult
from loki_py.model.batch import EntryBatch
from loki_py.storage.removal import Reason

EVENTS_MAX = 100
"""Maximum notifications handled concurrently; more are rejected."""

PUSH_TRIES_MAX = 8
"""Maximum attempts to push a batch, over about half a minute; after that, the import of
the object fails."""

PUSH_PAUSE_S_MAX = 20.0

STOP_S_MAX = 5.0
"""How long a stop waits for the threads; each ends at its next batch."""

RETRY_OBJECTS_MAX = 100
"""The number of quarantined objects that a retry loads at a time."""

WARNINGS_MAX = 100
"""The status shows the warnings of this many objects, the newest."""

_log = logger_of("feeder")


class FeederMetrics:
    """What the feeder counts."""

    def __init__(self, registry: CollectorRegistry) -> None:
        new = Metrics(registry, "loki_py_feeder_")
        self.events = new.counter(
            "events_total", "Notifications: done, failed or invalid.", "outcome"
        )
        self.objects = new.counter(
            "objects_total",
            "Objects: stored, known, ignored, gone, quarantined or failed.",
            "outcome",
        )
        self.warned = new.counter(
            "warned_objects_total", "Objects whose import gave warnings."
        )
        self.entries = new.counter("entries_total", "Entries that were stored.")
        self.bytes = new.counter("read_bytes_total", "Bytes read from source buckets.")
        self.errors = new.counter(
            "errors_total", "Failed listings and calls of SQS.", "operation"
        )
        self.quarantined = new.gauge(
            "quarantined_objects", "Objects in quarantine at the last listing or retry."
        )


class Feeder:
    """Imports objects; no object is read by two of our threads at once.

    Args:
        new_clients: returns the client for each source bucket; may block.
        push: backfills a batch for a tenant.

    Attributes:
        buckets: set once the service has started.
        readings: the objects that are being read.
        outcomes: object counts since startup.
        lines: what became of the lines of those objects, except the failed ones.
        warnings: the last objects that had any, with their warnings.
        last_error: the error of the last object that failed.
    """

    buckets: Mapping[str, SourceBucket]

    def __init__(
        self,
        router: Router,
        ledger: Ledger,
        metrics: FeederMetrics,
        *,
        new_clients: Callable[[], Mapping[str, SourceBucket]],
        push: Callable[[str, EntryBatch], Awaitable[BackfillResult]],
        concurrency: int,
    ) -> None:
        self.router, self.ledger, self.metrics = router, ledger, metrics
        self._new_clients, self._push = new_clients, push
        self._concurrency = concurrency
        self._slots = asyncio.Semaphore(concurrency)
        self._locks = WeakValueDictionary[ObjectRef, asyncio.Lock]()
        self._threads: set[asyncio.Task[ObjectOutcome]] = set()
        self._events_count = 0
        self._is_stopping = False
        self.readings: dict[ObjectRef, ObjectProgress] = {}
        self.outcomes = Counter[ObjectOutcome]()
        self.lines = LineCounts()
        self.warnings = deque[tuple[ObjectRef, list[str]]](maxlen=WARNINGS_MAX)
        self.last_error = ""

    async def start(self) -> None:
        self.buckets = await asyncio.to_thread(self._new_clients)
        loop = asyncio.get_running_loop()

        def sink(tenant: str, batch: EntryBatch) -> BackfillResult:
            stored = asyncio.run_coroutine_threadsafe(self._store(tenant, batch), loop)
            return stored.result()

        count_bytes = self.metrics.bytes.inc
        self._reader = ObjectReader(self.buckets, self.ledger, sink, count_bytes)

    async def stop(self) -> None:
        self._is_stopping = True
        if self._threads:
            await asyncio.wait(self._threads, timeout=STOP_S_MAX)
        for client in self.buckets.values():
            client.close()

    async def notify(self, body: bytes | str) -> BucketEvent:
        """Import a notification's objects; on return, it is safe to acknowledge.

        Raises: ValidationFailed; Unavailable if it must be sent again.
        """
        if self._events_count >= EVENTS_MAX:
            raise Overloaded(f"the feeder is handling {EVENTS_MAX} notifications")
        self._events_count += 1
        outcome = "failed"
        try:
            notification = notification_of(body)
            if url := notification.subscribe_url:
                # Fetching the URL would let any caller choose where we send requests.
                _log.warning("open this URL to confirm the SNS subscription", url=url)
            if (await self.feed(notification.objects))[ObjectOutcome.FAILED]:
                raise NotReady(f"an object was not imported: {self.last_error}")
            outcome = "done"
        except ValidationFailed:
            outcome = "invalid"
            raise
        finally:
            self._events_count -= 1
            self.metrics.events.labels(outcome).inc()
        return notification

    async def feed(
        self, refs: Iterable[ObjectRef], *, is_retry: bool = False
    ) -> Counter[ObjectOutcome]:
        """Import the objects; one that fails does not stop the others."""
        outcomes = Counter[ObjectOutcome]()

        async def work(shared: Iterator[ObjectRef]) -> None:
            for ref in shared:
                outcome = ObjectOutcome.IGNORED
                if route := self.router.route_of(ref):
                    outcome = await self._feed(ref, route, is_retry=is_retry)
                outcomes[outcome] += 1
                self.outcomes[outcome] += 1
                self.metrics.objects.labels(outcome).inc()

        shared = iter(refs)
        await asyncio.gather(*(work(shared) for _ in range(self._concurrency)))
        return outcomes

    async def quarantined(self, count_max: int) -> list[Quarantined]:
        """Return up to `count_max` quarantined objects, across all feeders."""
        return await asyncio.to_thread(
            lambda: list(islice(self.ledger.all_quarantined(), count_max))
        )

    async def count_quarantined(self) -> int:
        count = await asyncio.to_thread(self.ledger.quarantined_count)
        self.metrics.quarantined.set(count)
        return count

    async def retry(self, prefix: str) -> Counter[ObjectOutcome]:
        """Retry the quarantined objects whose addresses start with `prefix`.

        Objects that were deleted, or no longer match a source, leave the quarantine.
        """

        def next_refs() -> list[ObjectRef]:
            chosen = (r.ref for r in records if str(r.ref).startswith(prefix))
            refs = list(islice(chosen, RETRY_OBJECTS_MAX))
            for ref in refs:
                if self.router.route_of(ref) is None:
                    self.ledger.release(ref, Reason.SOURCE_GONE)
            return refs

        records = await asyncio.to_thread(self.ledger.all_quarantined)
        outcomes = Counter[ObjectOutcome]()
        while refs := await asyncio.to_thread(next_refs):
            outcomes += await self.feed(refs, is_retry=True)
        await self.count_quarantined()
        return outcomes

    async def _feed(
        self, ref: ObjectRef, route: Route, *, is_retry: bool
    ) -> ObjectOutcome:
        """Read an object in a task of its own.

        If the caller is cancelled, the task holds its lock and slot until it ends.
        """
        if self._is_stopping:
            return ObjectOutcome.FAILED
        task = asyncio.create_task(
            self._read(ObjectProgress(ref, route), is_retry=is_retry)
        )
        self._threads.add(task)
        task.add_done_callback(self._threads.discard)
        return await asyncio.shield(task)

    async def _read(self, reading: ObjectProgress, *, is_retry: bool) -> ObjectOutcome:
        ref = reading.ref
        async with self._locks.setdefault(ref, asyncio.Lock()), self._slots:
            if self._is_stopping:
                return ObjectOutcome.FAILED
            self.readings[ref] = reading
            try:
                read = partial(self._read_at_low_priority, reading, is_retry=is_retry)
                outcome = await in_own_thread(read, name="feeder")
            except Exception as error:  # noqa: BLE001  # continue with the others
                report = (
                    _log.warning if isinstance(error, LokiError) else _log.exception
                )
                report("object failed", object=str(ref), error=str(error))
                self.last_error = f"{ref}: {error}"
                return ObjectOutcome.FAILED
            finally:
                del self.readings[ref]
        self._record(ref, reading.notes)
        return outcome

    def _record(self, ref: ObjectRef, notes: Notes) -> None:
        self.lines.add(notes.lines)
        if warnings := notes.warnings:
            self.warnings.append((ref, warnings))
            self.metrics.warned.inc()
            _log.warning(
                "object has warnings", object=str(ref), warnings="; ".join(warnings)
            )

    def _read_at_low_priority(
        self, reading: ObjectProgress, *, is_retry: bool
    ) -> ObjectOutcome:
        lower_thread_priority(POOL_NICENESS)
        return self._reader.read(reading, is_retry=is_retry)

    async def _store(self, tenant: str, batch: EntryBatch) -> BackfillResult:
        """Backfill a batch, retrying while an ingester is busy or restarting."""
        reason = ""
        for failures in range(PUSH_TRIES_MAX):
            if failures:
                await asyncio.sleep(backoff_s(failures, max_s=PUSH_PAUSE_S_MAX))
            if self._is_stopping:
                raise NotReady("the feeder is stopping")
            try:
                result = await self._push(tenant, batch)
            except (RequestRejected, Unavailable) as error:
                if isinstance(error, RequestRejected) and _is_final(error.status):
                    raise
                reason = str(error)
            else:
                self.metrics.entries.inc(result.stored)
                return result
        raise Unavailable(reason)


def _is_final(status: int) -> bool:
    return status < 500 and status != 429
