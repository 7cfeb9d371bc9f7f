"""A backup drops what its store has removed, and keeps what that has lost."""

import errno
import itertools
import os
import shutil

import pytest
from fakes.compactors import DELAY, World
from fakes.flushes import rows_stored

from loki_py.backup.command import back_up_store
from loki_py.config.loader import parse_config
from loki_py.datadir.store_record import write_record
from loki_py.storage import journal
from loki_py.storage.documents import Documents, key_prefix
from loki_py.storage.filesystem import FilesystemStore
from loki_py.storage.identity import write_mark


class BackedUp(World):
    """A store with two flushes, and its backup."""

    def __init__(self, folder, *, prefix="", has_journal=True):
        self.data, self.copy = folder / "data", folder / "copy"
        self.root, self.copied = (d / "chunks" / prefix for d in (self.data, self.copy))
        store = FilesystemStore(self.root, has_journal=has_journal)
        store.start()
        for name in ("wal", "blocks"):
            (self.data / name).mkdir()
        self.config = parse_config("", assignments=[f"common.path_prefix={self.data}"])
        super().__init__(folder, store)
        self.flush(0)
        self.flush(1)
        assert self.back_up() == []

    def back_up(self, **options):
        return back_up_store(self.config, self.copy, lambda _: None, **options).losses

    def in_backup(self):
        return list(FilesystemStore(self.copied).list("t/"))

    async def restored(self):
        store = FilesystemStore(self.copied)
        return await rows_stored(store, now_ns=self.clock.now_ns(), tenant="t")

    def paths(self, kind):
        return [self.root / key for key in self.objects(kind)]


@pytest.fixture
def world(tmp_path):
    return BackedUp(tmp_path)


