"""Operational events, handled as the manual says, with etcd, MinIO and memcached.

A writer and a reader run throughout. Each test prints its measurements as a JSON line.
Timeouts keep their defaults, except in tests that would only be waiting for a heartbeat
to time out.
"""

import contextlib
import json
import shutil
import time

import pytest
from e2e_cluster.harness import QUICK, Cluster, Node
from e2e_cluster.numbered import Numbered
from fakes.etcd_server import EtcdCluster
from fakes.kubernetes_api import KubernetesApi
from fakes.memcached_server import MemcachedServer
from fakes.minio_server import MinioServer
from fakes.releases import RELEASED, prefix_of
from fakes.waiting import until
from fakes.wires import Wire
from websockets.sync.client import connect

from launcher.ports import free_port

pytestmark = pytest.mark.nightly

REPAIR_S_MAX = 120
TOO_OLD = "c6be589c"
ZONES = "common.ring.zone_awareness_enabled"
ZONE = "common.ring.instance_availability_zone"
FACTOR = "common.replication_factor"


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    memcached = MemcachedServer()
    with MinioServer(tmp_path_factory.mktemp("minio")) as minio:
        memcached.start()
        yield minio, memcached
        memcached.kill()


@pytest.fixture
def new_cluster(tmp_path, servers):
    minio, memcached = servers
    with contextlib.ExitStack() as stack:

        def make(name="cluster", *, is_quick=False, etcd=None, s3=True, **settings):
            (tmp_path / name).mkdir()
            cache = "chunk_store_config.chunk_cache_config.memcached_client.addresses"
            cluster = Cluster(tmp_path / name, **{cache: memcached.address}, **settings)
            if s3:
                cluster.settings |= minio.settings(minio.new_bucket())
                del cluster.settings["common.storage.filesystem.chunks_directory"]
            for key in () if is_quick else QUICK:
                del cluster.settings[key]
            cluster.etcd = etcd or cluster.etcd
            return stack.enter_context(cluster)

        yield make


def started(cluster, count=3):
    """Start one distributor/querier process and `count` ingesters; return them."""
    front = cluster.spawn("front", target="distributor,querier")
    return front, cluster.add(*(f"write-{n}" for n in range(count)), target="ingester")


def write_while_stopped(cluster, load, absent):
    assert absent.stop() == 0
    load.wait_for_progress()
    cluster.restart(absent)


def seconds_until_healthy(node, since_s):
    until(lambda: not node.status()["problems"], seconds=REPAIR_S_MAX)
    return time.monotonic() - since_s


def check_any_one_may_be_down(cluster, load, ingesters):
    failed = len(load.failed)
    for node in ingesters:
        node.kill()
        load.wait_for_progress(4)
        cluster.restart(node)
    assert load.failed[failed:] == []


def report(event, load, whole_s=0.0):
    figures = {
        "event": event,
        "right": load.good,
        "wrong": len(load.wrong),
        "failed": len(load.failed),
        "refused_pushes": len(load.refused),
        "whole_s": round(whole_s, 1),
    }
    print(f"\n{json.dumps(figures)}")  # noqa: T201  # reports results in the test log
    assert load.wrong == []


def assert_no_request_failed(load):
    assert (load.failed, load.refused) == ([], [])


@pytest.mark.parametrize("lost", ["disk", "wal", "old copy"])
def test_ingester_that_restarts_without_its_entries_is_repaired(new_cluster, lost):
    cluster = new_cluster()
    front, (a, b, c) = started(cluster)
    with Numbered([front]) as load:
        copy = b.directory / "copy"
        b.pause()
        shutil.copytree(b.data, copy)
        b.resume()
        write_while_stopped(cluster, load, a)
        serial = (copy / "wal/disk-id").read_text()
        until(lambda: (b.data / "wal/disk-id").read_text() != serial)
        load.wait_for_progress(4)
        b.kill()
        shutil.rmtree(b.data / "wal" if lost == "wal" else b.data)
        if lost == "old copy":
            copy.rename(b.data)
        began_s = time.monotonic()
        cluster.restart(b)
        assert "Repair: ingester write-1 returned with" in front.status()["problems"][0]
        assert front.metric("loki_py_ring_repairs") >= 1
        whole_s = seconds_until_healthy(front, began_s)
        check_any_one_may_be_down(cluster, load, [c, a])

    report(f"lost: {lost}", load, whole_s)
    assert_no_request_failed(load)


