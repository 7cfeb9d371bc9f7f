"""A backup follows files that move, and can be interrupted at any step."""

import itertools
from pathlib import Path

import pytest

from loki_py.backup import staging
from loki_py.backup.command import adopt_backup, back_up_store
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid, NotReady, Unavailable

FILES = {"wal/1": "a", "blocks/1": "b", "chunks/t/packs/1": "c"}


class Store:
    """A data directory with files that no check of a backup applies to."""

    def __init__(self, folder, name="data"):
        self.data, self.copy = folder / name, folder / "copy"
        self.write(FILES)

    def write(self, files):
        for name, text in files.items():
            (self.data / name).parent.mkdir(parents=True, exist_ok=True)
            (self.data / name).write_text(text)

    def move(self, old, new):
        self.write({new: (self.data / old).read_text()})
        (self.data / old).unlink()

    def back_up(self, on_file=lambda _: None):
        return back_up_store(config_of(self.data), self.copy, on_file).copied

    def copied(self):
        paths = (each for each in self.copy.glob("[!.]*/**/*") if each.is_file())
        return {str(each.relative_to(self.copy)): each.read_text() for each in paths}


def config_of(data, *assignments):
    return parse_config("", assignments=[f"common.path_prefix={data}", *assignments])


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path)


def at_call(number, action):
    calls = itertools.count()
    return lambda *_: action() if next(calls) == number else None


def fail():
    raise KeyboardInterrupt


def test_second_backup_copies_only_what_changed_and_drops_what_is_gone(store):
    store.back_up()
    store.write({"wal/1": "aa", "chunks/.unfinished/x": "no object"})
    store.move("blocks/1", "chunks/t/packs/2")

    copied = store.back_up()

    assert (copied.files_count, copied.size_bytes, copied.new_bytes) == (3, 4, 3)
    assert store.copied() == {
        "wal/1": "aa",
        "chunks/t/packs/1": "c",
        "chunks/t/packs/2": "b",
    }
    names = {each.name for each in store.copy.iterdir()}
    assert names == {"blocks", "chunks", "wal", "is-backup", "lock"}


@pytest.mark.parametrize("call", range(3))
@pytest.mark.parametrize(
    "move",
    [
        ("wal/1", "blocks/0"),
        ("blocks/1", "chunks/t/packs/0"),
        ("chunks/t/packs/1", "chunks/t/index/0"),
    ],
)
def test_entries_that_move_during_a_backup_are_in_it(store, move, call):
    store.back_up(at_call(call, lambda: store.move(*move)))

    assert set(store.copied().values()) == {"a", "b", "c"}


@pytest.mark.parametrize("prefix", ["", "some/prefix/"])
@pytest.mark.parametrize("call", range(4))
def test_backup_has_no_receipt_of_the_feeder_without_its_entries(store, prefix, call):
    receipts = f"chunks/{prefix}@feeder/done"
    store.write({f"{receipts}/1": "", f"chunks/{prefix}.unfinished/x": ""})

    store.back_up(
        at_call(call, lambda: store.write({"wal/2": "fed", f"{receipts}/2": ""}))
    )

    copied = store.copied()
    assert f"{receipts}/1" in copied
    assert "wal/2" in copied or f"{receipts}/2" not in copied


@pytest.mark.parametrize("call", range(3))
def test_interrupted_backup_leaves_the_former_one_and_is_resumed(store, call):
    store.back_up()
    store.write({"wal/1": "aa"})
    store.move("blocks/1", "blocks/2")

    with pytest.raises(KeyboardInterrupt):
        store.back_up(at_call(call, fail))

    assert store.copied() == FILES
    store.move("blocks/2", "blocks/3")
    assert store.back_up().new_bytes == (1 if call else 3)
    assert set(store.copied()) == {"wal/1", "blocks/3", "chunks/t/packs/1"}


