"""A tenant's shard on real processes: its stream limit, and a change of its size."""

import time

import pytest
from e2e_cluster.harness import Cluster

STREAMS_MAX = 2_000
"""With fewer, the hash often leaves an ingester over a tenth more than its share."""

SETTINGS = {
    "common.replication_factor": "1",
    "limits_config.max_global_streams_per_user": str(STREAMS_MAX),
    "limits_config.max_query_series": str(2 * STREAMS_MAX),
    "runtime_config.period": "100ms",
}


def push(node, pods):
    streams = [({"app": "a", "pod": str(n)}, [(time.time_ns(), "x")]) for n in pods]
    with node.api() as api:
        return api.push(streams).status


def counts(node):
    """Return how many streams and lines a query finds."""
    with node.api() as api:
        query = 'count_over_time({app="a"}[1h])'
        found = api.get("/loki/api/v1/query", query=query).data()["result"]
    return len(found), sum(int(each["value"][1]) for each in found)


@pytest.mark.nightly
def test_stream_limit_holds_and_no_line_is_missed_when_a_shard_grows(tmp_path):
    (overrides := tmp_path / "overrides.yaml").write_text("overrides: {}")
    with Cluster(tmp_path, **SETTINGS, **{"runtime_config.file": overrides}) as cluster:
        nodes = cluster.add("node-0", "node-1", "node-2")

        def holders_count():
            return sum(n.metric("loki_ingester_wal_records_logged") > 0 for n in nodes)

        assert [push(node, range(STREAMS_MAX)) for node in nodes] == [204] * 3
        assert (push(nodes[0], ["one more"]), holders_count()) == (429, 1)

        overrides.write_text("overrides: {fake: {ingestion_tenant_shard_size: 2}}")
        time.sleep(2)

        assert (push(nodes[1], range(STREAMS_MAX // 2)), holders_count()) == (204, 2)
        assert {*map(counts, nodes)} == {(STREAMS_MAX, 3.5 * STREAMS_MAX)}
        assert push(nodes[2], range(2 * STREAMS_MAX)) == 429
        assert counts(nodes[0])[0] <= 1.1 * STREAMS_MAX
