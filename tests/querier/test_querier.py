"""Tests of the querier's public methods, with fake ingesters that hold one batch."""

import asyncio

import pytest
from fakes.rigs.query_sources import API, NOW, WEB, FakeIngester, FakeStore, S, entries

from loki_py.base.runtime.clock import ManualClock
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import DataUnreadable, QueryInvalid, QueryTimeout, RequestRejected
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.requests import InstantRequest, MetadataRequest, RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.shared_ranges import SharedRanges
from loki_py.querier.sources.catalog import Sources

BATCH = entries(
    (API, -30, "GET /a 200"),
    (API, -20, "GET /b 500"),
    (WEB, -10, "hello"),
    (API, -5, "GET /c 200"),
)


@pytest.fixture
def make():
    executors = []

    def querier(*ingesters, store=None, **limits):
        executor = QueryExecutor(threads_count=2, concurrent_max=2, outstanding_max=9)
        executors.append(executor)
        return Querier(
            Sources(ingesters, store or FakeStore()),
            executor,
            StaticOverrides(Limits.from_mapping(limits)),
            ManualClock(NOW),
        )

    yield querier
    for executor in executors:
        executor.close()


def ranged(query, **overrides):
    defaults = {
        "start_ns": NOW - 60 * S,
        "end_ns": NOW,
        "step_ns": 60 * S,
        "limit": 100,
    }
    return RangeRequest(query, **{**defaults, **overrides})


async def test_a_log_query_returns_the_newest_entries_first(make):
    response = await make(FakeIngester(BATCH)).query_range("t", ranged('{app="api"}'))

    assert response.result.data.line.to_pylist() == [
        "GET /c 200",
        "GET /b 500",
        "GET /a 200",
    ]
    assert response.cost.rows_returned == 3
    assert response.cost.read.head_rows == 3
    assert response.cost.ingesters_reached == 1


class UnlistedStore(FakeStore):
    """A store whose index must be listed first; records its calls."""

    def __init__(self):
        super().__init__()
        self.calls = []
        self.is_listing = asyncio.Event()

    def is_prepared(self, tenant, start_ns):
        return ("prepare", tenant) in self.calls

    async def get(self, tenant, start_ns):
        self.calls.append(("prepare", tenant))
        self.is_listing.set()

    async def select(self, tenant, scan, **options):
        self.calls.append(("select", tenant))
        return await super().select(tenant, scan, **options)


async def test_index_is_listed_while_ingesters_are_called_and_searched_afterwards(make):
    store = UnlistedStore()

    class WaitingIngester(FakeIngester):
        async def select(self, tenant, scan):
            await store.is_listing.wait()
            store.calls.append(("ingester", tenant))
            return await super().select(tenant, scan)

    querier = make(WaitingIngester(BATCH, frozenset({"pack"})), store=store)

    for _ in range(2):
        await querier.query_range("t", ranged('{app="api"}'))

    once = [("ingester", "t"), ("select", "t")]
    assert store.calls == [("prepare", "t"), *once, *once]
    assert store.skipped == {"pack"}


async def test_entries_of_two_replicas_are_returned_once(make):
    querier = make(FakeIngester(BATCH, origin="a"), FakeIngester(BATCH, origin="b"))

    response = await querier.query_range("t", ranged('{app=~".+"} |= "GET"'))

    assert len(response.result.data) == 3
    assert response.cost.read.duplicates == 4


async def test_packs_that_an_ingester_covers_are_skipped(make):
    store = FakeStore()
    ingester = FakeIngester(BATCH, covered=frozenset({"t/packs/1"}))

    await make(ingester, store=store).query_range("t", ranged('{app="api"}'))

    assert store.skipped == {"t/packs/1"}


async def test_zero_length_interval_includes_its_start(make):
    at = NOW - 20 * S
    request = ranged('{app="api"}', start_ns=at, end_ns=at)

    response = await make(FakeIngester(BATCH)).query_range("t", request)

    assert response.result.data.line.to_pylist() == ["GET /b 500"]


async def test_points_of_a_metric_query_lie_on_multiples_of_the_step(make):
    request = ranged('sum(count_over_time({env=~".+"}[1m]))', start_ns=NOW - 59 * S)

    data = (await make(FakeIngester(BATCH)).query_range("t", request)).result.data

    assert (data.timestamp_ns % (60 * S) == 0).all()
    assert data.values[data.present].sum() == 4


async def test_query_with_two_range_aggregations_runs_two_subqueries(make):
    query = (
        'sum(count_over_time({app="api"}[1m])) - sum(count_over_time({app="web"}[1m]))'
    )

    response = await make(FakeIngester(BATCH)).query(
        "t", InstantRequest(query, NOW, 100)
    )

    assert response.result.data.values.tolist() == [2.0]
    assert response.cost.subqueries_count == 2


async def test_constant_query_succeeds_without_ingesters(make):
    response = await make().query("t", InstantRequest("1 + 1", NOW, 100))

    assert response.result.data.value == 2


async def test_an_instant_log_query_is_refused(make):
    with pytest.raises(QueryInvalid, match="not supported as an instant query type"):
        await make().query("t", InstantRequest('{app="api"}', NOW, 100))


async def test_limits_are_checked_before_any_work(make):
    ingester = FakeIngester(BATCH)
    querier = make(ingester, max_entries_limit_per_query=10)

    with pytest.raises(RequestRejected, match=r"\(100 > 10\)"):
        await querier.query_range("t", ranged('{app="api"}'))

    assert ingester.scans == []


