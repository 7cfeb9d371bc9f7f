"""A restricted reader gets what a store with only the visible streams would give."""

import json

import httpx
import pytest
from e2e_cluster.harness import Cluster
from e2e_cluster.restricted_reads import API, TENANTS, Scenario, Store, tokens
from fakes.waiting import WAIT_S_MAX

from bench.support.server import Server
from launcher.ports import free_port
from loki_py.api.auth import gates

ROOT = {"Authorization": "Bearer root"}
LIMITED = {"Authorization": "Bearer limited"}
SETTINGS = {
    "auth_enabled": "true",
    "querier.multi_tenant_queries_enabled": "true",
    "pattern_ingester.enabled": "true",
}
SECURED = SETTINGS | {
    "security.enabled": "true",
    "security.tokens": json.dumps(tokens()),
    "lbac.enabled": "true",
    "limits_config.tsdb_max_bytes_per_shard": "1KB",
}
# Replaces the restricted reader's header, and restricts none of our tenants.
OTHER_TENANT = {"X-Prom-Label-Policy": 'nobody:{a="b"}'}


def with_flight(settings):
    return settings | {"lake.flight_listen_port": str(free_port())}


def store_of(server, headers):
    return Store(server.url, int(server.settings["lake.flight_listen_port"]), headers)


def admin(server, path):
    url = server.url + path
    return httpx.post(url, headers=ROOT, timeout=60).raise_for_status()


def stats_of(server, scenario):
    """Return the statistics of an unrestricted query, repeated to use the cache."""
    query = 'sum(count_over_time({app=~".+"} |= "status=404" [1m]))'
    params = {"query": query, "start": scenario.start_s, "end": scenario.end_s}
    url, headers = f"{server.url}{API}/query_range", ROOT | {"X-Scope-OrgID": "large"}
    request = {"params": params | {"step": 60}, "timeout": WAIT_S_MAX}
    return [
        httpx.get(url, headers=headers, **request).json()["data"]["stats"]
        for _ in range(2)
    ]


def calls_of(nodes, method):
    texts = (
        httpx.get(f"{each.url}/metrics", headers=ROOT, timeout=WAIT_S_MAX).text
        for each in nodes
    )
    name = f'loki_py_grpc_calls_total{{method="{method}"}}'
    lines = (line for text in texts for line in text.splitlines())
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("seed", "workers"), [(1, 0), *((n, n % 3) for n in range(2, 8))]
)
def test_every_route_in_heads_blocks_packs_and_replicas(tmp_path, seed, workers):
    pooled = {"server.workers": str(workers)}
    scenario, chunks = Scenario(seed), tmp_path / "chunks"
    shared = {"common.storage.filesystem.chunks_directory": str(chunks)}

    def compare(server, writable=None):
        restricted = store_of(server, LIMITED | scenario.header)
        warming = ROOT | OTHER_TENANT, LIMITED | OTHER_TENANT
        wanted = store_of(visible, {})
        routes = scenario.compare(restricted, wanted, warming, writable or server)
        assert routes == gates._FILTERING

    def push(server, *, padding=0):
        scenario.push(server, visible, "large", 3_000, padding=padding)
        for tenant in TENANTS[1:]:
            scenario.push(server, visible, tenant, 300)

    with Server(with_flight(SETTINGS)) as visible:
        visible.launch()
        with Server(with_flight(SECURED | shared | pooled)) as one:
            one.start()
            visible.wait_ready()
            push(one, padding=800)
            push(one)  # closes a section of the head
            first, second = stats_of(one, scenario)
            assert first["ingester"]["totalLinesSent"] == 6_000
            assert second["cache"]["result"]["queryLengthServed"] > 0
            compare(one)

            admin(one, "/flush")
            first, _ = stats_of(one, scenario)
            assert first["skipped"]["chunks"]["heldLocally"] > 0
            compare(one)
            admin(one, "/compactor/run?closed=true")
            for _ in range(3):
                scenario.push(one, visible, "large", 30)
                admin(one, "/flush")
            one.stop()

        with Cluster(tmp_path, **SECURED) as cluster:
            members = [
                cluster.spawn(f"m{n}", **with_flight(own))
                for n, own in enumerate((pooled, {}, {}))
            ]
            querier = cluster.spawn("querier", target="querier", **with_flight(pooled))
            for node in (*members, querier):
                node.wait_ready()
            push(members[0], padding=800)
            push(members[1])
            compare(querier, members[2])
            assert calls_of(members, "Map") > 0
            assert calls_of(members, "MapPacks") > 0
