"""Streams that are spread over more ingesters than they have replicas."""

import time

import pytest
from e2e_cluster.harness import ON_ALL_INGESTERS, Cluster, Load, check_found

SETTINGS = {
    "common.replication_factor": "2",
    "limits_config.shard_streams": "{desired_rate: 1B}",
    **ON_ALL_INGESTERS,
    "pattern_ingester.enabled": "true",
}


@pytest.mark.nightly
def test_sharded_streams_return_every_line_once(tmp_path):
    """Lines are checked between the flushes, and patterns after all of them."""
    with Cluster(tmp_path, **SETTINGS) as cluster:
        nodes = cluster.add("node-0", "node-1", "node-2")
        with Load(nodes) as load:
            load.wait_for_pushes(2_000)
            load.wait_for_queries()
        with nodes[0].api() as api:
            for n in range(60):
                line = time.time_ns(), f"order {n} took {n} ms"
                assert api.push([({"test": "one"}, [line])]).status == 204

        def counted():
            with nodes[1].api() as api:
                found = api.get("/loki/api/v1/patterns", query='{test="one"}').data()
            return sum(count for each in found for _, count in each["samples"])

        for node in nodes:
            check_found(load, [node])
            with node.api() as api:
                api.flush()
        assert counted() == 60
