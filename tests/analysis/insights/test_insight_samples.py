"""Insight samples are evenly spread and bounded in lines, bytes and data read."""

import asyncio

import numpy as np
import pytest
from fakes.buckets import Bucket
from fakes.entry_batches import batch_of
from fakes.rigs.stored_entries import NOW, S

from loki_py.analysis import scans
from loki_py.analysis.insights import reservoir
from loki_py.analysis.insights.service import InsightQuerier, SampleRequest
from loki_py.base.runtime.clock import ManualClock
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader

LINES = 4_000
SPAN_NS = LINES * S


@pytest.fixture
def sampled():
    """Return a function that samples (time, line, level) rows from a pack."""
    bucket, clock = Bucket(), ManualClock(NOW + SPAN_NS)
    executor = QueryExecutor(threads_count=2, concurrent_max=2, outstanding_max=9)
    reader, overrides = StoreReader(bucket.store, clock), StaticOverrides(Limits())
    querier = Querier(Sources([], reader), executor, overrides, clock)
    insights = InsightQuerier(querier, executor, overrides, clock)

    def sampled(rows, stages="", size=200, **options):
        entries = [
            ({"a": "b"}, t, line, {"detected_level": lv}) for t, line, lv in rows
        ]
        bucket.flush(batch_of(entries))
        request = SampleRequest('{a="b"}' + stages, NOW, NOW + SPAN_NS, size, **options)
        return asyncio.run(insights.compute("t", lambda _: [], request)).samples[0]

    yield sampled
    executor.close()
    reader.close()


def read_at_most(monkeypatch, size_bytes):
    monkeypatch.setattr(scans, "WHOLE_BYTES_MAX", size_bytes)
    monkeypatch.setattr(scans, "SHARE_BYTES", size_bytes)


def steady(text="line {}"):
    return [(NOW + n * S, text.format(n), "info") for n in range(LINES)]


def quarters_of(sample):
    return np.bincount((sample.lines["timestamp_ns"].to_numpy() - NOW) * 4 // SPAN_NS)


def test_sample_is_spread_over_the_range(sampled):
    sample = sampled(steady())

    assert (len(sample.lines), sample.total) == (200, LINES)
    assert quarters_of(sample) == pytest.approx([50] * 4, abs=20)


def test_lines_of_one_timestamp_are_sampled_evenly(sampled):
    sample = sampled([(NOW, str(n), "info") for n in range(LINES)])

    numbers = sample.lines["line"].cast(int).to_numpy()
    assert np.bincount(numbers * 4 // LINES) == pytest.approx([50] * 4, abs=20)


def test_rare_errors_are_all_sampled_and_their_count_is_not_scaled_up(sampled):
    sample = sampled(
        [*steady(), *((NOW + n, f"lost {n}", "error") for n in range(1, 8))]
    )

    assert sample.lines.filter("is_error")["weight"].to_list() == [1] * 7
    assert sample.total == pytest.approx(LINES + 7)


def test_long_lines_make_the_sample_smaller(sampled, monkeypatch):
    monkeypatch.setattr(reservoir, "POOL_BYTES_MAX", 5_000)

    sample = sampled(steady("{:0100}"))

    assert (len(sample.lines), sample.total) == (50, LINES)


def test_range_above_the_read_limit_is_estimated_from_a_share(sampled, monkeypatch):
    read_at_most(monkeypatch, 40_000)

    sample = sampled(steady("{:0100}"), size=100)

    assert sample.total == pytest.approx(LINES, rel=0.05)
    assert quarters_of(sample) == pytest.approx([25] * 4, abs=15)
    assert sample.shares == pytest.approx((0.1, 0.1))


def test_few_errors_outside_the_share_are_counted_exactly(sampled, monkeypatch):
    read_at_most(monkeypatch, 40_000)
    errors = [(NOW + n * 500 * S + 1, "lost", "error") for n in range(7)]

    sample = sampled(steady("{:0100}") + errors, size=100, counts_errors=True)

    assert sample.lines.filter("is_error")["weight"].to_list() == [1] * 7
    assert sample.shares == pytest.approx((0.1, 1), rel=0.01)


def test_share_grows_until_a_rare_line_is_found(sampled, monkeypatch):
    read_at_most(monkeypatch, 1_000)

    sample = sampled(steady(), ' |= "line 3999"')

    assert (sample.total, sample.is_sampled) == (1, False)


def test_sample_size_stays_linear_when_each_line_has_a_new_field_name(sampled):
    sample = sampled(steady('{{"key_{0}":"v","n":{0}}}'), size=LINES)

    assert len(sample.cells) == 4 * LINES
