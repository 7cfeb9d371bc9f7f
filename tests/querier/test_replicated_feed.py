"""Replicated tails send each entry once, and survive losing one replica, not two."""

import asyncio
from dataclasses import replace

import pytest
from fakes.claims import FixedClaims
from fakes.ingesters import FakeIngester, batch_of, following, rows_of
from fakes.rings import joined

from loki_py.errors import QuorumNotReached, Unavailable
from loki_py.holders.read_quorum import ReadSet
from loki_py.logql.parser import parse_selector
from loki_py.querier.tail import replicated_feed, ticks
from loki_py.querier.tail.replicated_feed import ReplicatedFeed
from loki_py.ring.desc import InstanceState
from loki_py.scan.digests import keys_of

A = {"app": "a"}
DOWN = Unavailable("down")


class Cluster:
    def __init__(self, count=3):
        self.ingesters = [FakeIngester() for _ in range(count)]
        self.instances = joined(count)
        self.feed = ReplicatedFeed(
            self,
            lambda i: self.ingesters[self.instances.index(i)],
            claims=FixedClaims(),
            replication_factor=3,
            zone_aware=False,
        )

    def read_set(self):
        return ReadSet(tuple(self.instances), ())


@pytest.fixture
async def cluster(monkeypatch):
    monkeypatch.setattr(replicated_feed, "POLL_S", 0.001)
    monkeypatch.setattr(ticks, "TICK_S", 0.003)
    return Cluster()


async def received(tail, rows):
    """Wait until at least `rows` rows have arrived, and return them."""
    found = []
    async with asyncio.timeout(30):
        while len(found) < rows:
            for batch in (await tail.poll()).batches:
                found += rows_of(batch)
    return found


async def wait_until_all_are_tailed(cluster):
    async with asyncio.timeout(30):
        while not all(i.tails for i in cluster.ingesters):  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_entry_from_three_replicas_is_sent_once(cluster):
    tail = following(cluster.feed)
    await tail.begun()
    await wait_until_all_are_tailed(cluster)
    for ingester in cluster.ingesters:
        ingester.tails[0].deliver(batch_of([(A, 1, "one"), (A, 2, "two")]))
    cluster.ingesters[2].tails[0].deliver(batch_of([(A, 3, "last")]))

    found = await received(tail, 3)
    assert [line for _, _, line in found] == ["one", "two", "last"]
    tail.close()


async def test_retried_entry_is_sent_once(cluster):
    """While a push misses its quorum, each retry reaches the healthy replica."""
    tail = following(cluster.feed)
    await tail.begun()
    await wait_until_all_are_tailed(cluster)
    for lines in ("b", "b", "aca", "cd"):
        rows = [(A, ord(line), line) for line in lines]
        cluster.ingesters[0].tails[0].deliver(batch_of(rows))

    assert [line for _, _, line in await received(tail, 4)] == list("bacd")
    tail.close()


async def test_copies_are_recognised_across_generations_in_bounded_memory(monkeypatch):
    monkeypatch.setattr(replicated_feed, "RECENT_KEYS_MAX", 10)
    recent = replicated_feed._RecentEntries()

    def fresh_of(numbers):
        batch = batch_of([(A, number, "line") for number in numbers])
        return [number for _, number, _ in rows_of(recent.fresh(batch))]

    for first in range(9, 300, 3):
        new = [first, first + 1, first + 2]
        assert fresh_of(new) == new
        assert fresh_of(range(max(first - 6, 9), first + 3)) == []

    assert len(recent._older) + len(recent._newer) <= 2 * 12


async def test_tail_works_with_one_replica_down(cluster):
    cluster.ingesters[0].error = DOWN
    tail = following(cluster.feed)
    await tail.begun()
    await wait_until_all_are_tailed(cluster)
    cluster.ingesters[1].tails[0].deliver(batch_of([(A, 1, "one")]))

    assert len(await received(tail, 1)) == 1
    tail.close()


async def test_tail_does_not_start_with_two_replicas_down(cluster):
    for ingester in cluster.ingesters[:2]:
        ingester.error = DOWN
    tail = following(cluster.feed)

    with pytest.raises(QuorumNotReached, match="too many unhealthy"):
        await tail.begun()
    tail.close()


async def test_ingester_that_refuses_a_tail_at_once_counts_as_lost(cluster):
    """The in-process ingester refuses tails immediately while it is not serving."""

    def refuse(*_):
        raise DOWN

    for ingester in cluster.ingesters[:2]:
        ingester.tail = refuse
    tail = following(cluster.feed)

    with pytest.raises(QuorumNotReached, match=cluster.instances[0].instance_id):
        await tail.begun()
    tail.close()


async def test_tail_ends_when_two_replicas_are_lost(cluster):
    """A tail that could miss entries fails instead of continuing silently."""
    tail = following(cluster.feed)
    await tail.begun()
    await wait_until_all_are_tailed(cluster)
    for ingester in cluster.ingesters[:2]:
        ingester.error = DOWN
        ingester.tails[0].lose(DOWN)

    with pytest.raises(QuorumNotReached, match="down"):
        await received(tail, 1)
    tail.close()


async def test_instance_that_recovers_is_tailed_again(cluster):
    tail = following(cluster.feed)
    await tail.begun()
    await wait_until_all_are_tailed(cluster)
    cluster.ingesters[0].tails[0].lose(DOWN)
    async with asyncio.timeout(30):
        while len(cluster.ingesters[0].tails) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
    cluster.ingesters[0].tails[-1].deliver(batch_of([(A, 1, "one")]))

    assert len(await received(tail, 1)) == 1
    tail.close()


async def test_other_replicas_are_told_what_the_first_has_sent(cluster, monkeypatch):
    monkeypatch.setattr(ticks, "TICK_S", 0.2)
    tail, sent = following(cluster.feed), batch_of([(A, 1, "one")])
    await tail.begun()
    await wait_until_all_are_tailed(cluster)
    first, second, _ = (ingester.tails[0] for ingester in cluster.ingesters)

    first.deliver(sent)
    second.deliver()
    async with asyncio.timeout(30):
        while len(first.known) < 2 or len(second.known) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
    tail.close()

    assert (first.known[1].tolist(), second.known[1].tolist()) == (
        [],
        keys_of(sent).tolist(),
    )


def test_only_an_active_member_of_a_small_ring_gets_every_push():
    small, large = Cluster(3), Cluster(4)
    name = small.instances[0].instance_id

    assert small.feed.gets_every_push(name)
    assert not large.feed.gets_every_push(name)
    assert not replace(small.feed, zone_aware=True).gets_every_push(name)
    small.instances[0] = replace(small.instances[0], state=InstanceState.LEAVING)
    assert not small.feed.gets_every_push(name)


async def test_new_selector_begins_once_a_quorum_follows_it(cluster):
    tail, selectors = following(cluster.feed), [(), parse_selector('{app="a"}')]
    await tail.begun()
    await wait_until_all_are_tailed(cluster)
    reached = asyncio.Event()
    for ingester in cluster.ingesters[:2]:
        ingester.tails[0].begun = reached.wait

    tail.follow(selectors)
    done, [beginning] = await asyncio.wait(
        [asyncio.create_task(tail.begun())], timeout=0.02
    )
    reached.set()
    await beginning
    tail.close()

    assert not done
    assert [[t.selectors for t in i.tails] for i in cluster.ingesters] == [
        [selectors]
    ] * 3
