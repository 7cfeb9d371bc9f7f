"""Three processes in network namespaces, one of which loses the link to its peers."""

import contextlib

import pytest
from e2e_cluster.harness import (
    Cluster,
    Load,
    Node,
    check_found,
    check_ring,
    print_statistics,
)
from fakes.namespaces import Namespaces, NotPossible
from fakes.waiting import until
from fakes.wires import Wire

pytestmark = pytest.mark.nightly

ANYWHERE = "0.0.0.0"


@pytest.fixture
def apart(tmp_path):
    """Yield a cluster with each process in its own namespace, and the namespaces."""
    with contextlib.ExitStack() as stack:
        try:
            spaces = stack.enter_context(Namespaces(3))
        except NotPossible as why:
            pytest.skip(f"no network namespaces here: {why}")
        cluster = stack.enter_context(Cluster(tmp_path))
        for number in range(3):
            to_etcd = Wire(cluster.etcd.port, host=spaces.outside(number))
            stack.callback(to_etcd.stop)
            etcd = f"[{spaces.outside(number)}:{to_etcd.port}]"
            name = f"apart-{number}"
            node = cluster.nodes[name] = Node(
                cluster,
                name,
                {
                    "target": "all",
                    "common.ring.kvstore.etcd.endpoints": etcd,
                    "common.instance_addr": spaces.among_peers(number),
                    "server.grpc_listen_address": ANYWHERE,
                    "server.http_listen_address": ANYWHERE,
                },
            )
            node.prefix = spaces.prefix(number)
            # Forward the API port, so that the test can reach the node at 127.0.0.1
            # as it does without namespaces.
            to_api = Wire(node.port, port=node.port, target_host=spaces.inside(number))
            stack.callback(to_api.stop)
            node.spawn()
        cluster.settle()
        yield cluster, spaces


def failures_at(node):
    """Return how many batches this distributor failed to append to ingesters."""
    with node.api() as api:
        return api.metric("loki_distributor_ingester_append_failures_total")


def test_node_with_its_peer_link_down_loses_no_line(apart):
    """The node still reaches etcd and clients, but its peers cannot reach it."""
    cluster, spaces = apart
    nodes = list(cluster.nodes.values())
    connected = nodes[:2]
    with Load(connected) as load:
        load.wait_for_pushes()
        spaces.cut(2)
        until(lambda: failures_at(connected[0]) > 0)
        load.wait_for_pushes()
        load.wait_for_queries(10)
        check_found(load, connected)
        spaces.heal(2)
        load.wait_for_pushes()
        with nodes[2].api() as api:  # the node reconnects after a backoff
            until(lambda: api.query_range(load.selector).status == 200)

    print_statistics("one whose link to peers is down", load)
    check_ring(nodes)
    assert load.given_up == 0
    assert load.refused.total() == 0
    assert set(load.queries) == {200}
    check_found(load, nodes)
