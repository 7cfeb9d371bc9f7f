"""A repeated query evaluates only what has changed, and has the result of a new one."""

import contextlib
import random
from dataclasses import replace

import pytest
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import batch_of, group_of

from loki_py.config.limits import Limits, StaticOverrides
from loki_py.deletion.requests import DeleteRequest, tombstone_of
from loki_py.errors import LimitExceeded
from loki_py.logql.parser import parse_selector
from loki_py.model.matchers import AnyOf
from loki_py.model.results import Matrix
from loki_py.model.tombstones import NO_TOMBSTONES, Retention, Tombstone, Tombstones
from loki_py.querier import refreshes
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import DRILLDOWN, Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader

S = 1_000_000_000
ALL = '{app=~".+"}'
COUNT = f"sum by (app) (count_over_time({ALL}[10s]))"
SECOND = "label_format s=`{{ __timestamp__ | unixEpoch }}`"
"""Equal for entries of one time, whose order may change if they are pushed twice."""
QUERIES = (
    ALL,
    '{app="a"} |= "n=1" | logfmt',
    COUNT,
    f"count_over_time({ALL}[3s])",
    f"topk(1, sum by (app) (bytes_over_time({ALL}[25s] offset 17s)))",
    f"quantile_over_time(0.5, {ALL} | logfmt | unwrap n [1m]) by (app)",
    f"last_over_time({ALL} | {SECOND} | unwrap s [20s] offset -15s) by (app)",
    'sum(rate({app="a"}[30s])) / sum(rate({app="b"}[10s] offset 1m)) or vector(0)',
    'absent_over_time({app="c"}[10s])',
)


class Store:
    """An ingester with its querier; it is also the querier's `ActiveTombstones`."""

    def __init__(self, rig, ingester, limits):
        self.clock, self.objects, self.ingester = rig.clock, rig.store, ingester
        self.tombstones = NO_TOMBSTONES
        self.reader = StoreReader(rig.store, rig.clock, refresh_ns=0)
        ingester.on_flushed(self.reader.index.index_added)
        self.executor = QueryExecutor(
            threads_count=1, concurrent_max=1, outstanding_max=1
        )
        self.querier = Querier(
            Sources([ingester], self.reader, tombstones=self),
            self.executor,
            StaticOverrides(Limits.model_construct(**limits)),
            rig.clock,
        )

    def is_prepared(self, _tenant):
        return True

    def of(self, _tenant):
        return replace(self.tombstones, now_ns=self.clock.now_ns())

    async def push(self, *rows):
        """Push rows of (app, age in seconds, line)."""
        now_ns = self.clock.now_ns()
        batch = batch_of(
            [({"app": app}, now_ns - age * S, line) for app, age, line in rows]
        )
        assert not (await self.ingester.push(group_of("t", batch))).rejected

    async def query(self, text, *, back_s=0, range_s=300, limit=20, **options):
        end_ns = self.clock.now_ns() - back_s * S + 1
        times = end_ns - range_s * S, end_ns
        request = RangeRequest(text, *times, step_ns=10 * S, limit=limit, **options)
        return await self.querier.query_range("t", request)

    async def reuses(self, text):
        return (await self.refreshed(text)).reused_ns > 0

    async def refreshed(self, text, **options):
        """Check a query's result; return what it has read."""
        found = await self.query(text, **options)
        expected = await self.query(text, afresh=True, **options)
        assert shown(found.result) == shown(expected.result), text
        return found.cost.read


@contextlib.asynccontextmanager
async def started(folder, limits=(), **settings):
    rig = IngesterRig(folder, unordered_window_ns=0, **settings)
    async with rig.ingester() as ingester:
        store = Store(rig, ingester, dict(limits))
        with contextlib.closing(store.executor), contextlib.closing(store.reader):
            yield store


@pytest.fixture
async def store(tmp_path):
    async with started(tmp_path) as store:
        await store.push(
            *((app, age, "n=1") for app in "ab" for age in range(250, 0, -1))
        )
        yield store


