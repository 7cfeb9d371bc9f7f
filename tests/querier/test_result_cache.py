"""Results are the same with the result cache, without it, and when it is damaged."""

from contextlib import closing
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.entry_batches import batch_of
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import group_of
from fakes.rigs.query_sources import FakeStore

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import Selection
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.requests import RangeRequest
from loki_py.querier.result_cache import RESULT_AGE_S_MAX, ResultCache
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.scan.fragments import BatchFragment
from loki_py.storage.cache.abc import encode_value

S = 1_000_000_000
NOW = 1_700_000_040 * S
STREAMS = [LabelSet.of({"app": app}) for app in ("api", "web")]
QUERIES = (
    "sum by (app) (count_over_time({app=~`.+`}[2m]))",
    "sum by (status) (rate({app=~`.+`} | logfmt [90s]))",
    "max by (app) (max_over_time({app=~`.+`} | logfmt | unwrap took [20s]))",
    "quantile_over_time(0.9, {app=~`.+`} | logfmt | unwrap took [1m]) by (app)",
    "quantile_over_time(0.5, {app=~`.+`} | logfmt | unwrap took [3m]) by (app)",
    "last_over_time({app=`api`} | logfmt | unwrap took [5m]) by (status)",
    "absent_over_time({app=`api`} |= `status=500` [1m])",
)


@dataclass(frozen=True, slots=True)
class ClosedBlock(BatchFragment):
    """The rows of a closed block within the queried time range."""

    cache_key: str = ""


class OfPack(ClosedBlock):
    """A pack's rows within the queried time range; other processes read it too."""

    is_local = False


class Blocks:
    """An ingester with a closed block for each ten minutes of an hour."""

    def __init__(self, fragment=ClosedBlock):
        self.fragment = fragment
        rng = np.random.default_rng(7)
        self.blocks = []
        for number in range(6):
            times = np.sort(rng.integers(0, 600, 400)) * S + number * 600 * S
            lines = [
                f"status={rng.choice((200, 404, 500))} took={rng.integers(99)}"
                for _ in times
            ]
            stream = rng.integers(0, 2, len(times)).astype(np.uint32)
            text = pa.array(lines, pa.large_string())
            batch = EntryBatch(STREAMS, stream, times + NOW - 3600 * S, text)
            self.blocks.append((f"t/{number}", batch))

    async def select(self, _tenant, scan):
        fragments = []
        for name, batch in self.blocks:
            times = batch.timestamp_ns
            inside = batch.filter((times >= scan.start_ns) & (times < scan.end_ns))
            wanted = [
                all(m.matches(s.get(m.name)) for m in scan.matchers) for s in STREAMS
            ]
            inside = inside.filter(np.array(wanted)[inside.stream])
            if len(inside):
                fragment = self.fragment(inside, origin="blocks", cache_key=name)
                fragments.append(fragment)
        return Selection(fragments, frozenset(), 1, ())


class SharedCache:
    """A cache shared by several processes; `damage` alters the values it returns."""

    def __init__(self):
        self.values = {}
        self.damage = lambda _key, value: value

    def get_many(self, keys):
        known = {key: self.values[key] for key in keys if key in self.values}
        return {key: self.damage(key, value) for key, value in known.items()}

    def put_many(self, values):
        self.values.update(values)

    def forget(self, keys):
        pass


@pytest.fixture
def querier():
    executors = []

    def make(shared=None, fragment=ClosedBlock, clock=None, **options):
        executor = QueryExecutor(threads_count=2, concurrent_max=2, outstanding_max=9)
        executors.append(executor)
        return Querier(
            Sources([Blocks(fragment)], FakeStore()),
            executor,
            StaticOverrides(Limits()),
            ManualClock(NOW),
            results=ResultCache(shared, clock=clock, **options),
        )

    yield make
    for executor in executors:
        executor.close()


def ranged(query, first_s=0, last_s=2400, **options):
    start_ns = NOW - 3600 * S
    span = {"start_ns": start_ns + first_s * S, "end_ns": start_ns + last_s * S}
    return RangeRequest(query, **span, step_ns=30 * S, limit=100, **options)


