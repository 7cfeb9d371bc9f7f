"""Deletion is suspended (held) if the clock is wrong or the overrides vanish."""

from dataclasses import replace

import pytest
from fakes.compactors import DAY, DELAY, HOUR, NOON, S, World, rows
from fakes.flushes import flush
from fakes.format_pages import json_example

from loki_py.compaction import holds


def clock_records(world):
    return [key for key in world.store.list(holds.PREFIX) if key.count("/") == 1]


@pytest.fixture
async def world(world):
    """A store with yesterday's lines and one week of retention, after one round."""
    world.flush(0)
    world.set_limits(retention_period="168h")
    await world.run()
    return world


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("days", [10, 365])
async def test_clock_that_is_ahead_expires_nothing(world, days, restarts):
    world.clock.error_ns = days * DAY
    if restarts:
        world.restart()

    for _ in range(3):
        await world.run(after=DELAY)
    assert "the clock says" in world.compactor.held()[0]

    world.clock.error_ns = 0
    await world.settle()
    assert len(await world.rows()) == 15
    assert world.compactor.held() == []


@pytest.mark.parametrize("days", [365, -365])
async def test_very_wrong_clock_suspends_deletion_until_an_operator_confirms(
    world, days
):
    world.flush(1)
    before = world.objects()
    world.clock.error_ns = days * DAY
    flush(world.store, rows(24 + 24 * days), now_ns=world.clock.now_ns())

    for _ in range(3):
        await world.run(after=DAY)
    assert set(before) < set(world.objects())
    assert world.metric("loki_compactor_deletion_held") == 1

    await world.compactor.confirm()
    world.restart()
    await world.settle()
    assert set(before).isdisjoint(world.objects())
    assert world.metric("loki_compactor_deletion_held") == 0


async def test_clock_is_checked_against_the_newest_index_file_if_no_time_is_stored(
    world,
):
    """The check ignores files flushed with the wrong clock, even after a restart."""
    [record] = clock_records(world)
    world.store.delete(record)
    world.clock.error_ns = 365 * DAY

    for hour in (1, 2):
        world.restart()
        flush(world.store, rows(hour), now_ns=world.clock.now_ns())
        await world.settle()

    assert len(await world.rows()) == 45


async def test_expiry_after_a_jump_across_a_restart_waits_for_an_operator(world):
    """Neither a day of running nor new entries prove the clock right."""
    world.clock.error_ns = 60 * DAY
    world.restart()
    for _ in range(3):
        flush(world.store, rows(61 * 24), now_ns=world.clock.now_ns())
        await world.run(after=holds.PROBATION_NS)

    assert len(await world.rows()) == 30
    assert "compact --confirm" in world.compactor.tools.policy.holds.waiting_expiry()

    await world.compactor.confirm()
    await world.settle()
    assert [row for row in await world.rows() if row[1] < NOON + DAY] == []
    assert world.compactor.held() == []


async def test_downtime_delays_expiry_by_its_length_and_no_delete_request(world):
    world.clock.advance(21 * DAY)
    world.restart()
    world.delete('{app="app0"}')
    await world.settle()
    assert len(world.lines_on_disk()) == 10

    await world.run(after=8 * DAY)
    await world.settle()

    assert world.lines_on_disk() == []


async def test_downtime_needs_no_operator_without_a_retention(world):
    world.set_limits()
    world.clock.advance(21 * DAY)
    world.restart()

    await world.run()

    assert world.compactor.tools.policy.holds.notice() == ""


async def test_idle_but_running_store_keeps_applying_retention(world):
    for _ in range(5):
        await world.run(after=30 * DAY)
        world.restart()

    assert world.objects() == []
    assert len(clock_records(world)) == 1


@pytest.mark.parametrize("end", ["file is back", "confirmed"])
async def test_deletion_is_suspended_if_all_overrides_suddenly_vanish(world, end):
    world.has_overrides = True
    await world.run()
    world.has_overrides = False
    world.set_limits(retention_period="1h", retention_bytes=1)
    world.flush(-24)
    world.restart()

    await world.settle()
    assert len(await world.rows()) == 30
    assert "overrides" in world.compactor.held()[0]

    if end == "confirmed":
        other = World(world.space.folder, world.store)
        other.clock.time_ns = world.clock.time_ns
        other.defaults = world.defaults
        await other.compactor.confirm()
    else:
        world.has_overrides = True
        world.set_limits()
    await world.settle()
    assert len(world.lines_on_disk()) == (0 if end == "confirmed" else 30)
    assert world.compactor.held() == []


async def test_clock_that_was_ahead_does_not_stall_delete_requests(world):
    world.flush(1)
    world.clock.error_ns = 365 * DAY
    await world.run()
    world.delete('{app="app0"}')
    world.clock.error_ns = 0
    world.delete('{app="app1"}')

    await world.run()
    assert sorted(world.states()) == ["processed", "received"]

    await world.run(after=HOUR)
    await world.run(after=DELAY)
    assert world.states() == ["processed"] * 2
    assert len(world.lines_on_disk()) == 10


async def expire_all(world):
    """Hide the lines by a retention that was set by mistake."""
    world.set_limits(retention_period="1h")
    world.compactor.tools.policy.holds.installations.confirm(now_ns=world.clock.time_ns)
    await world.run()
    assert await world.rows() == []


async def undo_within_the_delay(world):
    """Run a round just before the delay ends, and then correct the retention."""
    await world.run(after=DELAY - S)
    world.clock.error_ns = 0
    world.set_limits(retention_period="168h")
    await world.run()


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("hours", [1, 3, 400 * 24])
async def test_clock_that_is_set_back_during_a_merge_does_not_cut_its_delay(
    world, hours, restarts
):
    def set_back(step):
        if step == "planned":
            world.clock.error_ns = -hours * HOUR

    world.space = replace(world.space, at_step=set_back)
    world.restart()
    await expire_all(world)

    world.clock.error_ns = 0
    if restarts:
        world.restart()
    await undo_within_the_delay(world)

    assert len(await world.rows()) == 15


@pytest.mark.parametrize(("hours", "restarts"), [(1, False), (3, False), (3, True)])
async def test_slow_clock_that_is_corrected_does_not_cut_the_delay(
    world, hours, restarts
):
    world.clock.error_ns = -hours * HOUR
    await expire_all(world)

    world.clock.error_ns = 0
    if restarts:
        world.restart()
    await undo_within_the_delay(world)

    assert len(await world.rows()) == 15


@pytest.mark.parametrize("hours", [1, 3, 24])
async def test_clock_that_is_set_forward_does_not_cut_the_delay(world, hours):
    await expire_all(world)

    world.clock.error_ns = hours * HOUR
    await undo_within_the_delay(world)

    assert len(await world.rows()) == 15


async def test_clock_record_matches_the_example_in_the_docs(world):
    [key] = clock_records(world)

    assert world.store.get(key) == json_example("compactor.md", "record")
