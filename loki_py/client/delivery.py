"""Push entries from a background thread, so that callers never wait.

The queue is limited in entries and bytes; entries that do not fit are dropped and
counted. Queued entries are pushed until the store accepts or refuses them, or until
`close` has waited long enough.
"""

import threading
from collections import deque
from dataclasses import dataclass
from functools import partial
from typing import TypeAlias

from loki_py.client.bodies import JSON_HEADERS, PUSH, Item, bodies
from loki_py.client.connection import Connections, RequestFailed, Server, backoff_s
from loki_py.client.pools import cache_log_levels

Queued: TypeAlias = tuple[Item, int]

THREAD_NAME = "loki-py-delivery"


@dataclass(frozen=True, slots=True)
class Bounds:
    """The size limits and timeouts of the delivery queue.

    Attributes:
        batch_s: the longest time that an entry waits for others to be sent with it.
        close_s: the longest time that a call of `flush` or `close` waits for the store.
    """

    queue_entries_max: int = 10_000
    queue_bytes_max: int = 16 << 20
    batch_entries_max: int = 1000
    batch_s: float = 1.0
    close_s: float = 5.0


@dataclass(slots=True)
class Counts:
    """The number of entries with each delivery outcome.

    Attributes:
        sent: stored.
        dropped: did not fit into the queue.
        refused: refused by the store as invalid.
        undelivered: still queued when `close` gave up.
        failed_attempts: requests that failed and are retried.
    """

    sent: int = 0
    dropped: int = 0
    refused: int = 0
    undelivered: int = 0
    failed_attempts: int = 0


class Delivery:
    """A bounded queue and the thread that empties it."""

    def __init__(self, server: Server, bounds: Bounds) -> None:
        self._server = server
        self._connections = Connections(server)
        self._bounds = bounds
        self._changed = threading.Condition()
        self._queue: deque[Queued] = deque()
        self._queued_bytes = 0
        self._in_flight: list[Item] = []
        self._undelivered: list[Item] = []
        self._is_flushing = False
        self._flushes = 0
        self._is_closed = False
        self._thread: threading.Thread | None = None
        self.counts = Counts()
        self.last_error: RequestFailed | None = None

    def offer(self, item: Item) -> bool:
        """Queue an entry; return False at once if it does not fit."""
        size = len(item[1][1])
        with self._changed:
            if (
                self._is_closed
                or len(self._queue) >= self._bounds.queue_entries_max
                or self._queued_bytes + size > self._bounds.queue_bytes_max
            ):
                self.counts.dropped += 1
                return False
            self._queue.append((item, size))
            self._queued_bytes += size
            if self._thread is None:
                cache_log_levels()
                thread = threading.Thread(
                    target=self._run, name=THREAD_NAME, daemon=True
                )
                thread.start()
                self._thread = thread
            if len(self._queue) in {1, self._bounds.batch_entries_max}:
                self._changed.notify_all()
        return True

    def flush(self) -> bool:
        """Send the queued entries; return whether none are left to send.

        Blocks until the queue is empty, an attempt fails, or `close_s` has passed.
        """
        cache_log_levels()
        with self._changed:
            failed = self.counts.failed_attempts
            self._is_flushing = True
            self._flushes += 1
            self._changed.notify_all()
            self._changed.wait_for(
                lambda: not self._has_work() or self.counts.failed_attempts > failed,
                self._bounds.close_s,
            )
            self._is_flushing = False
            return not self._has_work()

    def close(self) -> None:
        """Flush, end the thread, and count the entries that are left."""
        self.flush()
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
            thread, self._thread = self._thread, None
            left = [*self._in_flight, *(item for item, _ in self._queue)]
            self._queue.clear()
            self._in_flight = []
            self._undelivered += left
            self.counts.undelivered += len(left)
        if thread is not None and not left:
            thread.join(self._bounds.close_s)
        self._connections.close()

    @property
    def is_closed(self) -> bool:
        return self._is_closed

    def reopened(self) -> "Delivery":
        """Return a new `Delivery` that takes over the counts and the unsent entries."""
        successor = Delivery(self._server, self._bounds)
        successor.counts, self.counts.undelivered = self.counts, 0
        for item in self._undelivered:
            successor.offer(item)
        return successor

    def _has_work(self) -> bool:
        return bool(self._queue or self._in_flight)

    def _run(self) -> None:
        while batch := self._next_batch():
            for body, count in bodies(batch):
                self._deliver(body, count)

    def _next_batch(self) -> list[Item]:
        """Wait for the next batch of entries; return an empty list once closed."""
        bounds = self._bounds
        with self._changed:
            self._changed.wait_for(lambda: self._queue or self._is_closed)
            self._changed.wait_for(
                lambda: (
                    len(self._queue) >= bounds.batch_entries_max
                    or self._is_flushing
                    or self._is_closed
                ),
                bounds.batch_s,
            )
            batch: list[Item] = []
            while self._queue and len(batch) < bounds.batch_entries_max:
                item, size = self._queue.popleft()
                self._queued_bytes -= size
                batch.append(item)
            self._in_flight = batch.copy()
            return batch

    def _deliver(self, body: bytes, count: int) -> None:
        attempt = 0
        while not self._is_closed:
            flushes = self._flushes
            error = self._attempt(body)
            with self._changed:
                if error is None or not error.is_retryable:
                    self._done(count, error)
                    return
                attempt += 1
                self.last_error = error
                self.counts.failed_attempts += 1
                self._changed.notify_all()
                self._changed.wait_for(
                    # A flush ends only the current backoff, not later ones.
                    partial(self._should_end_backoff, flushes),
                    backoff_s(attempt, asked_s=error.retry_after_s),
                )

    def _should_end_backoff(self, flushes: int) -> bool:
        return self._is_closed or self._flushes != flushes

    def _attempt(self, body: bytes) -> RequestFailed | None:
        try:
            self._connections.post(PUSH, body, JSON_HEADERS)
        except RequestFailed as error:
            return error
        except Exception as error:  # noqa: BLE001  # no error may end the thread
            return RequestFailed(f"{type(error).__name__}: {error}", status=400)
        return None

    def _done(self, count: int, error: RequestFailed | None) -> None:
        if self._is_closed:
            return  # counted as undelivered already
        if error is None:
            self.counts.sent += count
        else:
            self.last_error = error
            self.counts.refused += count
        del self._in_flight[:count]
        self._changed.notify_all()
