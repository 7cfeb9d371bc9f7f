"""The compactor finds out by itself what is due, and answers stay as they were."""

import errno

import pytest
from fakes.flushes import flush, rows_stored
from fakes.memory_store import MemoryStore
from prometheus_client import CollectorRegistry
from test_day import DAY, HOUR, NOON, S, rows

from loki_py.compaction.cleaning import Cleaner
from loki_py.compaction.day import DayMerger, TenantDay
from loki_py.compaction.days import Days
from loki_py.compaction.jobs import Removing
from loki_py.compaction.service import CompactionSettings, Compactor, CompactorMetrics
from loki_py.deletion.requests import DeleteRequest
from loki_py.model.object_keys import pattern_key, ulid_of
from loki_py.model.removals import Retention
from loki_py.runtime.clock import ManualClock

PLACE = TenantDay("t", "2023-11-14")
TODAY = TenantDay("t", "2023-11-15")
GRACE = 2 * HOUR


class Here:
    """Merges in this process."""

    def __init__(self, merger):
        self.merger = merger

    def ask(self, question):
        return question(self.merger)

    def end(self):
        pass


class World:
    """A store, and a compactor whose clock says noon of the day after."""

    def __init__(self, folder, store=None, at_step=lambda _: None):
        self.store = store or MemoryStore()
        self.at_step = at_step
        self.clock = ManualClock(NOON + DAY)
        self.removing = Removing()
        self.told = []
        self.merger = DayMerger(self.store, "c-0", folder, self.clock, at_step)
        self.compactor = self.new_compactor()

    def new_compactor(self, owns=lambda _: True):
        merging = Here(self.merger)
        cleaner = Cleaner(self.store, self.clock, GRACE, self.at_step)
        return Compactor(
            self.store,
            merging,
            Days(self.store, merging, cleaner),
            CompactionSettings(0, HOUR),
            self.clock,
            CompactorMetrics(CollectorRegistry()),
            owns=owns,
            removing_of=lambda _, __: self.removing,
            on_removed=lambda *told: self.told.append(told),
        )

    def flush(self, hour, **how):
        return flush(self.store, rows(hour), now_ns=NOON + hour * HOUR, **how)

    async def rows(self, tenant="t"):
        now_ns = self.clock.now_ns()
        return await rows_stored(self.store, now_ns=now_ns, tenant=tenant)

    def count(self):
        return len(list(self.store.list("")))


@pytest.fixture
def world(tmp_path):
    return World(tmp_path / "compactor")


async def test_closed_day_is_merged_and_its_old_objects_go_later(world):
    for hour in (0, 1, 2, 24, 25):
        world.flush(hour)
    before = await world.rows()

    assert set(await world.compactor.run()) == {PLACE}
    assert world.count() == 10 + 2
    assert await world.compactor.run() == {}
    assert set(await world.compactor.run(closed=True)) == {TODAY}
    assert await world.rows() == before

    world.clock.advance(GRACE)
    done = await world.new_compactor().run(closed=True)
    assert {place: work.deleted for place, work in done.items()} == {PLACE: 6, TODAY: 4}
    assert world.count() == 4
    assert await world.rows() == before


async def test_packs_of_interrupted_merges_are_deleted(world):
    """Once they have been looked at for the grace period without an index file."""
    world.flush(0)
    world.flush(1)
    no_day = next(world.store.list("t/index/")).replace("2023-11-14", "2023-02-30")
    world.store.put(no_day, b"not ours")
    leftover = world.merger.new_key(PLACE, "packs")
    world.store.put(leftover, b"half")

    await world.compactor.run()
    world.clock.advance(GRACE - 1)
    await world.compactor.run()
    assert leftover in world.store.list("")
    world.clock.advance(1)
    await world.compactor.run()
    assert world.count() == 2 + 1


@pytest.mark.parametrize("kind", ["packs", "index"])
@pytest.mark.parametrize("is_gone", [False, True])
async def test_damage_is_set_aside_and_named_and_the_rest_is_merged(
    world, kind, is_gone
):
    """Another tenant does not notice."""
    for hour in range(3):
        world.flush(hour)
        world.flush(hour, tenant="u")
    others = await world.rows("u")
    key = next(world.store.list(f"t/{kind}/"))
    data = world.store.get(key)
    world.store.delete(key)
    if not is_gone:
        world.store.put(key, data[:-30] + bytes(30))

    done = await world.compactor.run()

    assert {work.merged[0].rows for work in done.values()} == {30, 45}
    assert await world.rows("u") == others
    if kind == "index" and is_gone:
        return  # nobody can know that it was there
    [[reason]] = world.compactor.aside().values()
    assert key in reason
    world.clock.advance(GRACE)
    await world.compactor.run()
    assert is_gone or key in world.store.list("")

    if not is_gone:
        world.store.put(key, data)
        await world.compactor.run()
        assert world.compactor.aside() == {}
        assert len(await world.rows()) == 45


