"""The contract that every object store must fulfil."""

import errno
import fcntl
import os
import shutil
from pathlib import Path

import pytest
from fakes.memory_store import MemoryStore
from fakes.rigs.store_contract import (  # noqa: F401  # pytest finds them here
    BAD_KEYS,
    test_deleted_object_is_gone_and_may_be_deleted_again,
    test_folder_listing_returns_each_direct_subfolder_once,
    test_list_is_exact_for_any_prefix,
    test_missing_object_is_not_found,
    test_object_comes_back_as_it_was_put,
    test_open_object_stays_readable_after_it_is_deleted,
    test_put_copies_the_source_file,
    test_putting_the_same_bytes_again_is_harmless,
    test_random_access_reads_ranges,
)

from loki_py.errors import Unavailable
from loki_py.storage.filesystem import UNFINISHED_FOLDER, FilesystemStore


def make_filesystem_store(tmp_path):
    store = FilesystemStore(tmp_path / "deep" / "bucket")
    store.start()
    return store


STORES = {"memory": lambda _: MemoryStore(), "filesystem": make_filesystem_store}


@pytest.fixture(params=STORES)
def store(request, tmp_path):
    return STORES[request.param](tmp_path)


def test_files_whose_names_are_not_valid_keys_are_not_listed(tmp_path):
    store = make_filesystem_store(tmp_path)
    store.put("a/1", b"")
    for name in (b".Trash/x", b"a\\b/x", b"a/\xff", b"a/line\nbreak", b"lost+found/x"):
        path = tmp_path / "deep" / "bucket" / os.fsdecode(name)
        path.parent.mkdir(exist_ok=True)
        path.touch()

    assert list(store.list("")) == ["a/1"]
    assert list(store.folders("")) == ["a"]
    assert list(store.folders("a/1/")) == []


@pytest.mark.parametrize("verb", ["get", "size", "open_input", "delete", "put"])
@pytest.mark.parametrize("key", BAD_KEYS, ids=range(len(BAD_KEYS)))
def test_invalid_key_is_refused(store, verb, key):
    arguments = (key, b"x") if verb == "put" else (key,)
    with pytest.raises(ValueError, match="key"):
        getattr(store, verb)(*arguments)


@pytest.mark.parametrize("prefix", ["/", "../", "a/../../", ".unfinished/"])
def test_prefix_outside_the_store_is_refused(store, prefix):
    with pytest.raises(ValueError, match="key"):
        list(store.list(prefix))


class DiskError(OSError):
    pass


@pytest.mark.parametrize("call", ["fsync", "mkdir", "rename"])
def test_put_that_hits_a_disk_error_leaves_nothing(tmp_path, monkeypatch, call):
    """Neither the object nor its unfinished copy is there after a failure."""
    store = make_filesystem_store(tmp_path)

    def fail(*_args, **_kwargs):
        raise DiskError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(os, call, fail)
        with pytest.raises(Unavailable, match="No space left"):
            store.put("new/key", b"x")

    assert list(store.list("")) == []
    assert list((tmp_path / "deep/bucket" / UNFINISHED_FOLDER).iterdir()) == []


def test_put_of_a_missing_source_file_raises_unavailable(tmp_path):
    store = make_filesystem_store(tmp_path)

    with pytest.raises(Unavailable, match="no-such-file"):
        store.put("key", tmp_path / "no-such-file")


def test_temporary_file_of_an_interrupted_put_is_unlisted_and_removed_on_start(
    tmp_path,
):
    store = make_filesystem_store(tmp_path)
    leftover = tmp_path / "deep/bucket" / UNFINISHED_FOLDER / "0123"
    leftover.write_bytes(b"half an obj")

    assert list(store.list("")) == []
    make_filesystem_store(tmp_path)
    assert not leftover.exists()


def test_leftover_temporary_file_is_opened_for_writing_before_it_is_locked(
    tmp_path, monkeypatch
):
    """NFS grants an exclusive lock only on a file that is open for writing."""

    def flock(file, operation):
        mode = fcntl.fcntl(file, fcntl.F_GETFL) & os.O_ACCMODE
        if operation & fcntl.LOCK_EX and mode == os.O_RDONLY:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))

    monkeypatch.setattr("fcntl.flock", flock)
    leftover = tmp_path / UNFINISHED_FOLDER / "0123"
    leftover.parent.mkdir()
    leftover.write_bytes(b"half an obj")

    FilesystemStore(tmp_path).start()

    assert not leftover.exists()


def test_start_leaves_the_unfinished_put_of_another_process_alone(tmp_path):
    make_filesystem_store(tmp_path)
    unfinished = tmp_path / "deep/bucket" / UNFINISHED_FOLDER / "4567"
    with unfinished.open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        make_filesystem_store(tmp_path)

        assert unfinished.exists()


def test_objects_are_visible_to_a_second_store_on_the_same_directory(tmp_path):
    make_filesystem_store(tmp_path).put("a/key", b"x")

    assert make_filesystem_store(tmp_path).get("a/key") == b"x"


@pytest.fixture
def synced(monkeypatch):
    """The paths that were synced."""
    synced = []
    sync = os.fsync

    def fsync(file):
        descriptor = file if isinstance(file, int) else file.fileno()
        synced.append(str(Path(f"/proc/self/fd/{descriptor}").readlink()))
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", fsync)
    return synced


@pytest.mark.parametrize("exists", [False, True])
def test_put_syncs_the_file_and_every_folder_above_it(tmp_path, synced, exists):
    """A power failure after `put` loses neither the data nor a directory entry."""
    store = make_filesystem_store(tmp_path)
    if exists:  # another process has not synced it yet
        (tmp_path / "deep/bucket/a/b").mkdir(parents=True)
    synced.clear()

    store.put("a/b/key", b"x")

    bucket = str(tmp_path / "deep/bucket")
    assert synced[0].startswith(f"{bucket}/{UNFINISHED_FOLDER}/")
    assert synced[1:] == [bucket, f"{bucket}/a", f"{bucket}/a/b"]


def test_put_syncs_a_known_parent_again_only_if_its_folder_was_deleted(
    tmp_path, synced
):
    store, bucket = make_filesystem_store(tmp_path), tmp_path / "deep/bucket"
    store.put("a/b/first", b"x")
    synced.clear()

    store.put("a/b/second", b"x")
    assert synced[1:] == [f"{bucket}/a/b"]

    shutil.rmtree(bucket / "a")
    synced.clear()
    store.put("a/b/third", b"x")
    assert synced[1:] == [f"{bucket}", f"{bucket}/a", f"{bucket}/a/b"]
