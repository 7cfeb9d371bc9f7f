"""Upgrade three members with etcd, MinIO and memcached while they take real logs.

    upgrade RELEASE FILE ...        files in the format of `real_logs.py`

RELEASE is a folder with the package `loki_py` of the earlier release. Prints a JSON
line with the counts of each member: after the upgrade, and after a merge and a restart
without the hot tier. Fails if a request fails, or a count differs from that of `grep`.
"""

import argparse
import json
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from e2e_cluster.harness import Cluster, Node
from fakes.memcached_server import MemcachedServer
from fakes.minio_server import MinioServer
from fakes.waiting import until

from bench.workloads.real_logs import ALL, records_of

WORDS = ("", "INFO", "ERROR", "Request started", "order", "77")
PUSH_LINES, PAUSE_S = 200, 0.05
CACHE = "chunk_store_config.chunk_cache_config.memcached_client.addresses"


def post(node, path, body=None):
    with node.api() as api:
        headers = {"Content-Type": "application/json"}
        response = api.request("POST", path, body=body, headers=headers)
    assert response.status < 300, response


def push(node, records):
    for at in range(0, len(records), PUSH_LINES):
        streams = [
            {"stream": r.labels, "values": [[str(r.ns), r.line, r.metadata or {}]]}
            for r in records[at : at + PUSH_LINES]
        ]
        post(node, "/loki/api/v1/push", json.dumps({"streams": streams}))
        time.sleep(PAUSE_S)


def grep_counts(records):
    text = "".join(f"{each.line}\0" for each in records).encode()
    runs = (
        subprocess.run(
            ["grep", "-zcF", word], input=text, capture_output=True, check=False
        )
        for word in WORDS
    )
    return [int(each.stdout) for each in runs]


def check(state, nodes, records):
    times, wanted = [each.ns for each in records], grep_counts(records)
    span = f"[{(max(times) - min(times)) // 10**9 + 2}s]"
    queries = [f'sum(count_over_time({ALL} |= "{word}" {span}))' for word in WORDS]
    for node in nodes:
        with node.api() as api:
            found = [int(api.total(each, time=max(times) + 10**9)) for each in queries]
        row = {"state": state, "member": node.name, "counts": found, "grep": wanted}
        print(json.dumps(row), flush=True)
        assert found == wanted


def upgrade(cluster, release, records):
    for name in "abc":
        cluster.nodes[name] = Node(cluster, name, {"target": "all"})
        cluster.nodes[name].prefix = "env", f"PYTHONPATH={release.resolve()}"
    cluster.heal()
    nodes = list(cluster.nodes.values())
    push(nodes[0], records[3::4])
    for number, node in enumerate(nodes):
        post(nodes[number - 1], "/flush")
        with ThreadPoolExecutor(1) as pool:
            pushing = pool.submit(push, nodes[number - 1], records[number::4])
            assert node.stop() == 0
            node.prefix = ()
            cluster.restart(node)
            pushing.result()
        assert number == 2 or "Mixed versions" in node.status()["problems"][-1]
    until(lambda: not nodes[0].status()["problems"])
    check("upgraded", nodes, records)
    for path in ("/flush", "/compactor/run?closed=true"):
        for node in nodes:
            post(node, path)
    for node in nodes:
        assert node.stop() == 0
        for path in node.data.glob("blocks/*.[bf]l*"):  # block files and flush records
            path.unlink()
    cluster.heal()
    check("merged", nodes, records)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", type=Path)
    parser.add_argument("files", type=Path, nargs="+")
    args = parser.parse_args()
    records = [each for path in args.files for each in records_of(path)]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "minio").mkdir()
        minio = stack.enter_context(MinioServer(folder / "minio"))
        memcached = MemcachedServer()
        memcached.start()
        stack.callback(memcached.kill)
        cluster = Cluster(folder, **{CACHE: memcached.address})
        del cluster.settings["common.storage.filesystem.chunks_directory"]
        cluster.settings |= minio.settings(minio.new_bucket())
        cluster.settings["ingester.unordered_writes_window"] = "0s"
        upgrade(stack.enter_context(cluster), args.release, records)
