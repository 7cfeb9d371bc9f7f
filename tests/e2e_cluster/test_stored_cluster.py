"""A cluster continues from the disks and etcd keys that a release left behind."""

import pytest
from e2e_cluster.harness import Cluster
from e2e_cluster.stored_cluster import LINES, START_NS, restore
from fakes.nightly import nightly_except


@pytest.mark.parametrize(
    "release",
    nightly_except(
        ["c6be589c", "6369808a", "fefeb418", "7a67cee7"], "c6be589c", "7a67cee7"
    ),
)
def test_members_keep_their_disks_their_lines_and_the_running_repair(tmp_path, release):
    with Cluster(tmp_path) as cluster:
        nodes = restore(release, cluster)
        disks = [(n.data / "wal/disk-id").read_text().split()[0] for n in nodes]

        cluster.heal()

        for node in nodes:
            status = node.status()
            repair, too_few = status["problems"]
            assert repair.startswith("Repair: ingester c was forgotten")
            assert too_few.startswith("Too few ingesters")
            assert [each["disk"] for each in status["shards"]] == disks
            with node.api() as api:
                span = {"start_ns": START_NS, "end_ns": START_NS + len(LINES)}
                assert api.lines('{app=~".+"}', **span) == LINES