def test_forgetting_a_dead_ingester_starts_a_repair_and_no_request_fails(new_cluster):
    cluster = new_cluster()
    front, (a, b, c, d) = started(cluster, 4)
    with Numbered([front]) as load:
        write_while_stopped(cluster, load, a)
        cluster.remove(b)
        began_s = time.monotonic()
        front.post_to_ring(forget=b.name)
        until(lambda: front.status()["cluster"]["repairs"])
        whole_s = seconds_until_healthy(front, began_s)
        check_any_one_may_be_down(cluster, load, [c, d])

    report("forgotten", load, whole_s)
    assert_no_request_failed(load)


def test_queries_fail_while_a_second_ingester_is_down_during_a_repair(new_cluster):
    cluster = new_cluster()
    front, (a, b, c) = started(cluster)
    with Numbered([front]) as load:
        write_while_stopped(cluster, load, a)
        b.kill()
        shutil.rmtree(b.data)
        cluster.restart(b)
        c.kill()
        until(lambda: len(load.failed) >= 10)
        began_s = time.monotonic()
        cluster.restart(c)
        whole_s = seconds_until_healthy(front, began_s)
        load.wait_for_progress()

    report("lost disk, then another ingester down", load, whole_s)
    assert all("the lost disk of write-1 counts too" in text for text in load.failed)


def test_losing_two_disks_fails_queries_until_the_loss_is_accepted(new_cluster):
    cluster = new_cluster()
    front, (a, b, c) = started(cluster)
    with Numbered([front]) as load:
        write_while_stopped(cluster, load, a)
        for node in (b, c):
            node.kill()
            shutil.rmtree(node.data)
        began_s = time.monotonic()
        cluster.heal()
        until(lambda: not front.status()["cluster"]["repairs"], seconds=REPAIR_S_MAX)
        whole_s, good, failed = time.monotonic() - began_s, load.good, len(load.failed)
        until(lambda: len(load.failed) >= failed + 10, seconds=90)

    report("two lost disks", load, whole_s)
    assert (load.good, load.wrong) == (good, [])
    assert "ingester write-1 and write-2 is lost" in load.failed[-1]
    [loss] = front.status()["cluster"]["losses"]
    assert "ingester write-1 and write-2 is lost" in loss["warning"]
    assert front.metric("loki_py_ring_possible_losses") == 1
    front.post_to_ring(accept=loss["id"])
    until(lambda: not front.status()["problems"])
    with front.api() as api:
        until(lambda: api.query_range('{app="numbered"}').status == 200)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({FACTOR: "1"}, {FACTOR: "3"}),
        ({FACTOR: "3"}, {FACTOR: "1"}),
        ({}, {ZONES: "true"}),
    ],
    ids=["factor from 1 to 3", "factor from 3 to 1", "zones turned on"],
)
def test_rolling_change_of_replication_settings_keeps_results_correct(
    new_cluster, request, before, after
):
    cluster = new_cluster(**before)
    zones = "aabc" if ZONES in after else "abc"
    nodes = [cluster.spawn(f"all-{n}", **{ZONE: zone}) for n, zone in enumerate(zones)]
    cluster.settle()
    with Numbered(nodes) as load:
        for node in nodes:
            others = [other for other in nodes if other is not node]
            load.route(others, others)
            assert node.stop() == 0
            node.settings |= after
            cluster.restart(node)
            load.route(nodes, nodes)
            load.wait_for_progress(6)
        whole_s = seconds_until_healthy(nodes[0], time.monotonic())
        load.route(nodes[-1:], nodes[-1:])
        failed = len(load.failed)
        if after != {FACTOR: "1"}:
            for node in nodes[:-2]:  # one ingester, or the two of a zone
                node.kill()
        load.wait_for_progress()

    report(request.node.callspec.id, load, whole_s)
    assert load.failed[failed:] == []


