"""Decide whether and when a request to a bucket is retried, and count requests."""

import threading

from prometheus_client import CollectorRegistry, Histogram

from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.tasks import backoff_s
from loki_py.base.time_units import NS_PER_S
from loki_py.config.storage_schema import BackoffConfig

RETRIES_LEFT_MAX = 100
"""The retry budget that all requests share.

Each retry takes one from the budget; a request that succeeds puts back what it took,
plus one. So an occasional error is always retried, and a store that is down gets few
requests.
"""

_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25)


class BucketMetrics:
    """Metrics of requests, under Loki's names where Loki has them.

    Args:
        service: the part of the names after `loki_`.
    """

    def __init__(self, registry: CollectorRegistry, service: str) -> None:
        self.request_seconds = Histogram(
            f"loki_{service}_request_duration_seconds",
            "Time until the object store responded to a request, or failed to.",
            ("operation", "status_code"),
            buckets=_SECONDS,
            registry=registry,
        )
        counter = Metrics(registry, f"loki_{service}_").counter
        self.retries = counter(
            "retries_total", "Requests that were retried.", "operation"
        )
        self.retries_refused = counter(
            "retries_refused_total",
            "Requests not retried because the retry budget was exhausted.",
        )
        self.bytes = counter(
            "bytes_total", "Bytes of objects sent and received.", "operation"
        )


class Retries:
    """The retry budget and the state of one client. Thread-safe.

    Attributes:
        is_unresponsive: the most recently finished request got no response.
        gives_up: the process is stopping, so an unresponsive store gets no requests.
    """

    def __init__(self, config: BackoffConfig, metrics: BucketMetrics) -> None:
        self._config = config
        self._metrics = metrics
        self.is_unresponsive = False
        self.gives_up = False
        self._left = RETRIES_LEFT_MAX
        self._lock = threading.Lock()

    def check_may_send(self) -> None:
        """Raise ConnectionError if requests are no longer sent."""
        if self.is_unresponsive and self.gives_up:
            raise ConnectionError("not sent: no responses, and the process is stopping")

    def note_outcome(
        self, operation: str, *, status: int, tries: int, duration_ns: int
    ) -> None:
        """Record the HTTP status of a request; 0 means no response."""
        self.is_unresponsive = not status
        is_good = 0 < status < 300
        self._metrics.request_seconds.labels(
            operation, "200" if is_good else str(status or "none")
        ).observe(duration_ns / NS_PER_S)
        if is_good:
            with self._lock:
                self._left = min(self._left + tries, RETRIES_LEFT_MAX)

    def pause_s(self, operation: str, tries: int) -> float | None:
        """Return the backoff after this many tries; None if no retry is allowed."""
        if tries > self._config.retries_max or (self.is_unresponsive and self.gives_up):
            return None
        with self._lock:
            if not self._left:
                self._metrics.retries_refused.inc()
                return None
            self._left -= 1
        self._metrics.retries.labels(operation).inc()
        return backoff_s(
            tries - 1,
            min_s=self._config.min_ns / NS_PER_S,
            max_s=self._config.max_ns / NS_PER_S,
        )


def is_transient(status: int) -> bool:
    """Return whether a retry may overcome this HTTP status; 0 means no response."""
    return status >= 500 or status in {0, 408, 429}
