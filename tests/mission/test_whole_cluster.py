"""Three real members with default limits, on a real etcd, MinIO and memcached."""

import base64
import contextlib
import io
import json
import re
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pyarrow.parquet as pq
import pytest
from e2e.harness import NS_PER_S, Api, Server
from fakes.required import require
from fakes.waiting import until
from pymemcache import Client

from launcher.cluster import BUCKET, LocalCluster
from launcher.install import SERVERS
from launcher.programs import freeze

pytestmark = pytest.mark.slow

RATE_BYTES = 2_048
PUSH_BYTES = 512
PATIENT = {
    # No timeout ends before a test does, so a wait for a frozen member fails it.
    "common.ring.heartbeat_timeout": "30m",
    "ingester_client.remote_timeout": "30m",
    "chunk_store_config.chunk_cache_config.memcached_client.timeout": "1m",
}


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    for name in SERVERS:
        require(name)
    folder = tmp_path_factory.mktemp("mission")
    limits = dict.fromkeys(
        ("ingestion_rate_mb", "ingestion_burst_size_mb"), RATE_BYTES / 2**20
    )
    (folder / "overrides").write_text(json.dumps({"overrides": {"limited": limits}}))
    settings = {
        "auth_enabled": "false",
        "tenants_enabled": "true",
        "runtime_config.file": str(folder / "overrides"),
        "common.ring.heartbeat_period": "1s",
    }
    with LocalCluster(folder, 3, settings=PATIENT | settings) as cluster:
        yield cluster
        for member in cluster.members.values():
            if member.is_running:
                member.kill()  # faster than a stop


@pytest.fixture
def members(running):
    return healed(running)


def healed(cluster):
    """Start the members that were killed; return all when each reaches the others."""
    cluster.start_stopped()
    for member in (members := [*cluster.members.values()]):
        until(lambda member=member: states_at(member) == ["ready"] * 3)
    return members


def states_at(member):
    return [each["state"] for each in get(member, "/status")["members"]]


def get(member, path):
    with Api(member.port) as api:
        response = api.request("GET", path, headers={"Accept": "application/json"})
    return json.loads(response.body)


def metric(member, name):
    with Api(member.port) as api:
        return api.metric(name)


def push(member, tenant, *lines):
    """Push each line to a stream of its own."""
    streams = [({"app": f"a{n}"}, [(time.time_ns(), s)]) for n, s in enumerate(lines)]
    with Api(member.port, tenant) as api:
        return api.push(streams)


def lines_at(member, tenant):
    with Api(member.port, tenant) as api:
        found = api.query_range('{app=~".+"}').data()["result"]
    return sorted(line for stream in found for _, line in stream["values"])


def pack_keys(s3, bucket, tenant):
    listing = s3.list_objects_v2(Bucket=bucket, Prefix=f"{tenant}/packs/")
    return [each["Key"] for each in listing.get("Contents", ())]


@contextlib.contextmanager
def frozen(member):
    freeze(member.pid)
    try:
        yield
    finally:
        member.process.send_signal(signal.SIGCONT)


def test_invalid_labels_lines_and_timestamps_are_refused_and_the_rest_stored(members):
    now_ns, day_ns = time.time_ns(), 86_400 * NS_PER_S
    entries = [
        (now_ns - 8 * day_ns, "old"),
        (now_ns + day_ns, "future"),
        (now_ns, "x" * 300_000),
        (now_ns, "valid"),
    ]
    with Api(members[0].port, "checked") as api:
        of_labels = api.push([({"app": "a", "a-b": "c"}, [(now_ns, "labels")])])
        of_entries = api.push([({"app": "a"}, entries)])

    assert (of_labels.status, of_entries.status) == (400, 400)
    assert of_labels.text.startswith("couldn't parse labels")
    for reason in ("timestamp too old", "timestamp too new", "max entry size"):
        assert reason in of_entries.text
    assert lines_at(members[1], "checked") == ["valid"]


def test_tenants_with_equal_labels_are_separate_on_every_member(members):
    tenants = "north", "south", None
    for member, tenant in zip(members, tenants, strict=True):
        assert push(member, tenant, f"of {tenant}").status == 204

    for member in members:
        assert [lines_at(member, t) for t in tenants] == [[f"of {t}"] for t in tenants]
        assert {"north", "south", "fake"} <= {*get(member, "/session/tenants")["data"]}


