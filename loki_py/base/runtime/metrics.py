"""The process's metrics: the registry, and the metrics common to all servers."""

import platform
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import cache

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    GCCollector,
    Histogram,
    Info,
    Metric,
    PlatformCollector,
    ProcessCollector,
)
from prometheus_client.registry import Collector

from loki_py.base.runtime.caches import CACHES, SizedCache
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import NS_PER_S

TENANTS_MAX = 10_000
"""Only this many of the most recently active tenants have their own series."""

_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100)


@dataclass(frozen=True, slots=True)
class Metrics:
    """Registers metrics whose names begin with `prefix`."""

    registry: CollectorRegistry
    prefix: str

    def counter(self, name: str, text: str, *labels: str) -> Counter:
        return Counter(self.prefix + name, text, labels, registry=self.registry)

    def gauge(self, name: str, text: str, *labels: str) -> Gauge:
        return Gauge(self.prefix + name, text, labels, registry=self.registry)

    def histogram(self, name: str, text: str) -> Histogram:
        """Return a histogram of seconds."""
        name = self.prefix + name
        return Histogram(name, text, buckets=_SECONDS, registry=self.registry)


_Series = dict[tuple[tuple[Counter, ...], tuple[str, ...]], list[Counter]]
"""One tenant's metric series, keyed by counters and label values."""


class TenantSeries:
    """Counter series of recently active tenants; evicted series restart at 0."""

    def __init__(self) -> None:
        self._series = Lru[_Series](TENANTS_MAX, on_evict=_unregister)

    def of(self, counter: Counter, tenant: str, labels: tuple[str, ...]) -> Counter:
        """Return the counter's series, and mark the tenant as recently used."""
        return self.of_each((counter,), tenant, labels)[0]

    def of_each(
        self, counters: tuple[Counter, ...], tenant: str, labels: tuple[str, ...]
    ) -> list[Counter]:
        """Like `of`, for counters that are always used together."""
        own = self._series.get(tenant)
        if own is None:
            self._series.put(tenant, own := {})
        found = own.get((counters, labels))
        if found is None:
            found = own[counters, labels] = [each.labels(*labels) for each in counters]
        return found


def _unregister(series: _Series) -> None:
    for counters, labels in series:
        for counter in counters:
            counter.remove(*labels)


def new_registry(version: str) -> CollectorRegistry:
    """Return a registry with process, platform, GC, cache and build metrics."""
    registry = CollectorRegistry(auto_describe=True)
    ProcessCollector(registry=registry)
    PlatformCollector(registry=registry)
    GCCollector(registry=registry)
    text = "Bytes in each cache in memory."
    registry.register(_by_cache("loki_py_cache_bytes", text, lambda c: c.size_bytes))
    text = "Bytes that each cache in memory may hold."
    registry.register(
        _by_cache("loki_py_cache_limit_bytes", text, lambda c: c.size_bytes_max)
    )
    build = Info("loki_build", "The version of this process.", registry=registry)
    build.info({"version": version, "pythonversion": platform.python_version()})
    return registry


@dataclass(frozen=True, eq=False)
class Refreshed(Collector):
    """A metric that is not registered itself, and is updated at each scrape."""

    metric: Counter | Gauge
    refresh: Callable[[], None]

    def describe(self) -> Iterable[Metric]:
        return self.metric.describe()

    def collect(self) -> Iterable[Metric]:
        self.refresh()
        return self.metric.collect()


def _by_cache(name: str, text: str, size_of: Callable[[SizedCache], int]) -> Refreshed:
    gauge = Gauge(name, text, ["cache"], registry=None)

    def refresh() -> None:
        sums = defaultdict[str, int](int)
        for label, each in CACHES.named():
            sums[label] += size_of(each)
        for label, size_bytes in sums.items():
            gauge.labels(label).set(size_bytes)

    return Refreshed(gauge, refresh)


def log_events_of(log_level: LogLevel) -> Refreshed:
    """Return the metric of the events in the process's own log."""
    text = "Lines of this process's own log."
    events = Counter("loki_internal_log_messages", text, ["level"], registry=None)
    shown = dict.fromkeys(log_level.counts, 0)

    def refresh() -> None:
        for level, count in log_level.counts.items():
            before, shown[level] = shown[level], count
            events.labels(level).inc(max(count - before, 0))

    return Refreshed(events, refresh)


class RequestMetrics:
    """Metrics for the number of requests in flight, and for request durations.

    Both are cheap enough for every push: the series for each label set is cached.
    """

    def __init__(self, registry: CollectorRegistry) -> None:
        durations = Histogram(
            "loki_request_duration_seconds",
            "Time (in seconds) spent serving HTTP requests.",
            ("method", "route", "status_code", "ws"),
            buckets=_SECONDS,
            registry=registry,
        )
        new = Metrics(registry, "loki_")
        in_flight = new.gauge(
            "inflight_requests",
            "Requests in progress.",
            "method",
            "route",
        )
        self.panics = new.counter(
            "panic_total", "Requests that failed for an unexpected reason."
        )
        self._durations_of = cache(durations.labels)
        self._in_flight_of = cache(in_flight.labels)

    def in_flight(self, method: str, route: str) -> AbstractContextManager[object]:
        """Count a request as in flight inside the context; see `observe` on `route`."""
        return self._in_flight_of(method, route).track_inprogress()

    def observe(
        self, *, method: str, route: str, status: int, duration_ns: int
    ) -> None:
        """Count one finished request.

        Args:
            route: the name of the route, never the path as it was requested, so
                that the number of label sets stays bounded.
        """
        child = self._durations_of(method, route, status, "false")
        child.observe(duration_ns / NS_PER_S)
