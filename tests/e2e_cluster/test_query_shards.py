"""Large queries are sharded across all queriers, and the result stays the same."""

import json
import subprocess
import sys
import time
import urllib.parse
from pathlib import Path

import pytest
from e2e.harness import push_body
from e2e_cluster.harness import NS_PER_S, Cluster
from fakes.waiting import until

LINES = 3_000
TENANTS = [f"t{number}" for number in range(12)]
HOUR_NS = 3_600 * NS_PER_S
QUERY = 'sum by (app) (sum_over_time({app=~".+"} | logfmt | unwrap took [5m]))'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Yield a cluster of three queriers and one ingester without a hot tier."""
    settings = {
        "common.replication_factor": "1",
        "limits_config.tsdb_max_bytes_per_shard": "1KB",
        "limits_config.reject_old_samples": "false",
        "ingester.hot_tier_size": "0",
        "auth_enabled": "true",
    }
    with Cluster(tmp_path_factory.mktemp("shards"), **settings) as cluster:
        cluster.spawn("writer", target="write")
        for number in range(3):
            cluster.spawn(f"querier-{number}", target="querier")
        cluster.settle()
        yield cluster


@pytest.fixture(scope="module")
def span(cluster):
    """Write twelve packs for one tenant; return the time range that they cover."""
    end_ns = time.time_ns()
    start_ns = end_ns - HOUR_NS
    with cluster.nodes["writer"].api() as api:
        for part in range(12):
            rows = [
                (start_ns + (part * LINES + row) * 90_000_000, f"took={row % 7}")
                for row in range(LINES)
            ]
            push(api, TENANTS[0], {"app": f"a{part % 4}"}, rows)
    return start_ns, end_ns


def push(api, tenant, labels, rows):
    """Push rows and flush them."""
    headers = {"Content-Type": "application/json", "X-Scope-OrgID": tenant}
    body = json.dumps(push_body([(labels, rows)])).encode()
    response = api.request("POST", "/loki/api/v1/push", body=body, headers=headers)
    assert response.status == 204, response.text
    api.flush()


def run_query(node, span, **more):
    """Return the series of the query, and how many shards other queriers evaluated."""
    start_ns, end_ns = span
    parameters = {"query": QUERY, "start": start_ns, "end": end_ns, "step": 300, **more}
    with node.api() as api:
        headers = {"Cache-Control": "no-cache", "X-Scope-OrgID": TENANTS[0]}
        path = f"/loki/api/v1/query_range?{urllib.parse.urlencode(parameters)}"
        response = api.request("GET", path, headers=headers)
    data = json.loads(response.body)["data"]
    series = {each["metric"]["app"]: each["values"] for each in data["result"]}
    return series, data["stats"]["summary"]["shards"]


def sum_of(series):
    return sum(float(value) for values in series.values() for _, value in values)


def test_large_query_is_sharded_across_all_queriers(cluster, span):
    one, other, _ = (cluster.nodes[f"querier-{number}"] for number in range(3))
    # For 35 s after a flush, the ingester serves the flushed entries; no pack is read.
    until(lambda: run_query(one, span)[1] == 2, seconds=90)
    series, _ = run_query(one, span)

    assert sorted(series) == ["a0", "a1", "a2", "a3"]
    assert sum_of(series) == 12 * sum(row % 7 for row in range(LINES))
    assert run_query(other, span)[0] == series


@pytest.mark.nightly
def test_compactors_divide_the_merges_among_themselves(cluster, span):
    """Exactly one compactor merges each tenant's day; query results do not change."""
    querier = cluster.nodes["querier-0"]
    before, _ = run_query(querier, span)
    with cluster.nodes["writer"].api() as api:
        for tenant in TENANTS[1:] * 2:
            push(api, tenant, {"app": "x"}, [(time.time_ns(), "x")])
    nodes = [cluster.spawn(f"compactor-{n}", target="compactor") for n in range(2)]
    cluster.settle()
    done = []
    for node in nodes:
        with node.api() as api:
            until(lambda api=api: len(members_of(api)) == 2, seconds=60)
            response = api.request("POST", "/compactor/run", params={"closed": "true"})
        assert response.status == 200, response.text
        done.append({each["tenant"] for each in json.loads(response.body)["days"]})

    one, other = done
    assert min(len(one), len(other)) > 0
    assert sorted([*one, *other]) == sorted(TENANTS)
    assert run_query(querier, span)[0] == before


def members_of(api):
    """Return the compactors that a process sees."""
    headers = {"Accept": "application/json"}
    ring = json.loads(api.request("GET", "/compactor/ring", headers=headers).body)
    return [shard["id"] for shard in ring["shards"] if shard["state"] == "ACTIVE"]


def test_shards_of_a_lost_querier_are_evaluated_by_the_one_that_got_the_query(
    cluster, span
):
    one, _, lost = (cluster.nodes[f"querier-{number}"] for number in range(3))
    series, _ = run_query(one, span)
    lost.kill()

    found, shards = run_query(one, span)

    assert found == series
    assert shards < 2


@pytest.mark.nightly
def test_index_rebuild_runs_only_when_no_writer_is_running(cluster, span):
    """While writers are running, the command fails and names them."""
    querier = cluster.nodes["querier-0"]
    series, _ = run_query(querier, span)
    with cluster.nodes["writer"].api() as api:
        for tenant in TENANTS[1:]:
            push(api, tenant, {"app": "x"}, [(time.time_ns(), "x")])
    (cluster.folder / "data").mkdir()
    settings = {**cluster.settings, "common.path_prefix": cluster.folder / "data"}
    command = [Path(sys.executable).with_name("loki-py"), "index", "rebuild"]
    command += [f"--set={key}={value}" for key, value in settings.items()]
    refused = subprocess.run(command, capture_output=True, text=True, check=False)
    for name, node in cluster.nodes.items():
        if not name.startswith("querier"):
            node.stop()
    for path in (cluster.folder / "chunks").glob("*/index/**/*.*"):
        path.unlink()
    rebuilt = subprocess.run(command, capture_output=True, text=True, check=False)
    cluster.restart(cluster.nodes["writer"])

    assert refused.returncode != 0
    assert "ingester writer" in refused.stderr
    assert rebuilt.returncode == 0, rebuilt.stderr
    # The command prints one line for each tenant and day. Shortly after midnight, the
    # first tenant's packs may belong to two days.
    folders = (cluster.folder / "chunks").glob("*/packs/*")
    days = sorted((folder.parts[-3], folder.name) for folder in folders)
    assert {tenant for tenant, _ in days} == set(TENANTS)
    listed = [line.partition(":")[0].split() for line in rebuilt.stdout.splitlines()]
    assert sorted(map(tuple, listed)) == days
    assert run_query(querier, span)[0] == series
