"""Three processes: one is cut off from etcd, and one from its peers."""

import pytest
from e2e_cluster.harness import (
    Cluster,
    Load,
    check_found,
    check_ring,
    percentile,
    print_statistics,
)
from fakes.waiting import until
from fakes.wires import Wire

from launcher.ports import free_port

NAMES = ("whole", "without-etcd", "without-peers")
FAR = "127.0.0.2"


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    """Yield a cluster and two links that can be cut.

    The first link connects one node to etcd. The second carries the peers' calls to
    another node.
    """
    with Cluster(tmp_path_factory.mktemp("partitions")) as cluster:
        to_etcd, port = Wire(cluster.etcd.port), free_port()
        to_peer = Wire(port, host=FAR, port=port)
        key = "common.ring.kvstore.etcd.endpoints"
        cluster.spawn("whole")
        cluster.spawn("without-etcd", **{key: f"[127.0.0.1:{to_etcd.port}]"})
        at_far = {"common.instance_addr": FAR, "server.grpc_listen_port": str(port)}
        cluster.spawn("without-peers", **at_far)
        cluster.settle()
        yield cluster, to_etcd, to_peer
    to_etcd.stop()
    to_peer.stop()


@pytest.fixture
def wires(running):
    """Like `running`, with both wires connected."""
    cluster, *both = running
    for wire in both:
        wire.heal()
    cluster.heal()
    return running


def failures_at(node):
    """Return how many batches this distributor failed to append to ingesters."""
    with node.api() as api:
        return api.metric("loki_distributor_ingester_append_failures_total")


@pytest.mark.nightly
def test_node_cut_off_from_etcd_keeps_serving_and_rejoins_with_its_tokens(wires):
    """Every node returns the lines that the cut-off node accepts during the outage."""
    cluster, wire, _ = wires
    nodes = list(cluster.nodes.values())
    connected, cut, other = nodes
    tokens = connected.ring()[cut.name]["tokens"]
    with Load(nodes) as load:
        load.wait_for_pushes()
        wire.cut()
        # The node's ring entry expires with its lease, but the node remains a holder.
        until(lambda: connected.ring()[cut.name]["tokens"] == [])
        assert connected.ring()[cut.name]["state"] == "UNHEALTHY"
        load.wait_for_pushes()
        load.wait_for_queries()
        check_found(load, [connected, cut, other])
        wire.heal()
        cluster.settle()
        load.wait_for_pushes()

    print_statistics("one cut off from etcd", load)
    assert connected.ring()[cut.name]["tokens"] == tokens
    check_ring(nodes)
    assert load.given_up == 0
    assert load.refused.total() == 0
    assert set(load.queries) == {200}
    check_found(load, nodes)


@pytest.mark.nightly
def test_node_unreachable_by_peers_causes_no_delay_or_loss(wires):
    """etcd reports the node as healthy, yet no request waits for that node."""
    cluster, _, wire = wires
    nodes = list(cluster.nodes.values())
    connected = nodes[0]
    failures = failures_at(connected)
    with Load(nodes) as load:
        load.wait_for_pushes()
        wire.cut()
        until(lambda: failures_at(connected) > failures)
        load.wait_for_pushes(1_000)
        load.wait_for_queries(10)
        check_found(load, nodes)
        wire.heal()
        load.wait_for_pushes()

    print_statistics("one cut off from its peers", load)
    check_ring(nodes)
    assert load.given_up == 0
    assert load.refused.total() == 0
    assert set(load.queries) == {200}
    assert percentile(load.pushes_s, 0.99) < 1
    check_found(load, nodes)
