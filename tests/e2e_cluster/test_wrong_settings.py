"""Real processes refuse a directory that is not shared, and report other tenancy."""

import json

from e2e_cluster.harness import Cluster
from fakes.waiting import until

DIRECTORY = "common.storage.filesystem.chunks_directory"
READS = (
    "query_range",
    "labels",
    "series",
    "patterns",
    "index/stats",
    "detected_fields",
)


def test_mistakes_are_named_and_an_operator_chooses_the_store(tmp_path):
    settings = {"common.replication_factor": "1", "pattern_ingester.enabled": "true"}
    with Cluster(tmp_path, **settings) as cluster:
        [a] = cluster.add("a")
        b = cluster.spawn(
            "b", auth_enabled="true", **{DIRECTORY: str(tmp_path / "own")}
        )

        until(lambda: len(a.status()["cluster"]["misconfigurations"]) == 2)

        store, setting = a.status()["problems"]
        assert store.startswith(f"Store: {b.reason_not_ready().strip()}.")
        assert setting.startswith("Setting: auth_enabled is false on a, but true on b")
        assert (list(a.ring()), a.metric("loki_py_ring_misconfigurations")) == (
            ["a"],
            2,
        )
        with a.api() as api:
            until(lambda: "warnings" in api.get("/loki/api/v1/labels").text)
            for route in READS:
                body = api.get(f"/loki/api/v1/{route}", query='{app="a"}').body
                assert "auth_enabled" in json.loads(body)["warnings"][0], route

        b.post_to_ring(accept="store")

        b.wait_ready()
        assert until(lambda: "a uses" in a.reason_not_ready())
