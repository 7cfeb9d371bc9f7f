"""Severe faults, such as killing all processes, wiping etcd, or a bucket outage."""

import contextlib
import http.client
import random
import subprocess
import threading
import time

import pytest
from e2e_cluster.harness import (
    ON_ALL_INGESTERS,
    Cluster,
    Load,
    Node,
    check_found,
    check_ring,
    print_statistics,
)
from fakes.fault_proxy import FaultProxy
from fakes.s3_servers import RcloneServer
from fakes.skewed_clock import NoCompiler, prefix_of
from fakes.waiting import until

from loki_py.storage.s3.store import new_client

NAMES = ("ingester-0", "ingester-1", "ingester-2")
FAULTS = ("", "503", "cut", "lost")
SMALL_HEADS = {
    "ingester.head_size": "64KB",
    "ingester.pack_target_size": "256KB",
    "ingester.flush_check_period": "1s",
}
HANDOVER = {"ingester.handover_max_size": "64MB", **ON_ALL_INGESTERS}


def test_killing_all_processes_at_once_loses_nothing(tmp_path, nightly):
    """Each process has its acknowledged entries on disk, whenever it is killed.

    In every other round etcd is killed too, as in a power failure.
    """
    with Cluster(tmp_path, **SMALL_HEADS) as cluster:
        nodes = cluster.add(*NAMES)
        with Load(nodes) as load:
            for number in range(10 if nightly else 1):
                load.wait_for_pushes()
                kill_together(nodes)
                if number % 2 == 0:
                    cluster.etcd.kill()
                    cluster.etcd.start()
                for node in nodes:
                    node.spawn()
                cluster.settle()
            load.wait_for_pushes()

        print_statistics("all killed at once", load)
        check_ring(nodes)
        assert load.given_up == 0
        check_found(load, nodes)


@pytest.mark.nightly
def test_ring_is_rebuilt_after_etcd_is_wiped(tmp_path):
    """Members register again with their tokens, and no request fails."""
    with Cluster(tmp_path) as cluster:
        nodes = cluster.add(*NAMES)
        tokens = {name: shard["tokens"] for name, shard in nodes[0].ring().items()}
        with Load(nodes) as load:
            load.wait_for_pushes()
            cluster.etcd.kill()
            cluster.etcd.wipe()
            load.wait_for_pushes()
            cluster.etcd.start()
            cluster.settle()
            load.wait_for_pushes()
            load.wait_for_queries()

        print_statistics("etcd lost everything", load)
        check_ring(nodes)
        ring = nodes[0].ring()
        assert {name: shard["tokens"] for name, shard in ring.items()} == tokens
        assert load.given_up == 0
        assert load.refused.total() == 0
        assert set(load.queries) == {200}
        check_found(load, nodes)
        nodes[0].kill()
        check_found(load, nodes[1:])


@pytest.mark.nightly
def test_nothing_is_lost_when_two_ingesters_leave_while_a_third_is_killed(tmp_path):
    """Small chunks are handed over to the remaining ingesters; the rest is uploaded."""
    with Cluster(tmp_path, **HANDOVER) as cluster:
        stay = cluster.add(*NAMES)
        leave = cluster.add("ingester-3", "ingester-4")
        with Load(stay) as load:
            load.wait_for_pushes(3_000)
            leaving = [threading.Thread(target=shut_down, args=(n,)) for n in leave]
            for thread in leaving:
                thread.start()
            until(lambda: lines_about("state=LEAVING", leave[0]))
            stay[0].kill()
            load.wait_for_pushes()
            stay[0].spawn()
            for thread in leaving:
                thread.join(180)
                assert not thread.is_alive()
            for node in leave:
                until(lambda n=node: n.process.poll() is not None)
                node.process = None
                del cluster.nodes[node.name]
            cluster.settle()
            load.wait_for_pushes()

        print_statistics("two leave for good, one is killed", load)
        assert load.given_up == 0
        check_found(load, stay)
        stay[1].kill()
        check_found(load, [stay[0], stay[2]])


@pytest.mark.nightly
def test_ingester_killed_while_leaving_restarts_with_its_data(tmp_path):
    """Handed-over entries are on the ingester and its peers, but are returned once."""
    with Cluster(tmp_path, **HANDOVER) as cluster:
        stay = cluster.add(*NAMES)
        (leaver,) = cluster.add("ingester-3")
        with Load(stay) as load:
            load.wait_for_pushes(3_000)
            leaving = threading.Thread(target=ask_to_leave, args=(leaver,))
            leaving.start()
            until(lambda: lines_about("handed over", leaver))
            leaver.kill()
            leaving.join()
            load.wait_for_pushes()
            check_found(load, stay)
            cluster.restart(leaver)
            load.wait_for_pushes()
            stay[0].kill()
            load.wait_for_pushes()
            check_found(load, [*stay[1:], leaver])
            cluster.restart(stay[0])

        print_statistics("killed while it leaves", load)
        check_ring([*stay, leaver])
        assert load.given_up == 0
        check_found(load, [*stay, leaver])


@pytest.mark.nightly
def test_requests_fail_fast_with_one_ingester_frozen_and_one_killed(tmp_path):
    """Nothing is acknowledged, nothing hangs, and errors name the missing ingesters."""
    with Cluster(tmp_path) as cluster:
        nodes = cluster.add(*NAMES)
        healthy, frozen, killed = nodes
        with Load([healthy]) as load:
            load.wait_for_pushes()
            frozen.pause()
            killed.kill()
            until(lambda: load.refused.total() >= 30, seconds=60)
            with healthy.api() as api:
                query = api.query_range(load.selector, start=load.start_ns)
            frozen.resume()
            cluster.restart(killed)
            load.wait_for_pushes()

        print_statistics("one frozen, one killed", load)
        assert query.status == 500
        assert "missing ingester-1 (" in query.text
        assert "ingester-2 (" in query.text
        assert load.given_up == 0
        # A query may take twice the RPC timeout: a read that skipped ingesters
        # suspected to be down is retried with all ingesters.
        assert max(load.queries_s) < 5
        check_found(load, nodes)


