"""Settings of Loki have their effect in a running store."""

import shutil
import subprocess
import time

import pytest
from harness import Api, Server

from launcher.member import PROGRAM

S = 10**9
DAY = 86_400 * S
SELECT = '{app="till"}'
LOKIS = {
    "auth_enabled": "false",
    "schema_config.configs": "[{object_store: filesystem, schema: v13}]",
}


def push(api, *ages_s):
    now_ns = time.time_ns()
    pairs = [(now_ns - age_s * S, f"{age_s} s ago") for age_s in ages_s]
    assert api.push([({"app": "till"}, pairs)]).status == 204


def count(server):
    with Api(server.port) as api:
        return api.total(f"sum(count_over_time({SELECT}[1h]))")


@pytest.mark.parametrize("key", ["ingester.wal.dir", "ingester.wal.enabled"])
def test_lines_outlive_a_container_that_has_only_the_volumes_of_loki(tmp_path, key):
    settings = {
        **LOKIS,
        "storage_config.filesystem.directory": str(tmp_path / "chunks"),
        key: str(tmp_path / "wal") if key.endswith("dir") else "false",
    }
    with Server(settings) as server:
        server.start()
        with Api(server.port) as api:
            push(api, 3, 2, 1)
        assert server.stop() == 0

        shutil.rmtree(server.data)
        server.start()

        assert count(server) == 3


@pytest.mark.nightly
def test_backup_has_block_files_that_lie_in_the_wals_folder_once(tmp_path):
    wal, copy = tmp_path / "wal", tmp_path / "copy"
    with Server({**LOKIS, "ingester.wal.dir": str(wal)}) as server:
        server.start()
        with Api(server.port) as api:
            push(api, 2, 1)
        server.stop()
        subprocess.run(
            [
                *(PROGRAM, "backup", copy, "--data-dir", server.data),
                f"--set=ingester.wal.dir={wal}",
            ],
            check=True,
        )

    assert [each.name for each in (copy / "wal").glob("[!.]*") if each.is_dir()] == []
    with Server({"common.path_prefix": str(copy)}) as restored:
        restored.start()
        assert count(restored) == 2


def test_lengths_and_lookback_of_metric_queries(tmp_path):
    overrides = tmp_path / "overrides.yaml"
    overrides.write_text("overrides: {recent: {max_query_lookback: 20m}}")
    settings = {
        "auth_enabled": "true",
        "limits_config.max_query_length": "30d1h",
        "runtime_config.file": str(overrides),
    }
    with Server(settings) as server:
        server.start()
        with Api(server.port, "all") as api:
            push(api, 1)
            end = (time.time_ns() // DAY + 1) * DAY
            panel = api.query_range(
                f"sum(count_over_time({SELECT}[1d]))",
                start=end - 30 * DAY,
                end=end,
                step="1d",
            )
            assert [v for _, v in panel.data()["result"][0]["values"]] == ["1"]
            assert api.total(f"sum(count_over_time({SELECT}[90d]))") == 1
        with Api(server.port, "recent") as api:
            push(api, 2400, 1500, 600, 1)
            for _ in ("in memory", "flushed", "cached"):
                for window, lines in {
                    "[1h]": 2,
                    "[90d]": 2,
                    "[1h] offset 5m": 1,
                    "[1h] offset 21m": 0,
                }.items():
                    query = f"sum(count_over_time({SELECT}{window})) or vector(0)"
                    assert api.total(query) == lines, window
                api.flush()