def test_peer_at_the_address_of_a_dead_ingester_does_not_count_for_the_quorum(
    new_cluster,
):
    cluster = new_cluster()
    front, (a, b, c) = started(cluster)
    with Numbered([front]) as load:
        assert a.stop() == 0
        load.wait_for_progress()
        b.kill()
        c.kill()
        until(lambda: load.refused)
        acked, port = load.acked, "server.grpc_listen_port"
        a.settings[port], b.settings[port] = b.settings[port], str(free_port())
        cluster.restart(a)
        until(lambda: sum("belongs to another" in text for text in load.refused) > 10)
        assert load.acked == acked
        began_s = time.monotonic()
        cluster.heal()
        whole_s = seconds_until_healthy(front, began_s)
        load.wait_for_progress()

    report("address reused by a peer, two of three down", load, whole_s)


def test_clusters_do_not_mix_data_when_one_reuses_an_address_of_the_other(new_cluster):
    """The other cluster's ingester has the same name and disk id as our dead one."""
    ours, theirs = new_cluster("ours"), new_cluster("theirs")
    front, (_, b, _) = started(ours)
    with Numbered([front], name="ours") as load:
        b.kill()
        port = {"server.grpc_listen_port": b.settings["server.grpc_listen_port"]}
        stranger = Node(theirs, b.name, {"target": "all", FACTOR: "1", **port})
        for folder in ("wal", "blocks"):
            (stranger.data / folder).mkdir(parents=True)
            shutil.copy(b.data / folder / "disk-id", stranger.data / folder)
        theirs.nodes[b.name] = stranger
        theirs.heal()
        with Numbered([stranger], name="theirs") as other:
            other.wait_for_progress(30)
        load.wait_for_progress()

    report("address reused by another cluster", load)
    assert other.wrong == []
    assert_no_request_failed(load)


@pytest.mark.parametrize("zones", ["", "abc"])
def test_scaling_writers_up_and_down_fails_no_request(
    new_cluster, tmp_path, monkeypatch, zones
):
    """As in Kubernetes, the replica count changes, then pods start or get SIGTERM."""
    few, many = (1, 2) if zones else (3, 5)
    sets = {f"write-{zone}": zone for zone in zones} or {"write": ""}
    cluster = new_cluster(**({ZONES: "true", ZONE: "unzoned"} if zones else {}))
    with KubernetesApi(tmp_path / "api", **dict.fromkeys(sets, few)) as api:
        for name, value in api.environment.items():
            monkeypatch.setenv(name, value)

        def spawn(numbers):
            return [
                cluster.spawn(
                    f"{name}-{number}",
                    target="write",
                    **{
                        ZONE: zone or '""',
                        "ingester.stateful_set.name": name,
                        "ingester.stateful_set.credentials_dir": str(api.folder),
                    },
                )
                for name, zone in sets.items()
                for number in numbers
            ]

        stay = spawn(range(few))
        [reader] = cluster.add("read", target="read")
        with Numbered(stay[1:], [reader]) as load:
            api.replicas = dict.fromkeys(sets, many)
            extra = spawn(range(few, many))
            cluster.settle()
            load.wait_for_progress()
            assert stay[0].stop() == 0  # an ordinary restart
            until(lambda: reader.status()["cluster"]["missing"] == [stay[0].name])
            assert "flushed" not in stay[0].log.read_text()
            cluster.restart(stay[0])
            api.replicas, began_s = dict.fromkeys(sets, few), time.monotonic()
            for node in extra:
                node.process.terminate()
            assert [node.wait() for node in extra] == [0] * len(extra)
            whole_s = seconds_until_healthy(reader, began_s)
            assert reader.ring().keys() == {node.name for node in stay}
            check_any_one_may_be_down(cluster, load, stay[:1])
            api.replicas = dict.fromkeys(sets, many)
            cluster.heal()  # the removed pods restart on their old volumes
            load.wait_for_progress()

    report(f"scaled up, down and up{' with zones' if zones else ''}", load, whole_s)
    assert_no_request_failed(load)


