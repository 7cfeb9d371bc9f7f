"""An object is deleted only if its deletion is still justified after the delay."""

import itertools

import pytest
from fakes.compactors import DAY, DELAY, HOUR, NOON, rows
from fakes.flushes import flush
from fakes.memory_store import MemoryStore
from structlog.testing import capture_logs

from loki_py.compaction import schedule
from loki_py.compaction.catalog import pack_keys_of
from loki_py.compaction.plan import stored_of
from loki_py.compaction.size_limits import Cutoff, cutoff_of
from loki_py.compaction.verify import findings_of
from loki_py.errors import Unavailable
from loki_py.index.files import decode_index_file, encode_index_file


def damage(store, key):
    data = store.get(key)
    store.put(key, data[:20] + bytes([data[20] ^ 1]) + data[21:])


async def test_merge_sources_are_deleted_after_the_delay_and_logged(world):
    world.flush(0)
    world.flush(1)
    sources = {key: len(data) for key, data in world.backup().items()}
    await world.run()
    await world.run(after=DELAY - 1)
    assert sources.keys() < set(world.objects())

    world.restart()
    with capture_logs() as logs:
        await world.run(after=1)

    removed = {e["key"]: (e["reason"], e["bytes"]) for e in logs if "key" in e}
    assert removed.items() >= {k: ("replaced", n) for k, n in sources.items()}.items()
    assert len(world.objects()) == 2


@pytest.mark.parametrize("hours", [(0, 1), (-24, 0)])
@pytest.mark.parametrize("which", [0, -1])
@pytest.mark.parametrize("harm", ["lose pack", "damage pack", "lose index"])
async def test_sources_are_restored_if_merged_objects_are_lost_or_damaged(
    world, hours, which, harm
):
    world.flush(*hours)
    world.flush(*hours, writer="i-1")
    before, old = await world.rows(), set(world.objects())
    await world.run()
    new = [key for key in world.objects(harm.split()[1]) if key not in old]
    (damage if "damage" in harm else type(world.store).delete)(world.store, new[which])

    for _ in range(3):
        await world.run(after=DELAY)
        assert await world.rows() == before


async def test_manual_round_repairs_a_damaged_merged_pack_within_the_delay(world):
    """This is the repair that `verify` recommends."""
    world.flush(0)
    world.flush(1)
    before, old = await world.rows(), set(world.objects())
    await world.run()
    [merged] = set(world.objects("packs")) - old
    damage(world.store, merged)

    await world.run()

    assert merged not in {pack.key for file in world.live() for pack in file.packs}
    assert await world.rows() == before


