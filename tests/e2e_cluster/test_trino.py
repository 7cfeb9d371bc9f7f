"""Trino and LogQL return the same counts, despite replicas, deletes and kills.

The cluster stores three replicas of each line on MinIO.
"""

import csv
import io
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from e2e_cluster.harness import Cluster
from fakes.lakes import (
    DELETED,
    MIDNIGHT,
    call,
    client_of,
    counts_of,
    entries_of,
    expected_counts,
    logql_counts,
    run_sql,
    secret_of,
    settings_of,
)
from fakes.minio_server import MinioServer
from fakes.trino_servers import TrinoError, trino

from launcher.minio import ACCESS_KEY, SECRET_KEY
from loki_py.lake.table import SnapshotPart

PAGE = (Path(__file__).parents[2] / "docs/query/lake.md").read_text()
COUNTS = """
SELECT service_name, detected_level, floor(to_unixtime("timestamp") / 3600), count(*)
FROM loki.shop.logs GROUP BY 1, 2, 3
"""

# This script publishes a snapshot of only one pack, and kills itself at a given step.
# If the snapshot becomes visible too early, the counts change.
KILLED_PUBLISHER = """
import dataclasses, os, sys
from loki_py.app.environment import SYSTEM
from loki_py.app.children.merge_process import workspace_of
from loki_py.compaction.verify import CheckedCatalog
from loki_py.config.loader import parse_config
from loki_py.lake.publishing import write_snapshot

step, location, *settings = sys.argv[1:]
space = workspace_of(parse_config("", assignments=settings), "killed", SYSTEM)
space = dataclasses.replace(
    space, at_step=lambda name: name == step and os.kill(os.getpid(), 9)
)
catalog = CheckedCatalog.of(space.store, "shop").catalog
last = catalog.live()[-1]
catalog.files = {last.key: last}
write_snapshot(space, "shop", catalog, location, 0)
"""


def catalog_of(node, minio):
    """Return the manual's Trino catalog, with this test's URLs and keys."""
    text = re.search(r"```properties\n(.+?)```", PAGE, re.DOTALL)[1]
    text = text.replace("http://localhost:3100", node.url)
    text = text.replace("TOKEN", secret_of("shop"))
    return dict(line.split("=") for line in text.splitlines()) | {
        "s3.endpoint": f"http://{minio.endpoint}",
        "s3.path-style-access": "true",
        "s3.aws-access-key": ACCESS_KEY,
        "s3.aws-secret-key": SECRET_KEY,
    }


def clickhouse_counts(node, minio, bucket):
    """Count with ClickHouse, using the documented statement and the REST catalog."""
    from chdb.session import Session

    text = re.search(r"```sql\n(.+?)```", PAGE, re.DOTALL)[1]
    for shown, own in {
        "http://localhost:3100": node.url,
        "https://s3.example.com/logs": f"http://{minio.endpoint}/{bucket}",
        "TOKEN": secret_of("shop"),
        "ACCESS_KEY": ACCESS_KEY,
        "SECRET_KEY": SECRET_KEY,
    }.items():
        text = text.replace(shown, own)
    with Session() as session:
        session.query(text)
        found = session.query(
            "SELECT service_name, detected_level, intDiv(toUnixTimestamp(timestamp),"
            " 3600), count() FROM loki.`shop.logs` GROUP BY ALL"
        )
    return counts_of(csv.reader(io.StringIO(str(found))))


def compact(nodes):
    for node in nodes:
        done = call(node, "POST", "/compactor/run", closed="true").json()
        assert [each for each in done["days"] if each["problem"]] == []


@pytest.mark.nightly
@pytest.mark.timeout(1_200)
def test_trino_counts_each_line_once(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    entries = list(entries_of())
    wanted = expected_counts(entries)
    with MinioServer(tmp_path / "minio") as minio:
        bucket = minio.new_bucket()
        store = minio.settings(bucket) | {"common.storage.prefix": "staging"}
        settings = settings_of(**store)
        security = {k: settings.pop(k) for k in ("security.enabled", "security.tokens")}
        settings |= {"common.storage.filesystem.chunks_directory": '""'}
        assignments = [f"{key}={value}" for key, value in store.items()]
        with Cluster(tmp_path, **settings) as cluster:
            nodes = cluster.add("a", "b", "c")
            # Trino sends a token but no X-Scope-OrgID header. So the querier that it
            # uses has security enabled, and the token grants access to the tenant.
            reader = cluster.spawn("r", target="read", **security)
            reader.wait_ready()
            with client_of(nodes[0]) as client:
                for number, node in enumerate(nodes):
                    client.push(entries[1_000 * number : 1_000 * (number + 1)])
                    call(node, "POST", "/flush").raise_for_status()
            for node in nodes:
                call(node, "POST", "/flush").raise_for_status()
            compact(nodes)

            with trino(tmp_path / "trino", catalog_of(reader, minio)) as rows_of:
                assert rows_of("SHOW TABLES FROM loki.shop") == [["logs"]]
                assert sum(counts_of(rows_of(COUNTS)).values()) == len(entries)

                span = {"start": MIDNIGHT // 10**9 - 86_400}
                call(nodes[0], "POST", "/loki/api/v1/delete", query=DELETED, **span)
                compact(nodes)
                assert counts_of(rows_of(COUNTS)) == logql_counts(reader) == wanted

                assert clickhouse_counts(reader, minio, bucket) == wanted

                for part in SnapshotPart:
                    step = f"{part.value} written", f"s3://{bucket}/staging/"
                    script = [sys.executable, "-c", KILLED_PUBLISHER]
                    killed = subprocess.run([*script, *step, *assignments])
                    assert killed.returncode == -signal.SIGKILL
                    is_unchanged = counts_of(rows_of(COUNTS)) == wanted
                    assert is_unchanged == (part is not SnapshotPart.METADATA)
                compact(nodes)
                assert counts_of(rows_of(COUNTS)) == wanted

                with pytest.raises(TrinoError):
                    rows_of("DELETE FROM loki.shop.logs WHERE service_name = 'cart'")
                assert counts_of(rows_of(COUNTS)) == wanted

        done = run_sql(
            "SELECT service_name, detected_level, epoch_ms(timestamp) // 3600000,"
            " count(*) FROM logs GROUP BY ALL",
            "--output=csv",
            *(f"--set={each}" for each in assignments),
        )
    assert counts_of([*csv.reader(io.StringIO(done.stdout))][1:]) == wanted
