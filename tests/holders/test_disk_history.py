"""A disk is found under any name, and remembers what etcd has lost or never knew."""

import shutil
from unittest.mock import patch

import pytest
from fakes.format_pages import json_example
from fakes.holders import Process, World

from loki_py.errors import CorruptData
from loki_py.holders import history_files
from loki_py.holders.history import decode_history, encode_history
from loki_py.holders.history_files import HistoryFiles
from loki_py.ring.desc import Placement


@pytest.fixture
def world(tmp_path, monkeypatch):
    return World(tmp_path, monkeypatch)


async def settled(world, names):
    """Start ingesters whose disks all know of each other."""
    processes = await world.start(names)
    for each in processes:
        await each.update()
    return processes


async def missing_at(process):
    return [each.instance_id for each in (await process.reload()).read_set().missing]


async def beat_for(world, seconds, *processes):
    for _ in range(seconds):
        world.clock.advance(10**9)
        for each in processes:
            await each.update()


async def test_first_member_after_etcd_was_emptied_misses_the_others(world):
    await settled(world, "abc")
    world.kv.restore()

    [c] = await world.start("c")

    assert await missing_at(c) == ["a", "b"]
    await world.start("ab")
    assert (await missing_at(c), await c.running_repairs()) == ([], [])


async def test_member_that_an_old_snapshot_of_etcd_lacks_is_missed(world):
    [a] = await settled(world, "a")
    snapshot = world.kv.snapshot()
    await settled(world, "b")
    await beat_for(world, 5, a)
    await world.start("c")
    await a.update()
    world.kv.restore(snapshot)

    [a] = await world.start("a")

    assert await missing_at(a) == ["b", "c"]


@pytest.mark.parametrize("order", ["ab", "ba"])
async def test_disk_that_is_lost_together_with_etcd_is_repaired(world, order):
    _, b, _ = await settled(world, "abc")
    world.kv.restore()
    shutil.rmtree(b.folder)

    *_, c = await world.start(f"{order}c")

    assert await c.running_repairs() == [("b", "new_disk", ("a", "c"))]


async def test_warning_of_a_loss_outlasts_the_data_of_etcd(world):
    a, *_ = await settled(world, "abc")
    for name in "bc":
        await a.ring.forget(name)
    await a.update()
    world.kv.restore()

    [a] = await world.start("a")

    assert len(await a.warnings()) == 1


async def test_forgotten_member_does_not_bring_back_those_that_have_left(world):
    a, b, _ = await settled(world, "abc")
    await a.ring.forget("c")
    await b.member.leave(permanently=True)

    await world.start("c")

    assert set((await a.reload()).holders) == {"a", "c"}


@pytest.mark.parametrize("history", ["stored", "of an earlier release", "damaged"])
async def test_entries_of_a_member_that_ran_alone_count_as_unreplicated(world, history):
    a, *_ = await settled(world, "abc")
    files = HistoryFiles(a.disk.folders)
    if history == "of an earlier release":
        files.delete()

    warnings = files.note_running_alone()
    for path in a.folder.glob("*/cluster.json") if history == "damaged" else ():
        path.write_text("{")
    [a] = await world.start("a")

    assert await a.placement() == Placement(1)
    assert ("entries of b, c" in str(warnings)) is (history != "of an earlier release")
    await a.update()
    await a.repair()
    [a] = await world.start("a")
    assert await a.placement() == Placement(3)


async def test_disk_that_has_left_its_cluster_runs_alone_without_a_warning(world):
    a, _ = await settled(world, "ab")

    await a.member.leave(permanently=True)

    assert HistoryFiles(a.disk.folders).note_running_alone() is None


async def test_renamed_member_keeps_its_key_and_its_part_in_a_repair(world):
    a, b, _ = await settled(world, "abc")
    await a.ring.forget("c")
    await b.lifecycler.stop()

    [x] = await world.start("x", disk="b", since_ns=0)

    assert await a.running_repairs() == [("c", "forgotten", ("a", "x"))]
    assert (await missing_at(a), await x.placement()) == ([], Placement(3))


async def test_key_of_a_killed_member_is_renamed_once_its_heartbeats_have_ended(world):
    a, _ = await settled(world, "ab")
    x = Process(world, "x", disk="b")

    await beat_for(world, 10, x)
    assert not x.holder.is_registered
    await beat_for(world, 10, x)

    assert set((await a.reload()).shown.instances) == set(a.ring.keys) == {"a", "x"}


async def test_copy_of_a_disk_does_not_take_the_key_of_its_running_original(world):
    [a] = await settled(world, "a")
    shutil.copytree(a.folder, world.folder / "x")
    x = Process(world, "x")

    for _ in range(20):
        await beat_for(world, 1, a, x)
        assert "a" in (await a.reload()).keys

    assert (
        a.disk.id == a.ring.keys["a"].disk_id != a.ring.keys["x"].disk_id == x.disk.id
    )


async def test_member_runs_alone_on_a_full_disk_and_is_repaired_afterwards(world):
    a, b, _ = await settled(world, "abc")

    with patch.object(history_files, "write_durably", side_effect=OSError("no space")):
        assert HistoryFiles(a.disk.folders).note_running_alone()
    [a] = await world.start("a", since_ns=0)

    assert (await a.placement(), len(await b.running_repairs())) == (Placement(1), 1)


async def test_renamed_backup_of_a_disk_starts_a_repair(world):
    a, b = await settled(world, "ab")
    shutil.copytree(b.folder, world.folder / "x")
    b.ingester.since_ns = 1
    await b.update()
    await b.lifecycler.stop()

    await world.start("x")

    assert await a.running_repairs() == [("b", "old_copy", ("a",))]


async def test_two_members_that_swap_their_disks_lose_nothing(world):
    *swapped, c = await settled(world, "abc")
    for each in swapped:
        await each.lifecycler.stop()

    [a] = await world.start("a", disk="b", since_ns=0)
    await world.start("b", disk="a", since_ns=0)

    assert await c.running_repairs() == [("a", "new_disk", ("a", "c"))]
    assert (await c.warnings(), await a.placement()) == ((), Placement(1))


def test_documented_history_is_what_is_written_and_every_truncation_is_refused():
    example = json_example("ring.md", "disk-history")

    assert encode_history(decode_history(example)) == example
    for length in range(len(example)):
        with pytest.raises(CorruptData):
            decode_history(example[:length])
