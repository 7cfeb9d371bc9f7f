"""Ring membership of ingesters: etcd keys after restarts and failures, and repairs.

A repair starts when a holder's disk is lost. Its key becomes a repair marker, which
every other holder signs after flushing. The last signature ends the repair.
"""

import asyncio
import shutil
from unittest.mock import patch

import pytest
from fakes.holders import Process, World

from loki_py.errors import NotReady, Unavailable, ValidationFailed
from loki_py.holders import disk_id, repairs
from loki_py.holders import own as own_holder
from loki_py.holders.own import REFRESH_NS
from loki_py.holders.read_quorum import ReadTracker
from loki_py.ring.desc import Placement
from loki_py.ring.kv.abc import KvUnavailable
from loki_py.ring.lifecycler import InstanceSuperseded
from loki_py.ring.watcher import CORRECTING_NS, SETTLE_NS


@pytest.fixture
def world(tmp_path, monkeypatch):
    return World(tmp_path, monkeypatch)


async def test_members_share_a_cluster_id_that_survives_the_loss_of_etcd_data(world):
    a, b = await world.start("ab")
    world.kv.restore()
    await b.lifecycler.beat()

    [c] = await world.start("c")

    assert len({each.lifecycler.desc.cluster_id for each in (a, b, c)}) == 1
    assert len({each.lifecycler.desc.disk_id for each in (a, b, c)}) == 3


async def test_ingester_refuses_calls_until_its_holder_key_is_written(world):
    a = Process(world, "a")
    await a.lifecycler.beat()
    await a.reload()
    world.kv.is_full = True

    with pytest.raises(KvUnavailable):
        await a.holder.update()
    with pytest.raises(NotReady):
        await a.holder.admit()


async def test_instance_is_not_ready_before_it_sees_itself_as_active(world):
    [before] = await world.start("a")
    a = Process(world, "a")
    await a.join()

    assert "not seen as ACTIVE" in a.member.reason_not_ready()
    await a.reload()
    assert a.member.reason_not_ready() is None
    assert a.disk.id == before.disk.id


async def test_restart_needs_no_flush_and_no_repair(world):
    a, b = await world.start("ab", since_ns=None)
    b.ingester.since_ns = 1
    await b.member.stop()
    await b.lifecycler.stop()
    assert [i.instance_id for i in (await a.reload()).read_set().missing] == ["b"]

    [again] = await world.start("b", since_ns=0)
    await again.repair()

    assert await a.running_repairs() == []
    assert (b.ingester.flushes, again.ingester.flushes) == (0, 0)


@pytest.mark.parametrize("lost", ["", "wal", "blocks"])
async def test_lost_volume_is_repaired_when_all_others_have_flushed(world, lost):
    a, b, c = await world.start("abc")
    shutil.rmtree(b.folder / lost)

    [b] = await world.start("b")

    assert await a.running_repairs() == [("b", "new_disk", ("a", "c"))]
    await b.repair()
    await a.repair()
    assert await a.running_repairs() == [("b", "new_disk", ("c",))]
    await c.repair()
    assert set((await a.reload()).keys) == {"a", "b", "c"}
    assert [each.ingester.flushes for each in (a, b, c)] == [1, 0, 1]


async def test_disk_restored_from_a_backup_starts_a_repair(world):
    a, b = await world.start("ab")
    shutil.copytree(b.folder, world.folder / "backup")
    b.ingester.since_ns = 1
    await b.update()

    await world.start("b", disk="backup")

    assert await a.running_repairs() == [("b", "old_copy", ("a",))]


async def test_failed_flush_does_not_sign_the_repair_marker(world):
    a, _ = await world.start("ab")
    await a.ring.forget("b")
    a.ingester.error = Unavailable("no bucket")

    with pytest.raises(Unavailable):
        await a.repair()

    assert await a.running_repairs() == [("b", "forgotten", ("a",))]


async def test_holder_that_leaves_permanently_need_not_sign_the_repair_marker(world):
    a, _, c = await world.start("abc")
    await a.ring.forget("b")
    await a.repair()

    await c.member.leave(permanently=True)
    await a.repair()

    assert set((await a.reload()).keys) == {"a"}
    assert (c.ingester.is_closed, c.ingester.hot_bytes) == (True, 0)


async def test_loss_of_two_disks_is_reported_until_an_operator_accepts_it(world):
    a, b, _ = await world.start("abc")
    world.clock.advance(3_600 * 10**9)
    await a.lifecycler.beat()
    new = [Process(world, name, disk=f"new-{name}") for name in "bc"]

    await asyncio.gather(*(each.join() for each in new))
    for each in (a, *new):
        await each.repair()

    assert await a.running_repairs() == []
    [warning] = await a.warnings()
    assert "between 2023-11-14T22:13:20Z and 2023-11-14T23:13:20Z" in warning
    assert "ingester b and c" in warning
    [name] = repairs.losses_in(a.ring.keys)
    await b.ring.writes.accept(name)
    assert await a.warnings() == ()
    with pytest.raises(ValidationFailed, match="no possible loss"):
        await b.ring.writes.accept(name)


