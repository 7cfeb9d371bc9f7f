"""Objects in a directory that others may modify are read, never memory-mapped."""

import os
from pathlib import Path

import pytest

from loki_py.errors import ObjectNotFound, TruncatedData
from loki_py.storage import filesystem
from loki_py.storage.filesystem import CACHED_READS_MIN, FilesystemStore

DATA = bytes(range(256)) * 1000


@pytest.fixture
def store(tmp_path):
    store = FilesystemStore(tmp_path)
    store.start()
    store.put("t/pack", DATA)
    return store


def test_open_object_holds_no_file_descriptor_or_memory_map(store, tmp_path):
    source = store.open_input("t/pack")

    held = {str(path.readlink()) for path in Path("/proc/self/fd").iterdir()
            if path.is_symlink()}  # fmt: skip
    assert str(tmp_path / "t/pack") not in held
    assert str(tmp_path) not in Path("/proc/self/maps").read_text()
    assert source.read_at(300, 5) == DATA[5:305]


def test_object_truncated_after_opening_raises_an_error(store, tmp_path):
    """With a memory map, SIGBUS would kill the process."""
    source = store.open_input("t/pack")
    os.truncate(tmp_path / "t/pack", 100)

    with pytest.raises(TruncatedData, match="range has 50 bytes of 1000"):
        source.read_at(1000, 50)
    (tmp_path / "t/pack").unlink()
    with pytest.raises(ObjectNotFound, match="t/pack"):
        source.read_at(1000, 50)


def test_store_reports_slow_reads_after_a_page_cache_miss(store, monkeypatch):
    source, waits = store.open_input("t/pack"), []
    hits = iter([False, *[True] * CACHED_READS_MIN, False])
    monkeypatch.setattr(filesystem, "is_cached", lambda *_: next(hits))

    for _ in range(CACHED_READS_MIN + 2):
        assert source.read_at(300, 5) == DATA[5:305]
        waits.append(store.has_slow_reads)

    assert waits == [*[True] * CACHED_READS_MIN, False, True]