async def test_full_disk_changes_nothing(world, monkeypatch):
    """The packs that were written are deleted, and a later try succeeds."""
    for hour in range(3):
        world.flush(hour)
    before = set(world.store.list(""))

    def full(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(world.store, "size", full)  # asked once packs are written
    done = await world.compactor.run()
    assert "No space left" in done[PLACE].problem
    assert set(world.store.list("")) == before

    monkeypatch.undo()
    done = await world.compactor.run()
    assert (done[PLACE].problem, done[PLACE].merged[0].rows) == ("", 45)


async def test_deleted_and_expired_entries_leave_merged_packs(world):
    """Each request costs one merge, and a day without entries leaves nothing."""
    world.flush(0)
    world.flush(1)
    await world.compactor.run()
    request = DeleteRequest(
        id="00000001",
        query='{app="app1"} |= "3"',
        start_ns=NOON,
        end_ns=NOON + 10 * S,
        created_ns=NOON + HOUR,
    )
    world.removing = Removing((request,), through_ns=NOON)  # it is that young

    done = await world.compactor.run()
    assert [merged.removed for merged in done[PLACE].merged] == [1]
    assert await world.compactor.run() == {}
    assert len(await world.rows()) == 29
    assert world.told.pop() == ("t", world.removing, world.clock.now_ns())
    world.removing = Removing((request,), through_ns=NOON + 2 * HOUR)
    await world.new_compactor().run()
    assert await world.new_compactor().run() == {}

    world.removing = Removing(retention=Retention(HOUR), now_ns=world.clock.now_ns())
    done = await world.compactor.run()
    assert (done[PLACE].merged[0].removed, done[PLACE].merged[0].packs_written) == (
        29,
        0,
    )
    for _ in range(2):
        world.clock.advance(GRACE)
        await world.compactor.run()
    assert world.count() == 0


async def test_request_is_done_once_every_compactor_has_done_its_days(world):
    """One of them finds out, also of days that have nothing of what is deleted."""
    for hour in (0, 24):
        world.flush(hour)
        world.flush(hour + 1)
    other = [({"app": "other"}, NOON + 2 * DAY, "x")]
    flush(world.store, other, now_ns=NOON + 2 * DAY)
    world.clock.advance(3 * DAY)
    first, second = (
        world.new_compactor(owns)
        for owns in (lambda p: p.day in {"", PLACE.day}, lambda p: p.day > PLACE.day)
    )
    request = DeleteRequest(
        id="00000001",
        query='{app="app1"} |= "3"',
        start_ns=0,
        end_ns=NOON + 9 * DAY,
        created_ns=NOON + 2 * DAY,
    )
    world.removing = Removing((request,), through_ns=NOON + 3 * DAY)

    await first.run()
    assert world.told == []
    await second.run()
    assert world.told == []
    for _ in range(2):
        await first.run()
        assert [told[1].requests for told in world.told] == [(request,)]


async def test_patterns_go_with_the_last_line_of_their_day(world):
    """Also those of a tenant of whom nothing else is left."""

    def days():
        return [key.split("/")[2] for key in world.store.list("t/patterns/")]

    for age in range(4):
        at_ns = NOON + DAY - age * DAY
        ulid = ulid_of(at_ns, bytes(10))
        key = pattern_key("t", about_ns=at_ns, ulid=ulid, writer="i")
        world.store.put(key, b"")
    await world.compactor.run()
    assert len(days()) == 4

    world.removing = Removing(retention=Retention(DAY), now_ns=NOON + DAY)
    await world.compactor.run()
    assert days() == ["2023-11-14", "2023-11-15"]

    until_midnight = DeleteRequest(
        id="1", query="{}", start_ns=0, end_ns=NOON + DAY // 2, created_ns=NOON
    )
    world.removing = Removing((until_midnight,))
    await world.compactor.run()
    assert days() == ["2023-11-15"]
