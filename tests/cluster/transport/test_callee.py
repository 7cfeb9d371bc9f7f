"""A call is served only by the process that the caller found in the ring."""

from types import SimpleNamespace

import pytest
from fakes.ingesters import FakeIngester, batch_of, following, group_of
from fakes.served import served

from loki_py.cluster.protocols import InstanceLost
from loki_py.cluster.transport import grpc_names as names
from loki_py.cluster.transport import grpc_server
from loki_py.errors import NotReady
from loki_py.ring.desc import Placement
from loki_py.wire import messages

ENTRY = {"name": "i-1", "cluster_id": "c", "disk_id": "d"}
BATCH = batch_of([({"app": "a"}, 1, "one")])


@pytest.fixture(autouse=True, params=["single calls", "call streams"])
def _kind_of_calls(request, monkeypatch):
    if request.param == "single calls":
        monkeypatch.setattr(messages, "MULTIPLEXED", frozenset())


class Callee:
    identity = "c/i-1/d"

    def __init__(self, error=None):
        self.admitted, self.error = [], error

    def is_from_member(self, _proof):
        return True

    def is_outdated(self, stamp):
        return stamp != "now"

    async def admit(self):
        if self.error:
            raise self.error
        self.admitted.append(None)

    async def admit_push(self, placement):
        self.admitted.append(placement)


CALLS = {
    "push": lambda client: client.push(group_of("t", BATCH)),
    "series": lambda client: client.series("t", (), start_ns=0, end_ns=1),
    "tail": lambda client: following(client).begun(),
}


async def test_push_tells_the_callee_its_replication_factor():
    callee = Callee()
    async with served(FakeIngester(), callee=callee, **ENTRY) as (client, _):
        await CALLS["push"](client)
        await CALLS["series"](client)

    assert callee.admitted == [None, Placement(3), None]


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize("field", ["name", "cluster_id", "disk_id"])
async def test_call_that_reaches_the_wrong_process_raises_instance_lost(call, field):
    callee, entry = Callee(), ENTRY | {field: "other"}
    async with served(FakeIngester(), callee=callee, **entry) as (client, _):
        with pytest.raises(InstanceLost, match="belongs to another process, c/i-1/d"):
            await call(client)

    assert callee.admitted == []


async def test_process_that_does_not_admit_a_call_counts_as_unreachable():
    callee = Callee(NotReady("not registered"))
    async with served(FakeIngester(), callee=callee, **ENTRY) as (client, _):
        with pytest.raises(InstanceLost, match="unreachable: not registered"):
            await CALLS["push"](client)


async def test_caller_with_an_outdated_ring_may_push_but_not_read():
    async with served(FakeIngester(), callee=Callee(), stamp="old", **ENTRY) as (
        client,
        _,
    ):
        await CALLS["push"](client)
        with pytest.raises(InstanceLost, match="the ring has changed"):
            await CALLS["series"](client)


async def test_caller_with_a_current_ring_may_read():
    callee = Callee()
    async with served(FakeIngester(), callee=callee, stamp="now", **ENTRY) as (
        client,
        _,
    ):
        await CALLS["series"](client)

    assert callee.admitted == [None]


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize("version", [3, names.CALLS_VERSION - 1])
async def test_member_of_an_unsupported_release_is_absent(monkeypatch, version, call):
    """It would lack calls, or ignore the restrictions of a query."""
    versions = {"SERVICE": f"loki_py.v{version}.Ingester"}
    monkeypatch.setattr(grpc_server, "names", SimpleNamespace(**vars(names) | versions))

    async with served(FakeIngester(), reads={"calls": version}) as (client, _):
        with pytest.raises(InstanceLost):
            await call(client)
