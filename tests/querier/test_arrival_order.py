"""A stream's entries with one timestamp keep their order, however a file is divided."""

import contextlib

import pytest
from fakes.entry_batches import batch_of
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import group_of

from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader

S = 10**9
PODS, SECONDS, BURST = 7, 30, 23
LINES = SECONDS * BURST


def bursts(start_ns, services):
    """Return 24 MB of lines, which a query divides into several tasks.

    Each pod logs a burst with one timestamp every second, like a stack trace. The pods'
    times differ a little, so the tasks are not in file order when sorted by time.
    """
    rows = []
    for pod in range(PODS):
        labels = {"service_name": f"s{pod % services}", "pod": str(pod)}
        first_ns = pod + 1 if services == 1 else 9 - pod
        for number in range(LINES):
            second = number // BURST
            time_ns = start_ns + second * S + (99 - pod if second else first_ns)
            rows.append((labels, time_ns, f"{number:<5000}", {"number": str(number)}))
    return batch_of(rows)


@contextlib.asynccontextmanager
async def flushed(folder, *, is_hot, services):
    """Yield a querier of one block file or one pack, and the time of its first line."""
    rig = IngesterRig(folder, unordered_window_ns=0)
    start_ns = (rig.clock.now_ns() // S - 900) * S
    reader = StoreReader(rig.store, rig.clock, refresh_ns=-1)
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
    with contextlib.closing(reader), contextlib.closing(executor):
        async with rig.ingester() as ingester:
            await ingester.push(group_of("t", bursts(start_ns, services)))
            await ingester.flush()
            sources = Sources([ingester] * is_hot, reader)
            yield Querier(sources, executor, rig.overrides, rig.clock), start_ns


@pytest.mark.parametrize("is_hot", [False, True])
async def test_lines_keep_their_order(tmp_path, is_hot):
    async with flushed(tmp_path, is_hot=is_hot, services=PODS) as (querier, start_ns):
        query = '{pod=~".+"} | drop number', start_ns, start_ns + 60 * S, S, 5_000
        for newest_first in (False, True):
            request = RangeRequest(*query, newest_first=newest_first)

            streams = (await querier.query_range("t", request)).result.data

            numbers = [*map(int, streams.line.to_pylist())]
            assert numbers == sorted(range(LINES), reverse=newest_first) * PODS


async def test_first_and_last_values_follow_the_order(tmp_path):
    async with flushed(tmp_path, is_hot=False, services=1) as (querier, start_ns):
        times = start_ns + S, start_ns + SECONDS * S, S
        for which, place in (("first", 0), ("last", BURST - 1)):
            query = f'{which}_over_time({{pod=~".+"}} | unwrap number [1s]) by (pod)'

            response = await querier.query_range("t", RangeRequest(query, *times, 10))

            values = response.result.data.values.tolist()
            assert values == [[*range(place, LINES, BURST)]] * PODS
