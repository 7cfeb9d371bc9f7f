"""`loki-py backup` copies a running store, and refuses mistaken directories."""

import stat
import subprocess
import sys
import time

import pytest
from harness import Api, Ledger, Server, Writers, until
from test_kill import BUSY, everything

from loki_py.app.backups import back_up_store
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
        with pytest.raises(NotReady, match="in use by another process"):
            back_up(store_in(tmp_path / "other"), copy)

    Ledger(sent=ledger.sent, acked=acked).check(found)


def store_in(folder):
    for name in ("blocks", "chunks"):
        (folder / name).mkdir(parents=True)
    return folder


def back_up(data, target):
    config = parse_config("", assignments=[f"common.path_prefix={data}"])
    return back_up_store(config, target, lambda _: None)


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