@pytest.mark.nightly
def test_clock_skew_loses_nothing(tmp_path):
    """Clocks are minutes apart, so lines look future-dated or late to some nodes."""
    with Cluster(tmp_path, **SMALL_HEADS) as cluster:
        for name, skew_s in zip(NAMES, (0, 240, -240), strict=True):
            node = cluster.nodes[name] = Node(cluster, name, {"target": "all"})
            try:
                node.prefix = prefix_of(tmp_path, skew_s=skew_s)
            except NoCompiler:
                pytest.skip("no compiler makes a wrong clock here")
            node.skew_s = skew_s
            node.spawn()
        cluster.settle()
        nodes = list(cluster.nodes.values())
        with Load(nodes) as load:
            load.wait_for_pushes(2_000)
            nodes[1].kill()
            load.wait_for_pushes()
            load.wait_for_queries()
            cluster.restart(nodes[1])
            load.wait_for_pushes()

        print_statistics("clocks that are minutes apart", load)
        assert load.given_up == 0
        assert load.reasons == []
        check_found(load, nodes)
        for node in nodes:
            with node.api() as api:
                api.flush()
        check_found(load, nodes)


@pytest.mark.nightly
def test_bucket_outage_loses_no_line(tmp_path):
    """Local disks fill up, pushes are refused with a reason, and later all recovers."""
    settings = {**SMALL_HEADS, "ingester.hot_tier_size": "256KB"}
    bucket, away = tmp_path / "chunks", tmp_path / "away"
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path, **settings))
        for name in NAMES:
            node = cluster.nodes[name] = Node(cluster, name, {"target": "all"})
            stack.enter_context(small_disk(node.data))
            node.spawn()
        stack.callback(cluster.__exit__)
        cluster.settle()
        nodes = list(cluster.nodes.values())
        with Load(nodes) as load:
            load.wait_for_pushes()
            bucket.rename(away)
            bucket.write_text("no folder")
            until(lambda: load.refused.total() > 20, seconds=200)
            while_full = push_to(nodes[0])
            bucket.unlink()
            away.rename(bucket)
            for node in nodes:
                until(lambda n=node: push_to(n).status == 204, seconds=240)
            load.wait_for_pushes()
            load.wait_for_queries()

        print_statistics("bucket away", load)
        assert while_full.status == 503
        assert "disk is" in while_full.text
        check_found(load, nodes)


def push_to(node):
    """Return the response to a push, which shows whether the disks have room."""
    line = [({"test": "room"}, [(time.time_ns(), "x")])]
    with node.api() as api:
        return api.push(line)


@pytest.mark.nightly
def test_bucket_that_fails_a_third_of_the_time_loses_no_line(tmp_path):
    """S3 returns errors, truncates responses, or drops them after doing the work."""
    rng = random.Random(1)
    with contextlib.ExitStack() as stack:
        server = RcloneServer(tmp_path / "s3")
        stack.callback(server.stop)
        proxy = FaultProxy(server.port)
        stack.callback(proxy.stop)
        config = server.config(port=proxy.port)
        with contextlib.closing(new_client(config)) as client:
            client.create_bucket(Bucket=config.bucket)
        cluster = Cluster(
            tmp_path,
            **SMALL_HEADS,
            **{"ingester.hot_tier_size": "256KB"},
            **s3_of(config),
        )
        stack.enter_context(cluster)
        nodes = cluster.add(*NAMES)
        proxy.faults.fault = lambda *_: rng.choices(FAULTS, (14, 2, 2, 2))[0]
        with Load(nodes) as load:
            for victim in nodes:
                load.wait_for_pushes(2_000)
                victim.kill()
                load.wait_for_pushes()
                cluster.restart(victim)
            until(lambda: set(FAULTS) <= set(proxy.faults.injected[100:]), seconds=120)
            load.wait_for_queries()

        print_statistics("a bucket that fails", load)
        assert load.given_up == 0
        check_found(load, nodes)
        for node in nodes:
            with node.api() as api:
                until(lambda a=api: a.request("POST", "/flush").status == 204)
        check_found(load, nodes)


def s3_of(config):
    """Return the settings of a bucket."""
    values = {
        "bucketnames": config.bucket,
        "endpoint": config.endpoint,
        "insecure": "true",
        "s3forcepathstyle": "true",
        "access_key_id": config.access_key_id,
        "secret_access_key": config.secret_access_key.get_secret_value(),
        "backoff_config.min_period": "5ms",
        "backoff_config.max_retries": "12",
    }
    settings = {f"common.storage.s3.{key}": value for key, value in values.items()}
    return settings | {"common.storage.filesystem.chunks_directory": '""'}


@contextlib.contextmanager
def small_disk(folder):
    """Mount a file system of a few MiB on the folder."""
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=6m", "tmpfs", str(folder)]
    mounted = subprocess.run(mount, capture_output=True, text=True)
    if mounted.returncode:
        pytest.skip(f"may not mount: {mounted.stderr.strip()}")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", str(folder)], check=True)


def kill_together(nodes):
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.kill()


def shut_down(node):
    with node.api() as api:
        assert api.request("POST", "/ingester/shutdown").status == 204


def ask_to_leave(node):
    """Request the shutdown of a node that will be killed before it responds."""
    with contextlib.suppress(OSError, http.client.HTTPException):
        shut_down(node)


def lines_about(substring, node):
    return [line for line in node.log.read_text().splitlines() if substring in line]
