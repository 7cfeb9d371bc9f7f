"""The compactor notices what has vanished from a bucket, and nothing else."""

import itertools

import pytest
from fakes.compactors import DAY, DELAY, HOUR, World

from loki_py.compaction.audit import accept_packs
from loki_py.storage.filesystem import FilesystemStore
from loki_py.storage.ledger import Ledger

LOSS = "t/2023-11-14"


def audited(folder, lifetime_ns=0, **options):
    world = World(folder, **options)
    world.ledger = Ledger(world.store, world.clock, lifetime_ns=lifetime_ns)
    world.restart()
    return world


@pytest.fixture
async def world(tmp_path):
    """Return a store with one merged pack, which the compactor has seen."""
    world = audited(tmp_path)
    for hour in (0, 1):
        world.flush(hour)
    await world.settle()
    return world


def remove(world, *kinds):
    removed = {
        key: world.store.get(key) for kind in kinds for key in world.objects(kind)
    }
    for key in removed:
        world.store.delete(key)
    return removed


async def losses_of(world):
    world.restart()
    await world.run()
    return [each.id for each in world.compactor.losses()]


@pytest.mark.parametrize("kinds", [["packs"], ["packs", "index"]])
async def test_vanished_pack_is_a_loss_until_it_is_back(world, kinds):
    before = await world.rows()
    removed = remove(world, *kinds)

    assert [await losses_of(world) for _ in range(2)] == [[LOSS]] * 2
    for key, data in removed.items():
        world.store.put(key, data)

    assert (await losses_of(world), await world.rows()) == ([], before)


async def test_accepted_loss_does_not_return(world):
    remove(world, "packs")
    await world.run()

    assert not accept_packs(world.ledger, "t", "t/2023-11-15")
    assert accept_packs(world.ledger, "t", LOSS)

    for _ in range(3):
        assert await losses_of(world) == []
        world.clock.advance(DAY)
    assert list(world.store.list("@ledger/")) == world.objects() == []


async def test_vanished_index_file_of_a_new_pack_is_replaced_in_one_round(world):
    key = world.flush(24, is_fresh=True)
    await world.run(closed=False)
    before = await world.rows()

    world.store.delete(key)
    await world.run(closed=False)

    assert (await world.rows(), [*world.compactor.losses()]) == (before, [])


async def test_objects_beyond_the_retention_are_not_missed(world):
    world.set_limits(retention_period="1d")
    remove(world, "packs", "index")

    assert await losses_of(world) == []


@pytest.mark.parametrize(("days", "losses"), [(1, [LOSS]), (3, [])])
async def test_objects_that_a_lifecycle_rule_may_expire_are_not_missed(
    tmp_path, days, losses
):
    world = audited(tmp_path, lifetime_ns=3 * DAY)
    world.flush(0)
    await world.run()
    world.clock.advance(days * DAY)
    remove(world, "packs")

    assert await losses_of(world) == losses


async def test_merges_of_a_compactor_without_a_ledger_are_no_loss(world):
    world.all_keep_ledgers = False
    await world.run()
    ledger, world.ledger = world.ledger, None
    world.restart()
    world.flush(2)
    await world.settle()

    world.ledger, world.all_keep_ledgers = ledger, True

    assert await losses_of(world) == []


async def test_damaged_ledger_reports_no_loss_and_is_rebuilt(world):
    for key in world.store.list("@ledger/"):
        data = world.store.get(key)
        world.store.delete(key)
        world.store.put(key, data[:-1])
    assert await losses_of(world) == []

    remove(world, "packs", "index")

    assert await losses_of(world) == [LOSS]


async def test_vanished_request_is_written_again_or_else_a_loss(world):
    request_id = world.delete('{app="app1"}')
    await world.settle()
    removed = remove(world, "deletes")

    await world.run()
    assert world.objects("deletes") == [*removed]

    remove(world, "deletes")
    assert await losses_of(world) == [f"t/{request_id}"]
    assert world.told_of_losses == ["t"]
    assert world.requests.cancel_lost("t", f"t/{request_id}")
    assert await losses_of(world) == []


@pytest.mark.nightly
@pytest.mark.slow
async def test_crash_at_any_step_of_merging_and_deleting_leaves_no_loss(tmp_path):
    for count in itertools.count():
        steps = itertools.count(-count)

        def crash(_, steps=steps):
            if next(steps) == 0:
                raise RuntimeError("crashed")

        world = audited(tmp_path, at_step=crash)
        for hour in (-30, 0, 1):
            world.flush(hour)
        world.set_limits(retention_period="2d")
        world.delete('{app="app1"}')
        for after_ns in (0, DELAY, HOUR, DELAY):
            world.clock.advance(after_ns)
            assert await losses_of(world) == [], count
        if next(steps) <= 0:
            break
    assert count > 8


@pytest.mark.parametrize("kinds", [["packs"], ["packs", "index"]])
@pytest.mark.parametrize(
    ("directory", "after_ns"), [(None, 0), ("objects", 0), ("objects", 2 * DAY)]
)
async def test_pack_from_a_backup_is_missed_like_any_other(
    tmp_path, kinds, directory, after_ns
):
    root = directory and tmp_path / directory
    store = root and FilesystemStore(root, has_journal=True)
    if store:
        store.start()
    world = World(tmp_path, store)
    world.ledger = Ledger(world.store, world.clock, lambda: root)
    world.restart()
    world.flush(-30)
    await world.run()
    backup = world.backup()
    world.set_limits(retention_period="1d")
    await world.settle()
    assert not world.objects("packs")
    world.set_limits()
    for _ in range(2):
        await world.run(after=after_ns)

    outside = FilesystemStore(root) if root else world.store  # has no journal
    for key, data in backup.items():
        outside.put(key, data)
    await world.run()
    for key in (key for kind in kinds for key in world.objects(kind)):
        outside.delete(key)

    assert await losses_of(world) == ["t/2023-11-13"]


async def test_ledger_reads_grow_no_faster_than_the_finished_merges(
    tmp_path, monkeypatch
):
    world, days = audited(tmp_path), 30
    for day, hour in itertools.product(range(days), (0, 1)):
        world.flush(hour - 24 * day)
    read, get = [], world.store.get
    monkeypatch.setattr(world.store, "get", lambda key: read.append(key) or get(key))

    await world.settle()

    assert len(world.objects("packs")) == days
    assert 0 < sum(key.startswith("@ledger/") for key in read) <= 2 * days
    assert await losses_of(world) == []


async def test_fold_after_a_removal_keeps_the_page_of_another_process(world):
    ledger, records = world.ledger, world.ledger.read("t")
    [(pack, span)] = records.expected.items()
    other = pack.replace("2023-11-14", "2023-11-15")
    ledger.keep("t", {other: span})

    ledger.fold("t", ledger.remove_from("t", records, [pack]))

    after = ledger.read("t")
    assert (after.expected, len(after.pages)) == ({other: span}, 2)
    assert pack in after.removed