@pytest.mark.parametrize(("factor", "losses_count"), [(3, 0), (1, 1)])
async def test_damaged_file_of_a_member_is_left_to_the_ring(
    world, factor, losses_count
):
    a, *_ = await world.start("abc", factor=factor)
    (damaged := a.folder / "wal/1-2-3.bytes").touch()
    a.losses.add_file(damaged)

    for _ in range(2):
        await a.update()

    assert await a.running_repairs() == [("a", "damaged", ("b", "c"))]
    assert (a.losses.known(), len(await a.warnings())) == ((), losses_count)


async def test_losing_a_second_disk_after_its_flush_is_not_a_data_loss(world):
    a, _, c = await world.start("abc")
    await a.ring.forget("b")
    await c.repair()

    await a.ring.forget("c")

    assert len(await a.running_repairs()) == 2
    assert await a.warnings() == ()


@pytest.mark.parametrize(("zones", "is_loss"), [("xxyz", False), ("xyyz", True)])
async def test_losing_disks_of_one_zone_is_not_a_data_loss(world, zones, is_loss):
    for name, zone in zip("abcd", zones, strict=True):
        [last] = await world.start(name, zone=zone)

    await last.ring.forget("a")
    await last.ring.forget("b")

    assert bool(await last.warnings()) is is_loss


async def test_time_range_of_a_data_loss_starts_at_the_oldest_unflushed_entry(world):
    [a] = await world.start("a", factor=1)
    world.clock.advance(6 * REFRESH_NS)
    a.ingester.since_ns = world.clock.now_ns()
    await a.update()

    await a.ring.forget("a")

    assert "between 2023-11-14T22:14:20Z" in (await a.warnings())[0]


async def test_disk_id_write_is_retried_after_a_full_disk_even_without_pushes(world):
    with patch.object(disk_id, "write_durably", side_effect=OSError("no space")):
        [a] = await world.start("a", factor=1)
    world.clock.advance(REFRESH_NS)
    await a.update()

    [again] = await world.start("a", factor=1)

    assert (again.disk.id, list(await again.warnings())) == (a.disk.id, [])


async def test_raised_replication_factor_applies_only_after_a_flush(world):
    await world.start("a", factor=1)

    [a] = await world.start("a", factor=3)

    assert await a.placement() == Placement(1)
    await a.repair()
    assert (await a.placement(), a.ingester.flushes) == (Placement(3), 1)


async def test_push_with_fewer_replicas_is_admitted_only_after_etcd_records_that(world):
    [a] = await world.start("a")
    world.kv.is_full = True
    with pytest.raises(KvUnavailable):
        await a.holder.admit_push(Placement(1))
    await a.holder.admit_push(Placement(5))
    world.kv.is_full = False

    await a.holder.admit_push(Placement(1))

    assert await a.placement() == Placement(1)


async def test_push_with_fewer_replicas_during_a_flush_keeps_the_recorded_factor_low(
    world,
):
    [a] = await world.start("a")
    await a.holder.admit_push(Placement(1))
    a.repairer.flush = lambda _: a.holder.admit_push(Placement(1))

    await a.repair()

    assert await a.placement() == Placement(1)


async def test_existing_entries_without_a_holder_key_count_as_unreplicated(world):
    """For example, the entries of a single process that joins a cluster."""
    [a] = await world.start("a", since_ns=0)

    assert await a.placement() == Placement(1)


async def test_restart_in_another_zone_marks_the_held_entries_as_not_zone_aware(world):
    await world.start("a", zone="x")

    [a] = await world.start("a", zone="y")

    assert await a.placement() == Placement(3, zone_aware=False)


@pytest.mark.parametrize("was_member", [True, False])
async def test_upgraded_ingester_starts_a_repair_only_if_its_disk_is_new_to_the_ring(
    world, was_member
):
    for name in "ab":
        await world.add_earlier_release(name)
    a = Process(world, "a")
    a.holder._was_member = was_member

    await a.join()

    assert await a.running_repairs() == (
        [] if was_member else [("a", "new_disk", ("b",))]
    )


async def test_replaced_ingester_does_not_reclaim_its_holder_key(world):
    first, _ = await world.start("ab")
    [second] = await world.start("a", disk="other")
    await first.reload()

    with pytest.raises(InstanceSuperseded):
        await first.holder.update()
    await first.holder.release()

    assert (await second.reload()).keys["a"].disk_id == second.disk.id
    assert len(await second.running_repairs()) == 1