def cut_short(path):
    os.truncate(path, path.stat().st_size // 2)


def change_a_byte(path):
    data = bytearray(path.read_bytes())
    data[20] ^= 0x80
    path.write_bytes(data)
    os.utime(path, (1, 1))


@pytest.mark.parametrize("prefix", ["", "some/prefix"])
@pytest.mark.parametrize("reason", ["merge", "retention", "delete request"])
async def test_objects_that_the_store_has_removed_are_dropped(tmp_path, reason, prefix):
    world = BackedUp(tmp_path, prefix=prefix)
    old = set(world.objects())
    if reason == "retention":
        world.set_limits(retention_bytes="1B")
        world.flush(24)
    elif reason == "delete request":
        world.delete('{app=~".+"}')
    await world.settle()

    assert (world.back_up(), world.in_backup()) == ([], world.objects())
    assert old.isdisjoint(world.in_backup())


def overwrite(path):
    shutil.copy(max(path.parent.iterdir()), path)


@pytest.mark.parametrize("kind", ["packs", "index"])
@pytest.mark.parametrize("harm", [os.unlink, cut_short, change_a_byte, overwrite])
async def test_intact_copy_is_kept_and_new_lines_are_added(world, kind, harm):
    world.flush(2)
    rows, path = await world.rows(), world.paths(kind)[0]
    harm(path)

    for _ in range(2):
        [loss] = world.back_up()
        assert loss.startswith(f"{path.relative_to(world.data)} is ")
        assert await world.restored() == rows

    shutil.copy(world.copy / path.relative_to(world.data), path)
    assert world.back_up() == []


@pytest.mark.parametrize("has_journal", [False, True])
async def test_emptied_store_does_not_empty_its_backup(tmp_path, has_journal):
    world = BackedUp(tmp_path, has_journal=has_journal)
    rows = await world.rows()
    shutil.rmtree(world.root)
    world.store.start()
    world.flush(2)

    assert len(world.back_up()) == 4
    rows += await world.rows()
    assert sorted(await world.restored(), key=str) == sorted(rows, key=str)


@pytest.mark.parametrize("kinds", [["packs"], ["packs", "index"]])
@pytest.mark.parametrize("harm", [os.unlink, change_a_byte])
async def test_sources_of_a_merge_are_kept_if_its_result_is_lost(world, kinds, harm):
    rows = await world.rows()
    await world.settle()
    for kind in kinds:
        harm(*world.paths(kind))

    assert len(world.back_up()) == len(kinds)
    assert await world.restored() == rows


@pytest.mark.parametrize(
    "harm",
    [
        os.unlink,
        cut_short,
        lambda path: path.write_bytes(b'"\xff"'),
        lambda path: path.write_bytes(b"{}"),
    ],
)
def test_delete_requests_and_documents_are_kept_too(world, harm):
    documents = Documents(world.store, bytes)
    world.delete('{app="app0"}')
    for name in ("deleted", "lost"):
        documents.put(key_prefix("views", "t", name), {"name": name}, now_ns=1)
    world.back_up()
    documents.delete(key_prefix("views", "t", "deleted"))
    paths = *world.paths("deletes"), *world.paths("views")
    before = [path.read_bytes() for path in paths]
    for path in paths:
        harm(path)

    assert len(world.back_up()) == 2
    assert [
        (world.copy / p.relative_to(world.data)).read_bytes() for p in paths
    ] == before


async def test_lost_pack_that_the_compactor_has_replaced_is_no_loss(world):
    old = world.paths("packs")
    await world.run()
    set(world.paths("packs")).difference(old).pop().unlink()

    await world.run()

    assert world.back_up() == []


async def test_nothing_is_taken_from_the_volume_of_another_store(world, tmp_path):
    other = BackedUp(tmp_path / "other")
    other.delete('{app="app0"}')
    for number, each in enumerate((world, other)):
        mark = write_mark(each.store, f"{number:026}", after=None, now_ns=1)
        write_record(each.config, mark)
    world.back_up()
    before = world.in_backup()
    shutil.rmtree(world.root)
    other.root.rename(world.root)

    assert "unmounted or another's" in world.back_up()[0]
    assert world.in_backup() == before


async def test_accepted_losses_are_dropped_and_not_reported_again(world):
    for kind in ("packs", "index"):
        world.paths(kind)[0].unlink()

    assert len(world.back_up(accepts_losses=True)) == 2

    assert (world.back_up(), world.in_backup()) == ([], world.objects())
    world.paths("index")[0].unlink()
    assert len(world.back_up()) == 1


@pytest.mark.parametrize("harm", [os.unlink, cut_short])
async def test_accepting_a_loss_keeps_a_pack_that_the_index_still_names(world, harm):
    rows = await world.rows()
    harm(world.paths("packs")[0])

    world.back_up(accepts_losses=True)

    assert (world.back_up(), await world.restored()) == ([], rows)


def test_new_backup_does_not_report_losses_that_the_store_has_left_behind(world):
    shutil.rmtree(world.copy)
    for kind in ("packs", "index"):
        world.paths(kind)[0].unlink()

    assert [world.back_up(), world.back_up()] == [[], []]


def test_first_backup_of_a_damaged_store_fails_and_so_does_the_next(world):
    shutil.rmtree(world.copy)
    change_a_byte(world.paths("packs")[0])

    assert [len(world.back_up()) for _ in range(2)] == [1, 1]
    assert world.in_backup() == world.objects()


@pytest.mark.parametrize("is_open", [False, True])
async def test_merges_of_a_release_without_a_journal_are_no_loss(tmp_path, is_open):
    world = BackedUp(tmp_path, has_journal=False)
    await world.run()
    if is_open:
        assert world.back_up() == []
    await world.run(after=DELAY)

    assert (world.back_up(), world.in_backup()) == ([], world.objects())


async def test_backup_has_its_lines_after_each_rename_and_deletion(world, monkeypatch):
    world.flush(-24, 2)
    await world.run()
    world.back_up()
    rows = set(map(str, await world.rows()))
    world.flush(-23, 3)
    await world.settle()
    world.flush(-22, 4)
    await world.run()
    states = (world.copy.with_name(f"state-{number}") for number in itertools.count())
    copy, seen = world.copied, []

    def after(real):
        def call(*args, **options):
            real(*args, **options)
            seen.append(shutil.copytree(copy, next(states)))

        return call

    with monkeypatch.context() as patch:
        for name in ("rename", "unlink"):
            patch.setattr(os, name, after(getattr(os, name)))
        assert world.back_up() == []

    assert len(seen) > 15
    for world.copied in seen:
        assert set(map(str, await world.restored())) >= rows


def test_additions_are_synced_before_a_flush_ends(world, monkeypatch):
    synced = []
    monkeypatch.setattr(journal, "sync_data", lambda fd: synced.append(os.fstat(fd)))

    world.flush(2)

    [path] = (world.root / journal.FOLDER).glob("*.log")
    assert [each.st_size for each in synced[-1:]] == [path.stat().st_size]


def test_journal_is_bounded_and_survives_a_torn_record(tmp_path, monkeypatch):
    monkeypatch.setattr(journal, "FILE_BYTES", 1)
    monkeypatch.setattr(journal, "FILES_MAX", 3)
    keys = [f"t/packs/2023-11-14/{number:026}-i.parquet" for number in range(6)]
    for key in keys[:5]:
        journal.note_added(tmp_path, key)
    with max(tmp_path.glob("*/*")).open("a") as file:
        file.write("\n+ t/packs/2023")
    monkeypatch.setattr(journal, "FILE_BYTES", 1_000)

    store = FilesystemStore(tmp_path, has_journal=True)
    store.delete(keys[5])
    store.delete("@compactor/state.json")

    added = [(key, True) for key in keys[2:5]]
    assert list(journal.records_in(tmp_path / journal.FOLDER)) == [
        *added,
        (keys[5], False),
    ]


def test_full_disk_does_not_stop_a_removal_which_is_recorded_afterwards(
    world, monkeypatch
):
    paths, writev = (world.paths("index")[0], world.paths("packs")[0]), os.writev

    def write_if_freed(*args):
        if path.exists():
            raise OSError(errno.ENOSPC, "full")
        return writev(*args)

    monkeypatch.setattr(os, "writev", write_if_freed)
    for path in paths:
        world.store.delete(str(path.relative_to(world.root)))

    assert (world.back_up(), world.in_backup()) == ([], world.objects())
