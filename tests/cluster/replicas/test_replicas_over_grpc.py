"""Replicas behind gRPC: equal ones share the work, others are compared."""

import asyncio
import contextlib

import pytest
from fakes.ingesters import FakeIngester, batch_of
from fakes.rings import joined
from fakes.scans import run_leaf
from fakes.served import served

from loki_py.base.runtime.clock import SystemClock
from loki_py.cluster.protocols import Selection
from loki_py.cluster.replicas.source import ReplicatedSource
from loki_py.logql.parser import parse
from loki_py.logql.plan import LogPlan
from loki_py.logql.query_spec import LeafSpec, QuerySpec
from loki_py.model.batch import concat
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.ring.replication import ReadSet
from loki_py.scan.fragments import BatchFragment
from loki_py.scan.range_digests import NO_DIGESTS, range_digests_of

S = 1_000_000_000
ROWS = [
    ({"app": app}, n * S, f"{app} {n} took={n % 7}")
    for n in range(1, 200)
    for app in ("a", "b", "c")
]
QUERIES = [
    '{app=~".+"}',
    '{app=~"a|b"} |= "took=3"',
    'sum by (app) (count_over_time({app=~".+"}[20s]))',
    'sum(sum_over_time({app=~"[ab]"} | logfmt | unwrap took [30s]))',
    '{app="nobody"}',
]


class Holder(FakeIngester):
    """Holds one batch, and tells its cells."""

    def __init__(self, rows):
        super().__init__()
        self.rows = rows

    async def select(self, tenant, scan):
        self.batches = [(tenant, batch_of(self.rows))]
        units = (await FakeIngester.select(self, tenant, scan)).fragments
        if not units:
            return Selection([], range_digests=lambda _: NO_DIGESTS)
        batch = concat([unit.batch for unit in units])
        cells = range_digests_of(batch)
        units = [BatchFragment(batch)]
        return Selection(units, streams=batch.streams, range_digests=lambda _: cells)


@contextlib.asynccontextmanager
async def cluster(*held):
    """Yield a source over ingesters that hold these rows."""
    holders = [Holder(rows) for rows in held]
    instances = joined(len(held))
    names = [instance.instance_id for instance in instances]
    async with contextlib.AsyncExitStack() as stack:
        clients = {
            name: (await stack.enter_async_context(served(holder, name=name)))[0]
            for name, holder in zip(names, holders, strict=True)
        }

        class Ring:
            def read_set(self):
                return ReadSet(tuple(instances), ())

        yield ReplicatedSource(
            Ring(),
            lambda one: clients[one.instance_id],
            SystemClock(),
            replication_factor=3,
            zone_aware=False,
        )


async def answer_of(source, text):
    """Return the result of a query and what it cost."""
    question = QuerySpec(text, 0, 200 * S, 10 * S, 11, forward=False)
    plan = question.plan(parse(text))
    leaf = plan.leaves[0]
    stops_early = isinstance(plan, LogPlan)
    asked = LeafSpec(question, 0)
    found = await source.select("t", leaf.scan)
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
    how = {
        "stops_early": stops_early,
        "spec": asked,
        "threads": executor.threads_of("t"),
    }
    outcome = await asyncio.to_thread(
        run_leaf, found.fragments, leaf.scan, leaf.evaluator, **how
    )
    await asyncio.to_thread(executor.close)
    data = plan.finish().data
    if stops_early:
        return (data.labels, data.timestamp_ns.tolist(), data.line.to_pylist()), outcome
    return repr(data), outcome


async def expected(text):
    async with cluster(ROWS) as source:
        return (await answer_of(source, text))[0]


@pytest.mark.parametrize("text", QUERIES)
async def test_equal_replicas_are_answered_for_by_one(text):
    """No entry is read twice."""
    async with cluster(ROWS, ROWS, ROWS) as source:
        answer, outcome = await answer_of(source, text)

    assert answer == await expected(text)
    assert outcome.stats.head_rows <= len(ROWS)


@pytest.mark.parametrize("text", QUERIES)
@pytest.mark.parametrize("lost", [0, 1, 2])
async def test_replicas_that_differ_are_put_together(text, lost):
    """What one of them missed is found with the others, each line once."""
    held = [ROWS, ROWS, ROWS]
    held[lost] = ROWS[:300] + ROWS[390:]
    async with cluster(*held) as source:
        answer, _ = await answer_of(source, text)

    assert answer == await expected(text)
