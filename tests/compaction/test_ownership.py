"""A tenant moves to another compactor in the middle of a round."""

import asyncio

import pytest
from fakes.compactors import DAY, DELAY, World
from fakes.lakes import LakeWorld

from loki_py.compaction.merging import MergeJob, merge_files
from loki_py.compaction.schedule import Group
from loki_py.compaction.verify import findings_of
from loki_py.deletion.due import Due

DAYS = (-48, -24, 0)


class Ring:
    """Says that we own every tenant but "t", for which `answer` decides."""

    def __init__(self):
        self.answer = True
        self.at_step = lambda _: None

    def owns(self, tenant):
        return tenant != "t" or self.answer

    def change_at(self, step, *, answer=False):
        def at_step(name):
            if name == step:
                self.answer = answer

        self.at_step = at_step


@pytest.fixture
def ring():
    return Ring()


@pytest.fixture
def world(tmp_path, ring):
    return world_in(ring, tmp_path)


def world_in(ring, folder, kind=World):
    """Return a world in which each of three days of "t" is due for one merge."""
    world = kind(folder, at_step=lambda name: ring.at_step(name))  # noqa: PLW0108
    world.restart(owns=ring.owns)
    for hour in DAYS:
        world.flush(hour)
        world.flush(hour + 1)
    return world


def merges(world):
    return world.metric("loki_compactor_merges_total")


def assert_no_failure(world):
    assert world.metric("loki_compactor_failures_total") == 0
    assert world.compactor.progress.failure == ""


async def assert_next_owner_completes(world, lines=90):
    world.restart()
    for _ in range(3):
        await world.run(after=DELAY)
    assert len(world.lines_on_disk()) == len(await world.rows()) == lines
    assert findings_of(world.store, "t", lambda *_: None) == []
    assert_no_failure(world)


def merge_elsewhere(world, ring, job, *, then=True):
    """Let another compactor do a job just before we publish our next merge."""

    def at_step(name):
        if name == "packs written":
            ring.at_step, ring.answer = lambda _: None, then
            merge_files(world.space, job)

    ring.at_step = at_step


def day_of(file):
    return file.day


@pytest.mark.parametrize("is_manual", [False, True])
async def test_running_merge_is_published_and_no_other_begins(world, ring, is_manual):
    ring.change_at("planned")
    replaced = []

    async def drop_replaced(_tenant, packs):
        replaced.extend(packs)

    world.ingesters.drop_replaced = drop_replaced

    done = await (world.run() if is_manual else world.compactor.run_scheduled())

    assert [work.entries for work in done] == [30]
    assert len(replaced) == 2
    assert_no_failure(world)
    await assert_next_owner_completes(world)


async def test_round_goes_on_for_the_other_tenants(world, ring):
    for hour in DAYS:
        world.flush(hour, hour + 24, tenant="u")
    await world.run()
    ring.change_at("index deleted")

    await world.run(after=DELAY)

    assert len(world.lines_on_disk("u")) == len(await world.rows("u"))
    assert len(world.lines_on_disk()) > len(await world.rows())


async def test_unknown_ring_stops_no_running_round(world, ring):
    ring.change_at("planned", answer=None)

    await world.run()

    assert merges(world) == len(DAYS)


async def test_tenant_that_moves_during_every_merge_is_still_compacted(world, ring):
    ring.change_at("planned")

    for number in range(len(DAYS)):
        ring.answer = True
        await world.compactor.run_scheduled()
        assert merges(world) == number + 1

    assert len(world.live()) == len(DAYS)


@pytest.mark.parametrize(("is_owner", "count"), [(False, 0), (True, 2)])
async def test_being_the_slower_of_two_is_no_failure(world, ring, is_owner, count):
    """The former owner stops then, and the new one goes on with the other days."""
    job = MergeJob("t", Group(tuple(sorted(world.live(), key=day_of)[:2])), Due())
    merge_elsewhere(world, ring, job, then=is_owner)

    await world.run()

    assert merges(world) == count
    assert len(world.objects("packs")) == 2 * len(DAYS) + 1 + count
    assert_no_failure(world)
    await assert_next_owner_completes(world)


async def test_merge_of_the_former_owner_only_delays_the_size_limit(world, ring):
    await world.settle()
    oldest = min(world.live(), key=day_of)
    job = MergeJob("t", Group((oldest,), cuts_ns=(oldest.newest_ns,)), Due())
    world.flush(2)
    merge_elsewhere(world, ring, job)
    world.set_limits(retention_bytes=1)

    await world.run()
    assert len(await world.rows()) == 105
    await world.run()

    assert len(await world.rows()) == 45
    assert_no_failure(world)


async def test_no_further_merge_is_ended(world, ring):
    await world.run()
    ring.change_at("index deleted")

    done = await world.run(after=DELAY)

    assert len(done) == 1
    assert len(world.objects("packs")) == 3 * len(DAYS) - 2
    assert_no_failure(world)
    await assert_next_owner_completes(world)


async def test_no_further_merge_is_undone(world, ring):
    request = world.delete('{app="app1"}')
    world.ingesters.are_up = False  # so that the request can still be cancelled
    await world.run()
    world.cancel(request)
    ring.change_at("index deleted")

    await world.run()

    assert world.metric("loki_compactor_undone_merges_total") == 1
    await assert_next_owner_completes(world)


async def test_no_further_day_is_dropped_for_the_size_limit(world, ring):
    await world.settle()
    world.set_limits(retention_bytes=1)
    ring.change_at("index written")

    await world.run()

    assert len(await world.rows()) == 60
    assert world.ingesters.dropped_before_ns is None
    await assert_next_owner_completes(world, lines=30)


async def test_no_further_pack_is_indexed(world, ring):
    for key in world.objects("index"):
        world.store.delete(key)
    ring.change_at("index written")

    await world.run()

    assert len(world.objects("index")) == 1
    await assert_next_owner_completes(world)


async def test_ingesters_are_asked_for_no_further_eviction(world, ring):
    first = world.delete('{app="app1"}')
    world.delete('{app="app2"}')
    tokens = []

    async def evict(_tenant, *, token, **_):
        tokens.append(token)
        ring.answer = False
        return True

    world.ingesters.evict = evict
    before = world.backup()

    await world.run()

    assert tokens == [first]
    assert world.backup() == before
    await assert_next_owner_completes(world, lines=30)


async def test_lake_table_is_left_to_the_next_owner(tmp_path, ring):
    world = world_in(ring, tmp_path, LakeWorld)
    ring.change_at("planned")

    await world.run()

    assert world.objects("lake") == []
    assert_no_failure(world)
    await assert_next_owner_completes(world)
    assert world.objects("lake") != []


async def test_next_round_begins_at_once_and_forgets_the_tenant(world, ring):
    await world.run()
    assert world.metric("loki_py_stored_bytes", tenant="t") > 0
    ring.change_at("index deleted")
    await world.run(after=DELAY)
    world.compactor.interval_ns = DAY

    await world.compactor.start()
    try:
        async with asyncio.timeout(30):
            while world.metric("loki_py_stored_bytes", tenant="t") is not None:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
    finally:
        await world.compactor.stop()

    assert_no_failure(world)
