"""Real clusters are broken in ordinary ways, and any member names each cause."""

import contextlib
import json
import re
import signal
import subprocess
import threading
import time

import pytest
from e2e.harness import Api
from e2e_cluster.harness import Cluster
from fakes.etcd_server import EtcdCluster
from fakes.required import require
from fakes.skewed_clock import prefix_of
from fakes.waiting import until

from launcher.cluster import BUCKET, LocalCluster
from launcher.member import PROGRAM

NAMED_S_MAX = 60


def status_of(member):
    with Api(member.port) as api:
        return json.loads(api.get("/status").body)


def problems_of(member):
    return {each["kind"]: each for each in status_of(member)["problems"]}


@pytest.mark.nightly
def test_any_member_names_the_ruler_with_an_invalid_rule_file(tmp_path):
    (folder := tmp_path / "rules/fake").mkdir(parents=True)
    (folder / "shop.yaml").write_text("groups: [")
    with Cluster(tmp_path, **{"common.replication_factor": "1"}) as cluster:
        settings = {"ruler_storage.local.directory": str(folder.parent)}
        cluster.spawn("ruler", target="ruler", **settings)
        [other] = cluster.add("other")

        problem = until(lambda: problems_of(other).get("rules_not_loaded"))

    assert (problem["members"], "shop.yaml" in problem["message"]) == (["ruler"], True)


@pytest.mark.nightly
def test_reader_reports_the_problems_and_refusals_of_processes_without_a_port(tmp_path):
    overrides = tmp_path / "overrides.yaml"
    overrides.touch()
    with Cluster(tmp_path, **{"common.replication_factor": "1"}) as cluster:
        limit = {"limits_config.max_global_streams_per_user": "1"}
        ingester = cluster.spawn("ingester", target="ingester", **limit)
        settings = {
            "runtime_config.file": str(overrides),
            "runtime_config.period": "1s",
        }
        front = cluster.spawn("front", target="distributor", **settings)
        [reader] = cluster.add("reader", target="read")
        until(
            lambda: [m["state"] for m in status_of(reader)["members"]] == ["ready"] * 3
        )

        overrides.write_text("[")
        streams = [({"id": str(n)}, [(time.time_ns(), "x")]) for n in range(3)]
        with front.api() as api:
            assert api.push(streams).status == 429

        problem = until(lambda: problems_of(reader).get("overrides_not_reloaded"))
        assert problem["members"] == ["front"]
        with reader.api() as api:
            [refusal] = until(lambda: api.get("/loki/api/v1/refusals").data())
            assert (refusal["lines"], "is id (1 " in refusal["detail"]) == (2, True)
            released = api.request("POST", "/loki/api/v1/release_streams?idle=0")
            assert released.data() == {"released": 1}
        front.kill()
        assert until(lambda: problems_of(reader).get("member_silent"))["members"] == [
            "front"
        ]
        ingester.pause()
        done = subprocess.run(
            [PROGRAM, "status", "--addr", reader.url], capture_output=True, text=True
        )
        assert done.returncode == 1
        assert re.search(
            r"CRITICAL: (No response from|Missing.*:) ingester", done.stdout
        )


