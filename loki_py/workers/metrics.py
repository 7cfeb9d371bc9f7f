"""Add the metrics of workers to those of the main process. Pure.

Counters and histograms add up, and keep what a worker had reported before it ended.
Most gauges describe the whole store already, and are those of the main process.
"""

from collections.abc import Iterable, Sequence

import msgspec
from prometheus_client import CollectorRegistry, Metric

FLAGS = frozenset({"loki_cache_breaker_open"})
"""Gauges that are 1 if they are 1 in any process."""

ADDED_GAUGES = frozenset({
    *FLAGS,
    "loki_inflight_requests",
    "loki_querier_tail_active",
    "loki_py_cache_bytes",
    "loki_py_cache_limit_bytes",
    "loki_py_result_cache_bytes",
    "process_resident_memory_bytes",
})  # fmt: skip

COUNTING_GAUGES = frozenset({"loki_cache_fetched_keys", "loki_cache_hits"})
"""Counters that are gauges only to have Loki's names."""

RETAINED_MAX = 200_000
"""With more series of one metric from ended workers, their counts are forgotten."""

type _Series = tuple[str, tuple[tuple[str, str], ...]]
type _Values = dict[_Series, float]
type Samples = dict[str, bytes]
"""The series of each metric and their values, by its name. They are kept encoded, since
the main process holds them for each worker and tenant."""

_DECODER = msgspec.msgpack.Decoder(_Values)


def samples_of(registry: CollectorRegistry) -> Samples:
    """Return what a worker adds."""
    return {
        metric.name: msgspec.msgpack.encode(_values_of(metric))
        for metric in registry.collect()
        if metric.type in {"counter", "histogram"}
        or metric.name in ADDED_GAUGES | COUNTING_GAUGES
    }


def with_ended(retained: Samples, last: Samples) -> Samples:
    """Return the counts of all ended workers, given the last samples of another."""
    names = {*retained, *last} - ADDED_GAUGES
    sums = ((name, _sum_of({}, name, (retained, last))) for name in names)
    return {
        name: msgspec.msgpack.encode(values)
        for name, values in sums
        if len(values) <= RETAINED_MAX
    }


def total_of(own: Metric, others: Sequence[Samples]) -> Metric:
    """Add the workers' samples to a metric; the main process has all their metrics."""
    metric = Metric(own.name, own.documentation, own.type, own.unit)
    for (name, labels), total in _sum_of(_values_of(own), own.name, others).items():
        metric.add_sample(name, dict(labels), min(total, 1) if name in FLAGS else total)
    return metric


def _values_of(metric: Metric) -> _Values:
    # A count may have become a scalar of numpy, which cannot be encoded.
    return {(s.name, tuple(s.labels.items())): float(s.value) for s in metric.samples}


def _sum_of(values: _Values, name: str, others: Iterable[Samples]) -> _Values:
    for encoded in (samples[name] for samples in others if name in samples):
        for series, value in _DECODER.decode(encoded).items():
            values[series] = values.get(series, 0) + value
    return values
