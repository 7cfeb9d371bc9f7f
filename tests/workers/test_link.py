"""Calls between two processes of a store, over a real pair of sockets."""

import asyncio
import socket
import weakref
from contextlib import asynccontextmanager
from types import SimpleNamespace

import numpy as np
import pytest
from fakes.entry_batches import batch_of, rows_of

from loki_py.cluster.protocols import InstanceLost
from loki_py.errors import IngestionRateExceeded, Unavailable
from loki_py.model.labels import LabelSet
from loki_py.model.stream_list import StreamList
from loki_py.workers.link import READ_BYTES, Link, LinkLost
from loki_py.workers.parcels import Packer, encode_parcel


class Served:
    def __init__(self):
        self.events = asyncio.Queue()

    async def echo(self, value):
        return value

    async def fail(self, error):
        raise error

    async def wait(self):
        async with self.held():
            await asyncio.Event().wait()

    @asynccontextmanager
    async def held(self):
        self.note("entered")
        try:
            yield 7
        finally:
            self.note("left")

    def note(self, event):
        self.events.put_nowait(event)


@pytest.fixture
async def ends():
    links, served = (Link(), Link()), Served()
    for link, end in zip(links, socket.socketpair(), strict=True):
        await link.loop.connect_accepted_socket(lambda link=link: link, end)
    links[1].serve(Served, served)
    yield links[0].proxy(Served), served.events, links
    links[0].close()
    await links[1].closed.wait()


async def test_concurrent_messages_of_any_size_arrive_whole_and_aligned(ends):
    counts = [0, 1, 513, *range(READ_BYTES // 8 - 40, READ_BYTES // 8 + 4), 500_000]

    found = await asyncio.gather(*(ends[0].echo(np.arange(n)) for n in counts))

    assert all(map(np.array_equal, found, map(np.arange, counts), strict=True))
    assert all(each.flags.aligned for each in found)


async def test_slice_of_a_batch_is_sent_without_the_other_rows(ends):
    rows = [
        ({"app": "a"}, n, f"line {n:04}" * 20, {"id": str(n)}) for n in range(1_000)
    ]
    part = batch_of(rows).slice(500, 502)

    assert rows_of(await ends[0].echo(part)) == rows_of(part)
    assert sum(map(len, encode_parcel(Packer().pack(part)))) < 2_000


async def test_list_of_streams_keeps_its_columns(ends):
    labels = {"a": "x"}, {"a": 'q", b="no', "c_d": "y"}, {"b": "ü"}
    sent = StreamList.of([*map(LabelSet.of, labels)])

    found = await ends[0].echo(sent)

    assert ([*found], [*found.fingerprints]) == ([*sent], [*sent.fingerprints])
    for name in (None, "a", "b", "c.d", "absent"):
        assert found.listed(name) == sent.listed(name)


@pytest.mark.parametrize(
    "error",
    [InstanceLost("a", "is down"), IngestionRateExceeded("slow", retry_after_ns=5)],
)
async def test_error_keeps_its_class_message_and_attributes(ends, error):
    with pytest.raises(type(error)) as raised:
        await ends[0].fail(error)

    assert (str(raised.value), vars(raised.value)) == (str(error), vars(error))


async def test_unexpected_error_is_reported_there_and_fails_only_its_call(ends):
    reported = []
    asyncio.get_running_loop().set_exception_handler(lambda _, c: reported.append(c))

    with pytest.raises(Unavailable, match="internal error"):
        await ends[0].fail(KeyError("secret"))

    assert isinstance(reported[0]["exception"], KeyError)
    assert await ends[0].echo(1) == 1


async def test_context_lasts_as_long_as_the_callers_block(ends):
    proxy, events, _ = ends

    async with proxy.held() as value:
        proxy.note(value)

    assert [await events.get() for _ in range(3)] == ["entered", 7, "left"]


async def test_value_of_a_context_is_freed_once_it_is_sent(ends):
    values = [np.arange(3)]
    sent = weakref.ref(values[0])

    @asynccontextmanager
    async def held():
        yield values.pop()

    ends[2][1].serve(Served, SimpleNamespace(held=held))
    async with ends[0].held() as found:
        assert (found.tolist(), sent()) == ([0, 1, 2], None)


async def test_cancelling_a_call_cancels_its_method(ends):
    call = asyncio.create_task(ends[0].wait())
    assert await ends[1].get() == "entered"

    call.cancel()

    assert await ends[1].get() == "left"


async def test_end_of_the_link_fails_calls_and_releases_contexts(ends):
    proxy, events, links = ends
    call = asyncio.create_task(proxy.wait())
    async with proxy.held():
        assert [await events.get() for _ in range(2)] == ["entered"] * 2

        links[1].close()

        assert [await events.get() for _ in range(2)] == ["left"] * 2
    for each in (call, proxy.echo(1)):
        with pytest.raises(LinkLost):
            await each


async def test_lent_object_is_unavailable_after_its_block(ends):
    caller, callee = ends[2]
    with callee.lending(Served()) as handle:
        assert await caller.proxy(Served, handle).echo(1) == 1

    with pytest.raises(Unavailable, match="has ended"):
        await caller.proxy(Served, handle).echo(1)