def test_no_request_fails_while_etcd_is_over_its_space_quota(new_cluster):
    cluster = new_cluster(is_quick=True)
    front, ingesters = started(cluster)
    with Numbered([front]) as load:
        cluster.etcd.set_full(is_full=True)
        until(lambda: front.metric("loki_py_etcd_unwritable"))
        assert "etcd cannot be written" in front.status()["problems"][0]
        until_s = time.monotonic() + 100  # covers three full reads of the ring
        while time.monotonic() < until_s:
            load.wait_for_progress()
        assert {shard["state"] for shard in front.ring().values()} == {"ACTIVE"}
        cluster.etcd.set_full(is_full=False)
        whole_s = seconds_until_healthy(front, time.monotonic())
        check_any_one_may_be_down(cluster, load, ingesters[:1])

    report("etcd full", load, whole_s)
    assert_no_request_failed(load)


def test_no_request_fails_when_etcd_is_restored_from_an_old_snapshot(new_cluster):
    """After the snapshot, two ingesters leave, one joins, and one changes its port."""
    cluster = new_cluster()
    front, (a, b, *gone) = started(cluster, 4)
    with Numbered([front]) as load:
        snapshot = cluster.etcd.snapshot()
        [new] = cluster.add("write-4", target="ingester")
        for node in gone:
            with node.api() as api:
                api.request("POST", "/ingester/prepare_shutdown")
            node.process.terminate()
        for node in gone:
            assert node.wait() == 0
            del cluster.nodes[node.name]
        assert a.stop() == 0
        a.settings["server.grpc_listen_port"] = str(free_port())
        cluster.restart(a)
        assert new.stop() == 0
        load.wait_for_progress()
        cluster.etcd.restore(snapshot)
        began_s = time.monotonic()
        [late] = cluster.add("late", target="querier")
        until(lambda: late.status()["cluster"]["missing"] == [new.name])
        until(lambda: late.ring().keys() == {a.name, b.name, new.name})
        whole_s = time.monotonic() - began_s
        load.route([front], [front, late])
        load.wait_for_progress()
        cluster.restart(new)
        check_any_one_may_be_down(cluster, load, [b])

    report("etcd restored", load, whole_s)
    assert_no_request_failed(load)
    # The disk of `new` shows that etcd was set back, so it flushes once.
    until(lambda: not front.status()["problems"], seconds=REPAIR_S_MAX)


@pytest.mark.parametrize("lost", ["leader", "quorum"])
def test_no_request_fails_when_etcd_loses_its_leader_or_quorum(
    new_cluster, tmp_path, lost
):
    etcd = EtcdCluster(tmp_path / "etcd")
    cluster = new_cluster(is_quick=True, etcd=etcd)
    front, ingesters = started(cluster)
    with Numbered([front]) as load:
        for fault in ("kill", "pause"):
            leader = etcd.leader()
            others = [member for member in etcd.members if member is not leader]
            victims = [leader] if lost == "leader" else [leader, others[0]]
            for member in victims:
                getattr(member, fault)()
            until_s = time.monotonic() + 20  # more than twice the lease TTL
            while time.monotonic() < until_s:
                load.wait_for_progress()
            problems = front.status()["problems"]
            of_cluster = [each for each in problems if each.startswith("etcd cannot")]
            assert bool(of_cluster) == (lost == "quorum")
            etcd.start()
            whole_s = seconds_until_healthy(front, time.monotonic())
            load.wait_for_progress()
        check_any_one_may_be_down(cluster, load, ingesters[:1])

    report(f"etcd loses its {lost}", load, whole_s)
    assert_no_request_failed(load)


