"""Queries, tenants, flushes and compactions of a whole cluster, from any member."""

import csv
import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from e2e.harness import NS_PER_S, Api
from e2e_cluster.harness import Cluster, Node
from fakes.endless import LINE, QUERY, Endless
from fakes.waiting import until

from launcher.member import PROGRAM

NOW_NS = time.time_ns()
SETTINGS = {
    "auth_enabled": "true",
    "limits_config.max_global_streams_per_user": "50",
    "limits_config.max_line_size": "1KB",
}


@pytest.fixture(scope="module")
def endless(tmp_path_factory):
    return Endless(tmp_path_factory.mktemp("endless"))


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, endless):
    """Three members with every role, and a reader, which has no gRPC port."""
    with Cluster(tmp_path_factory.mktemp("sharing"), **SETTINGS) as cluster:
        for name in ("a", "b", "c", "reader"):
            target = "read" if name == "reader" else "all"
            node = cluster.nodes[name] = Node(cluster, name, {"target": target})
            node.prefix = endless.prefix
            node.spawn()
        cluster.settle()
        yield cluster.nodes


def command(node, *arguments):
    done = subprocess.run(
        [PROGRAM, *arguments, "--addr", node.url], capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def push(node, tenant, streams):
    with Api(node.port, tenant) as api:
        return api.push(streams).status


def get(node, path, tenant=None, **params):
    with Api(node.port, tenant) as api:
        return api.get(path, **params)


@pytest.mark.parametrize("name", ["b", "reader"])
def test_query_at_one_member_is_stopped_on_all_from_another(nodes, endless, name):
    assert push(nodes["a"], "slow", [({"app": "a"}, [(NOW_NS, LINE)])]) == 204
    with ThreadPoolExecutor(1) as pool:
        response = pool.submit(
            get, nodes[name], "/loki/api/v1/query", "slow", query=QUERY
        )
        until(endless.works)
        [record] = until(lambda: get(nodes["a"], "/queries").data()["running"])

        command(nodes["c"], "queries", "--cancel", record["id"])

        assert endless.stops_within_a_second()
        assert "cancelled by an operator" in response.result().text
    assert record["member"] == name
    [group] = get(nodes["reader"], "/queries").data()["costliest"][:1]
    assert (group["last"]["query"], group["failures"]) == (QUERY, group["count"])


def test_tenant_row_counts_each_line_and_stream_once(nodes):
    old_ns = NOW_NS - 600 * NS_PER_S
    streams = [
        ({"app": "ab"[n % 2], "pod": str(n)}, [(old_ns, "12345"), (NOW_NS, "123")])
        for n in range(42)
    ]
    assert push(nodes["a"], "shop", streams) == 204
    assert push(nodes["b"], "shop", [(streams[0][0], [(NOW_NS, "x" * 2_000)])]) == 400
    get(nodes["reader"], "/loki/api/v1/query_range", "shop", query='{app="a"}').data()

    def found(**params):
        return get(nodes["c"], "/loki/api/v1/tenant", "shop", **params).data()

    wanted = {
        "streams": 42,
        "streams_limit": 50,
        "streams_ratio": 0.84,
        "widest_label": "pod",
        "widest_label_values": 42,
        "accepted_lines": 84,
        "accepted_bytes": 42 * 8,
        "refused_lines": 1,
        "refused_bytes": 2_000,
        "queries": 1,
    }
    until(lambda: found()["tenants"][0].items() >= wanted.items())
    assert found()["tenants"][0]["stored_bytes"] == 0
    assert command(nodes["reader"], "flush") == "Flushed: a, b, c.\n"
    [row] = until(lambda: [r for r in found()["tenants"] if r["stored_bytes"]])
    assert row.items() >= wanted.items()
    assert row["growth_bytes"] == row["stored_bytes"]
    recent = found(start=NOW_NS - NS_PER_S)
    services = [(e["service"], e["accepted_bytes"]) for e in recent["services"]]
    assert services == [("a", 63), ("b", 63)]
    table = csv.DictReader(command(nodes["a"], "tenants", "-o", "csv").splitlines())
    assert {e["tenant"]: e["accepted_lines"] for e in table}["shop"] == "84"
    problems = json.loads(get(nodes["reader"], "/status").body)["problems"]
    [near] = [each for each in problems if each["kind"] == "limit_near"]
    assert "shop uses 84% of its limit of streams" in near["message"]
    metrics = "".join(get(nodes[name], "/metrics").text for name in "abc")
    assert metrics.count('limit_ratio{limit="streams",tenant="shop"} 0.84') == 3
    assert 'loki_py_accepted_bytes_total{tenant="shop"} 336.0' in metrics


@pytest.mark.nightly
def test_compact_merges_the_tenants_of_all_compactors(nodes):
    tenants = {f"team-{n}" for n in range(12)}
    for tenant in tenants:
        assert push(nodes["a"], tenant, [({"app": "a"}, [(NOW_NS, "x")])]) == 204
    command(nodes["b"], "flush")

    report = command(nodes["reader"], "compact", "--closed")

    assert tenants <= {json.loads(line)["tenant"] for line in report.splitlines()}


def test_member_that_hangs_is_named_and_delays_the_list_little(nodes):
    nodes["c"].pause()
    try:
        began_s = time.monotonic()
        response = json.loads(get(nodes["a"], "/queries").body)
    finally:
        nodes["c"].resume()

    assert time.monotonic() - began_s < 10
    assert any(" c" in each for each in response["warnings"])
