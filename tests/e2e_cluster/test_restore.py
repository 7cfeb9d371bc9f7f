"""A cluster's backup and restore, step by step as docs/operate/backup.md has them."""

import shutil
import time
from pathlib import Path

import pytest
from e2e_cluster.harness import Cluster
from fakes.waiting import until

MANUAL = Path(__file__).parents[2] / "docs/operate/backup.md"


@pytest.mark.nightly
def test_cluster_runs_on_the_backup_of_its_lost_object_store(tmp_path):
    start_ns, objects, copy = time.time_ns(), tmp_path / "chunks", tmp_path / "copy"
    pairs = [(start_ns + n, text) for n, text in enumerate(("copied", "hot", "new"))]

    def push(pair, *, flushed_by):
        with nodes[0].api() as api:
            assert api.push([({"app": "a"}, [pair])]).status == 204
        for node in flushed_by:
            with node.api() as api:
                api.flush()

    def lines_at(node):
        with node.api() as api:
            return api.lines('{app="a"}', start_ns=start_ns, end_ns=start_ns + 3)

    with Cluster(tmp_path, **{"common.replication_factor": "2"}) as cluster:
        nodes = cluster.add("a", "b")
        push(pairs[0], flushed_by=nodes)
        for _ in range(2):
            shutil.copytree(objects, copy, dirs_exist_ok=True)
        push(pairs[1], flushed_by=nodes)
        push(pairs[2], flushed_by=())
        marks = {each.name for each in copy.glob("@store/0*/*")}
        nodes[1].kill()  # a start renews the mark, as every ten minutes do
        cluster.restart(nodes[1])
        until(lambda: marks.isdisjoint(p.name for p in objects.glob("@store/*/*")))

        for node in nodes:
            node.kill()
            for record in node.data.glob("blocks/*.flushed"):
                record.unlink()
        shutil.rmtree(objects)
        shutil.copytree(copy, objects, ignore=shutil.ignore_patterns("@feeder"))
        for node in nodes:
            node.spawn()
        until(lambda: "outdated copy" in nodes[0].reason_not_ready())
        nodes[0].post_to_ring(accept="store")
        cluster.settle()

        assert [lines_at(node) for node in nodes] == [pairs, pairs]
        for node in nodes:
            with node.api() as api:
                api.flush()

    shutil.copytree(objects, tmp_path / "new/chunks")
    with Cluster(tmp_path / "new", **{"common.replication_factor": "1"}) as cluster:
        assert lines_at(*cluster.add("c")) == pairs
    steps = "blocks/*.flushed", "@feeder/", "accept=store"
    assert [step for step in steps if step not in MANUAL.read_text()] == []
