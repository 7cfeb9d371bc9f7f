"""A cluster with one process per component, whose members join and leave."""

import contextlib
import json
import time
import urllib.parse
from collections import Counter

import pytest
from e2e_cluster.harness import (
    NS_PER_S,
    ON_ALL_INGESTERS,
    Cluster,
    Load,
    check_found,
    check_ring,
    print_statistics,
)
from fakes.grpc_pushes import push_over_grpc
from fakes.waiting import until
from websockets.sync.client import connect

NAMES = ("ingester-0", "ingester-1", "ingester-2")


@contextlib.contextmanager
def parts(folder):
    """Yield a cluster of three ingesters, a distributor and a querier."""
    with Cluster(folder, **{"pattern_ingester.enabled": "true"}) as cluster:
        for name in NAMES:
            cluster.spawn(name, target="ingester")
        cluster.spawn("distributor-0", target="distributor")
        cluster.spawn("querier-0", target="querier")
        cluster.settle()
        yield cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A shared cluster, for tests that stop no process."""
    with parts(tmp_path_factory.mktemp("parts")) as cluster:
        yield cluster


@pytest.fixture
def own_cluster(tmp_path):
    """A separate cluster, for a test that removes processes."""
    with parts(tmp_path) as cluster:
        yield cluster


def test_separate_components_work_as_one_store(cluster):
    """Pushes go to distributors, queries to queriers, entries to ingesters."""
    distributor, querier = cluster.nodes["distributor-0"], cluster.nodes["querier-0"]
    with Load([distributor], sends_queries=False) as load:
        load.wait_for_pushes()

    print_statistics("distributor, querier and three ingesters", load)
    check_found(load, [querier])
    for name in NAMES:
        with cluster.nodes[name].api() as api:
            api.flush()
    check_found(load, [querier])
    with distributor.api() as api:
        assert api.query_range(load.selector).status == 404
        assert "ingester-0" in api.get("/ring").text
        assert api.get("/services").text.count("=> Running") >= 5
    with querier.api() as api:
        assert api.push([({"a": "b"}, [(time.time_ns(), "x")])]).status == 404


def test_distributor_takes_pushes_on_its_grpc_port_and_an_ingester_does_not(cluster):
    def code_of(name):
        port = cluster.nodes[name].settings["server.grpc_listen_port"]
        return push_over_grpc(port, '{via="grpc"}', [name], {})

    assert (code_of("distributor-0"), code_of("ingester-0")) == ("OK", "UNIMPLEMENTED")
    with cluster.nodes["querier-0"].api() as api:
        assert api.total('count_over_time({via="grpc"}[1h])') == 1


def test_tail_shows_each_replicated_entry_once(cluster):
    """Three ingesters send each entry; the client sees it once."""
    distributor, querier = cluster.nodes["distributor-0"], cluster.nodes["querier-0"]
    with Load([distributor], sends_queries=False) as load:
        url = f"ws://127.0.0.1:{querier.port}/loki/api/v1/tail"
        query = urllib.parse.urlencode({"query": load.selector})
        with connect(f"{url}?{query}&start={load.start_ns}&limit=5000") as tail:
            load.wait_for_pushes()
            found = _lines_of(tail, load)

    counts = Counter(found)
    assert [pair for pair, count in counts.items() if count > 1] == []
    assert counts.keys() <= load.sent


def _lines_of(tail, load):
    """Read a tail until it has shown all entries acknowledged before this call."""
    wanted = load.acknowledged()
    found = []
    while wanted - set(found):
        frame = json.loads(tail.recv(timeout=30))
        found += [
            (int(ns), line)
            for stream in frame["streams"] or ()
            for ns, line in stream["values"]
        ]
    return found


def test_patterns_of_replicas_are_counted_once(cluster):
    """Three ingesters count each line; queries count it once, flushed or not."""
    distributor, querier = cluster.nodes["distributor-0"], cluster.nodes["querier-0"]
    start_ns = time.time_ns() - 60 * NS_PER_S
    streams = [
        (
            {"test": "patterns", "stream": str(stream)},
            [(time.time_ns(), f"order {n} took {n * 7} ms") for n in range(100, 120)],
        )
        for stream in range(5)
    ]
    with distributor.api() as api:
        assert api.push(streams).status == 204

    def counted():
        with querier.api() as api:
            response = api.get(
                "/loki/api/v1/patterns", query='{test="patterns"}', start=start_ns
            )
        return {
            each["pattern"]: sum(count for _, count in each["samples"])
            for each in response.data()
        }

    until(lambda: counted() == {"order <_> took <_> ms": 100})
    for name in NAMES:
        with cluster.nodes[name].api() as api:
            api.flush()
        assert counted() == {"order <_> took <_> ms": 100}


@pytest.mark.nightly
def test_ingester_that_left_permanently_is_not_needed_for_queries(own_cluster):
    """The ingester's entries are in object storage before it leaves the ring."""
    cluster = own_cluster
    ingesters = [cluster.nodes[name] for name in NAMES]
    distributor = cluster.nodes["distributor-0"]
    querier = cluster.nodes["querier-0"]
    (newcomer,) = cluster.add("ingester-3", target="ingester")
    with Load([distributor], sends_queries=False) as load:
        load.wait_for_pushes()
        leave(ingesters[0])
        load.wait_for_pushes()
        cluster.nodes.pop("ingester-0")
        with querier.api() as api:
            assert "ingester-0" not in api.get("/ring").text
        ingesters[1].kill()
        load.wait_for_pushes()

        check_found(load, [querier])
        cluster.restart(ingesters[1])
    print_statistics("one left for good, one killed", load)
    check_found(load, [querier])
    assert newcomer.process is not None