def test_querier_cut_off_from_etcd_fails_queries_once_writers_are_added(new_cluster):
    cluster = new_cluster()
    front, _ = started(cluster)
    wire = Wire(cluster.etcd.port)
    through = {"common.ring.kvstore.etcd.endpoints": f"[127.0.0.1:{wire.port}]"}
    [reader] = cluster.add("read", target="read", **through)
    with contextlib.ExitStack() as stack:
        stack.callback(wire.stop)
        load = stack.enter_context(Numbered([front], [reader]))
        wire.cut()
        until(lambda: reader.metric("loki_py_etcd_unreachable"))
        load.wait_for_progress()
        assert load.failed == []
        for number in range(3, 6):
            cluster.spawn(f"write-{number}", target="ingester")
        until(lambda: len(front.ring()) == 6)
        acked = load.acked
        until(lambda: load.acked > acked + 1_000 and len(load.failed) > 10)
        failed_while_cut_off = list(load.failed)
        wire.heal()
        whole_s = seconds_until_healthy(reader, time.monotonic())
        load.wait_for_progress()

    report("scaled up while the querier is cut off from etcd", load, whole_s)
    assert all("the ring has changed" in text for text in failed_while_cut_off)


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return prefix_of(RELEASED, tmp_path_factory.mktemp("released"))


def start_last_release(cluster, released):
    """Start three writers, two readers and a backend; return them in this order."""
    targets = "write", "write", "write", "read", "read", "backend"
    for number, target in enumerate(targets):
        node = Node(cluster, f"{target}-{number}", {"target": target})
        node.prefix, cluster.nodes[node.name] = released, node
    cluster.heal()
    return list(cluster.nodes.values())


def upgrade(cluster, load, node):
    writers, readers = load.writers, load.readers
    load.route(*([n for n in each if n is not node] for each in (writers, readers)))
    assert node.stop() == 0
    node.prefix = ()
    cluster.restart(node)
    load.route(writers, readers)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("order", ["012345", "543210", "305142"])
def test_rolling_upgrade_in_any_order_fails_no_request(new_cluster, released, order):
    """After each step, all writers flush and the backend merges."""
    cluster = new_cluster(**{"ingester.hot_tier_size": "0"})
    nodes = start_last_release(cluster, released)
    with Numbered(nodes[:3], nodes[3:5]) as load:
        for step, number in enumerate(order):
            upgrade(cluster, load, nodes[int(number)])
            status = nodes[int(number)].status()
            assert status["cluster"]["repairs"] == []
            assert step or "Mixed versions" in status["problems"][0]
            for node in nodes[:3]:
                with node.api() as api:
                    api.flush()
            with nodes[5].api() as api:
                run = api.request("POST", "/compactor/run", params={"closed": "true"})
                assert run.status == 200, run
            load.wait_for_progress(8)
        whole_s = seconds_until_healthy(nodes[3], time.monotonic())
    until(lambda: all(node.metric("loki_py_claims_vouched") for node in nodes[:3]))

    report(f"upgrade in the order {order}", load, whole_s)
    assert_no_request_failed(load)


def test_tails_of_old_and_new_readers_show_each_line_once(new_cluster, released):
    """Two writers and one reader are upgraded; lines go through all three writers."""
    cluster = new_cluster()
    nodes = start_last_release(cluster, released)
    for node in nodes[1:4]:
        assert node.stop() == 0
        node.prefix = ()
        cluster.restart(node)
    lines = [f"line {number}" for number in range(60)]
    path = "/loki/api/v1/tail?query=%7Bapp%3D%22tailed%22%7D"
    with contextlib.ExitStack() as stack:
        urls = [f"ws://127.0.0.1:{reader.port}{path}" for reader in nodes[3:5]]
        tails = [stack.enter_context(connect(url, proxy=None)) for url in urls]
        writers = [stack.enter_context(node.api()) for node in nodes[:3]]
        for number, line in enumerate([*lines, "end"]):
            time.sleep(1 if line == "end" else 0.02)  # a copy would come before "end"
            stream = {"app": "tailed"}, [(time.time_ns(), line)]
            assert writers[number % 3].push([stream]).status == 204

        for tail in tails:
            shown = []
            while "end" not in shown:
                streams = json.loads(tail.recv(timeout=30))["streams"] or ()
                shown += [line for each in streams for _, line in each["values"]]
            assert sorted(shown) == sorted([*lines, "end"])


