"""Kills, freezes, restarts and an etcd outage, with 3 ingesters and 3 replicas."""

import time

import pytest
from e2e_cluster.harness import Cluster, Load, check_found, check_ring, print_statistics
from fakes.grpc_pushes import push_over_grpc
from fakes.waiting import until

NAMES = ("ingester-0", "ingester-1", "ingester-2")
PATIENT = {
    # A request that waited for a frozen process would outlast its test.
    "ingester_client.remote_timeout": "30m",
    "common.ring.heartbeat_timeout": "10s",
}
ETCD_AWAY_S = 25
"""Longer than a lease, which lasts twice the heartbeat timeout."""
ETCD_AWAY_S_NIGHTLY = 60


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), **PATIENT) as cluster:
        cluster.add(*NAMES)
        yield cluster


@pytest.fixture
def cluster(running):
    """Return the shared cluster, with all three processes running again."""
    running.heal()
    return running


def nodes_of(cluster, *, but=()):
    return [node for node in cluster.nodes.values() if node not in but]


def test_push_to_the_cluster_grpc_port_is_found_by_another_process(cluster):
    first, second, _ = nodes_of(cluster)
    port = first.settings["server.grpc_listen_port"]

    assert push_over_grpc(port, '{via="grpc"}', ["a", "b"], {}) == "OK"

    with second.api() as api:
        assert api.total('count_over_time({via="grpc"}[1h])') == 2


def test_killing_any_one_ingester_loses_nothing(cluster, nightly):
    """Pushes and queries continue; every acknowledged line is returned once."""
    nodes = nodes_of(cluster)
    with Load(nodes) as load:
        for victim in nodes if nightly else nodes[:1]:
            load.wait_for_pushes()
            victim.kill()
            load.wait_for_pushes()
            load.wait_for_queries()
            check_found(load, nodes_of(cluster, but=[victim])[:1])
            cluster.restart(victim)

    print_statistics("one killed after the other", load)
    check_found(load, nodes)
    assert load.given_up == 0
    # No request got a 500, the only status that `reasons` records. Requests to a dead
    # process count as status 0, and those to a starting process get 503.
    assert load.reasons == []


def test_killing_two_ingesters_fails_requests_but_loses_nothing(cluster):
    """Without a quorum nothing is acknowledged, and no query returns partial data."""
    first, *others = nodes_of(cluster)
    with Load([first]) as load:
        load.wait_for_pushes()
        for victim in others:
            victim.kill()
        until(lambda: load.refused.total() >= 5)
        acked = load.acked_count()
        with first.api() as api:
            push = api.push([({"test": "none"}, [(time.time_ns(), "lost?")])])
            query = api.query_range(load.selector, start=load.start_ns)
        assert load.acked_count() == acked
        for victim in others:
            victim.spawn()
        cluster.settle()
        load.wait_for_pushes()

    print_statistics("two killed at once", load)
    assert push.status == 500
    assert query.status == 500
    assert "too many unhealthy instances in the ring" in query.text
    assert load.given_up == 0
    check_found(load, [first, *others])


def test_frozen_ingester_holds_up_no_push_or_query(cluster):
    victim, *others = nodes_of(cluster)
    with Load(others) as load:
        load.wait_for_pushes()
        victim.pause()
        load.wait_for_pushes(3_000)
        load.wait_for_queries(10)
    victim.resume()

    print_statistics("one frozen", load)
    assert load.refused.total() == 0
    assert set(load.queries) == {200}
    check_found(load, [victim, *others])


def test_cluster_keeps_working_without_etcd(cluster, nightly):
    """Processes use the last known ring; a new process reports that it has no ring."""
    nodes = nodes_of(cluster)
    with Load(nodes) as load:
        load.wait_for_pushes()
        cluster.etcd.kill()
        gone = time.monotonic() + (ETCD_AWAY_S_NIGHTLY if nightly else ETCD_AWAY_S)
        newcomer = cluster.spawn("distributor-9", target="distributor")
        until(lambda: "ring is not loaded" in newcomer.reason_not_ready())
        while time.monotonic() < gone:
            load.wait_for_pushes(100)
            load.wait_for_queries(1)
        refused = load.refused.copy()
        cluster.etcd.start()
        cluster.settle()
        load.wait_for_pushes()
    cluster.remove(newcomer)

    print_statistics("etcd away", load)
    check_ring(nodes)
    assert load.given_up == 0
    assert refused.total() == 0
    assert set(load.queries) == {200}
    check_found(load, nodes)


def test_rolling_restart_loses_no_line(cluster, nightly):
    """Processes are stopped gracefully and restarted in turn, under load."""
    nodes = nodes_of(cluster)
    with Load(nodes) as load:
        for node in nodes * 2 if nightly else nodes[1:]:
            load.wait_for_pushes()
            assert node.stop() == 0
            cluster.restart(node)

    print_statistics("rolling restart", load)
    assert load.given_up == 0
    check_found(load, nodes)
