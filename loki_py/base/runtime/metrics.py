"""The process's metrics: the registry, and the metrics common to all servers."""

import asyncio
import platform
import threading
from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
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
    disable_created_metrics,
    generate_latest,
)
from prometheus_client.metrics_core import CounterMetricFamily
from prometheus_client.registry import Collector

from loki_py.base.runtime.caches import CACHES, SizedCache
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.tasks import stepwise
from loki_py.base.time_units import NS_PER_S

TENANTS_MAX = 10_000
"""Only this many of the most recently active tenants have their own series."""

FORMATTED_SAMPLES_MAX = 500
"""A scrape formats the metrics that it has collected once they have more samples."""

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

    def histogram(
        self, name: str, text: str, *, buckets: Sequence[float] = _SECONDS
    ) -> Histogram:
        """Return a histogram of seconds."""
        name = self.prefix + name
        return Histogram(name, text, buckets=buckets, registry=self.registry)


_Series = dict[tuple["TenantCounters", tuple[str, ...]], "array[float]"]
"""A tenant's counts, by counters and label values."""


class TenantSeries:
    """Counter series of recently active tenants; evicted series restart at 0.

    Series outlast their tenant's activity, so they are kept as plain numbers. The
    library's objects take several times as much memory, and have a lock each.
    """

    def __init__(self, registry: CollectorRegistry) -> None:
        self._registry = registry
        self._series = Lru[_Series](TENANTS_MAX)
        self._lock = threading.Lock()

    def counters(self, texts: Mapping[str, str], *labels: str) -> TenantCounters:
        """Register counters that grow together; `texts` has their help by name."""
        counters = TenantCounters(self, texts, labels)
        self._registry.register(counters)
        return counters

    def add(
        self,
        counters: TenantCounters,
        tenant: str,
        labels: tuple[str, ...],
        amounts: Sequence[float],
    ) -> None:
        with self._lock:
            own = self._series.get(tenant)
            if own is None:
                self._series.put(tenant, own := {})
            counts = own.get((counters, labels))
            if counts is None:
                own[counters, labels] = array("d", amounts)
                return
            for position, amount in enumerate(amounts):
                counts[position] += amount

    def of(
        self, counters: TenantCounters
    ) -> list[tuple[tuple[str, ...], array[float]]]:
        with self._lock:
            return [
                (labels, counts)
                for own in self._series.values()
                for (owner, labels), counts in own.items()
                if owner is counters
            ]


@dataclass(frozen=True, eq=False)
class TenantCounters(Collector):
    """Counters with the same labels, whose values are in a `TenantSeries`."""

    series: TenantSeries
    texts: Mapping[str, str]
    labels: tuple[str, ...]

    def add(self, tenant: str, labels: tuple[str, ...], *amounts: float) -> None:
        """Add an amount to each counter, and mark the tenant as recently used."""
        assert len(amounts) == len(self.texts)
        self.series.add(self, tenant, labels, amounts)

    def collect(self) -> Iterable[Metric]:
        found = self.series.of(self)
        for position, (name, text) in enumerate(self.texts.items()):
            metric = CounterMetricFamily(name, text, labels=self.labels)
            for labels, counts in found:
                metric.add_metric(labels, counts[position])
            yield metric


@dataclass(frozen=True, eq=False)
class _Collected(Collector):
    """Metrics that were collected on the event loop; any thread may format them."""

    metrics: Sequence[Metric]

    def collect(self) -> Iterable[Metric]:
        return self.metrics


async def text_of(
    registry: CollectorRegistry,
    completed: Callable[[Metric], Metric] = lambda metric: metric,
) -> bytes:
    """Return all metrics in Prometheus' text format.

    Many have a series for each tenant. A sample takes several times the memory of its
    text, so only a few metrics are held at a time.

    Args:
        completed: adds the counts of other processes to a metric; runs on a thread.
    """

    def formatted(metrics: Sequence[Metric]) -> bytes:
        return b"".join(generate_latest(_Collected([completed(m)])) for m in metrics)

    texts, waiting, samples_count = [], [], 0
    async for metric in stepwise(registry.collect()):
        waiting.append(metric)
        samples_count += len(metric.samples)
        if samples_count > FORMATTED_SAMPLES_MAX:
            texts.append(await asyncio.to_thread(formatted, waiting))
            waiting, samples_count = [], 0
    return b"".join([*texts, await asyncio.to_thread(formatted, waiting)])


def new_registry(version: str) -> CollectorRegistry:
    """Return a registry with process, platform, GC, cache and build metrics."""
    # Prometheus would store the times of creation as further series.
    disable_created_metrics()  # type: ignore[no-untyped-call]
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
