"""Work for other processes counts against the limits on queries, without deadlock."""

import asyncio
import threading
from dataclasses import dataclass, field

import pytest
from fakes.ingesters import batch_of

from loki_py.cluster.replicas.partials import decoded_partials, leaf_desc_of
from loki_py.cluster.replicas.serving import ReadCalls, Session
from loki_py.errors import LimitExceeded
from loki_py.logql.query_spec import LeafSpec, QuerySpec
from loki_py.querier.exec.evaluation import WORK_ROW_BYTES
from loki_py.querier.exec.executor import LEAVES_MIN, QueryExecutor
from loki_py.querier.exec.leaf_run import INLINE_ROWS_MAX
from loki_py.querier.exec.served import ServedLeaves
from loki_py.querier.memory import QueryMemory
from loki_py.scan.fragments import BatchFragment
from loki_py.scan.spec import Columns, ReadStats, Scan
from loki_py.wire import messages as wire

S = 1_000_000_000
BATCH = batch_of([({"app": "a"}, S + n, "line") for n in range(INLINE_ROWS_MAX + 1)])
NEEDED_BYTES = BATCH.held_bytes + WORK_ROW_BYTES * len(BATCH)
QUERY = QuerySpec('bytes_rate({app="a"} |= "l" [9s])', 9 * S, 9 * S, S, 9, forward=True)
EVERY_CALL = pytest.mark.parametrize("method", ["read", "digests", "map"])


@dataclass(frozen=True, slots=True)
class Watched(BatchFragment):
    was_read: threading.Event = field(default_factory=threading.Event)

    def read(self, columns, stats):
        self.was_read.set()
        return BatchFragment.read(self, columns, stats)


class Member:
    """A process with one worker, whose ingester has one fragment."""

    def __init__(self, memory_bytes=1 << 30):
        self.executor = QueryExecutor(
            threads_count=1, concurrent_max=1, outstanding_max=1
        )
        self.memory, self.fragment = QueryMemory(memory_bytes), Watched(BATCH)
        self.calls = ReadCalls(None, leaves=ServedLeaves(self.executor, self.memory))

    async def serve(self, method):
        session = Session("t", Scan((), 0, 9 * S), [self.fragment], BATCH.streams)
        name = self.calls.open(session)
        if method == "digests":
            return await self.calls.digests(wire.DigestsRequest("t", name, 0), b"")
        if method == "read":
            request = wire.ReadRequest("t", name, 0, wire.ColumnsDesc.of(Columns()))
            return [each async for each in self.calls.read(request, b"")]
        scope, leaf = wire.ScopeDesc([(0, 9 * S)]), leaf_desc_of(LeafSpec(QUERY, 0))
        request = wire.MapRequest("t", name, [0], scope, leaf)
        return [each async for each in self.calls.map(request, b"\x80")]


@EVERY_CALL
async def test_call_waits_for_a_worker_of_the_tenant(method):
    member, may_end = Member(), threading.Event()
    member.executor.threads_of("t").runners.submit(may_end.wait, 30)

    serving = asyncio.create_task(member.serve(method))

    assert not await asyncio.to_thread(member.fragment.was_read.wait, 0.1)
    may_end.set()
    assert await serving
    assert member.memory.taken == 0


@EVERY_CALL
async def test_call_that_needs_more_than_the_memory_ceiling_is_refused(method):
    member = Member(BATCH.held_bytes // 2)

    with pytest.raises(LimitExceeded, match="of memory"):
        await member.serve(method)
    assert member.memory.taken == 0


async def test_leaf_that_waited_for_memory_sends_each_sample_once():
    member = Member(8 * NEEDED_BYTES)

    async def take_all(reservation):
        """Leave enough to read the rows, but not to evaluate them."""
        reservation.set("all", (member.memory.total_bytes - NEEDED_BYTES // 2) // 2)

    async with (
        member.memory.holding("other", take_all),
        member.memory.holding("third", take_all),
    ):
        serving = asyncio.create_task(member.serve("map"))
        await asyncio.to_thread(member.fragment.was_read.wait, 30)
        await member.executor.call(int, tenant="t")  # the first attempt has failed
        assert not serving.done()

    [[partial]] = decoded_partials(await serving, BATCH.streams, ReadStats())
    assert len(partial.block.series) == 1


@EVERY_CALL
async def test_members_serve_each_other_while_their_queries_hold_all_they_may(method):
    members = [Member(16 * NEEDED_BYTES) for _ in range(2)]
    loop, all_wait = asyncio.get_running_loop(), threading.Barrier(2 * LEAVES_MIN)

    async def query(own, peer):
        def leaf():
            all_wait.wait(30)
            return asyncio.run_coroutine_threadsafe(peer.serve(method), loop).result(30)

        async def attempt(reservation):
            reservation.set("quota", own.memory.tenant_bytes_max)
            leaves = (own.executor.coordinate("t", leaf) for _ in range(LEAVES_MIN))
            return await asyncio.gather(*leaves)

        return await own.memory.run("t", attempt)

    results = await asyncio.gather(query(*members), query(*reversed(members)))

    assert all(map(all, results))