@pytest.mark.nightly
def test_dead_server_of_etcd_is_named_while_the_others_work(tmp_path):
    cluster = Cluster(tmp_path, **{"common.replication_factor": "1"})
    cluster.etcd = EtcdCluster(tmp_path / "etcd")
    with cluster:
        [node] = cluster.add("a")
        dead = cluster.etcd.members[2]

        dead.kill()

        until(lambda: [*problems_of(node)] == ["etcd_server_down"], seconds=NAMED_S_MAX)
        assert dead.endpoint in problems_of(node)["etcd_server_down"]["message"]
        dead.start()
        until(lambda: not problems_of(node))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three members with the default timeouts."""
    for name in ("etcd", "minio", "memcached"):
        require(name)
    folder = tmp_path_factory.mktemp("cluster")
    (folder / "overrides.yaml").touch()
    settings = {"runtime_config.file": f"{folder}/overrides.yaml"}
    with LocalCluster(folder, 3, settings=settings) as cluster:
        yield cluster


def killed(name):
    @contextlib.contextmanager
    def fault(cluster):
        (cluster.servers | cluster.members)[name].kill()
        yield
        cluster.start_stopped()

    return fault


@contextlib.contextmanager
def frozen_member(cluster):
    cluster.members["member-2"].process.send_signal(signal.SIGSTOP)
    yield
    cluster.members["member-2"].process.send_signal(signal.SIGCONT)


def frozen(name):
    @contextlib.contextmanager
    def fault(cluster):
        cluster.servers[name].pause()
        yield
        cluster.servers[name].resume()

    return fault


def restarted_with(prefix=lambda _: (), **changes):
    @contextlib.contextmanager
    def fault(cluster):
        member = cluster.members["member-2"]
        before = member.settings, member.prefix
        member.stop()
        member.settings = member.settings | changes
        member.prefix = *member.prefix, *prefix(cluster.folder)
        member.launch()
        yield
        member.stop()
        member.settings, member.prefix = before
        member.start()

    return fault


@contextlib.contextmanager
def full_etcd(cluster):
    alarm = {"alarm": "NOSPACE", "memberID": "1"}
    with Api(cluster.etcd.port) as api:
        path = "/v3/maintenance/alarm"
        api.request("POST", path, body=json.dumps(alarm | {"action": "ACTIVATE"}))
        yield
    with Api(cluster.etcd.port) as api:
        api.request("POST", path, body=json.dumps(alarm | {"action": "DEACTIVATE"}))


@contextlib.contextmanager
def lost_bucket(cluster):
    bucket = cluster.folder / "minio" / "data" / BUCKET
    away = bucket.rename(cluster.folder / "away")
    yield
    away.rename(bucket)


@contextlib.contextmanager
def invalid_overrides(cluster):
    (cluster.folder / "overrides.yaml").write_text("overrides: [")
    yield
    (cluster.folder / "overrides.yaml").write_text("")


FAULTS = {
    "member killed": (killed("member-2"), "ingesters_missing"),
    "member hangs": (frozen_member, "ingesters_missing"),
    "etcd killed": (killed("etcd"), "etcd_unreachable"),
    "etcd hangs": (frozen("etcd"), "etcd_unreachable etcd_unwritable"),
    "etcd full": (full_etcd, "etcd_unwritable"),
    "S3 killed": (killed("minio"), "bucket_fails"),
    "S3 hangs": (frozen("minio"), "bucket_fails"),
    "bucket lost": (lost_bucket, "bucket_fails"),
    "memcached killed": (killed("memcached"), "cache_fails"),
    "invalid overrides": (invalid_overrides, "overrides_not_reloaded"),
    "full disk": (
        restarted_with(**{"ingester.disk_ceiling_ratio": "0.0001"}),
        "disk_fails",
    ),
    "other prefix": (
        restarted_with(**{"common.storage.prefix": "other"}),
        "misconfiguration",
    ),
    "other tenancy": (restarted_with(auth_enabled="false"), "misconfiguration"),
    "wrong address": (
        restarted_with(**{"common.instance_addr": "127.0.0.9"}),
        "misconfiguration",
    ),
    "wrong clock": (
        restarted_with(lambda folder: prefix_of(folder, skew_s=300)),
        "clocks_differ",
    ),
}


@pytest.mark.nightly
@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_named_within_a_minute_and_ends_with_its_cause(cluster, name):
    (fault, kinds), asked = FAULTS[name], cluster.members["member-1"]
    until(lambda: not problems_of(asked), seconds=120)

    with fault(cluster):
        began_s = time.monotonic()
        until(lambda: {*kinds.split()} & {*problems_of(asked)}, seconds=NAMED_S_MAX)
        named_s, found = time.monotonic() - began_s, status_of(asked)["problems"]

    print(f"\n{name}: {named_s:.0f} s: {[p['message'] for p in found]}")  # noqa: T201
    assert named_s <= NAMED_S_MAX
    assert {*kinds.split()} & {each["kind"] for each in found}
    until(lambda: not problems_of(asked), seconds=120)


@pytest.mark.nightly
def test_rolling_restart_shows_only_the_member_that_is_away(cluster):
    def watch(asked, is_done, seen):
        while not is_done.wait(0.05):
            seen += status_of(asked)["problems"]

    names = [*cluster.members]
    until(lambda: not problems_of(cluster.members[names[0]]), seconds=120)
    for name, other in zip(names, [*names[1:], names[0]], strict=True):
        seen, is_done = [], threading.Event()
        thread = threading.Thread(
            target=watch, args=(cluster.members[other], is_done, seen)
        )
        thread.start()
        cluster.members[name].restart()
        time.sleep(20)
        is_done.set()
        thread.join()

        assert {tuple(each["members"]) for each in seen} == {(name,)}
        assert not problems_of(cluster.members[other])
