"""Disk usage counts each file once, and only files on the same disk as the packs."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from loki_py.compaction import disk_share
from loki_py.compaction.disk_share import DiskShare

SIZES = {"objects": 1000, "blocks": 100, "wal": 10}


def share_of(**folders):
    paths = {name: Path(folders.get(name, f"data/{name}")) for name in SIZES}
    for name, path in paths.items():
        path.mkdir(parents=True, exist_ok=True)
        (path / f"{name}.file").write_bytes(bytes(SIZES[name]))
    return DiskShare(0.5, paths["objects"], paths["blocks"], [paths["wal"], Path("no")])


@pytest.fixture(autouse=True)
def _two_disks(tmp_path, monkeypatch):
    """Paths under `volume` are on a second disk that is ten times as large."""
    monkeypatch.chdir(tmp_path)

    def is_on_volume(folder):
        return folder.resolve().is_relative_to(tmp_path / "volume")

    def usage(folder):
        return SimpleNamespace(total=20_000 if is_on_volume(folder) else 2_000)

    monkeypatch.setattr(disk_share, "_device_of", is_on_volume)
    monkeypatch.setattr(disk_share, "disk_usage", usage)


@pytest.mark.parametrize(
    "folders",
    [
        {},
        {"objects": "data"},
        {"objects": "data/wal/../chunks"},
        {"objects": "data/blocks/chunks"},
        {"wal": "elsewhere"},
    ],
)
def test_files_count_once_wherever_their_folders_are(folders):
    share = share_of(**folders)

    assert (share.object_bytes(), share.local_bytes()) == (1000, 110)
    assert (share.bytes_max(), share.has_hot_tier()) == (1000, True)


@pytest.mark.parametrize("objects", ["volume", "link"])
def test_disk_limit_applies_to_the_pack_volume_if_it_is_a_separate_disk(objects):
    Path("volume").mkdir()
    Path("link").symlink_to("volume")

    share = share_of(objects=objects)

    assert (share.object_bytes(), share.local_bytes()) == (1000, 0)
    assert (share.bytes_max(), share.has_hot_tier()) == (10_000, False)


def test_local_files_on_another_disk_do_not_count():
    share = share_of(blocks="volume")

    assert (share.local_bytes(), share.has_hot_tier()) == (10, False)