async def test_entries_older_than_max_query_lookback_are_not_read(make):
    querier = make(FakeIngester(BATCH), max_query_lookback="15s")

    recent = await querier.query_range("t", ranged('{env=~".+"}'))
    old = await querier.query_range("t", ranged('{env=~".+"}', end_ns=NOW - 30 * S))

    assert recent.result.data.line.to_pylist() == ["GET /c 200", "hello"]
    assert len(old.result.data) == 0
    assert old.cost.read.head_rows == 0


async def test_query_that_exceeds_max_query_bytes_read_is_rejected(make):
    querier = make(FakeIngester(BATCH), max_query_bytes_read="5B")

    with pytest.raises(RequestRejected, match="would read too many bytes"):
        await querier.query_range("t", ranged('{app="api"}'))


async def test_a_query_that_exceeds_its_timeout_fails(make):
    class Stuck(FakeIngester):
        async def select(self, *_):
            import asyncio

            await asyncio.Event().wait()

    querier = make(Stuck(BATCH), query_timeout="1ms")

    with pytest.raises(QueryTimeout):
        await querier.query_range("t", ranged('{app="api"}'))


async def test_a_damaged_index_fails_the_query(make):
    querier = make(FakeIngester(BATCH), store=FakeStore(("index file x is damaged",)))

    with pytest.raises(DataUnreadable, match="index file x is damaged"):
        await querier.query_range("t", ranged('{app="api"}'))


def metadata_request(*selectors):
    return MetadataRequest(NOW - 60 * S, NOW, selectors)


async def test_labels_and_values_are_sorted_and_unique(make):
    querier = make(FakeIngester(BATCH), FakeIngester(BATCH))

    assert (await querier.labels("t", metadata_request())).value == ["app", "env"]
    assert (await querier.label_values("t", "app", metadata_request())).value == [
        "api",
        "web",
    ]
    assert (
        await querier.label_values("t", "app", metadata_request('{env="dev"}'))
    ).value == ["web"]
    assert (await querier.label_values("t", "nope", metadata_request())).value == []


async def test_series_returns_the_streams_that_match_any_selector(make):
    querier = make(FakeIngester(BATCH))

    some, _ = await querier.series("t", metadata_request('{app="web"}', '{env="dev"}'))
    every, _ = await querier.series("t", metadata_request("{ }"))

    assert list(some) == [WEB]
    assert sorted(every, key=str) == [API, WEB]


@pytest.mark.parametrize(
    ("selectors", "message"),
    [
        (("{}", '{app="a"}'), r"^0 matchers in group: \{\}$"),
        (('{app="a"} |= "x"',), "^only label matchers are supported$"),
        (('rate({app="a"}[1m])',), "^only label matchers are supported$"),
    ],
)
async def test_series_accepts_only_plain_selectors(make, selectors, message):
    with pytest.raises(QueryInvalid, match=message):
        await make().series("t", metadata_request(*selectors))


async def test_data_that_an_ingester_lost_is_reported_as_a_warning(make):
    """A quarantined file does not fail queries; the response names it."""
    lost = "0000000001.blocks.damaged cannot be read"
    querier = make(FakeIngester(BATCH, missing=(lost,)))

    response = await querier.query_range("t", ranged('{app="web"}'))

    assert response.warnings == (lost,)
    assert response.result.data.line.to_pylist() == ["hello"]


async def test_range_aggregation_shared_by_instant_queries_is_read_once(make):
    """Each query gets the same values as when it runs alone."""
    ingester = FakeIngester(BATCH)
    querier = make(ingester)
    errors = 'sum by (app) (count_over_time({app=~".+"} |= "GET" [1m]))'
    queries = [errors, f"{errors} > 5", f"{errors} / {errors}", f"2 * {errors} > 5"]
    alone = [await querier.query("t", InstantRequest(each, NOW, 1)) for each in queries]
    ingester.scans.clear()

    shared = SharedRanges()
    together = [
        await querier.query("t", InstantRequest(each, NOW, 1, shared=shared))
        for each in queries
    ]

    assert len(ingester.scans) == 1
    for one, other in zip(alone, together, strict=True):
        assert list(one.result.data.labels) == list(other.result.data.labels)
        assert one.result.data.values.tolist() == other.result.data.values.tolist()
    assert together[0].result.data.values.tolist() == [3]


async def test_only_rules_are_exempt_from_required_labels(make):
    querier = make(FakeIngester(BATCH), required_labels=["team"])
    query = 'sum(count_over_time({app="api"}[1m]))'

    response = await querier.query("t", InstantRequest(query, NOW, 1, is_rule=True))

    assert list(response.result.data.values) == [3]
    with pytest.raises(RequestRejected, match="missing required matchers"):
        await querier.query(
            "t", InstantRequest(query, NOW, 1, tags={"source": "ruler"})
        )


async def test_requests_for_labels_and_series_have_the_timeout_of_queries(make):
    class Stuck(FakeIngester):
        async def series(self, *_, **__):
            await asyncio.Event().wait()

    querier = make(Stuck(BATCH), query_timeout="1ms")

    for call in (querier.labels, querier.series):
        with pytest.raises(QueryTimeout):
            await call("t", MetadataRequest(NOW - 60 * S, NOW))


async def test_time_beyond_the_lookback_has_no_labels_and_no_series(make):
    querier = make(FakeIngester(BATCH), max_query_lookback="15s")
    request = MetadataRequest(NOW - 60 * S, NOW - 25 * S)

    for call in (querier.labels, querier.series):
        assert len((await call("t", request)).value) == 0
