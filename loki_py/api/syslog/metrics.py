"""The metrics of the syslog listeners, and their warnings."""

from collections import defaultdict

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import Throttle, logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.time_units import MINUTE_NS

_log = logger_of("syslog")


class SyslogMetrics:
    def __init__(self, registry: CollectorRegistry, clock: Clock) -> None:
        new = Metrics(registry, "loki_py_syslog_")
        self.messages = new.counter(
            "messages_total", "Syslog messages that were parsed."
        )
        self.connections = new.gauge("connections", "Open syslog connections.")
        self._dropped = new.counter(
            "dropped_messages_total",
            "Syslog messages and datagrams that were not stored, by reason.",
            "reason",
        )
        self._adjusted = new.counter(
            "adjusted_messages_total",
            "Syslog messages that were changed to fit a limit, by reason.",
            "reason",
        )
        self._clock = clock
        self._throttles = defaultdict[str, Throttle](lambda: Throttle(MINUTE_NS))

    def dropped(self, reason: str, count: int, **details: object) -> None:
        self._dropped.labels(reason).inc(count)
        if count:
            self.warn(f"syslog messages dropped: {reason}", count=count, **details)

    def adjusted(self, reason: str, count: int) -> None:
        self._adjusted.labels(reason).inc(count)
        if count:
            self.warn(f"syslog messages adjusted: {reason}", count=count)

    def warn(self, event: str, **details: object) -> None:
        """Log each of a fixed set of events at most once a minute."""
        suppressed = self._throttles[event].take(self._clock.monotonic_ns())
        if suppressed is not None:
            _log.warning(event, **details, suppressed=suppressed)
