"""Insights in a cluster count each entry once, wherever its replicas are."""

import time

import pytest
from e2e_cluster.harness import NS_PER_S, Cluster

LINES = 300


@pytest.mark.nightly
def test_insights_count_replicated_entries_once_in_memory_and_in_packs(tmp_path):
    start_ns = time.time_ns() - 60 * NS_PER_S
    rows = [(start_ns + n, f"odd={n % 2} n={n}") for n in range(LINES)]
    with Cluster(tmp_path) as cluster:
        first, second, _ = cluster.add("a", "b", "c")
        with first.api() as writer, second.api() as reader:
            assert writer.push([({"app": "x"}, rows[:100])]).status == 204
            writer.flush()
            assert writer.push([({"app": "x"}, rows[100:])]).status == 204

            params = {"query": '{app="x"}', "field": "odd", "sample": 100}
            found = reader.get("/loki/api/v1/insights/fields", **params).data()
            traced = reader.get("/loki/api/v1/insights/trace", id="odd=1", **params)
            view = '{"name": "a", "state": {}}'
            writer.request("POST", "/loki/api/v1/views", body=view)
            views = reader.get("/loki/api/v1/views").data()

    assert (found["lines"], found["sampleLines"]) == (LINES, 100)
    assert {each["value"] for each in found["fields"][0]["values"]} == {"0", "1"}
    assert len(traced.data()["result"]) == LINES // 2
    assert views == [{"name": "a", "state": {}}]
