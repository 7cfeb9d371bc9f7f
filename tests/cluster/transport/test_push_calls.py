"""Pushes of several tenants share a call, and each has its own outcome."""

import asyncio

import pytest
from fakes.ingesters import FakeIngester, batch_of, rows_of
from fakes.served import served

from loki_py.cluster.protocols import InstanceLost, PushResult
from loki_py.cluster.transport import push_calls
from loki_py.errors import RequestRejected, Unavailable
from loki_py.wire import messages as wire


class CountedCalls:
    identity = "c/i-1/d"
    count = 0

    async def admit(self):
        self.count += 1

    async def admit_push(self, placement):
        assert placement.replication_factor == 3


class Picky(FakeIngester):
    async def push(self, tenant, batch):
        match tenant:
            case "limited":
                raise RequestRejected("too many streams", status=429)
            case "broken":
                raise ValueError("secret")
            case "partly":
                return PushResult({0: RequestRejected("too old")})
        return await super().push(tenant, batch)


def serving(ingester, callee, version=3):
    entry = {"cluster_id": "c", "disk_id": "d", "reads": {"calls": version}}
    return served(ingester, callee=callee, **entry)


def push_all(client, tenants, line="line of "):
    pushes = (client.push(t, batch_of([({"app": t}, 1, line + t)])) for t in tenants)
    return asyncio.gather(*pushes, return_exceptions=True)


@pytest.mark.parametrize(("version", "calls"), [(3, 1), (2, 6)])
async def test_each_push_has_its_own_outcome(version, calls):
    ingester, callee = Picky(), CountedCalls()
    tenants = "a", "limited", "broken", "../b", "partly", "b"
    async with serving(ingester, callee, version) as (client, _):
        a, limited, broken, invalid, partly, b = await push_all(client, tenants)

    assert callee.count == calls
    assert (a.rejected, b.rejected, str(partly.rejected[0])) == ({}, {}, "too old")
    assert (limited.status, str(limited)) == (429, "too many streams")
    assert (type(broken), str(broken)) == (Unavailable, "internal error; see the log")
    assert isinstance(invalid, RequestRejected)
    assert {tenant: rows_of(batch) for tenant, batch in ingester.batches} == {
        t: [(f'{{app="{t}"}}', 1, f"line of {t}")] for t in "ab"
    }


async def test_pushes_are_split_over_several_calls_at_the_size_limit(monkeypatch):
    monkeypatch.setattr(push_calls, "CALL_BYTES_MAX", 25_000)
    ingester, callee = FakeIngester(), CountedCalls()
    async with serving(ingester, callee) as (client, _):
        await push_all(client, "abcde", "x" * 10_000)

    assert (callee.count, len(ingester.batches)) == (3, 5)


async def test_failed_call_fails_all_of_its_pushes():
    async with serving(FakeIngester(), CountedCalls()) as (client, server):
        await server.stop()

        assert [*map(type, await push_all(client, "ab"))] == [InstanceLost] * 2


async def test_cancelled_push_does_not_affect_other_pushes_in_its_call():
    ingester = FakeIngester()
    async with serving(ingester, CountedCalls()) as (client, _):
        batch = batch_of([({"app": "a"}, 1, "line")])
        first, second = (asyncio.create_task(client.push(t, batch)) for t in "ab")
        await asyncio.sleep(0)
        first.cancel()

        assert not (await second).rejected


@pytest.mark.parametrize("sizes", [[3], [9, -1], []])
async def test_call_is_rejected_if_its_push_sizes_do_not_match_the_payload(sizes):
    async with serving(FakeIngester(), CountedCalls()) as (client, _):
        with pytest.raises(Unavailable):
            await client.fetch("PushMany", wire.PushManyRequest(sizes), b"12345678")
