"""`verify`, `compact --dry-run` and a restore, as the manual describes them."""

import json
import shutil
import subprocess
import sys
import time

import pytest
from fakes.nightly import nightly_except
from harness import Api, Server

from loki_py.backup.command import UNFINISHED
from loki_py.backup.local_checks import local_findings
from loki_py.ingester.wal.records import RecordKind, WalRecord
from loki_py.ingester.wal.segment import SegmentHeader, encode_header, encode_record

DAY_NS = 86_400 * 10**9
SETTINGS = {
    "compactor.compaction_interval": "0s",
    "compactor.retention_delete_delay": "0s",
    "limits_config.reject_old_samples": "false",
}


def run(*arguments):
    command = [sys.executable, "-m", "loki_py", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True)


def push(server, *lines):
    with Api(server.port) as api:
        for line in lines:
            api.push([({"app": "a"}, [(time.time_ns(), line)])])


@pytest.mark.nightly
def test_lines_that_expired_by_mistake_are_restored_and_verified(tmp_path):
    now_ns, backup = time.time_ns(), tmp_path / "backup"
    count = 'sum(count_over_time({app="a"}[20d]))'
    with Server({**SETTINGS, "limits_config.retention_period": "168h"}) as server:
        server.start()
        address = f"--addr=http://127.0.0.1:{server.port}"
        with Api(server.port) as api:
            for age in (10, 0):
                pairs = [(now_ns - age * DAY_NS, "line")]
                api.push([({"app": "a"}, pairs)], "/loki/api/v1/backfill")
                api.flush()
        shutil.copytree(server.data / "chunks", backup / "chunks")

        planned = run("compact", "--dry-run", address).stdout.splitlines()
        assert [json.loads(row)["reason"] for row in planned] == ["expired"] * 2
        assert run("compact", address).returncode == 0
        assert not (server.data / "chunks" / json.loads(planned[0])["key"]).exists()
        server.kill()

        shutil.copytree(backup / "chunks", server.data / "chunks", dirs_exist_ok=True)
        with Server(SETTINGS, directory=server.data.parent) as again:
            again.start()
            with Api(again.port) as api:
                assert api.total(count) == 2
            sound = run("verify", "--data-dir", again.data)

    assert (sound.returncode, sound.stdout.split(", ")[-1]) == (0, "problems: 0\n")
    assert "MB read" in sound.stderr
    pack = next(backup.glob("chunks/*/packs/*/*"))
    pack.write_bytes(pack.read_bytes()[:-1])
    files = sorted(backup.rglob("*"))

    damaged = run("verify", "--data-dir", backup)

    assert damaged.returncode == 1
    assert f"{pack.name} is damaged" in damaged.stdout
    assert "repair: copy it back" in damaged.stdout
    assert sorted(backup.rglob("*")) == files


def test_verify_finds_damage_in_the_wal_and_in_block_files(tmp_path):
    with Server(SETTINGS, directory=tmp_path) as server:
        server.start()
        push(server, "in a block file")
        server.stop()
        server.start()
        push(server, "in the WAL", "behind it")
        server.kill()
        sound = run("verify", "--data-dir", server.data)
        paths = [
            max(server.data.glob(each)) for each in ("blocks/*.blocks", "wal/*.wal")
        ]
        for path in paths:
            path.write_bytes(path.read_bytes().replace(b"in ", b"on "))

        damaged = run("verify", "--data-dir", server.data)
        server.start()
        quarantined = run("verify", "--data-dir", server.data)

    assert (sound.returncode, damaged.returncode, quarantined.returncode) == (0, 1, 1)
    assert all(f"{path} is damaged" in damaged.stdout for path in paths)
    assert "has unreadable bytes of the WAL" in quarantined.stdout


def test_undecodable_wal_record_with_valid_checksums_is_not_reported_as_damage(
    tmp_path,
):
    header = SegmentHeader(1, 7, "ingester-0")
    record = encode_record(WalRecord(RecordKind.ENTRIES, [b"no entries"]), header)
    (tmp_path / "00000001.wal").write_bytes(b"".join([encode_header(header), *record]))

    [finding] = local_findings(tmp_path, tmp_path)

    assert "matches its checksums, but cannot be decoded" in finding.problem


def test_verify_fails_on_a_directory_without_a_store(tmp_path):
    found = run("verify", "--data-dir", tmp_path / "misspelt")

    assert (found.returncode, found.stdout) == (2, "")
    assert "there is no store in" in found.stderr


@pytest.mark.parametrize("has_objects", nightly_except([False, True], True))
@pytest.mark.parametrize(
    "command", [["verify"], ["index", "rebuild"], ["sql", "select 1"]]
)
def test_commands_refuse_an_interrupted_first_backup(tmp_path, command, has_objects):
    (tmp_path / UNFINISHED).touch()
    if has_objects:
        (tmp_path / "chunks").mkdir()

    found = run(*command, "--data-dir", tmp_path)

    assert (found.returncode, found.stdout) == (2, "")
    assert "is an interrupted backup; run `loki-py backup` again" in found.stderr
