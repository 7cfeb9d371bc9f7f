"""Reads over gRPC: equal replicas share the work; differing replicas are compared."""

import asyncio
import contextlib

import pytest
from fakes.claims import FixedClaims
from fakes.ingesters import FakeIngester, batch_of
from fakes.rings import joined
from fakes.scans import run_leaf
from fakes.served import served

from loki_py.base.runtime.clock import SystemClock
from loki_py.cluster.protocols import Selection
from loki_py.cluster.replicas.source import ReplicatedSource
from loki_py.holders.read_quorum import ReadSet
from loki_py.logql.parser import parse
from loki_py.logql.plan import LogPlan
from loki_py.logql.query_spec import LeafSpec, QuerySpec
from loki_py.model.batch import concat
from loki_py.querier.exec.executor import QueryExecutor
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


class OneBatchIngester(FakeIngester):
    """A fake ingester that holds one batch and returns the batch's range digests."""

    def __init__(self, rows):
        super().__init__()
        self.rows = rows

    async def select(self, tenant, scan):
        self.batches = [(tenant, batch_of(self.rows))]
        fragments = (await FakeIngester.select(self, tenant, scan)).fragments
        if not fragments:
            return Selection([], range_digests=lambda _: NO_DIGESTS)
        batch = concat([fragment.batch for fragment in fragments])
        digests = range_digests_of(batch)
        fragments = [BatchFragment(batch)]
        return Selection(
            fragments, streams=batch.streams, range_digests=lambda _: digests
        )


@contextlib.asynccontextmanager
async def cluster(*replica_rows):
    """Yield a replicated source with one ingester for each list of rows."""
    ingesters = [OneBatchIngester(rows) for rows in replica_rows]
    instances = joined(len(replica_rows))
    names = [instance.instance_id for instance in instances]
    async with contextlib.AsyncExitStack() as stack:
        clients = {
            name: (await stack.enter_async_context(served(ingester, name=name)))[0]
            for name, ingester in zip(names, ingesters, strict=True)
        }

        class Ring:
            def read_set(self):
                return ReadSet(tuple(instances), ())

        yield ReplicatedSource(
            Ring(),
            lambda one: clients[one.instance_id],
            SystemClock(),
            claims=FixedClaims(),
            replication_factor=3,
            zone_aware=False,
        )


async def result_of(source, text):
    """Return the result of a query and what it cost."""
    query = QuerySpec(text, 0, 200 * S, 10 * S, 11, forward=False)
    plan = query.plan(parse(text))
    leaf = plan.leaves[0]
    stops_early = isinstance(plan, LogPlan)
    spec = LeafSpec(query, 0)
    found = await source.select("t", leaf.scan)
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
    options = {
        "stops_early": stops_early,
        "spec": spec,
        "threads": executor.threads_of("t"),
    }
    outcome = await asyncio.to_thread(
        run_leaf, found.fragments, leaf.scan, leaf.evaluator, **options
    )
    await asyncio.to_thread(executor.close)
    data = plan.finish().data
    if stops_early:
        return (data.labels, data.timestamp_ns.tolist(), data.line.to_pylist()), outcome
    return repr(data), outcome


async def expected(text):
    async with cluster(ROWS) as source:
        return (await result_of(source, text))[0]


@pytest.mark.parametrize("text", QUERIES)
async def test_equal_replicas_are_read_only_once(text):
    """No entry is read twice."""
    async with cluster(ROWS, ROWS, ROWS) as source:
        result, outcome = await result_of(source, text)

    assert result == await expected(text)
    assert outcome.stats.head_rows <= len(ROWS)


@pytest.mark.parametrize("text", QUERIES)
@pytest.mark.parametrize("lost", [0, 1, 2])
async def test_differing_replicas_are_merged(text, lost):
    """Entries that one replica missed are read from the others, each exactly once."""
    replica_rows = [ROWS, ROWS, ROWS]
    replica_rows[lost] = ROWS[:300] + ROWS[390:]
    async with cluster(*replica_rows) as source:
        result, _ = await result_of(source, text)

    assert result == await expected(text)
