"""The simulated network and disk behave like the real things.

The simulated etcd and bucket are tested elsewhere: the contract tests in
`tests/ring/kv` and `tests/storage` run against both these fakes and real servers.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from simulation.platform.disks import Disk
from simulation.platform.scheduler import SCHEDULER

from launcher.ports import free_port


def observed(kind):
    command = [sys.executable, "-m", "simulation.grpc_scenario", kind, str(free_port())]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[1])}
    return json.loads(subprocess.check_output(command, env=environment))


def test_simulated_grpc_calls_succeed_and_fail_like_real_grpc_calls():
    assert observed("simulated") == observed("real")


@pytest.fixture
def disk(tmp_path):
    SCHEDULER.rng.seed(0)
    return Disk(tmp_path / "disk", lambda _: None)


def sync(disk, path):
    descriptor = os.open(path, os.O_RDONLY)
    disk.sync(descriptor, 1)
    os.close(descriptor)


def files_of(disk):
    return {path.name: path.read_bytes() for path in disk.root.iterdir()}


def test_power_cut_keeps_only_synced_directory_entries_and_file_contents(disk):
    for name in ("both", "name", "bytes"):
        (disk.root / name).write_bytes(b"text")
        if name != "name":
            sync(disk, disk.root / name)
        if name != "bytes":
            sync(disk, disk.root)

    disk.cut_power(0)

    assert files_of(disk) == {"both": b"text", "name": b""}


def test_power_cut_undoes_a_rename_and_a_deletion_that_were_not_synced(disk):
    for name in "ab":
        (disk.root / name).write_bytes(name.encode())
    disk.sync_all()
    (disk.root / "a").rename(disk.root / "c")
    (disk.root / "b").unlink()

    disk.cut_power(0)

    assert files_of(disk) == {"a": b"a", "b": b"b"}


def test_power_cut_may_keep_any_prefix_of_an_unsynced_append(disk):
    path, found = disk.root / "log", set()
    for _ in range(40):
        path.write_bytes(b"ab")
        disk.sync_all()
        path.write_bytes(b"abcd")

        disk.cut_power(0.9)

        found.add(path.read_bytes())
    assert found == {b"ab", b"abc", b"abcd"}


def test_sync_of_a_folder_above_the_disk_is_not_recorded(disk, tmp_path):
    (tmp_path / "foreign").touch()
    modified_ns = tmp_path.stat().st_mtime_ns

    sync(disk, tmp_path)

    assert list(disk._inodes) == [disk.root.stat().st_ino]
    assert tmp_path.stat().st_mtime_ns == modified_ns