async def result_of(querier, request):
    """Return the result as a string, and the read statistics."""
    found = await querier.query_range("t", request)
    data, read = found.result.data, found.cost.read
    values = np.where(data.present, data.values, np.nan)
    rows = dict(zip(data.labels, values.tolist(), strict=True))
    return str((data.timestamp_ns.tolist(), rows)), read


@pytest.mark.parametrize("query", QUERIES)
async def test_refreshed_dashboard_query_reuses_cached_fragment_results(querier, query):
    """The result equals that of the same query without the cache."""
    cached = querier()
    await result_of(cached, ranged(query))
    for first_s, last_s in ((0, 2400), (630, 3000), (1200, 2000), (60, 3600)):
        request = ranged(query, first_s, last_s)
        found, read = await result_of(cached, request)
        afresh, all_read = await result_of(cached, replace(request, afresh=True))
        assert found == afresh
        assert read.results_found >= 2
        assert read.units_read <= all_read.units_read - read.results_found
        assert all_read.results_asked == all_read.results_stored == 0


async def test_cached_fragment_results_expire_after_a_day(querier):
    """Expiry forces a reread, so a constantly refreshed query still detects damage."""
    clock = ManualClock(NOW)
    cached, request = querier(clock=clock), ranged(QUERIES[0])
    _, read = await result_of(cached, request)
    _, again = await result_of(cached, request)
    assert (again.units_read, again.results_found) == (0, read.results_stored)
    clock.advance(RESULT_AGE_S_MAX * S)
    _, later = await result_of(cached, request)
    assert (later.units_read, later.results_found) == (read.units_read, 0)


@pytest.mark.parametrize(
    "damage",
    [
        lambda _key, value: value[:-1],
        lambda _key, _value: b"",
        lambda key, _value: encode_value(key, b"no result"),
        lambda key, _value: encode_value(key, b"\xff" * 9),
    ],
)
async def test_damaged_cached_results_are_recomputed(querier, damage):
    """The shared cache returns truncated, empty or undecodable values."""
    shared = SharedCache()

    async def result_in_a_new_process():
        fresh = querier(shared, OfPack, bytes_max=0)
        return await result_of(fresh, ranged(QUERIES[1]))

    found, _ = await result_in_a_new_process()
    again, read = await result_in_a_new_process()
    assert (again, read.units_read) == (found, 0)
    shared.damage = damage
    again, read = await result_in_a_new_process()
    assert (again, read.results_found) == (found, 0)


async def test_fragments_in_which_no_line_matches_are_cached_too(querier):
    class Searched(ClosedBlock):
        def read(self, columns, stats):
            return super().read(columns, stats).slice(0, 0)

    cached = querier(fragment=Searched)
    request = ranged('sum(count_over_time({app="api"} |= "nowhere" [1m]))')
    await cached.query_range("t", request)

    again = (await cached.query_range("t", request)).cost.read

    assert (again.units_read, again.results_found) == (0, 5)


async def test_stream_that_has_expired_is_not_counted_from_a_cached_head(tmp_path):
    rig, hour_ns = IngesterRig(tmp_path, unordered_window_ns=0), 3600 * S
    clock, now_ns = rig.clock, rig.clock.now_ns()
    old = [({"app": "old"}, now_ns - hour_ns + 5 * S, "about to expire")]
    new = [({"app": "new"}, now_ns - S + n, "x" * 1_000) for n in range(3_000)]
    query = "sum by (app) (count_over_time({app=~`.+`}[1m]))"
    request = RangeRequest(query, now_ns - hour_ns, now_ns + 60 * S, 60 * S, 10)
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
    with closing(executor):
        async with rig.ingester() as ingester:
            for rows in (old + new, [({"app": "new"}, now_ns, "in a new section")]):
                await ingester.push(group_of("t", batch_of(rows)))
            sources = Sources(
                [ingester], FakeStore(), oldest_ns_of=lambda _: clock.now_ns() - hour_ns
            )
            querier = Querier(sources, executor, rig.overrides, clock)
            before, read = await result_of(querier, request)
            clock.time_ns += 10 * S

            after, _ = await result_of(querier, request)

    assert (read.results_stored, "old" in before, "old" in after) == (1, True, False)
