"""Flushed and merged entries survive the loss of the local disk."""

import json
import shutil
import subprocess
import sys

import pytest
from fakes.s3_servers import ACCESS_KEY, SECRET_KEY, RcloneServer
from harness import Server
from stored_faults import ENTRIES, SETTINGS, check_entries, flush, push
from stored_formats import compact


@pytest.fixture(params=[pytest.param("directory", marks=pytest.mark.nightly), "s3"])
def storage(request, tmp_path):
    """Return the settings of an object store outside the data directory."""
    (tmp_path / "objects" / "logs").mkdir(parents=True)
    if request.param == "directory":
        yield {"common.storage.filesystem.chunks_directory": f"{tmp_path}/objects"}
        return
    service = RcloneServer(tmp_path / "objects")
    s3 = {
        "bucketnames": "logs",
        "endpoint": f"http://127.0.0.1:{service.port}",
        "region": "us-east-1",
        "access_key_id": ACCESS_KEY,
        "secret_access_key": SECRET_KEY,
        "s3forcepathstyle": "true",
    }
    yield {f"common.storage.s3.{key}": value for key, value in s3.items()}
    service.stop()


def lose_the_disk(server):
    server.kill()
    shutil.rmtree(server.data)
    server.start()


def test_flushed_and_merged_entries_outlast_the_local_disk(storage, tmp_path):
    with Server(SETTINGS | storage, directory=tmp_path) as server:
        server.start()
        for half in (0, 1):
            for tenant, entries in ENTRIES.items():
                middle = len(entries) // 2
                push(server, tenant, entries[middle:] if half else entries[:middle])
            flush(server)
        lose_the_disk(server)
        check_entries(server)

        days = json.loads(compact(server).body)["days"]
        assert {day["problem"] for day in days} == {""}
        lose_the_disk(server)
        check_entries(server)

    settings = [f"--set={key}={value}" for key, value in storage.items()]
    verify = [sys.executable, "-m", "loki_py", "verify", "--data-dir", server.data]
    done = subprocess.run([*verify, *settings], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
