"""Archive what a cluster of a release stores: disks, the shared directory, etcd's keys.

    PYTHONPATH=tests:. .venv/bin/python tests/e2e_cluster/stored_cluster.py NAME FOLDER

FOLDER has the release's package `loki_py`. Of three members, one was forgotten, and the
other two were killed during the repair. Half of the lines are flushed.
"""

import json
import sys
import tarfile
import tempfile
from pathlib import Path

from e2e_cluster.harness import Cluster, Node
from fakes.archives import extract

ARCHIVES = Path(__file__).parents[1] / "stored" / "clusters"
START_NS = 1_741_392_000_000_000_000
LINES = [(START_NS + number, f"line {number}") for number in range(40)]
SURVIVORS = "a", "b"
ALL_KEYS = {"key": "AA==", "range_end": "AA=="}


def push(node, lines):
    with node.api() as api:
        streams = [({"app": str(ns % 5)}, [(ns, line)]) for ns, line in lines]
        assert api.push(streams).status == 204


def write(name, release, folder):
    with Cluster(folder, **{"ingester_client.remote_timeout": "1m"}) as cluster:
        for each in (*SURVIVORS, "c"):
            cluster.nodes[each] = Node(cluster, each, {"target": "all"})
            cluster.nodes[each].prefix = "env", f"PYTHONPATH={release}"
        cluster.heal()
        a, b, c = cluster.nodes.values()
        push(a, LINES[:20])
        for node in (a, b, c):
            with node.api() as api:
                api.flush()
        c.kill()
        push(a, LINES[20:])
        a.post_to_ring(forget="c")
        a.kill()
        b.kill()
        keys = cluster.etcd.call("kv/range", **ALL_KEYS)["kvs"]
    lasting = {each["key"]: each["value"] for each in keys if "lease" not in each}
    (folder / "etcd.json").write_text(json.dumps(lasting))
    with tarfile.open(ARCHIVES / f"{name}.tar.gz", "w:gz") as archive:
        for part in ("chunks", "etcd.json", *(f"{each}/data" for each in SURVIVORS)):
            archive.add(folder / part, arcname=part)


def restore(name, cluster):
    """Fill an empty cluster from an archive; return its members, not started."""
    for each in SURVIVORS:
        cluster.nodes[each] = Node(cluster, each, {"target": "all"})
    extract(ARCHIVES / f"{name}.tar.gz", cluster.folder)
    for key, value in json.loads((cluster.folder / "etcd.json").read_text()).items():
        cluster.etcd.call("kv/put", key=key, value=value)
    # Members would take an etcd with a lower revision for one that lost changes.
    histories = cluster.folder.glob("*/data/*/cluster.json")
    revisions = [json.loads(each.read_text())["revision"] for each in histories]
    for _ in range(max(revisions, default=0)):
        cluster.etcd.call("kv/put", key=key, value=value)
    return list(cluster.nodes.values())


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        write(sys.argv[1], sys.argv[2], Path(directory))
