"""`loki-py backup` copies a running store, and survives the loss of its files."""

import shutil
import stat
import subprocess
import sys
import time

import pytest
from fakes.rigs.busy_server import BUSY, everything
from fakes.waiting import until
from harness import Api, Ledger, Server, Writers

from loki_py.backup.command import back_up_store
from loki_py.config.loader import parse_config
from loki_py.datadir.volumes import folders_of
from loki_py.errors import ConfigInvalid

ACKED_MIN = 5_000


def command_of(server, copy):
    return [sys.executable, "-m", "loki_py", "backup", copy, "--data-dir", server.data]


def test_copy_of_a_busy_store_has_every_acknowledged_line(tmp_path):
    """During the copy, heads are cut, blocks are flushed, and files are deleted."""
    start_ns, ledger, copy = time.time_ns(), Ledger(), tmp_path / "data"
    with Server(BUSY) as server:
        server.start()
        writers = Writers(server.port, ledger).start()
        command = command_of(server, copy)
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
        other = parse_config("", assignments=[f"common.path_prefix={tmp_path}/other"])
        for folder in folders_of(other).values():
            folder.mkdir(parents=True)
        with pytest.raises(ConfigInvalid, match="a store has run on it"):
            back_up_store(other, copy, lambda _: None)

    Ledger(sent=ledger.sent, acked=acked).check(found)


@pytest.mark.nightly
def test_lost_local_files_are_named_and_their_lines_stay_in_the_backup(tmp_path):
    start_ns, copy = time.time_ns(), tmp_path / "data"
    pairs = [(start_ns + n, f"line {n}") for n in range(3)]

    def back_up(*options):
        command = [*command_of(server, copy), *options]
        done = subprocess.run(command, capture_output=True, text=True)
        return done.returncode, done.stderr

    with Server({}) as server:
        for pair, end in zip(pairs, (server.stop, server.kill), strict=False):
            server.start()
            with Api(server.port) as api:
                api.push([({"app": "a"}, [pair])])
            end()
        assert back_up() == (0, "")
        [block_file] = server.data.glob("blocks/*.blocks")
        block_file.write_bytes(block_file.read_bytes()[:-9])
        shutil.rmtree(server.data / "wal")
        server.start()
        with Api(server.port) as api:
            api.push([({"app": "a"}, pairs[2:])])
            refusal = api.get("/loki/api/v1/labels").text
        server.stop()

        status, text = back_up()

        assert f"{server.data}/wal is empty" in refusal
        assert (status, "--accept-losses" in text) == (1, True)
        assert f"blocks/{block_file.name}.damaged was quarantined" in text
        assert "wal/volume-" in text
        shutil.copytree(copy, tmp_path / "restored/data")
        assert [back_up("--accept-losses")[0], back_up()] == [0, (0, "")]
    with Server({}, directory=tmp_path / "restored") as restored:
        restored.start()
        with Api(restored.port) as api:
            found = api.lines('{app="a"}', start_ns=start_ns, end_ns=start_ns + 3)
    assert found == pairs


@pytest.mark.nightly
def test_segment_stays_in_the_backup_if_its_new_block_file_is_lost(tmp_path):
    with Server({}) as server:
        command = command_of(server, tmp_path / "data")
        server.start()
        with Api(server.port) as api:
            api.push([({"app": "a"}, [(time.time_ns(), "line")])])
        subprocess.run(command, check=True, capture_output=True)
        segments = {path: path.read_bytes() for path in tmp_path.glob("data/wal/*.wal")}
        server.stop()
        [block_file] = server.data.glob("blocks/*.blocks")
        block_file.unlink()

        done = subprocess.run(command, capture_output=True, text=True)

    assert done.returncode == 1
    assert f"blocks/{block_file.name} is missing" in done.stderr
    assert segments
    assert {path: path.read_bytes() for path in segments} == segments