def shown(result):
    data = result.data
    columns = [data.step, data.value.round(9)] if isinstance(data, Matrix) else []
    columns += data.offsets, data.timestamp_ns
    lines = [] if isinstance(data, Matrix) else data.line.to_pylist()
    return [*data.labels], [each.tolist() for each in columns], lines, result.warnings


def rows_read(read):
    return read.head_rows + read.block_rows


@pytest.mark.parametrize("seed", range(3))
async def test_refresh_equals_a_new_query_whatever_happens_in_between(tmp_path, seed):
    rng, refreshed_count = random.Random(seed), 0
    settings = {"head_bytes_max": 3_000, "hot_tier_bytes_max": seed * 20_000}
    async with started(tmp_path, **settings) as store:
        for step in range(30):
            store.clock.advance(rng.choice((0, 1, 4, 10, 45)) * S)
            ages = rng.choices(
                (-12, 0, 1, 2, 30, 200, 900), (1, 40, 20, 9, 1, 1, 1), k=9
            )
            rows = [
                (rng.choice("aabbc"), age, f"n={rng.randrange(3)} step={step}")
                for age in ages
            ]
            # A duplicate may take the place of either copy. A retry follows its push
            # at once, so both places give the same order.
            for _attempt in range(rng.choice((1, 1, 2))):
                await store.push(*rows)
                await store.ingester._cutter.drained()
                if rng.random() < 0.1:
                    await store.ingester.flush()
            for text in rng.sample(QUERIES, 4):
                back_s, range_s = (
                    rng.choice((0, 0, 0, 0, 35)),
                    rng.choice((300, 300, 400)),
                )
                read = await store.refreshed(text, back_s=back_s, range_s=range_s)
                refreshed_count += read.reused_ns > 0

    assert refreshed_count > 30


@pytest.mark.parametrize(("text", "rows_max"), [(COUNT, 40), (ALL, 1)])
async def test_refresh_reads_only_the_newest_rows(store, text, rows_max):
    assert rows_read(await store.refreshed(text, limit=400)) >= 400
    store.clock.advance(S)
    await store.push(("a", 0, "new"))

    assert 0 < rows_read(await store.refreshed(text, limit=400)) <= rows_max


@pytest.mark.parametrize(
    ("app", "age_s", "rows_max"), [("a", 95, 110), ("b", 95, 20), ("a", 999, 20)]
)
async def test_late_line_costs_only_the_queries_and_steps_after_it(
    store, app, age_s, rows_max
):
    text = 'count_over_time({app="a"}[10s])'
    await store.refreshed(text)
    await store.push((app, age_s, "late"))

    read = await store.refreshed(text)

    assert read.reused_ns > 0
    assert rows_read(read) <= rows_max


@pytest.mark.parametrize("text", [COUNT, ALL])
async def test_range_that_follows_lagging_lines_is_refreshed(store, text):
    reused = []
    for _ in range(6):
        store.clock.advance(5 * S)
        await store.push(("a", 3_001, "lagging"))
        reused.append((await store.refreshed(text, back_s=3_000)).reused_ns > 0)

    assert reused == [False, *[True] * 5]


async def test_retention_beyond_the_range_does_not_prevent_a_refresh(store):
    store.tombstones = Tombstones(retention=Retention(1_000 * S))

    assert [await store.reuses(COUNT) for _ in range(2)] == [False, True]


@pytest.mark.parametrize("text", [COUNT, ALL])
async def test_delete_request_and_its_cancellation_take_effect(store, text):
    request = Tombstone(parse_selector('{app="a"}'), 0, store.clock.now_ns() - 5 * S)
    await store.refreshed(text)

    for tombstones in (Tombstones((request,)), NO_TOMBSTONES):
        store.tombstones = tombstones
        assert [await store.reuses(text) for _ in range(2)] == [False, True]


async def test_result_is_not_refreshed_once_its_entries_expire(store):
    await store.refreshed(COUNT)
    store.tombstones = Tombstones(retention=Retention(100 * S))

    assert [await store.reuses(COUNT) for _ in range(2)] == [False, False]


