"""Folders are durable before anything in them is acknowledged."""

import pytest

from loki_py.base.system import folders


def test_existing_folders_and_their_parents_are_synced_too(tmp_path, monkeypatch):
    folder = tmp_path / "data" / "wal"
    folder.mkdir(parents=True)
    synced = []
    monkeypatch.setattr(folders, "sync_folder", synced.append)

    folders.make_folder(folder)

    assert synced == [folder, *folder.parents]


def test_failed_sync_of_a_parent_raises_only_if_a_folder_was_just_made_in_it(
    tmp_path, monkeypatch
):
    def sync_folder(path):
        if path == tmp_path:
            raise PermissionError(path)

    monkeypatch.setattr(folders, "sync_folder", sync_folder)

    with pytest.raises(PermissionError):
        folders.make_folder(tmp_path / "data")
    folders.make_folder(tmp_path / "data" / "wal")
