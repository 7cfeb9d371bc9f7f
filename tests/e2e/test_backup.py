"""`loki-py backup` copies a running store, and refuses mistaken directories."""

import stat
import subprocess
import sys
import time
from pathlib import Path

import pytest
from harness import Api, Ledger, Server, Writers, until
from test_kill import BUSY, everything

from loki_py.app.backups import adopt_backup, back_up_store
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid, NotReady

ACKED_MIN = 5_000


def test_copy_of_a_busy_store_has_every_acknowledged_line(tmp_path):
    """During the copy, heads are cut, blocks are flushed, and files are deleted."""
    start_ns, ledger, copy = time.time_ns(), Ledger(), tmp_path / "data"
    with Server(BUSY) as server:
        server.start()
        writers = Writers(server.port, ledger).start()
        command = [
            sys.executable,
            "-m",
            "loki_py",
            "backup",
            copy,
            "--data-dir",
            server.data,
        ]
        for count in (ACKED_MIN, 2 * ACKED_MIN):
            until(lambda count=count: len(ledger.acked) > count)
            acked = set(ledger.acked)
            with subprocess.Popen(command) as backup, Api(server.port) as api:
                while backup.poll() is None:
                    api.flush()
            assert backup.returncode == 0
        writers.join()
    assert {stat.S_IMODE(each.stat().st_mode) for each in copy.iterdir()} == {
        0o600,
        0o700,
    }
    with Server(BUSY, directory=tmp_path) as restored:
        restored.start()
        found = everything(restored, start_ns)
        with pytest.raises(ConfigInvalid, match="a store has run on it"):
            back_up(store_in(tmp_path / "other"), copy)

    Ledger(sent=ledger.sent, acked=acked).check(found)


def store_in(folder):
    for name in ("blocks", "chunks"):
        (folder / name).mkdir(parents=True)
    return folder


def config_of(data, *assignments):
    return parse_config("", assignments=[f"common.path_prefix={data}", *assignments])


def back_up(data, target, on_file=lambda _: None):
    return back_up_store(config_of(data), target, on_file)


@pytest.mark.parametrize(
    ("data", "target", "error"),
    [
        ("typo", "copy", "there is no folder"),
        ("data", "data", "overlaps"),
        ("data", "data/chunks/copy", "overlaps"),
        ("data", ".", "overlaps"),
        ("data", "other", "neither empty nor a backup"),
        ("other", "copy", "backup of another store"),
    ],
)
def test_mistaken_directory_is_refused(tmp_path, data, target, error):
    for name in ("data", "other"):
        (store_in(tmp_path / name) / "installation").write_text(name)
    back_up(tmp_path / "data", tmp_path / "copy")

    with pytest.raises(ConfigInvalid, match=error):
        back_up(tmp_path / data, tmp_path / target)

    assert (tmp_path / "copy/installation").read_text() == "data"


def test_second_backup_to_the_same_directory_is_refused_while_one_runs(tmp_path):
    data, copy = store_in(tmp_path / "data"), tmp_path / "copy"
    (data / "blocks/file").touch()

    with pytest.raises(NotReady, match="in use by another process"):
        back_up(data, copy, lambda _: back_up(data, copy))


def test_url_is_refused_as_target(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    with pytest.raises(ConfigInvalid, match="not a URL"):
        back_up(store_in(tmp_path / "data"), Path("s3://bucket/logs"))


def test_store_without_its_objects_does_not_empty_its_backup(tmp_path):
    data, copy = store_in(tmp_path / "data"), tmp_path / "copy"
    (data / "chunks/a").mkdir()
    (data / "chunks/a/pack").touch()
    back_up(data, copy)
    (data / "chunks/a").rename(tmp_path / "unmounted")

    with pytest.raises(ConfigInvalid, match="none of the tenants"):
        back_up(data, copy)

    assert (copy / "chunks/a/pack").exists()


def test_store_does_not_start_on_an_interrupted_first_backup(tmp_path):
    data, copy = store_in(tmp_path / "data"), tmp_path / "copy"
    (data / "blocks/file").touch()
    with pytest.raises(ZeroDivisionError):
        back_up(data, copy, lambda _: 1 / 0)

    with pytest.raises(ConfigInvalid, match="interrupted backup"):
        adopt_backup(config_of(copy))

    back_up(data, copy)
    adopt_backup(config_of(copy))


def test_restore_names_the_folders_that_must_move(tmp_path):
    (store_in(tmp_path / "data") / "blocks/file").touch()
    back_up(tmp_path / "data", copy := tmp_path / "copy")
    config = config_of(copy, f"ingester.block_dir={tmp_path}/volume")

    with pytest.raises(ConfigInvalid, match=f"{copy}/blocks to {tmp_path}/volume$"):
        adopt_backup(config)

    (copy / "blocks").rename(tmp_path / "volume")
    adopt_backup(config)
