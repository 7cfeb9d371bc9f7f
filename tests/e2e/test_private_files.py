"""The store's files are readable only by its user and, if configured, its group."""

import os
import stat
import time
from unittest.mock import Mock

import pytest
from e2e.harness import Api, Server

from loki_py.config.loader import parse_config
from loki_py.datadir import permissions
from loki_py.datadir.permissions import keep_private


@pytest.fixture
def usual_umask():
    """Set the umask of most systems, which child processes inherit."""
    before = os.umask(0o022)
    yield
    os.umask(before)


def modes_below(folder):
    return {path: stat.S_IMODE(path.stat().st_mode) for path in folder.rglob("*")}


@pytest.mark.usefixtures("usual_umask")
@pytest.mark.parametrize(
    ("setting", "folders", "files"), [("false", 0o700, 0o600), ("true", 0o750, 0o640)]
)
def test_other_users_cannot_read_the_files_of_a_store(
    tmp_path, setting, folders, files
):
    settings = {
        "security.group_may_read": setting,
        "security.audit_file": str(tmp_path / "data" / "audit.jsonl"),
    }
    (tmp_path / "data" / "wal").mkdir(parents=True)  # as an older release left it
    with Server(settings, directory=tmp_path) as server:
        server.start()
        with Api(server.port) as api:
            api.push([({"app": "a"}, [(time.time_ns(), "x")])])
            api.flush()
            api.get("/ready")  # by now the flush is in the audit log
        found = modes_below(server.data)

    assert {path.name for path in found} >= {"wal", "blocks", "chunks", "audit.jsonl"}
    assert any(path.suffix == ".parquet" for path in found)
    for path, mode in found.items():
        assert mode == (folders if path.is_dir() else files), path


@pytest.mark.usefixtures("usual_umask")
def test_only_the_stores_own_folders_are_made_private(tmp_path):
    for name in ("wal", "other"):
        (tmp_path / name).mkdir()
    tmp_path.chmod(0o755)

    keep_private(parse_config("", assignments=[f"common.path_prefix={tmp_path}"]))

    modes = {path.name: mode for path, mode in modes_below(tmp_path).items()}
    assert modes == {"wal": 0o700, "other": 0o755}
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o755


@pytest.mark.usefixtures("usual_umask")
def test_only_a_folder_that_stays_open_is_logged_as_readable(tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    (tmp_path / "wal").mkdir()
    refusal = PermissionError(1, "Operation not permitted")
    monkeypatch.setattr(permissions.Path, "chmod", Mock(side_effect=refusal))
    monkeypatch.setattr(permissions, "_log", log := Mock())

    for prefix in (tmp_path / "file", tmp_path):
        keep_private(parse_config("", assignments=[f"common.path_prefix={prefix}"]))

    folders = [call.kwargs["folder"] for call in log.info.call_args_list]
    assert folders == [str(tmp_path / "wal")]