@pytest.mark.nightly
def test_queries_fail_until_dead_ingesters_are_forgotten(own_cluster):
    """An ingester counts as missing even after its ring entry has expired."""
    cluster = own_cluster
    querier = cluster.nodes["querier-0"]
    distributor = cluster.nodes["distributor-0"]
    victims = [cluster.nodes[name] for name in NAMES[-2:]]
    with Load([distributor], sends_queries=False) as load:
        load.wait_for_pushes()
    for victim in victims:
        victim.kill()
        del cluster.nodes[victim.name]

    def response():
        with querier.api() as api:
            return api.query_range(load.selector, start=load.start_ns)

    until(lambda: response().status == 500)
    until(lambda: _ring_without(querier, victims), seconds=60)
    assert response().status == 500
    querier.post_to_ring(forget=victims[0].name)
    until(lambda: f"lost disk of {victims[0].name} counts too" in response().text)
    querier.post_to_ring(forget=victims[1].name)
    until(lambda: "accept-loss" in response().text)
    assert response().status == 500
    for path in ("labels", "series", "index/stats", "index/volume"):
        with querier.api() as api:
            params = {"query": load.selector, "match[]": load.selector}
            assert "accept-loss" in api.get(f"/loki/api/v1/{path}", **params).text
    [loss] = querier.status()["cluster"]["losses"]
    querier.post_to_ring(accept=loss["id"])
    until(lambda: response().status == 200 and "warnings" not in response().text)


def _ring_without(node, victims):
    """Return whether the victims' ring entries expired, which removes their tokens."""
    with node.api() as api:
        response = api.request("GET", "/ring", headers={"Accept": "application/json"})
    tokens = {
        shard["id"]: shard["tokens"] for shard in json.loads(response.body)["shards"]
    }
    return all(tokens[victim.name] == [] for victim in victims)


@pytest.mark.nightly
def test_ingesters_join_and_leave_under_load_without_losing_entries(tmp_path):
    """The cluster scales from three to five and back, without losing entries."""
    with Cluster(tmp_path, **ON_ALL_INGESTERS) as cluster:
        stay = cluster.add(*NAMES)
        with Load(stay) as load:
            load.wait_for_pushes()
            added = cluster.add("ingester-4", **{"ingester.handover_max_size": "64MB"})
            added += cluster.add("ingester-3")
            load.wait_for_pushes()
            check_ring(stay + added)
            check_found(load, stay + added)
            for node in added:
                leave(node)
                load.wait_for_pushes()
                check_found(load, stay[:1])
                del cluster.nodes[node.name]
        handed, none = (lines_about("handed over", node) for node in added)
        assert handed
        assert all("refused=0" in line for line in handed)
        assert none == []

        print_statistics("three, five, three", load)
        check_ring(stay)
        assert stay[0].ring().keys() == set(NAMES)
        assert load.given_up == 0
        assert load.reasons == []
        stay[0].kill()
        check_found(load, stay[1:])


def lines_about(substring, node):
    return [line for line in node.log.read_text().splitlines() if substring in line]


def leave(node):
    """Shut an ingester down permanently; return when its process has exited."""
    with node.api() as api:
        assert api.request("POST", "/ingester/shutdown").status == 204
    until(lambda: node.process.poll() is not None)
    node.process = None
