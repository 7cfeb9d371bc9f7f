"""A backup follows files that move, and never damages the backup before it."""

import itertools
import os
from pathlib import Path

import pytest

from loki_py.errors import Unavailable
from loki_py.storage.backup import back_up

FILES = {"wal/1.wal": "a", "blocks/1.blocks": "b", "chunks/t/packs/1": "c"}


class Store:
    def __init__(self, folder):
        self.data, self.copy = folder / "data", folder / "copy"
        self.copy.mkdir()
        self.write(FILES)

    def write(self, files):
        for name, text in files.items():
            (self.data / name).parent.mkdir(parents=True, exist_ok=True)
            (self.data / name).write_text(text)

    def move(self, old, new):
        self.write({new: (self.data / old).read_text()})
        (self.data / old).unlink()

    def back_up(self, on_file=lambda _: None):
        sources = {name: self.data / name for name in ("wal", "blocks", "chunks")}
        return back_up(sources, self.copy, on_file)

    def copied(self):
        paths = (each for each in self.copy.glob("[!.]*/**/*") if each.is_file())
        return {str(each.relative_to(self.copy)): each.read_text() for each in paths}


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
    store.write({"wal/1.wal": "aa", "chunks/.unfinished/x": "no object"})
    store.move("blocks/1.blocks", "chunks/t/packs/2")

    copied = store.back_up()

    assert (copied.files_count, copied.size_bytes, copied.new_bytes) == (3, 4, 3)
    assert store.copied() == {
        "wal/1.wal": "aa",
        "chunks/t/packs/1": "c",
        "chunks/t/packs/2": "b",
    }
    assert sorted(each.name for each in store.copy.iterdir()) == [
        "blocks",
        "chunks",
        "wal",
    ]


@pytest.mark.parametrize("call", range(3))
@pytest.mark.parametrize(
    "move",
    [
        ("wal/1.wal", "blocks/0.blocks"),
        ("blocks/1.blocks", "chunks/t/packs/0"),
        ("chunks/t/packs/1", "chunks/t/index/0"),
    ],
)
def test_entries_that_move_during_a_backup_are_in_it(store, move, call):
    store.back_up(at_call(call, lambda: store.move(*move)))

    assert set(store.copied().values()) == {"a", "b", "c"}


@pytest.mark.parametrize("call", range(3))
def test_interrupted_backup_leaves_the_former_one_and_is_resumed(store, call):
    store.back_up()
    store.write({"wal/1.wal": "aa"})
    store.move("blocks/1.blocks", "blocks/2.blocks")

    with pytest.raises(KeyboardInterrupt):
        store.back_up(at_call(call, fail))

    assert store.copied() == FILES
    store.move("blocks/2.blocks", "blocks/3.blocks")
    assert store.back_up().new_bytes == (1 if call else 3)
    assert set(store.copied()) == {"wal/1.wal", "blocks/3.blocks", "chunks/t/packs/1"}


@pytest.mark.parametrize("call", range(7))
def test_backup_that_ends_between_two_renames_is_completed(store, monkeypatch, call):
    store.back_up()
    store.write({"wal/1.wal": "aa"})
    check, rename = at_call(call, fail), Path.rename
    monkeypatch.setattr(Path, "rename", lambda *paths: check() or rename(*paths))

    with pytest.raises(KeyboardInterrupt):
        store.back_up()

    assert store.back_up().new_bytes == 0
    assert store.copied() == FILES | {"wal/1.wal": "aa"}


def test_file_system_without_links_gets_whole_copies(store, monkeypatch):
    def refuse(*_):
        raise PermissionError

    store.back_up()
    monkeypatch.setattr(os, "link", refuse)

    assert (store.back_up().new_bytes, store.copied()) == (3, FILES)


def test_objects_that_never_stop_changing_fail_the_backup(store):
    names = (f"chunks/t/packs/{number}" for number in itertools.count(2))

    with pytest.raises(Unavailable, match="changes faster"):
        store.back_up(lambda _: store.write({next(names): "x"}))
