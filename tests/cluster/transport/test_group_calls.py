"""Groups reach peers of all versions, and small calls share a stream."""

import asyncio

import pytest
from fakes.ingesters import FakeIngester, batch_of, group_of, group_of_all
from fakes.served import served

from loki_py.cluster.protocols import Discard, InstanceLost, PushResult
from loki_py.cluster.transport import call_streams
from loki_py.errors import Overloaded, RequestRejected, TenantInvalid, Unavailable
from loki_py.model.group_batch import PushKind


class Picky(FakeIngester):
    def __init__(self):
        super().__init__()
        self.waits, self.may_go_on = asyncio.Event(), asyncio.Event()

    async def push(self, group):
        if "limited" in group.tenants:
            stream = group.stream_edges[group.tenants.index("limited")]
            await super().push(group)
            error = RequestRejected("too many", status=429)
            return PushResult({stream: error}, [Discard("r", 1, 2, stream)])
        if "broken" in group.tenants:
            raise ValueError("secret")
        if "slow" in group.tenants:
            self.waits.set()
            await self.may_go_on.wait()
        return await super().push(group)


def line_of(text="line"):
    return batch_of([({"app": "a"}, 1, text)])


def push_each(client, *tenants, text="line"):
    pushes = (client.push(group_of(tenant, line_of(text))) for tenant in tenants)
    return asyncio.gather(*pushes, return_exceptions=True)


async def test_each_tenant_of_a_group_has_its_own_outcome():
    ingester, tenants = Picky(), ("a", "limited", "b")
    async with served(ingester) as (client, _):
        result = await client.push(group_of_all(**{t: line_of(t) for t in tenants}))

    assert len(ingester.groups) == 1
    assert {n: error.status for n, error in result.rejected.items()} == {1: 429}
    assert result.discards == [Discard("r", 1, 2, 1)]
    assert [ingester.held(t) for t in "ab"] == [[('{app="a"}', 1, t)] for t in "ab"]


@pytest.mark.parametrize("kind", PushKind)
async def test_kind_of_a_push_reaches_the_ingester(kind):
    ingester = Picky()
    async with served(ingester) as (client, _):
        result = await client.push(group_of("limited", line_of(), kind))

    assert (ingester.groups[0].kind, result.rejected[0].status) == (kind, 429)


async def test_only_the_tenant_that_exceeds_the_message_size_is_refused():
    ingester = FakeIngester()
    async with served(ingester) as (client, _):
        result = await client.push(group_of_all(a=line_of("x" * 2**22), b=line_of()))

    assert {n: error.status for n, error in result.rejected.items()} == {0: 413}
    assert ingester.held("b")


async def test_each_call_on_a_stream_has_its_own_outcome_and_deadline(monkeypatch):
    loop = asyncio.get_running_loop()
    async with served(Picky(), client={"remote_timeout": "1h"}) as (client, _):
        waiting = push_each(client, "slow")
        broken, invalid, good = await push_each(client, "broken", "..", "a")
        monkeypatch.setattr(loop, "time", lambda now=loop.time: now() + 3_600)
        [slow] = await waiting
        [later] = await push_each(client, "a")

    assert (type(slow), str(slow)) == (InstanceLost, "ingester i-1: timed out")
    assert (type(broken), str(broken)) == (Unavailable, "internal error; see the log")
    assert (type(invalid), good.rejected, later.rejected) == (TenantInvalid, {}, {})


async def test_calls_share_a_message_up_to_its_size_limit(monkeypatch):
    monkeypatch.setattr(call_streams, "MESSAGE_BYTES_MAX", 25_000)
    decode, counts = call_streams._decode_requests, []

    def counted(message):
        counts.append(len(requests := decode(message)))
        return requests

    monkeypatch.setattr(call_streams, "_decode_requests", counted)
    async with served(ingester := FakeIngester()) as (client, _):
        await push_each(client, *"abcde", text="x" * 10_000)
        await push_each(client, "f", text="x" * 30_000)

    assert (counts, len(ingester.groups)) == ([2, 2, 1], 6)


async def test_cancelled_call_does_not_affect_the_others_on_its_stream():
    async with served(ingester := Picky()) as (client, _):
        first, second = push_each(client, "slow"), push_each(client, "slow")
        await ingester.waits.wait()
        first.cancel()
        ingester.may_go_on.set()

        assert not (await second)[0].rejected


async def test_stopping_server_ends_a_stream_as_soon_as_its_calls_have_responses():
    async with served(ingester := Picky(), grace_s=600) as (client, server):
        running = push_each(client, "slow")
        await ingester.waits.wait()
        asyncio.get_running_loop().call_later(0.05, ingester.may_go_on.set)
        await asyncio.wait_for(server.stop(), 30)

        assert not (await running)[0].rejected
        assert [*map(type, await push_each(client, *"ab"))] == [InstanceLost] * 2


async def test_limit_on_simultaneous_calls_counts_calls_and_not_streams():
    async with served(ingester := Picky(), calls_max=1) as (client, _):
        await client.series("t", (), start_ns=0, end_ns=1)
        running = push_each(client, "slow")
        await ingester.waits.wait()
        [refused] = await push_each(client, "a")
        ingester.may_go_on.set()

        assert (type(refused), (await running)[0].rejected) == (Overloaded, {})
        await client.flush()


async def test_response_over_the_message_size_fails_only_its_call():
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([({"app": "x" * 2**22}, 1, "")])))
    async with served(ingester) as (client, _):
        calls = (client.series(t, (), start_ns=0, end_ns=2) for t in "tu")
        large, small = await asyncio.gather(*calls, return_exceptions=True)

    assert ("limit is 4194304" in str(large), small.value) == (True, [])
