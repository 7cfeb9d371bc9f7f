"""The outbox is bounded, and no producer blocks on it forever."""

import asyncio
import threading

import pytest
from fakes.ingesters import FakeIngester, batch_of, group_of
from fakes.rigs.remote_queries import ROWS, question_about

from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.cluster.replicas.outbox import (
    MESSAGE_BYTES,
    WAITING_BYTES_MAX,
    Outbox,
    ReaderStalled,
    responses,
)
from loki_py.cluster.replicas.partials import leaf_desc_of
from loki_py.cluster.replicas.serving import ReadCalls, Session
from loki_py.logql.exec.log_leaf import LogPartial
from loki_py.scan.spec import Scan
from loki_py.wire import messages as wire
from loki_py.wire.messages import MapResponse, decode_message

PARTIAL = LogPartial(batch_of([({"app": "a"}, 1, "x" * 1_000)]), 1)


def outbox_of(**bounds):
    loop = asyncio.get_running_loop()
    return Outbox(loop, message_bytes=1, waiting_bytes_max=1, **bounds)


async def ended(thread):
    await asyncio.to_thread(thread.join)


async def test_producer_blocks_until_messages_are_sent():
    """There is room for the second of three messages only after the first is sent."""
    outbox = outbox_of()
    queued = []

    def produce():
        for number in range(3):
            outbox.take(PARTIAL)
            queued.append(number)

    thread = threading.Thread(target=produce)
    thread.start()
    found = []
    for number in range(3):
        found.append(await outbox.next())
        assert len(queued) <= number + 2
    await ended(thread)

    decoded = [decode_message(message, MapResponse)[0] for message in found]
    assert [len(each.partials) for each in decoded] == [1, 1, 1]
    assert queued == [0, 1, 2]


async def test_producer_gets_an_error_if_the_reader_stalls():
    """A thread must not wait forever for a process that hangs."""
    outbox = outbox_of(stalled_s=0.001)
    await asyncio.to_thread(outbox.take, PARTIAL)

    with pytest.raises(ReaderStalled, match="has read nothing for"):
        await asyncio.to_thread(outbox.take, PARTIAL)


async def test_closing_the_outbox_unblocks_producers():
    """After the call has ended, its threads exit although nothing is read."""
    outbox = outbox_of()
    await asyncio.to_thread(outbox.take, PARTIAL)
    thread = threading.Thread(target=outbox.take, args=(PARTIAL,))
    thread.start()

    outbox.close()

    await ended(thread)
    assert not thread.is_alive()


async def test_producer_on_the_event_loop_does_not_block():
    """If the producer blocked, the event loop could never send the messages."""
    outbox = outbox_of()

    outbox.take(PARTIAL)
    outbox.take(PARTIAL)

    assert await outbox.next()
    assert await outbox.next()


class FullLeaves:
    """A fake leaf evaluator that produces more results than the outbox can buffer."""

    def __init__(self):
        self.error = None
        self.ended = asyncio.Event()

    async def run(self, _tenant, _fragments, _spec, take):
        loop = asyncio.get_running_loop()
        many = LogPartial(batch_of([({"app": "a"}, 1, "x" * MESSAGE_BYTES)]), 1)

        def fill():
            try:
                for _ in range(WAITING_BYTES_MAX // MESSAGE_BYTES + 2):
                    take(many)
            except ReaderStalled as error:
                self.error = error
            loop.call_soon_threadsafe(self.ended.set)

        await asyncio.to_thread(fill)


def reads_of(ingester, leaves):
    return ReadCalls(ingester, leaves=leaves)


async def test_evaluation_ends_when_the_reader_disconnects():
    """The producer thread must not stay blocked."""
    ingester, leaves = FakeIngester(), FullLeaves()
    await ingester.push(group_of("t", batch_of(ROWS)))
    reads = reads_of(ingester, leaves)
    streams = batch_of(ROWS).streams
    session = reads.open(Session("t", Scan((), 0, 1), [], streams))
    scope = wire.ScopeDesc([(0, 60)])
    leaf = leaf_desc_of(question_about('{app="a"}'))
    request = wire.MapRequest("t", session, [], scope, leaf)
    stream = reads.map(request, b"\xc0")

    await anext(stream)
    await stream.aclose()

    await leaves.ended.wait()
    assert leaves.error is None


async def test_a_call_that_waits_for_admission_sends_heartbeats():
    """Otherwise the caller would consider a busy ingester lost."""
    slots = FairSemaphore(1)

    async with slots.slot("t"):
        messages = responses("t", slots, None)
        heartbeat = await anext(messages)
        await messages.aclose()

    assert wire.decode_message(heartbeat, wire.MapResponse)[0].partials == []
