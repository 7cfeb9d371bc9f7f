"""What a query asks of the bucket: few round trips, and nothing that a cache has."""

import random
import threading
import time
from contextlib import closing, contextmanager
from functools import cache

import pytest
from fakes.flushes import flush
from fakes.memory_store import MemoryStore
from fakes.rigs.shaped_stores import START, S
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.plan import pack_caches, shapes
from loki_py.querier.plan.footers import TimeRange
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader
from loki_py.storage.cache.abc import CacheMetrics, EmbeddedCache
from loki_py.storage.cache.store import CachingStore
from loki_py.storage.fetch import REQUESTS_MAX
from loki_py.storage.ranges import RangeInput

PACKS, ROWS = 24, 600
HOUR = 3_600 * S
ALL = '{app=~".+"}'
ID = "4bf92f3577b34da6a3ce929d0e0e4736"
ERRORS = f'sum by (app) (count_over_time({ALL} |~ "(?i)fail" [1h]))'
HISTOGRAM = f"sum(count_over_time({ALL} [1h]))"
EVERY_LINE = f'sum(count_over_time({ALL} | decolorize |= "id" [1h]))'


@cache
def stored(writers_count=1):
    """Return a pack for each hour and writer; only the oldest has ID and a failure."""
    store = MemoryStore()
    for hour in range(PACKS):
        rng, rows = random.Random(hour), []
        for n in range(ROWS):
            word, trace = "served", f"{rng.getrandbits(128):032x}"
            if (hour, n) == (0, 7):
                word, trace = "failed", ID
            line = f"msg={word} status={rng.choice([200, 500])} id={trace}"
            time_ns = START + hour * HOUR + (n + 1) * 5 * S
            rows.append(({"app": f"a{n % 3}"}, time_ns, line, {"trace": trace}))
        for writer in range(writers_count):
            flush(store, rows, now_ns=START + hour * HOUR, writer=f"i-{writer}")
    return store


class Far:
    """A slow store. `trips` is its longest chain of consecutive requests."""

    has_slow_reads = True

    def __init__(self, store, delay_s=0):
        self._store, self._delay_s, self._lock = store, delay_s, threading.Lock()
        self.trips = 0
        self.threads, self.keys = set(), []

    def _request(self, key):
        trip = self.trips + 1
        time.sleep(self._delay_s)
        with self._lock:
            self.trips = max(self.trips, trip)
            self.keys.append(key)
            self.threads.add(threading.current_thread().name)

    def list(self, prefix):
        self._request(prefix)
        return self._store.list(prefix)

    def get(self, key):
        self._request(key)
        return self._store.get(key)

    def open_input(self, key, tail_bytes):
        def fetch(offset, length):
            self._request(key)
            return data[offset : offset + length]

        data = self._store.get(key)
        start = max(len(data) - tail_bytes, 0)
        return RangeInput(fetch, size=len(data), held=(start, fetch(start, tail_bytes)))


@contextmanager
def new_querier(store):
    """Yield a function that runs a query, and returns what it has read."""
    clock = ManualClock(START + PACKS * HOUR)
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
    with closing(StoreReader(store, clock)) as reader, closing(executor):
        querier = Querier(
            Sources([], reader), executor, StaticOverrides(Limits()), clock
        )

        async def run(query, hours=PACKS):
            times = START + (PACKS - hours) * HOUR, START + PACKS * HOUR
            request = RangeRequest(query, *times, HOUR, 100, afresh=True)
            return (await querier.query_range("t", request)).cost.read

        yield run


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "writers_count", "trips_max"),
    [
        (ALL, 1, 4),
        (HISTOGRAM, 1, 4),
        (ERRORS, 1, 4),
        (EVERY_LINE, 1, 4),
        (f"sum by (status) (count_over_time({ALL} | logfmt [1h]))", 1, 4),
        (f'{ALL} |= "{ID}"', 1, 8),
        (f'{ALL} | trace="{ID}"', 1, 8),
        (f'{ALL} |~ "(?i)fail"', 1, 8),
        (ERRORS, 3, 6),
    ],
)
async def test_new_querier_waits_for_few_round_trips(
    query, writers_count, trips_max, monkeypatch
):
    """One trip for each full wave of requests is free. A busy machine adds some."""
    monkeypatch.setattr(shapes, "FILTERED_BYTES_MIN", 0)
    for delay_s in (0.1, 0.3, 1):
        far = Far(stored(writers_count), delay_s)
        with new_querier(far) as run:
            await run(query)
        if (trips := far.trips - len(far.keys) // REQUESTS_MAX) <= trips_max:
            break

    assert trips <= trips_max
    assert not [name for name in far.threads if name.startswith(("querier", "leaf"))]


async def test_query_that_is_content_with_its_first_pack_opens_no_other():
    far = Far(stored())
    with new_querier(far) as run:
        await run(f'{ALL} |= "served"')

    assert len({key for key in far.keys if "/packs/" in key}) == 1


async def test_query_that_ends_early_plans_few_packs_if_footers_are_cached(monkeypatch):
    planned, apply = [], TimeRange.apply

    def counting(step, tasks, *others):
        planned.extend(tasks)
        return apply(step, tasks, *others)

    with new_querier(Far(stored())) as run:
        await run(EVERY_LINE)
        monkeypatch.setattr(TimeRange, "apply", counting)
        await run('{app="a0"} |= "status=500" |~ "id=[0-7]"')

    assert 1 < len(planned) < PACKS


def cached(far, size_bytes):
    shared = EmbeddedCache(size_bytes)
    return CachingStore(far, shared, CacheMetrics(CollectorRegistry()))


@pytest.mark.parametrize("query", [HISTOGRAM, ERRORS, f'{ALL} |= "{ID}"'])
async def test_new_querier_gets_all_but_the_listing_from_the_shared_cache(query):
    store = cached(far := Far(stored()), 1 << 30)
    for _ in range(2):
        far.keys.clear()
        with new_querier(store) as run:
            await run(query)

    assert far.keys == ["t/index/"]


async def test_scan_that_exceeds_the_cache_of_objects_leaves_other_values(monkeypatch):
    monkeypatch.setattr("loki_py.storage.cache.store.PAGE_BYTES", 1_024)
    size_bytes = sum(map(stored().size, stored().list("t/packs/")))
    store = cached(far := Far(stored()), 2 * size_bytes // 3)
    for query, hours in ((EVERY_LINE, 1), (EVERY_LINE, PACKS), (EVERY_LINE, 1)):
        far.keys.clear()
        with new_querier(store) as run:
            await run(query, hours)

    assert far.keys == ["t/index/"]


async def test_scan_that_exceeds_the_cache_of_shapes_finds_a_part_again(monkeypatch):
    monkeypatch.setattr(pack_caches, "SHAPES_BYTES_MAX", 200_000)
    with new_querier(Far(stored())) as run:
        await run(HISTOGRAM)
        first, again = await run(ERRORS), await run(ERRORS)

    assert 0 < again.compressed_bytes < 0.9 * first.compressed_bytes
