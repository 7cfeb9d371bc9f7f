"""A compactor in a process of its own removes deleted text from all ingesters."""

import json
import time

import pytest
from e2e_cluster.harness import NS_PER_S, Cluster, Load, check_found
from fakes.waiting import until

SECRET = "4111111111111111"
SETTINGS = {
    "compactor.retention_enabled": "true",
    "compactor.delete_request_cancel_period": "1s",
    "pattern_ingester.enabled": "true",
}


@pytest.mark.nightly
def test_delete_request_is_processed_only_when_no_ingester_has_the_text(tmp_path):
    """The compactor waits for an ingester that is down, while pushes continue."""
    with Cluster(tmp_path, **SETTINGS) as cluster:
        for number in range(3):
            cluster.spawn(f"node-{number}", target="write")
        reader = cluster.spawn("reader-0", target="read")
        [compactor] = cluster.add("compactor-0", target="compactor")
        first, _, last = (cluster.nodes[f"node-{number}"] for number in range(3))
        now_ns = time.time_ns()

        def holders():
            files = [*tmp_path.rglob("*.blocks"), *tmp_path.rglob("*.wal")]
            return [
                p for p in files if p.exists() and SECRET.encode() in p.read_bytes()
            ]

        def patterns():
            with reader.api() as api:
                return api.get("/loki/api/v1/patterns", query='{app="pay"}').data()

        def state_after_a_run():
            with compactor.api() as api:
                api.request("POST", "/compactor/run", params={"closed": "true"})
            time.sleep(2)
            with reader.api() as api:
                return json.loads(api.get("/loki/api/v1/delete").body)[0]["status"]

        with first.api() as api:
            lines = [(now_ns + n, f"user u{n} paid by card {SECRET}") for n in range(9)]
            assert api.push([({"app": "pay"}, lines)]).status == 204
        until(lambda: len(holders()) == 3 and patterns())
        # The delete request's time range ends at a whole second, so wait for the next
        # one to make it cover the pushed lines.
        time.sleep(1)
        with reader.api() as api:
            request = {
                "query": '{app="pay"} |~ "user u[0-9]"',
                "start": now_ns // NS_PER_S,
            }
            assert (
                api.request("POST", "/loki/api/v1/delete", params=request).status == 204
            )
        last.kill()
        with Load([first], writers=1, sends_queries=False, rest_s=0.2) as load:
            for _ in range(2):
                assert state_after_a_run() == "received"
            cluster.restart(last)
            until(lambda: state_after_a_run() == "processed", seconds=120)

        assert holders() == []
        assert patterns() == []
        check_found(load, [reader])