def test_rename_of_an_interrupted_backup_is_synced_before_its_source_is_dropped(
    store, monkeypatch
):
    store.back_up()
    store.move("blocks/1", "chunks/t/packs/2")
    monkeypatch.setattr(staging, "sync_folder", at_call(0, fail))
    with pytest.raises(KeyboardInterrupt):
        store.back_up()
    assert "chunks/t/packs/2" in store.copied()

    had_source = {}
    monkeypatch.setattr(
        staging,
        "sync_folder",
        lambda folder: had_source.setdefault(folder, "blocks/1" in store.copied()),
    )
    store.back_up()

    assert had_source[store.copy / "chunks/t/packs"]
    assert "blocks/1" not in store.copied()


def test_restore_removes_the_files_of_an_interrupted_backup(store):
    store.back_up()
    store.write({"wal/1": "secret"})
    with pytest.raises(KeyboardInterrupt):
        store.back_up(at_call(1, fail))

    adopt_backup(config_of(store.copy))

    files = filter(Path.is_file, store.copy.rglob("*"))
    assert {each.read_text() for each in files} == {"", "a", "b", "c"}


@pytest.mark.parametrize("is_restored", [False, True])
def test_last_renames_of_release_0_3_0_are_finished(store, is_restored):
    store.back_up()
    (store.copy / "is-backup").write_text("")
    for name in (".whole", ".former"):
        (store.copy / name).mkdir()
    (store.copy / "wal").rename(store.copy / ".whole/wal")

    adopt_backup(config_of(store.copy)) if is_restored else store.back_up()

    assert (store.copied(), [*store.copy.glob(".*")]) == (FILES, [])


def test_objects_that_never_stop_changing_fail_the_backup(store):
    names = (f"chunks/t/packs/{number}" for number in itertools.count(2))

    with pytest.raises(Unavailable, match="changes faster"):
        store.back_up(lambda _: store.write({next(names): "x"}))


@pytest.mark.parametrize(
    ("data", "target", "error"),
    [
        ("typo", "copy", "there is no folder"),
        ("data", "data", "overlaps"),
        ("data", "data/chunks/copy", "overlaps"),
        ("data", ".", "overlaps"),
        ("data", "other", "neither empty nor a backup"),
    ],
)
def test_mistaken_directory_is_refused(tmp_path, data, target, error):
    for name in ("data", "other"):
        Store(tmp_path, name)

    with pytest.raises(ConfigInvalid, match=error):
        back_up_store(config_of(tmp_path / data), tmp_path / target, lambda _: None)


@pytest.mark.parametrize("name", ["installation", "wal/disk-id", "blocks/disk-id"])
@pytest.mark.parametrize("has_id", [False, True])
def test_backup_of_another_store_or_member_is_not_replaced(
    store, tmp_path, name, has_id
):
    other = Store(tmp_path, "other")
    store.write({name: f"{1:026} 7\n"})
    other.write({name: f"{2:026} 7\n"} if has_id else {})
    store.back_up()

    with pytest.raises(ConfigInvalid, match="backup of another store or member"):
        other.back_up()

    assert (store.copy / name).read_text() == f"{1:026} 7\n"


def test_second_backup_to_the_same_directory_is_refused_while_one_runs(store):
    with pytest.raises(NotReady, match="in use by another process"):
        store.back_up(lambda _: store.back_up())


def test_url_is_refused_as_target(store, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    store.copy = Path("s3://bucket/logs")

    with pytest.raises(ConfigInvalid, match="not a URL"):
        store.back_up()


def test_store_does_not_start_on_an_interrupted_first_backup(store):
    with pytest.raises(KeyboardInterrupt):
        store.back_up(at_call(0, fail))

    with pytest.raises(ConfigInvalid, match="interrupted backup"):
        adopt_backup(config_of(store.copy))

    store.back_up()
    adopt_backup(config_of(store.copy))


def test_restore_names_the_folders_that_must_move(store, tmp_path):
    store.back_up()
    config = config_of(copy := store.copy, f"ingester.block_dir={tmp_path}/volume")

    with pytest.raises(ConfigInvalid, match=f"{copy}/blocks to {tmp_path}/volume$"):
        adopt_backup(config)

    (copy / "blocks").rename(tmp_path / "volume")
    adopt_backup(config)
