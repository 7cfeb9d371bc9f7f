"""Deleted and expired entries never appear in results, for any kind of query."""

import threading
from dataclasses import replace

import numpy as np
import pytest
from fakes.memory_store import MemoryStore
from fakes.rigs.query_sources import API, NOW, WEB, FakeIngester, FakeStore, entries
from fakes.scans import Batches, batches_of, run_leaf

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.runtime.scheduler import Job
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.deletion.active import ActiveTombstones
from loki_py.deletion.requests import RequestState
from loki_py.deletion.store import DeleteStore
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.sources.catalog import Sources
from loki_py.scan.spec import Columns, Scan

S = 1_000_000_000
ANY = (Matcher("app", MatchType.REGEXP, ".+"),)
BATCH = entries(
    (API, -30, "secret 1"), (API, -20, "plain"), (WEB, -10, "secret 2"), (API, -5, "x")
)


class Setup:
    """Query sources with one ingester, and helpers to delete and read its entries."""

    def __init__(self, batch=BATCH, **limits):
        self.clock = ManualClock(NOW)
        self.requests = DeleteStore(MemoryStore())
        self.tombstones = ActiveTombstones(
            self.requests, StaticOverrides(Limits.from_mapping(limits)), self.clock
        )
        self.sources = Sources(
            [FakeIngester(batch)], FakeStore(), tombstones=self.tombstones
        )

    def delete(self, query, start=-60, end=0):
        request = self.requests.create(
            "t", query, start_ns=NOW + start * S, end_ns=NOW + end * S, now_ns=NOW
        )
        self.tombstones.changed("t")
        return request

    async def lines(self, columns=None, *, start=-3600):
        scan = Scan(ANY, NOW + start * S, NOW, columns or Columns())
        [found] = (await self.sources.select("t", scan)).tenants
        batches = batches_of(found.recent, scan, tombstones=found.tombstones)
        if not scan.columns.line:
            assert all(batch.line is None for batch in batches)
            return sum(map(len, batches))
        return [line for batch in batches for line in batch.line.to_pylist()]

    async def series(self):
        found = await self.sources.series("t", ANY, start_ns=NOW - 3600 * S, end_ns=NOW)
        return set(found.value)


@pytest.mark.parametrize("query", [None, '{app="other"} |= "x"'])
async def test_fragments_without_matching_deletes_are_read_as_usual(query):
    setup, scan = Setup(), Scan(ANY, NOW - 60 * S, NOW, Columns(line=False))
    if query:
        setup.delete(query)
    [found] = (await setup.sources.select("t", scan)).tenants

    run = run_leaf(found.recent, scan, Batches(), tombstones=found.tombstones)

    assert run.listed == ["columns ingester rows<=4"]


async def test_a_deletion_hides_entries_at_once():
    """The entries are also hidden from queries that only count them."""
    setup = Setup()
    assert await setup.lines() == ["secret 1", "plain", "secret 2", "x"]

    setup.delete('{app="api"}', end=-10)

    assert await setup.lines() == ["secret 2", "x"]
    assert await setup.lines(Columns(line=False, metadata=frozenset())) == 2


async def test_delete_with_a_line_filter_applies_to_scans_that_request_no_lines():
    """Such a scan reads the lines to filter them, but does not return them."""
    setup = Setup()
    setup.delete('{app=~".+"} |= "secret"')

    assert await setup.lines() == ["plain", "x"]
    assert await setup.lines(Columns(line=False, metadata=frozenset())) == 2


async def test_series_with_all_entries_deleted_are_not_listed():
    """One series is deleted by a line filter, one by two adjacent time ranges."""
    setup = Setup()
    assert await setup.series() == {API, WEB}

    first = setup.delete('{app="web"} |= "secret"')
    assert await setup.series() == {API}
    setup.delete('{app="api"}', -60, -20)
    assert await setup.series() == {API}
    setup.delete('{app="api"}', -20, 0)
    assert await setup.series() == set()

    setup.requests.mark("t", first.id, RequestState.CANCELLED)
    setup.tombstones.changed("t")
    assert await setup.series() == {WEB}
    names, _ = await setup.sources.labels("t", ANY, name=None, start_ns=0, end_ns=NOW)
    values, _ = await setup.sources.labels("t", ANY, name="app", start_ns=0, end_ns=NOW)
    assert (names, values) == (["app", "env"], ["web"])


async def test_series_are_checked_while_all_runners_are_busy():
    """The check may wait for other members, which may be waiting for our runners."""
    setup, may_end = Setup(), threading.Event()
    executor = QueryExecutor(threads_count=1, concurrent_max=1, outstanding_max=1)
    setup.sources = replace(setup.sources, coordinate=executor.coordinate)
    setup.delete('{app="web"} |= "secret"')
    busy = executor.threads_of("t").runners.submit(may_end.wait, 30)
    executor.serve_loop()
    await setup.lines()  # loads the tombstones

    with Job("t"):
        assert await setup.series() == {API}

    assert not busy.done()
    may_end.set()


async def test_expired_entries_are_hidden_as_time_passes():
    """The tenant's retention applies to all streams; `api` has a shorter period."""
    setup = Setup(
        retention_period="1d1m",
        retention_stream=[{"selector": '{app="api"}', "priority": 1, "period": "24h"}],
    )
    assert len(await setup.lines()) == 4

    setup.clock.advance(86_400 * S - 15 * S)
    assert await setup.lines() == ["secret 2", "x"]
    setup.clock.advance(90 * S)
    assert await setup.lines() == []
    assert await setup.series() == set()


async def test_deletion_mode_disabled_ignores_requests():
    """Loki behaves the same way."""
    setup = Setup(deletion_mode="disabled")
    setup.delete("{}")

    assert len(await setup.lines()) == 4


@pytest.mark.parametrize("seed", range(5))
async def test_random_deletes_agree_with_a_loop_over_the_rows(seed):
    """Each delete request has a time range and a line filter."""
    rng = np.random.default_rng(seed)
    apps = [LabelSet.of({"app": name}) for name in "abc"]
    rows = [
        (apps[rng.integers(3)], -int(rng.integers(1, 100)), f"line {rng.integers(9)}")
        for _ in range(200)
    ]
    setup = Setup(entries(*rows))
    remaining = [(labels.get("app"), at, line) for labels, at, line in rows]
    for _ in range(4):
        app, digit = "abc"[rng.integers(3)], str(rng.integers(9))
        start, length = -int(rng.integers(20, 100)), int(rng.integers(1, 20))
        setup.delete(f'{{app="{app}"}} |= "{digit}"', start, start + length)
        remaining = [
            (a, at, line)
            for a, at, line in remaining
            if not (a == app and start <= at < start + length and digit in line)
        ]

    assert sorted(await setup.lines()) == sorted(line for *_, line in remaining)
