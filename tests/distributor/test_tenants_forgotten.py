"""Metrics and rate limit state of the least recently active tenants are evicted."""

import tracemalloc

from prometheus_client import CollectorRegistry

from loki_py.config.limits import Limits
from loki_py.distributor import metrics, rate_limits
from loki_py.workers.metrics import samples_of


def test_metrics_are_kept_only_for_the_most_recently_active_tenants(monkeypatch):
    """The counters of an evicted tenant restart at 0."""
    monkeypatch.setattr("loki_py.base.runtime.metrics.TENANTS_MAX", 2)
    registry = CollectorRegistry()
    counted = metrics.DistributorMetrics(registry)

    for tenant in ("a", "b", "a", "c", "a"):
        counted.truncated(tenant, 1)
        counted.received(metrics.Sender(tenant, "loki", 0), metrics.Received(1, 5, 0))

    found = {
        (sample.labels["tenant"], sample.value)
        for metric in registry.collect()
        for sample in metric.samples
        if sample.name == "loki_distributor_lines_received_total"
    }
    shown = {s.labels["tenant"] for m in registry.collect() for s in m.samples}
    assert found == {("a", 3), ("c", 1)}
    assert shown == {"a", "c"}


def test_rate_state_is_retained_for_the_tenants_that_pushed_last(monkeypatch):
    """The token bucket of a tenant that keeps pushing is not evicted."""
    monkeypatch.setattr(rate_limits, "TENANTS_MAX", 2)
    limiter = rate_limits.RateLimiter()
    limits = Limits.model_construct(ingestion_rate_bytes=1, ingestion_burst_bytes=10)

    def left_of(tenant):
        limiter.take(tenant, limits, entries_count=1, size_bytes=1, now_ns=0)
        return limiter._buckets.get(tenant).bytes_left

    assert [left_of(tenant) for tenant in "abaca"] == [9, 9, 8, 9, 7]


def test_series_of_a_tenant_take_little_memory_here_and_in_the_main_process():
    """They stay after the tenant has left, and the main process has each worker's."""
    registry, tenants = CollectorRegistry(), 1_000
    counted = metrics.DistributorMetrics(registry)

    tracemalloc.start()
    for number in range(tenants):
        sender = metrics.Sender(f"tenant-{number}", "loki", 0)
        counted.received(sender, metrics.Received(1, 5, 0))
    samples = samples_of(registry)
    used_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert "loki_distributor_lines_received" in samples
    assert used_bytes / tenants < 2_500
