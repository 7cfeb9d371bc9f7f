"""The memory of running queries: one tenant's leave room, and none is held for good."""

import asyncio

import numpy as np
import pyarrow as pa
import pytest
from test_querier import FakeStore

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import Selection
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import LimitExceeded
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.memory import QueryMemory
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.scan.fragments import BatchFragment

S = 1_000_000_000


class Holder:
    """A query that holds so much until it may end; notes how often it began."""

    def __init__(self, size):
        self.size = size
        self.begun = 0
        self.holds = asyncio.Event()
        self.may_end = asyncio.Event()

    async def __call__(self, reservation):
        self.begun += 1
        reservation.set(self, self.size)
        self.holds.set()
        await self.may_end.wait()
        return self.size


async def test_a_query_without_room_waits_for_its_tenants_others():
    """Those of another tenant go on, and what waits holds nothing."""
    memory = QueryMemory(1_000)
    first, second, other = Holder(600), Holder(300), Holder(200)
    running = [asyncio.create_task(memory.run("a", first))]
    await first.holds.wait()
    running.append(asyncio.create_task(memory.run("a", second)))
    running.append(asyncio.create_task(memory.run("b", other)))
    await other.holds.wait()

    assert (memory.taken, second.begun, second.holds.is_set()) == (800, 1, False)
    for query in (first, second, other):
        query.may_end.set()
    assert await asyncio.gather(*running) == [600, 300, 200]
    assert (memory.taken, second.begun) == (0, 2)


async def test_it_waits_no_longer_than_it_may():
    memory = QueryMemory(100 << 20, wait_s_max=0.1)
    first = Holder(60 << 20)
    running = asyncio.create_task(memory.run("a", first))
    await first.holds.wait()

    with pytest.raises(LimitExceeded, match="hold 30 MiB or more: for") as error:
        await memory.run("a", Holder(30 << 20))
    assert error.value.status == 429
    first.may_end.set()
    await running
    assert memory.taken == 0


class Held1000:
    """An ingester, and a store without packs: 1,000 lines of 1,000 bytes."""

    def __init__(self):
        streams = [LabelSet.of({"app": "a"})]
        lines = pa.array([f"id={n} " + "x" * 1_000 for n in range(1_000)])
        times = np.arange(1_000) * S // 100
        line = lines.cast(pa.large_string())
        self.batch = EntryBatch(streams, np.zeros(1_000, np.uint32), times, line)

    async def select(self, tenant, scan, **_):
        return Selection([BatchFragment(self.batch)], frozenset(), 1, ())


@pytest.fixture
def ask():
    executor = QueryExecutor(threads_count=2, concurrent_max=4, outstanding_max=9)

    async def answer(query, memory):
        sources = Sources([Held1000()], FakeStore())
        overrides = StaticOverrides(Limits.model_construct(query_series_max=0))
        querier = Querier(
            sources, executor, overrides, ManualClock(60 * S), memory=memory
        )
        request = RangeRequest(
            query, start_ns=0, end_ns=60 * S, step_ns=60 * S, limit=1_000
        )
        return await querier.query_range("t", request)

    yield answer
    executor.close()


@pytest.mark.parametrize(
    "query", ['{app="a"}', 'count_over_time({app="a"} | logfmt [1m])']
)
async def test_a_query_that_needs_more_than_a_tenant_can_have_is_refused(ask, query):
    """Lines count, and so do series; with enough memory there is an answer."""
    small, large = QueryMemory(1 << 20), QueryMemory(10 << 20)

    with pytest.raises(LimitExceeded, match="more than the 768 KiB for") as error:
        await ask(query, small)
    assert error.value.status == 400
    assert (await ask(query, large)).cost.rows_returned >= 1_000
    assert small.taken == large.taken == 0


async def test_queries_at_once_that_do_not_fit_together_are_all_answered(ask):
    memory = QueryMemory(8 << 20)

    answers = await asyncio.gather(*(ask('{app="a"}', memory) for _ in range(8)))

    assert [answer.cost.rows_returned for answer in answers] == [1_000] * 8
    assert memory.taken == 0