async def test_chained_merges_are_cleaned_up_without_loss(world):
    """Cleanup verifies a merge's output even if a later merge has replaced it."""
    for hour in range(4):
        world.flush(hour, hour - 24)
        await world.run(after=DELAY // 3)

    for _ in range(3):
        await world.run(after=DELAY // 3)
        assert len(await world.rows()) == 120
    assert len(world.objects()) == 4


async def merge_chain(world, monkeypatch):
    """Merge a day, and twice more with late lines; return each merge's new pack."""
    monkeypatch.setattr(schedule, "TINY_PACK_SHARE", 0)
    monkeypatch.setattr(schedule, "SETTLED_RATIO", 0)
    world.flush(0)
    written = []
    for hour in (1, 2, 3):
        world.flush(hour)
        world.flush(hour, writer="i-1")
        old = set(world.objects("packs"))
        await world.run()
        written += set(world.objects("packs")) - old
    assert pack_keys_of(world.live()) == set(written)
    return written


@pytest.mark.parametrize("harm", [damage, MemoryStore.delete])
@pytest.mark.parametrize("lost", [[0], [1], [0, 1], [0, 2], [0, 1, 2]])
async def test_packs_that_later_merges_have_kept_are_replaced_by_their_sources(
    world, monkeypatch, harm, lost
):
    written = await merge_chain(world, monkeypatch)
    before = await world.rows()
    for number in lost:
        harm(world.store, written[number])
    findings = findings_of(world.store, "t", lambda *_: None)
    assert ["loki-py compact" in each.repair for each in findings] == [True] * len(lost)

    for after in (0, DELAY, DELAY):
        await world.run(after=after)
        assert await world.rows() == before


@pytest.mark.parametrize("deletions", range(3))
async def test_undoing_a_chain_of_merges_continues_after_a_crash(
    world, monkeypatch, deletions
):
    written = await merge_chain(world, monkeypatch)
    before, calls, delete = await world.rows(), itertools.count(), world.store.delete
    delete(written[0])

    def delete_unless_down(key):
        if "/index/" in key and next(calls) >= deletions:
            raise Unavailable("down")
        delete(key)

    with monkeypatch.context() as patch:
        patch.setattr(world.store, "delete", delete_unless_down)
        await world.run()
    world.restart()
    await world.run()

    assert await world.rows() == before


async def test_lost_pack_stays_in_the_index_if_one_of_its_sources_is_lost_too(
    world, monkeypatch
):
    [lost, *_] = await merge_chain(world, monkeypatch)
    world.store.delete(lost)
    world.store.delete(min(world.objects("packs")))

    await world.run()

    assert lost in pack_keys_of(world.live())


async def test_pack_without_index_file_is_indexed_again(world):
    keys = [world.flush(hour, is_fresh=hour < 2) for hour in range(3)]
    before = await world.rows()
    for key in keys[:2]:
        world.store.delete(key)

    assert await world.run() == []
    done = await world.run(after=DELAY)

    assert sum(work.packs_reindexed for work in done) == 2
    assert await world.rows() == before


async def test_old_pack_without_index_file_is_indexed_in_the_first_round(world):
    world.store.delete(world.flush(0))

    [work] = await world.run(after=DELAY)

    assert work.packs_reindexed == 1


async def test_unindexed_pack_from_a_wrong_clock_is_indexed_in_the_first_round(world):
    """A wait would start again whenever the tenant moves to another compactor."""
    ahead_ns = world.clock.now_ns() + 100 * HOUR
    world.store.delete(flush(world.store, rows(0), now_ns=ahead_ns))

    done = await world.run()

    assert sum(work.packs_reindexed for work in done) == 1


async def test_flush_that_is_slow_to_write_its_index_loses_nothing(world):
    world.flush(0)
    slow = world.flush(1, is_fresh=True)
    before, data = await world.rows(), world.store.get(slow)
    world.store.delete(slow)
    await world.settle()

    world.store.put(slow, data)

    for _ in range(3):
        await world.run(after=DELAY)
        assert await world.rows() == before
    assert len(world.objects()) == 2


async def test_foreign_and_unreadable_files_are_never_deleted(world):
    world.flush(0)
    world.flush(1)
    foreign = {
        "t/packs/2023-11-14/notes.txt": b"x",
        "t/packs/2023-11-14/copy.parquet": world.store.get(world.objects("packs")[0]),
        "t/index/2023-11-14/README": b"x",
        "t/patterns/2023-11-14/README": b"x",
        "some folder/index/x": b"x",
        "@compactor/notes.txt": b"x",
    }
    half = world.space.new_key("t", "packs", "2023-11-14")
    world.restore({**foreign, half: b"half"})
    world.set_limits(retention_period="1h")
    await world.compactor.confirm()

    for _ in range(3):
        await world.run(after=DELAY)

    assert await world.rows() == []
    assert {*foreign, half} <= set(world.store.list(""))
    [(_, _, problem)] = world.compactor.set_aside()
    assert half in problem


@pytest.mark.parametrize(
    "limits",
    [
        {},
        {"retention_period": "240h"},
        {
            "retention_period": "48h",
            "retention_stream": [{"selector": '{app="app1"}', "period": "240h"}],
        },
    ],
)
async def test_expired_lines_return_if_retention_is_raised_within_the_delay(
    world, limits
):
    world.flush(-72, 0)
    world.set_limits(retention_period="48h")
    await world.run()
    assert len(await world.rows()) == 15

    world.set_limits(**limits)
    await world.run(after=DELAY - 1)
    await world.settle()

    assert len(await world.rows()) == (20 if "retention_stream" in limits else 30)


async def test_raising_retention_undoes_no_merge_if_the_lines_are_still_expired(world):
    world.flush(-72)
    world.flush(0)
    world.set_limits(retention_period="48h")
    await world.run()

    world.set_limits(retention_period="72h")
    done = await world.run(after=DELAY)

    assert not any(work.merges_undone for work in done)
    assert len(world.lines_on_disk()) == 15
    assert world.metric("loki_compactor_deleted_bytes_total", reason="expired")


async def test_scheduled_round_does_not_restore_lines_that_a_manual_round_expired(
    world,
):
    world.flush(0, 3)
    world.set_limits(retention_period="23h")
    await world.compactor.confirm()
    await world.run()

    await world.compactor.run_scheduled()

    assert len(await world.rows()) == 15


@pytest.mark.parametrize("cause", ["retention", "size", "request"])
async def test_objects_restored_from_a_backup_are_live_again(world, cause):
    world.flush(-72, 0)
    world.flush(1)
    before, backup = await world.rows(), world.backup()
    limits = {"retention": {"retention_period": "48h"}, "size": {"retention_bytes": 1}}
    world.set_limits(**limits.get(cause, {}))
    request = world.delete('{app="app1"}') if cause == "request" else ""
    await world.settle()
    assert len(world.lines_on_disk()) == 30

    world.set_limits()
    world.cancel(request)
    world.restore(backup)

    assert await world.rows() == before
    await world.settle()
    assert await world.rows() == before
    assert len(world.lines_on_disk()) == 45


async def test_merge_by_an_earlier_release_is_redone(world):
    """The old merge has no merge record, so it may have dropped unexpired lines."""
    sources = [world.flush(0), world.flush(1)]
    merged = flush(world.store, rows(1), now_ns=NOON + DAY - 3 * DELAY)
    stored = stored_of([decode_index_file(world.store.get(merged))])
    packs = [stored.entry_of(pack) for pack in stored.packs]
    data = encode_index_file(packs, tenant="t", writer="c-0", replaces=sources)
    world.store.put(merged, data)
    assert len(await world.rows()) == 15

    await world.settle()

    assert len(world.lines_on_disk()) == len(await world.rows()) == 30


async def test_deleted_lines_are_hidden_at_once_and_erased_after_the_delay(world):
    world.flush(0)
    world.flush(-24, 1)
    world.delete('{app="app1"} |= "3"')

    await world.run(closed=False)
    assert world.states() == ["processed"]
    assert len(await world.rows()) == 42

    await world.run(after=DELAY)
    assert "1 3" not in world.lines_on_disk()
    world.restart()
    assert await world.run() == []


@pytest.mark.parametrize("obstacle", ["ingester", "damaged pack", "unindexed pack"])
async def test_delete_request_is_not_processed_while_copies_may_remain(world, obstacle):
    world.flush(0)
    world.delete('{app="app1"} |= "3"')
    index = world.flush(1, is_fresh=True)
    backup = world.backup()
    world.ingesters.are_up = obstacle != "ingester"
    if obstacle == "damaged pack":
        world.store.put(world.objects("packs")[1], b"damaged")
    if obstacle == "unindexed pack":
        world.store.delete(index)

    await world.run()
    assert world.states() == ["received"]

    world.ingesters.are_up = True
    world.restore(backup)
    await world.run()
    assert world.states() == ["processed"]


async def test_delete_request_completes_although_each_round_sees_a_flush_in_progress(
    world,
):
    world.flush(0)
    world.delete('{app="app1"} |= "3"')
    states = []
    for hour in (1, 2):
        index = world.flush(hour, is_fresh=True)
        backup = world.backup()
        world.store.delete(index)
        await world.run()
        states += world.states()
        world.store.put(index, backup[index])

    assert states == ["received", "processed"]


async def test_cancelling_an_unprocessed_delete_request_restores_its_lines(world):
    world.flush(0)
    world.ingesters.are_up = False
    request = world.delete('{app="app1"}')
    await world.run()
    assert len(await world.rows()) == 10

    world.cancel(request)
    await world.run(after=DELAY)

    assert len(await world.rows()) == 15


async def test_cancelling_a_processed_delete_request_restores_only_later_pushes(world):
    world.flush(0)
    request = world.delete('{app="app1"}')
    await world.run()
    world.flush(-24)
    await world.run()
    assert len(await world.rows()) == 20

    world.cancel(request)
    await world.settle()

    assert len(world.lines_on_disk()) == len(await world.rows()) == 10 + 15


@pytest.mark.parametrize("is_merged_again", [False, True])
@pytest.mark.parametrize(
    "cause", ["request", "request lifted early", "request of f25f94c5", "age", "size"]
)
async def test_lines_restored_from_an_incremental_backup_are_retained(
    world, cause, is_merged_again
):
    """The backup also has the index files that hid the deleted or expired lines.

    That is because new objects are added to it after every compaction round.
    """
    backup = {}

    async def run(**options):
        await world.run(**options)
        backup.update(world.backup())

    for hour in (-24, -23, 0):
        world.flush(hour)
    await run()
    limits = {"age": {"retention_period": "36h"}, "size": {"retention_bytes": 1}}
    world.set_limits(**limits.get(cause, {}))
    request = None if cause in limits else world.delete('{app="app1"}')
    await run()
    if cause == "request lifted early":
        world.cancel(request)
    if is_merged_again:
        world.flush(1)
    for _ in range(3):
        await run(after=DELAY)
    wanted = 45 + 15 * is_merged_again
    assert len(world.lines_on_disk()) < wanted
    if cause == "request of f25f94c5":
        [marker] = [key for key in world.objects("deletes") if key.endswith("erased")]
        world.store.delete(marker)

    world.set_limits()
    world.cancel(request)
    await world.run()
    world.restore({key: data for key, data in backup.items() if "deletes" not in key})
    await world.run()
    assert len({repr(row) for row in await world.rows()}) == wanted
    await world.settle()
    await world.settle()

    assert len(world.lines_on_disk()) == len(await world.rows()) == wanted


@pytest.mark.parametrize(
    ("bytes_max", "first"), [(60, ""), (59, "2"), (50, "2"), (49, "5"), (1, "5")]
)
def test_size_cutoff_drops_as_few_old_days_as_possible_and_never_the_newest(
    bytes_max, first
):
    found = cutoff_of({"5": 30, "1": 10, "2": 20}, bytes_max, "limit")

    assert found == Cutoff(first, "limit" if first else "")


async def test_size_limit_removes_single_days_from_a_multi_day_pack(world):
    world.flush(*range(-9 * 24, 1, 24))
    await world.settle()
    size_bytes = sum(file.size_bytes for file in world.live())
    other = type(world)(world.space.folder)
    other.flush(*range(-9 * 24, 1, 24))
    other.set_limits(retention_bytes=size_bytes * 85 // 100)

    await other.settle()

    assert len(other.lines_on_disk()) == 8 * 15
    assert other.ingesters.dropped_before_ns == NOON - 7 * DAY - 12 * HOUR
    assert (
        other.metric("loki_py_oldest_days_removed_total", limit="retention_bytes") == 2
    )


async def test_lifting_the_size_limit_restores_hidden_days_and_keeps_backfills(world):
    for hour in (-48, -24, 0):
        world.flush(hour)
    world.set_limits(retention_bytes=1)
    await world.run()
    assert len(await world.rows()) == 15

    world.set_limits()
    world.flush(-47)
    await world.run(after=DELAY)

    assert len(await world.rows()) == 60
    assert world.states() == []


class Disk:
    """A fake `DiskShare` and hot tier with sizes that the test controls."""

    def __init__(self, world, *, room_bytes, hot_bytes):
        self.world, self.room_bytes, self.hot_bytes = world, room_bytes, hot_bytes

    def bytes_max(self):
        return self.room_bytes

    def has_hot_tier(self):
        return True

    def object_bytes(self):
        return sum(map(self.world.store.size, self.world.store.list("")))

    def local_bytes(self):
        return self.hot_bytes

    hot_tier_bytes = local_bytes

    async def shrink_hot_tier(self, bytes_max):
        self.hot_bytes = min(self.hot_bytes, bytes_max)


async def test_full_disk_evicts_hot_tier_then_oldest_day_of_all_tenants(world):
    for tenant in "tu":
        for hour in (-48, -24, 0):
            world.flush(hour, tenant=tenant)
    packs_bytes = sum(file.size_bytes for name in "tu" for file in world.live(name))
    disk = Disk(world, room_bytes=packs_bytes, hot_bytes=10 * packs_bytes)
    world.restart(disk=(disk, disk))

    assert await world.settle() == []
    assert disk.hot_bytes == 0

    disk.room_bytes -= 1
    await world.settle()
    assert [len(world.lines_on_disk(tenant)) for tenant in "tu"] == [30, 30]
