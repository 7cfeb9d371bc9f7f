"""Query memory: one tenant cannot use all of it, and it is always released."""

import asyncio

import numpy as np
import pyarrow as pa
import pytest
from fakes.entry_batches import batch_of
from fakes.rigs.query_sources import FakeStore

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import Selection
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import LimitExceeded
from loki_py.logql.exec.series import metadata_labels
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.parser import parse
from loki_py.logql.stages.pipeline import Pipeline
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.memory import OutOfBudget, QueryMemory, Reservation
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.scan.fragments import BatchFragment

S = 1_000_000_000


class ReservingQuery:
    """A query that reserves `size` bytes until `may_end` is set; counts its starts."""

    def __init__(self, size):
        self.size = size
        self.starts = 0
        self.reserved = asyncio.Event()
        self.may_end = asyncio.Event()

    async def __call__(self, reservation):
        self.starts += 1
        reservation.set(self, self.size)
        self.reserved.set()
        await self.may_end.wait()
        return self.size


async def test_query_waits_until_the_tenants_other_queries_release_memory():
    """Other tenants' queries continue, and a waiting query reserves nothing."""
    memory = QueryMemory(1_000)
    first, second, other = ReservingQuery(600), ReservingQuery(300), ReservingQuery(200)
    running = [asyncio.create_task(memory.run("a", first))]
    await first.reserved.wait()
    running.append(asyncio.create_task(memory.run("a", second)))
    running.append(asyncio.create_task(memory.run("b", other)))
    await other.reserved.wait()

    assert (memory.taken, second.starts, second.reserved.is_set()) == (800, 1, False)
    for query in (first, second, other):
        query.may_end.set()
    assert await asyncio.gather(*running) == [600, 300, 200]
    assert (memory.taken, second.starts) == (0, 2)


async def test_query_is_rejected_after_the_maximum_wait():
    memory = QueryMemory(100 << 20, wait_s_max=0.1)
    first = ReservingQuery(60 << 20)
    running = asyncio.create_task(memory.run("a", first))
    await first.reserved.wait()

    with pytest.raises(LimitExceeded, match="s for 30 MiB of memory") as error:
        await memory.run("a", ReservingQuery(30 << 20))
    assert error.value.status == 429
    first.may_end.set()
    await running
    assert memory.taken == 0


class LargeIngester:
    """An ingester with 1,000 lines of about 1,000 bytes."""

    def __init__(self):
        streams = [LabelSet.of({"app": "a"})]
        lines = pa.array([f"id={n} " + "x" * 1_000 for n in range(1_000)])
        times = np.arange(1_000) * S // 100
        line = lines.cast(pa.large_string())
        self.batch = EntryBatch(streams, np.zeros(1_000, np.uint32), times, line)

    async def select(self, tenant, scan, **_):
        return Selection([BatchFragment(self.batch)], frozenset(), 1, ())


@pytest.fixture
def run_query():
    executor = QueryExecutor(threads_count=2, concurrent_max=4, outstanding_max=9)

    async def run(query, memory):
        sources = Sources([LargeIngester()], FakeStore())
        overrides = StaticOverrides(Limits.model_construct(query_series_max=0))
        querier = Querier(
            sources, executor, overrides, ManualClock(60 * S), memory=memory
        )
        request = RangeRequest(
            query, start_ns=0, end_ns=60 * S, step_ns=60 * S, limit=1_000
        )
        return await querier.query_range("t", request)

    yield run
    executor.close()


@pytest.mark.parametrize(
    "query", ['{app="a"}', 'count_over_time({app="a"} | logfmt [1m])']
)
async def test_query_that_exceeds_the_tenants_share_is_rejected(run_query, query):
    """Lines and series both use query memory; with enough, the query succeeds."""
    small, large = QueryMemory(1 << 20), QueryMemory(40 << 20)

    with pytest.raises(LimitExceeded, match="more than the 768 KiB for") as error:
        await run_query(query, small)
    assert error.value.status == 400
    assert (await run_query(query, large)).cost.rows_returned >= 1_000
    assert small.taken == large.taken == 0


async def test_concurrent_queries_that_do_not_fit_together_all_succeed(run_query):
    memory = QueryMemory(8 << 20)

    responses = await asyncio.gather(
        *(run_query('{app="a"}', memory) for _ in range(8))
    )

    assert [response.cost.rows_returned for response in responses] == [1_000] * 8
    assert memory.taken == 0


@pytest.mark.parametrize("stages", ["", "| logfmt | drop n1", '| n7="v"'])
def test_metadata_names_of_single_lines_get_no_column_each(stages):
    rows = [({"app": "a"}, n, "x=1", {}, {f"n{n}": "v"}) for n in range(2_000)]
    batch, query = batch_of(rows), parse(f'{{app="a"}} {stages}')
    pipeline = Pipeline(query.stages, Wants(labels=None, line=True))

    frame = pipeline.run(batch, StreamTable(batch.streams))

    assert len(frame.metadata) + len(frame.columns) <= 3
    labels, index = metadata_labels(frame)
    assert (("n7", "v"),) in [labels[number] for number in index]


def test_output_of_templates_is_reserved():
    batch = batch_of([({"app": "a"}, n, f"{n:05}") for n in range(2_000)])
    query = parse('{app="a"} | line_format "{{ repeat 1000 __line__ }}"')
    pipeline = Pipeline(query.stages, Wants(labels=None, line=True))
    memory = Reservation(QueryMemory(16 << 20), "t")

    with pytest.raises(OutOfBudget), QueryContext("t", memory=memory):
        pipeline.run(batch, StreamTable(batch.streams))
