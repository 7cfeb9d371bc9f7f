"""An outbox: bounded, and nobody waits at it for ever."""

import asyncio
import threading

import pytest
from fakes.ingesters import FakeIngester, batch_of
from test_evaluation import ROWS, question_about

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
from loki_py.wire import messages as wire
from loki_py.wire.messages import MapResponse, decode_message

PARTIAL = LogPartial(batch_of([({"app": "a"}, 1, "x" * 1_000)]), 1)


def outbox_of(**bounds):
    loop = asyncio.get_running_loop()
    return Outbox(loop, message_bytes=1, waiting_bytes_max=1, **bounds)


async def ended(thread):
    await asyncio.to_thread(thread.join)


async def test_who_makes_messages_waits_until_they_are_sent():
    """Of three messages the second is only made room for by taking the first."""
    outbox = outbox_of()
    taken = []

    def make():
        for number in range(3):
            outbox.take(PARTIAL)
            taken.append(number)

    thread = threading.Thread(target=make)
    thread.start()
    found = []
    for number in range(3):
        found.append(await outbox.next())
        assert len(taken) <= number + 2
    await ended(thread)

    told = [decode_message(message, MapResponse)[0] for message in found]
    assert [len(each.partials) for each in told] == [1, 1, 1]
    assert taken == [0, 1, 2]


async def test_reader_that_takes_nothing_is_given_up():
    """A thread does not wait for ever for a process that hangs."""
    outbox = outbox_of(stalled_s=0.001)
    await asyncio.to_thread(outbox.take, PARTIAL)

    with pytest.raises(ReaderStalled, match="read none for"):
        await asyncio.to_thread(outbox.take, PARTIAL)


async def test_nobody_waits_at_an_outbox_that_is_closed():
    """The call ended: its threads end, though nothing is taken any more."""
    outbox = outbox_of()
    await asyncio.to_thread(outbox.take, PARTIAL)
    thread = threading.Thread(target=outbox.take, args=(PARTIAL,))
    thread.start()

    outbox.close()

    await ended(thread)
    assert not thread.is_alive()


async def test_nobody_waits_on_the_loop_that_sends():
    """It could never send then."""
    outbox = outbox_of()

    outbox.take(PARTIAL)
    outbox.take(PARTIAL)

    assert await outbox.next()
    assert await outbox.next()


class FullLeaves:
    """Leaves that come to more than waits to be sent."""

    def __init__(self):
        self.error = None
        self.ended = asyncio.Event()

    async def run(self, _units, _question, take, **_):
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


async def test_work_for_a_reader_that_went_away_ends():
    """Its thread waits for nobody any more."""
    ingester, leaves = FakeIngester(), FullLeaves()
    await ingester.push("t", batch_of(ROWS))
    reads = reads_of(ingester, leaves)
    streams = batch_of(ROWS).streams
    session = reads.open(Session("t", None, [], streams))
    share = wire.ScopeDesc([(0, 60)])
    question = leaf_desc_of(question_about('{app="a"}'))
    asked = wire.MapRequest("t", session, [], share, question)
    answer = reads.map(asked, b"\xc0")

    await anext(answer)
    await answer.aclose()

    await leaves.ended.wait()
    assert leaves.error is None


async def test_a_call_that_waits_for_admission_sends_heartbeats():
    """Else a busy ingester would be taken for a lost one."""
    slots = FairSemaphore(1)

    async with slots.slot("t"):
        messages = responses("t", slots, None)
        heartbeat = await anext(messages)
        await messages.aclose()

    assert wire.decode_message(heartbeat, wire.MapResponse)[0].partials == []
