"""The text of `/metrics`, with many tenants."""

import tracemalloc

import pytest
from prometheus_client import CollectorRegistry, generate_latest

from loki_py.base.runtime.metrics import Metrics, TenantSeries, new_registry, text_of


@pytest.fixture
def registry():
    registry = CollectorRegistry()
    series = TenantSeries(registry)
    for kind in range(6):
        texts = {f"lines_{kind}": "Lines.", f"bytes_{kind}": "Bytes."}
        counters = series.counters(texts, "tenant")
        for number in range(600):
            counters.add(f"team-{number}", (f"team-{number}",), number, kind)
    Metrics(registry, "").gauge("last", "Follows the large metrics.").set(7)
    return registry


async def test_text_has_every_sample_once(registry):
    assert await text_of(registry) == generate_latest(registry)


async def test_scrape_does_not_hold_the_samples_of_all_metrics(registry):
    await text_of(registry)  # starts a thread
    tracemalloc.start()
    try:
        text = await text_of(registry)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak_bytes < 5 * len(text)


async def test_counters_and_histograms_have_no_series_for_their_creation():
    new = Metrics(new_registry("1"), "")
    new.counter("lines", "Lines.").inc()
    new.histogram("pause", "Pauses.").observe(1)

    text = await text_of(new.registry)

    assert b"lines_total 1.0" in text
    assert b"_created" not in text
