"""A new ring gets safe defaults, and a ring of the last release keeps what it has."""

import time
from hashlib import sha256

import grpc
import pytest
from e2e.harness import Api
from e2e_cluster.harness import Cluster, Node
from fakes.releases import RELEASED, prefix_of
from fakes.waiting import until

from loki_py.cluster.transport import grpc_names

FACTOR = "common.replication_factor"
TOKEN = {"Authorization": "Bearer secret"}
TOKENS = {
    "security.enabled": "true",
    "security.tokens": f"[{{name: all, sha256: '{sha256(b'secret').hexdigest()}', "
    "tenants: ['*'], scopes: [read, write, admin]}]",
}


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return prefix_of(RELEASED, tmp_path_factory.mktemp("released"))


def start(cluster, prefix, *names):
    for name in names:
        node = cluster.nodes[name] = Node(cluster, name, {"target": "all"})
        node.prefix = prefix
        node.spawn()
    for node in cluster.nodes.values():
        node.wait_ready()
    return [cluster.nodes[name] for name in names]


def upgrade(node):
    assert node.stop() == 0
    node.prefix = ()
    node.spawn()
    node.wait_ready()


def push(node, line, tenant=None):
    with Api(node.port, tenant) as api:
        path = "/loki/api/v1/lines?label=app=web"
        return api.request("POST", path, body=line, headers=TOKEN).status


def read(node, tenant=None):
    """Return the lines, or the status of a refusal."""
    with Api(node.port, tenant) as api:
        params = {"query": '{app="web"}', "end": time.time_ns() + 10**9}
        path = "/loki/api/v1/query_range"
        response = api.request("GET", path, params=params, headers=TOKEN)
    if response.status != 200:
        return response.status
    return sorted(v for each in response.data()["result"] for _, v in each["values"])


def test_new_ring_separates_tenants_and_survives_the_loss_of_a_member(tmp_path):
    with Cluster(tmp_path) as cluster:
        del cluster.settings[FACTOR]
        a, b, c = cluster.add("a", "b", "c")
        tenants = [f"team-{number}" for number in range(12)]
        assert {push(a, tenant, tenant) for tenant in tenants} == {204}

        a.kill()

        assert [read(b, tenant) for tenant in tenants] == [[each] for each in tenants]
        assert push(c, "later", "team-0") == 204


def test_ring_of_the_last_release_keeps_one_replica_and_one_tenant(tmp_path, released):
    with Cluster(tmp_path) as cluster:
        del cluster.settings[FACTOR]
        [a] = start(cluster, released, "a")
        assert push(a, "old", "1") == 204

        [b] = cluster.add("b")
        assert read(b, "1") == ["old"]
        upgrade(a)
        cluster.settle()

        assert push(a, "new", "1") == 204
        assert (read(a, "2"), read(b, "2"), push(a, "x", "2")) == (403, 403, 503)
        assert read(a) == read(b, "1") == ["new", "old"]
        assert a.status()["cluster"]["misconfigurations"] == []
        for node in (a, b):
            with node.api() as api:
                assert "replication_factor: 1\n" in api.get("/config").text


def is_refused(node):
    """Call the gRPC port as a program that is no member."""
    address = f"127.0.0.1:{node.settings['server.grpc_listen_port']}"
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        try:
            channel.unary_unary(grpc_names.method_of("Series"))(b"", timeout=10)
        except grpc.RpcError as error:
            return "has not proved to be a member" in error.details()
    return False


@pytest.mark.nightly
def test_with_tokens_only_members_are_served_once_all_are_upgraded(tmp_path, released):
    with Cluster(tmp_path, **TOKENS) as cluster:
        nodes, lines = start(cluster, released, "a", "b", "c"), []
        for upgraded in nodes:
            assert not any(map(is_refused, nodes))
            upgrade(upgraded)
            for node in nodes:
                lines.append(f"{upgraded.name} {node.name}")
                assert push(node, lines[-1]) == 204
            assert [read(node) for node in nodes] == [lines] * 3

        until(lambda: all(map(is_refused, nodes)))
        assert push(nodes[0], "last") == 204
        assert read(nodes[1]) == [*lines, "last"]


@pytest.mark.nightly
def test_tokens_can_be_turned_on_for_a_reader_before_any_ingester(tmp_path):
    with Cluster(tmp_path, **{FACTOR: "1"}) as cluster:
        [writer] = cluster.add("writer", target="write")
        reader = cluster.spawn("reader", target="read", **TOKENS)
        reader.wait_ready()
        assert push(writer, "line") == 204
        assert read(reader) == ["line"]

        writer.settings |= TOKENS
        upgrade(writer)

        until(lambda: is_refused(writer))
        until(lambda: read(reader) == ["line"])


@pytest.mark.nightly
def test_one_confirmation_ends_the_hold_of_every_compactor(tmp_path):
    period = "limits_config.retention_period"

    def held():
        return ["m means minutes" in str(node.status()) for node in nodes]

    with Cluster(tmp_path, **{period: "90d"}) as cluster:
        nodes = cluster.add("a", "b", "c")
        with nodes[0].api() as api:
            assert api.request("POST", "/compactor/run").status == 200
        for node in nodes:
            node.settings[period] = "90m"
            upgrade(node)
        until(lambda: all(held()))

        with nodes[1].api() as api:
            assert api.request("POST", "/compactor/confirm").status == 204

        until(lambda: not any(held()))
