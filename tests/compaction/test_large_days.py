"""A large day is merged window by window, and a change rewrites only its own packs."""

import asyncio
import random
from itertools import pairwise

import pytest
from fakes.compactors import DAY, DELAY, HOUR, NOON, S, World
from fakes.flushes import flush
from fakes.lakes import LakeWorld, lines_of

from loki_py.base.runtime import lanes
from loki_py.compaction import catalog, service, windows

MIDNIGHT = NOON - DAY // 2
JOB_BYTES = 40_000


@pytest.fixture(autouse=True)
def small_jobs(monkeypatch):
    monkeypatch.setattr(windows, "JOB_BYTES", JOB_BYTES)
    monkeypatch.setattr(catalog, "CHUNK_WEIGHT_BYTES", 2_000)
    monkeypatch.setattr(windows, "PACK_BYTES_MIN", 4_000)


def hours_of(first, end):
    """Return the rows of some hours of the day; each pod lives for one hour."""
    return [
        ({"service_name": f"s{n % 2}", "pod": f"p{hour}"}, at_ns, f"{at_ns**3:x}")
        for hour in range(first, end)
        for n in range(20)
        for at_ns in [MIDNIGHT + hour * HOUR + n * 170 * S + n]
    ]


def fill(world, *, replicas=1, hours=3):
    """Flush a day; each replica flushes at other times."""
    for replica in range(replicas):
        for first, end in pairwise([0, *range(hours - replica, 24, hours), 24]):
            now_ns = MIDNIGHT + end * HOUR
            flush(
                world.store, hours_of(first, end), now_ns=now_ns, writer=f"i{replica}"
            )


def packs_of(world):
    return catalog.pack_keys_of(world.live())


async def test_large_day_is_merged_into_windows_and_then_left_alone(world):
    fill(world, replicas=3)
    before = await world.rows()

    await world.settle()

    files = sorted(world.live(), key=lambda file: file.oldest_ns)
    assert len(files) > 1
    assert all(a.newest_ns < b.oldest_ns for a, b in pairwise(files))
    assert len(world.lines_on_disk()) == len(before) == 480
    assert await world.rows() == before
    world.restart()
    assert await world.run() == []


@pytest.mark.parametrize("change", ["late line", "delete"])
async def test_change_of_one_stream_rewrites_at_most_one_pack(world, change):
    fill(world)
    await world.settle()
    expected, packs = await world.rows(), packs_of(world)
    labels, at_ns, _ = hours_of(7, 8)[4]

    if change == "delete":
        world.delete('{service_name="s0", pod="p7"}')
    else:
        flush(world.store, [(labels, at_ns + 1, "late")], now_ns=NOON + DAY)
    await world.run()

    assert len(packs) > 3
    assert len(packs - packs_of(world)) == 1
    assert packs <= set(world.objects("packs"))  # hidden, not yet destroyed
    await world.run(after=DELAY)
    count = len(expected) + (1 if change == "late line" else -10)
    assert len(world.lines_on_disk()) == len(await world.rows()) == count


async def test_lifted_retention_restores_its_pack_beside_those_that_stayed(world):
    fill(world)
    await world.settle()
    before = await world.rows()
    world.set_limits(retention_stream=[{"selector": '{pod="p7"}', "period": "24h"}])
    world.compactor.tools.policy.holds.confirm()
    await world.run()
    assert len(await world.rows()) == len(before) - 20

    world.set_limits()
    await world.settle()
    await world.settle()

    assert await world.rows() == before
    assert len(world.lines_on_disk()) == len(before)


async def test_backlog_goes_on_after_a_restart_and_lets_other_tenants_pass(
    world, monkeypatch
):
    monkeypatch.setattr(service, "ROUND_NS", 0)
    monkeypatch.setattr(lanes, "SMALL_LINE_BYTES_MAX", 2_000)
    fill(world, hours=1)
    for hour in (1, 2):
        world.flush(hour, tenant="small")
    before = await world.rows()

    await world.compactor.run_scheduled()

    assert len(world.live("small")) == 1
    done = catalog.pack_keys_of(file for file in world.live() if file.is_merged)
    world.restart()
    rounds = 0
    while rounds < 24 and await world.compactor.run_scheduled():
        rounds += 1
    assert 1 < rounds < 24
    assert len(world.live()) <= 12
    assert done <= packs_of(world)
    assert await world.rows() == before


async def test_idle_tenant_costs_less_than_one_request_a_round(world, monkeypatch):
    fill(world)
    await world.settle()
    await world.run(after=DAY)
    world.restart()
    await world.compactor.run_scheduled()
    keys = []
    for name in ("list", "get", "open_input", "size", "put"):
        call = getattr(world.store, name)
        monkeypatch.setattr(
            world.store, name, lambda k, *a, call=call: keys.append(k) or call(k, *a)
        )

    for _ in range(service.IDLE_ROUNDS):
        await world.compactor.run_scheduled()

    assert 0 < sum(key.startswith("t/") for key in keys) <= service.IDLE_ROUNDS


class Killed(Exception):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, pytest.param(1, marks=pytest.mark.nightly)])
async def test_changes_and_crashes_lose_no_entry_and_the_lake_has_none_twice(
    tmp_path, seed
):
    rng, steps_left = random.Random(seed), [0]

    def at_step(_):
        steps_left[0] -= 1
        if steps_left[0] == 0:
            raise Killed

    world = LakeWorld(tmp_path, at_step)
    fill(world, replicas=seed + 1, hours=6)
    expected = {line: labels["pod"] for labels, _, line in hours_of(0, 24)}
    for turn in range(5):
        hour = rng.randrange(turn * 4, turn * 4 + 4)
        old = hours_of(hour, hour + 2)[::7]
        late = [(labels, at_ns, f"late {turn} {at_ns}") for labels, at_ns, _ in old]
        if turn % 2:
            world.delete(f'{{pod="p{turn * 4 - 4}"}}')
            expected = {k: v for k, v in expected.items() if v != f"p{turn * 4 - 4}"}
        flush(world.store, [*old, *late], now_ns=world.clock.now_ns())
        expected |= {line: labels["pod"] for labels, _, line in late}
        steps_left[0] = rng.randrange(1, 12)
        await asyncio.gather(world.run(after=HOUR), return_exceptions=True)
        world.restart()

        assert expected.keys() <= {row[2] for row in await world.rows()}
        if world.snapshots():
            lines = lines_of(world.table())
            assert len(lines) == len(set(lines))
    steps_left[0] = 0
    for _ in range(2):
        await world.settle()

    assert lines_of(world.table()) == sorted(world.lines_on_disk()) == sorted(expected)


def test_windows_do_not_depend_on_the_order_of_files(tmp_path):
    world = World(tmp_path)
    fill(world, replicas=2)
    files = world.live()

    cuts_ns = windows.cuts_of(files)

    assert cuts_ns == windows.cuts_of(files[::-1]) == sorted(set(cuts_ns))
    assert len(cuts_ns) >= sum(file.weight_bytes for file in files) // JOB_BYTES