def test_patterns_work_on_old_and_new_readers_during_an_upgrade(new_cluster, released):
    cluster = new_cluster(**{"pattern_ingester.enabled": "true"})
    nodes = start_last_release(cluster, released)
    for node in nodes[1:4]:
        assert node.stop() == 0
        node.prefix = ()
        cluster.restart(node)
    lines = [(time.time_ns(), f"order {n} was paid") for n in range(20)]
    with nodes[0].api() as api:
        assert api.push([({"app": "shop"}, lines)]).status == 204

    def counts_at(reader):
        with reader.api() as api:
            found = api.get("/loki/api/v1/patterns", query='{app="shop"}').data()
        return {each["pattern"]: sum(n for _, n in each["samples"]) for each in found}

    until(lambda: [*map(counts_at, nodes[3:5])] == [{"order <_> was paid": 20}] * 2)


def test_disk_lost_during_an_upgrade_is_repaired_and_no_request_fails(
    new_cluster, released
):
    """The readers and the other writers still run the last release."""
    cluster = new_cluster()
    a, b, c, *readers, _ = start_last_release(cluster, released)
    with Numbered([b], readers) as load:
        write_while_stopped(cluster, load, a)
        c.kill()
        shutil.rmtree(c.data)
        c.prefix, began_s = (), time.monotonic()
        c.spawn()
        c.wait_ready()
        assert c.status()["cluster"]["repairs"][0]["waiting_for"] == [a.name, b.name]
        until(lambda: not c.status()["cluster"]["repairs"], seconds=REPAIR_S_MAX)
        whole_s = time.monotonic() - began_s
        load.route([a], readers)
        check_any_one_may_be_down(cluster, load, [b])

    report("lost disk during an upgrade", load, whole_s)
    assert_no_request_failed(load)


@pytest.mark.parametrize(
    ("release", "reason"),
    [(TOO_OLD, "runs 0.2.0 or an earlier release"), ("6369808a", "which is too old")],
)
def test_upgrade_that_skips_a_release_halts_until_all_have_stopped(
    new_cluster, tmp_path, release, reason
):
    # These releases cannot use S3 on this Python.
    cluster, old = new_cluster(is_quick=True, s3=False), prefix_of(release, tmp_path)
    first, *others = nodes = [Node(cluster, name, {"target": "all"}) for name in "abc"]
    for node in nodes:
        node.prefix, cluster.nodes[node.name] = old, node
    cluster.heal()
    with first.api() as api:
        assert api.push([({"app": "pay"}, [(time.time_ns(), "kept")])]).status == 204

    def readiness():
        with contextlib.suppress(OSError), first.api() as api:
            return api.get("/ready").text
        return ""

    assert first.stop() == 0
    first.prefix = ()
    first.spawn()
    until(lambda: reason in readiness())

    for node in others:
        assert node.stop() == 0
        node.prefix = ()
    cluster.heal()
    with first.api() as api:
        assert api.total('sum(count_over_time({app="pay"}[1h]))') == 1


def test_delete_request_is_processed_while_ingesters_flush(new_cluster):
    cluster = new_cluster(
        **{
            "ingester.head_max_age": "300ms",
            "ingester.max_chunk_age": "300ms",
            "ingester.flush_check_period": "200ms",
            "ingester.unordered_writes_window": "1h",
            "compactor.delete_request_cancel_period": "1s",
            "compactor.compaction_interval": "5s",
        }
    )
    cluster.spawn("backend", target="backend")
    front, _ = started(cluster)
    with Numbered([front]) as load, front.api() as api:
        assert (
            api.push([({"app": "pay"}, [(load.start_ns, "card 4111")])]).status == 204
        )
        request = {"query": '{app="pay"}', "start": load.start_ns // 10**9 - 60}
        assert api.request("POST", "/loki/api/v1/delete", params=request).status == 204
        began_s = time.monotonic()
        while "processed" not in api.get("/loki/api/v1/delete").text:
            assert time.monotonic() - began_s < 200
            load.wait_for_progress(4)
        whole_s = time.monotonic() - began_s

    report("delete request during flushes", load, whole_s)
    assert_no_request_failed(load)