async def test_holders_and_repair_markers_are_rewritten_after_an_etcd_restore(world):
    a, b, _ = await world.start("abc")
    snapshot = world.kv.snapshot()
    await b.member.leave(permanently=True)
    await world.start("d")
    [c] = await world.start("c", disk="new")
    for each in (a, c):
        await each.reload()

    world.kv.restore(snapshot)
    await c.update()
    await a.update()

    late = Process(world, "late")
    assert await late.running_repairs() == [("c", "new_disk", ("a", "d"))]
    assert set(late.ring.holders) == {"a", "c", "d"}


async def test_stop_with_flush_on_stop_leaves_the_ring_permanently(world):
    a, b = await world.start("ab")
    b.ingester.flush_on_stop = True

    await b.member.stop()

    assert b.ingester.flushes == 1
    assert set((await a.reload()).shown.instances) == {"a"}


async def test_leave_with_a_failed_flush_keeps_the_holder_and_can_be_retried(world):
    [a] = await world.start("a")
    a.ingester.error = Unavailable("no bucket")
    with pytest.raises(Unavailable):
        await a.member.leave(permanently=True)
    assert set((await a.reload()).holders) == {"a"}
    a.ingester.error = None

    await a.member.leave(permanently=True)

    assert not (await a.reload()).holders


async def test_deleting_the_holder_key_is_retried_during_a_short_etcd_outage(
    world, monkeypatch
):
    [a] = await world.start("a")
    world.kv.is_reachable = False

    def pause(failures):
        world.kv.is_reachable = failures == 3
        return 0

    monkeypatch.setattr(own_holder, "backoff_s", pause)
    await a.member.leave(permanently=True)

    assert not (await a.reload()).holders


async def test_ingester_on_a_restored_disk_starts_a_repair_even_if_it_never_joins(
    world,
):
    a, b = await world.start("ab")
    shutil.copytree(b.folder, world.folder / "backup")
    b.ingester.since_ns = 1
    await b.update()
    copy = Process(world, "b", disk="backup")
    await copy.lifecycler.beat()

    await copy.member.leave(permanently=True)

    assert await a.running_repairs() == [("b", "old_copy", ("a",))]


async def test_pod_is_not_ready_while_its_lost_disk_is_repaired(world):
    a, _ = await world.start("ab")
    [b] = await world.start("b", disk="new")
    await b.reload()
    assert b.member.reason_not_ready() is None

    b.member.blocks_rollouts = True

    assert "repair" in b.member.reason_not_ready()
    await a.repair()
    await b.reload()
    assert b.member.reason_not_ready() is None


@pytest.mark.parametrize("event", ["upgrade", "push without a placement", "setback"])
async def test_entries_of_unknown_replication_are_flushed_once(world, event):
    if event == "upgrade":
        await world.add_earlier_release("a")
    a = Process(world, "a")
    a.holder._was_member = True
    await a.join()
    if event == "setback":
        await a.reload()
        world.kv.restore()
        await a.update()
    elif event != "upgrade":
        await a.holder.admit_push(None)

    assert await a.placement() == Placement(3)
    await a.repair()
    await a.repair()
    assert a.ingester.flushes == 1


async def test_start_during_an_etcd_outage_waits_for_peers_to_rewrite_their_keys(world):
    a, _ = await world.start("ab")
    await a.reload()
    world.kv.restore()
    b = Process(world, "b", disk="new")
    world.kv.is_reachable = False
    await b.ring.start()
    await b.ring.stop()
    world.kv.is_reachable = True

    await b.update()
    assert "just come back" in b.ring.reason_not_ready()
    assert "just come back" in ReadTracker(b.ring.read_set(), 3, False).reason_lost()
    await a.update()
    world.clock.advance(SETTLE_NS)
    await b.update()

    assert await a.running_repairs() == [("b", "new_disk", ("a",))]


async def test_noticing_an_etcd_restore_late_does_not_revive_departed_members(world):
    a, b, late = await world.start("abc")
    for each in (a, late):
        await each.reload()
    world.clock.advance(1)
    world.kv.restore()
    await a.update()
    await b.member.leave(permanently=True)
    world.clock.advance(CORRECTING_NS + 1)

    await late.reload()

    assert set((await a.reload()).holders) == set(late.ring.holders) == {"a", "c"}


async def test_instance_that_was_down_when_etcd_lost_its_data_can_be_forgotten(world):
    a, _ = await world.start("ab")
    await a.reload()
    world.kv.restore()
    await a.update()
    assert "b" in a.ring.ring.instances

    await a.ring.forget("b")

    assert set((await a.reload()).shown.instances) == {"a"}
