"""Tests that all object stores pass; their importer defines the fixture `store`."""

import pytest

from loki_py.errors import ObjectNotFound


@pytest.mark.parametrize("data", [b"", b"x", bytes(range(256)) * 5000])
def test_object_comes_back_as_it_was_put(store, data):
    store.put("a/packs/1.parquet", data)

    assert store.get("a/packs/1.parquet") == data
    assert store.size("a/packs/1.parquet") == len(data)
    source = store.open_input("a/packs/1.parquet")
    assert source.read_at(source.size(), 0) == data


def test_put_copies_the_source_file(store, tmp_path):
    """Changing the source file afterwards does not change the object."""
    source = tmp_path / "source"
    source.write_bytes(b"as it was")
    store.put("key", source)
    source.write_bytes(b"changed")

    assert store.get("key") == b"as it was"


def test_putting_the_same_bytes_again_is_harmless(store):
    store.put("key", b"same")
    store.put("key", b"same")

    assert store.get("key") == b"same"
    assert list(store.list("")) == ["key"]


@pytest.mark.parametrize("verb", ["get", "size", "open_input"])
@pytest.mark.parametrize("key", ["missing", "folder", "folder/file/below"])
def test_missing_object_is_not_found(store, verb, key):
    store.put("folder/file", b"x")

    with pytest.raises(ObjectNotFound, match=key):
        getattr(store, verb)(key)


def test_random_access_reads_ranges(store):
    store.put("key", b"0123456789")
    source = store.open_input("key")
    assert source.read_at(4, 3) == b"3456"
    assert source.size() == 10


def test_open_object_stays_readable_after_it_is_deleted(store):
    store.put("key", b"0123456789")
    source = store.open_input("key")
    store.delete("key")

    assert source.read_at(source.size(), 0) == b"0123456789"


def test_deleted_object_is_gone_and_may_be_deleted_again(store):
    store.put("a/key", b"x")
    store.delete("a/key")
    store.delete("a/key")
    store.delete("never/there")

    assert list(store.list("")) == []
    with pytest.raises(ObjectNotFound):
        store.get("a/key")


KEYS = ["a", "b.x/1", "b/1", "b/2/3", "b0", "bb/1"]


@pytest.mark.parametrize("prefix", ["", "b", "b/", "b/2", "b/2/", "bb", "c", "b/1"])
def test_list_is_exact_for_any_prefix(store, prefix):
    """A prefix is any string prefix of the key, not only a folder."""
    for key in reversed(KEYS):
        store.put(key, b"")

    wanted = sorted(key for key in KEYS if key.startswith(prefix))
    assert sorted(store.list(prefix)) == wanted


@pytest.mark.parametrize(
    ("prefix", "names"), [("", ["a", "b", "b-2", "c"]), ("b/", ["1", "2"]), ("d/", [])]
)
def test_folder_listing_returns_each_direct_subfolder_once(store, prefix, names):
    for key in ("c/1/x", "b/2/y", "b/2/x", "b/1/x", "b/file", "a/x", "b-2/x"):
        store.put(key, b"")

    assert list(store.folders(prefix)) == names


BAD_KEYS = [
    "",
    "/etc/passwd",
    "../outside",
    "a/../../outside",
    "a//b",
    "a/./b",
    "a/",
    ".unfinished/x",
    "a\x00b",
    "a\nb",
    "a\\b",
    "p" * 256,
    "/".join(["part"] * 300),
]
