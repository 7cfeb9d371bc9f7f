"""Durable writes: files are complete or absent, and unsynced bytes are bounded."""

import errno
import os

import pytest

from loki_py.base.system.durable_files import UNSYNCED_BYTES_MAX, write_durably

BUFFER = bytes(UNSYNCED_BYTES_MAX // 4 + 1)


def test_large_file_is_synced_while_it_is_written(tmp_path):
    """A WAL sync then waits for at most UNSYNCED_BYTES_MAX plus one buffer."""
    path = tmp_path / "1.blocks"
    synced_bytes = []

    def sync(descriptor):
        synced_bytes.append(os.fstat(descriptor).st_size)
        os.fdatasync(descriptor)

    write_durably(path, [BUFFER] * 10, sync=sync)

    steps = [b - a for a, b in zip([0, *synced_bytes], synced_bytes, strict=False)]
    assert len(steps) == 2
    assert max(steps) < UNSYNCED_BYTES_MAX + len(BUFFER)
    assert path.read_bytes() == BUFFER * 10


@pytest.mark.parametrize("what", ["sync", "sync_names"])
def test_failed_sync_leaves_no_file(tmp_path, what):
    """Neither the file nor a temporary file remains, and the error is raised."""

    def refuse(_):
        raise OSError(errno.EIO, "no")

    with pytest.raises(OSError, match="no"):
        write_durably(tmp_path / "1.blocks", [BUFFER] * 10, **{what: refuse})

    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(("what", "left"), [("sync", b"old"), ("sync_names", b"new")])
def test_failed_replacement_leaves_either_the_old_or_the_new_file(tmp_path, what, left):
    """Without its `disk-id` file, a disk would count as lost at the next start."""
    (path := tmp_path / "disk-id").write_bytes(b"old")

    def refuse(_):
        raise OSError(errno.EIO, "no")

    with pytest.raises(OSError, match="no"):
        write_durably(path, [b"new", *[BUFFER] * 10], **{what: refuse})

    assert [each.read_bytes()[:3] for each in tmp_path.iterdir()] == [left]