def test_two_distributors_share_one_rate_limit(members):
    """Separate limits would sum to twice the rate, and equal shares to two thirds."""
    accepted = []

    def push_to_both():
        """Return the sum of the limits in the refusals, if both refuse."""
        responses = [push(each, "limited", "x" * PUSH_BYTES) for each in members[:2]]
        assert {each.status for each in responses} <= {204, 429}
        accepted.extend(PUSH_BYTES for each in responses if each.status == 204)
        limits = [re.search(r"limit: (\d+) bytes/sec", each.text) for each in responses]
        return all(limits) and sum(int(each[1]) for each in limits)

    until(lambda: 0.8 * RATE_BYTES < push_to_both() < 1.05 * RATE_BYTES)
    began_s = time.monotonic()
    until(push_to_both)  # both token buckets are empty after `began_s`
    accepted.clear()
    until(lambda: push_to_both() and sum(accepted) >= 4 * RATE_BYTES)

    # A slow machine only raises this bound. Each bucket began with less than one push.
    allowed = RATE_BYTES * (time.monotonic() - began_s) + 2 * PUSH_BYTES
    assert sum(accepted) <= 1.25 * allowed
    assert push(members[0], "other", "x" * 10 * RATE_BYTES).status == 204


def test_all_members_use_the_ring_that_etcd_has(running, members):
    with Api(running.etcd.port) as etcd:
        everything = json.dumps({"key": "AA==", "range_end": "AA=="})
        pairs = json.loads(etcd.request("POST", "/v3/kv/range", body=everything).body)
    entries = [
        json.loads(base64.b64decode(each["value"]))
        for each in pairs["kvs"]
        if b"/ingester/instances/" in base64.b64decode(each["key"])
    ]
    tokens = {each["id"]: each["tokens"] for each in entries}

    assert tokens.keys() == running.members.keys()
    assert all(tokens.values())
    for member in members:
        assert {s["id"]: s["tokens"] for s in get(member, "/ring")["shards"]} == tokens


def test_push_waits_for_a_second_replica_but_not_for_the_third(members):
    first, second, third = members
    fsyncs = "loki_ingester_wal_fsyncs"
    with ThreadPoolExecutor() as pool, frozen(third):
        with frozen(second):
            before = metric(first, fsyncs)
            pending = pool.submit(push, first, "quorum", "waits")
            until(lambda: metric(first, fsyncs) > before)
            with pytest.raises(TimeoutError):
                pending.result(timeout=1)

        assert pending.result().status == 204
        assert lines_at(second, "quorum") == ["waits"]


def test_acknowledged_lines_survive_kill_9_of_one_two_and_all_members(running, members):
    first, second, third = members
    lines = [f"line {number:02}" for number in range(40)]
    assert push(first, "killed", *lines[:20]).status == 204

    first.kill()
    assert push(second, "killed", *lines[20:]).status == 204
    assert lines_at(third, "killed") == lines

    second.kill()
    assert push(third, "no-quorum", "x").status == 500
    with Api(third.port, "killed") as api:
        assert api.query_range('{app=~".+"}').status == 500

    third.kill()
    for member in healed(running):
        assert lines_at(member, "killed") == lines
        assert metric(member, "loki_ingester_wal_recovered_entries_total") > 0


def test_flush_writes_parquet_files_to_s3_and_queries_count_lines_once(
    running, members
):
    assert push(members[0], "flushed", "one", "two").status == 204

    for member in members:
        with Api(member.port) as api:
            api.flush()

    with contextlib.closing(running.minio.client()) as s3:
        keys = pack_keys(s3, BUCKET, "flushed")
        packs = [s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() for key in keys]
    assert len(packs) >= 2
    for pack in packs:
        assert sorted(pq.read_table(io.BytesIO(pack))["line"].to_pylist()) == [
            "one",
            "two",
        ]
    assert lines_at(members[1], "flushed") == ["one", "two"]


def test_lines_are_read_from_s3_and_then_from_memcached(running):
    """In the end, neither the bucket nor a disk has the pack."""
    bucket = running.minio.new_bucket()
    settings = PATIENT | running.minio.settings(bucket) | running.memcached.settings()
    with (
        Server(settings) as server,
        contextlib.closing(running.minio.client()) as s3,
        contextlib.closing(Client(running.memcached.address)) as cache,
    ):
        server.start()
        assert push(server, None, "one", "two").status == 204
        with Api(server.port) as api:
            api.flush()
        restart_with_an_empty_disk(server)

        def is_all_cached():
            """Values are written in the background, so the next query may miss too."""
            misses = cache.stats()[b"get_misses"]
            assert lines_at(server, None) == ["one", "two"]
            return cache.stats()[b"get_misses"] == misses

        until(is_all_cached)
        [key] = pack_keys(s3, bucket, "fake")
        s3.delete_object(Bucket=bucket, Key=key)
        restart_with_an_empty_disk(server)

        assert lines_at(server, None) == ["one", "two"]


def restart_with_an_empty_disk(server):
    assert server.stop() == 0
    shutil.rmtree(server.data)
    server.start()