@pytest.mark.parametrize("is_seen", [False, True])
async def test_lines_go_with_their_packs_even_if_no_query_saw_those(store, is_seen):
    await store.refreshed(COUNT)
    await store.ingester.flush()
    assert await store.ingester.drop_copies("t", end_ns=store.clock.now_ns())
    if is_seen:
        await store.refreshed(COUNT)
    for key in [*store.objects.list("t/")]:
        store.objects.delete(key)
    store.clock.advance(1)

    assert not (await store.query(COUNT)).result.data.labels


async def test_reader_with_a_restriction_has_results_of_its_own(store):
    await store.query(COUNT)
    policy = {"t": (AnyOf((parse_selector('{app="b"}'),)),)}
    store.querier = store.querier.restricted_to(policy)

    assert (await store.query(COUNT)).result.data.labels == [(("app", "b"),)]


async def test_limit_on_series_counts_the_earlier_ones_too(tmp_path):
    async with started(tmp_path, {"query_series_max": 2}) as store:
        await store.push(("a", 200, ""), ("b", 100, ""))
        await store.refreshed(COUNT)
        await store.push(("c", 0, ""))

        await store.refreshed(COUNT, tags={"source": DRILLDOWN})
        with pytest.raises(LimitExceeded, match="maximum number of series"):
            await store.query(COUNT)


async def test_larger_limit_or_range_is_filled_with_older_lines(store):
    counts = []
    for limit, range_s in ((400, 140), (400, 250), (450, 250)):
        found = await store.query(ALL, limit=limit, range_s=range_s)
        expected = await store.query(ALL, limit=limit, range_s=range_s, afresh=True)
        assert shown(found.result) == shown(expected.result)
        counts.append(len(found.result.data))

    assert counts == [278, 400, 450]


async def test_result_is_computed_in_full_after_a_while(store, monkeypatch):
    monkeypatch.setattr(refreshes, "AGE_NS_MAX", 2 * S)
    counts = []
    for _ in range(5):
        counts.append(await store.reuses(COUNT))
        store.clock.advance(S)

    assert counts == [0, 1, 1, 0, 1]


async def test_large_result_is_not_remembered(store, monkeypatch):
    monkeypatch.setattr(refreshes, "VALUE_BYTES_MAX", 100)

    assert [await store.reuses(ALL) for _ in range(2)] == [False, False]


@pytest.mark.parametrize("form", ["{}", "sum(count_over_time({}[10s]))"])
@pytest.mark.parametrize(
    ("stage", "is_reused"),
    [
        ("label_format at=`{{ unixEpoch now }}`", False),
        ("line_format `{{ if .app }}{{ now.Year }}{{ end }}`", False),
        ('line_format `{{ define "t" }}{{ now }}{{ end }}{{ template "t" }}`', False),
        ("line_format `now {{ .now }}` | logfmt | drop n | decolorize", True),
    ],
)
async def test_no_cache_keeps_what_depends_on_the_clock(store, form, stage, is_reused):
    await store.ingester.flush()
    text = form.format(f"{ALL} | {stage}")

    first, second = [(await store.query(text)).cost.read for _ in range(2)]

    assert (second.reused_ns > 0) == is_reused
    assert (first.results_stored > 0) == (is_reused and form != "{}")


async def test_no_cache_is_used_under_a_delete_request_that_reads_the_clock(store):
    await store.ingester.flush()
    query = ALL + " | label_format at=`{{ unixEpoch now }}` | at < 0"
    times = {"start_ns": 0, "end_ns": store.clock.now_ns(), "created_ns": 0}
    request = DeleteRequest(id="0" * 8, query=query, **times)
    store.tombstones = Tombstones((tombstone_of(request),))
    await store.query(COUNT)

    read = await store.refreshed(COUNT)

    assert (read.reused_ns, read.results_found) == (0, 0)


async def test_remembered_result_holds_and_counts_only_the_packs_of_its_range(store):
    results, sizes = store.querier._results.objects, []
    for age_s in (1_000, 2_000, 100):
        await store.push(("other", age_s, "x"))
        await store.ingester.flush()
        await store.query('{app="none"}')
        sizes.append(results.size)

    [earlier] = results.values()
    assert earlier.versions[0].packs.shape[1] == 2
    assert sizes[0] == sizes[1] < sizes[2]
