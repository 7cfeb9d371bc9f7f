"""A store moves from a directory to a bucket, and on to a cluster, with every line.

The steps are those of docs/operate/moving.md.
"""

import time
from contextlib import closing

import pytest
from e2e.harness import Api, Server
from e2e_cluster.harness import Cluster
from fakes.minio_server import MinioServer
from fakes.releases import RELEASED, prefix_of

from launcher.programs import StartFailed

NO_HOT_TIER = {"ingester.hot_tier_size": "0", "tenants_enabled": "true"}
DIRECTORY = "common.storage.filesystem.chunks_directory"


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with MinioServer(tmp_path_factory.mktemp("minio")) as minio:
        yield minio


def push(server, pushed, *, flushes):
    pushed.append((time.time_ns(), f"line {len(pushed)}"))
    with Api(server.port, "shop") as api:
        assert api.push([({"app": "web"}, pushed[-1:])]).status == 204
        if flushes:
            api.flush()


def lines_of(server):
    with Api(server.port, "shop") as api:
        start_ns = (now_ns := time.time_ns()) - 3600 * 10**9
        return api.lines('{app="web"}', start_ns=start_ns, end_ns=now_ns)


def copy(folder, minio, bucket, *, without="\0"):
    with closing(minio.client()) as client:
        for path in folder.rglob("*"):
            key = str(path.relative_to(folder))
            if path.is_file() and without not in key:
                client.put_object(Bucket=bucket, Key=key, Body=path.read_bytes())


def refusal_of(server, settings):
    before, server.settings = server.settings, server.settings | settings
    server.log.unlink()
    with pytest.raises(StartFailed) as failure:
        server.start()
    server.settings = before
    return str(failure.value)


@pytest.mark.nightly
def test_store_grows_to_a_bucket_and_to_a_cluster(minio, tmp_path):
    pushed, bucket = [], minio.new_bucket()
    in_bucket = minio.settings(bucket)
    with Server(NO_HOT_TIER, directory=tmp_path) as server:
        server.start()
        push(server, pushed, flushes=True)
        push(server, pushed, flushes=False)
        server.stop()

        assert "docs/operate/moving.md" in refusal_of(server, in_bucket)
        copy(server.data / "chunks", minio, bucket, without="/packs/")
        assert "lacks 1 of its objects" in refusal_of(server, in_bucket)
        copy(server.data / "chunks", minio, bucket)
        server.settings |= in_bucket
        server.start()
        assert lines_of(server) == pushed

        push(server, pushed, flushes=True)
        push(server, pushed, flushes=False)
        server.stop()
        for wrong, reason in (
            ({"common.storage.prefix": "other"}, "is not this data directory's store"),
            ({"common.storage.s3.bucketnames": '""'}, "an outdated copy"),
        ):
            assert reason in refusal_of(server, wrong)

    with Cluster(tmp_path, **in_bucket) as cluster:
        del cluster.settings[DIRECTORY], cluster.settings["common.replication_factor"]
        nodes = cluster.add("a", **{"common.path_prefix": str(server.data)})
        nodes += cluster.add("b", "c")
        push(nodes[1], pushed, flushes=False)

        assert [lines_of(node) for node in nodes] == [pushed] * 3
        assert nodes[2].status()["cluster"]["misconfigurations"] == []
        with nodes[2].api() as api:
            assert api.query_range('{app="web"}').data()["result"] == []


def test_store_of_the_last_release_is_not_left_behind(minio, tmp_path):
    pushed, bucket = [], minio.new_bucket()
    with Server(NO_HOT_TIER) as server:
        server.prefix = prefix_of(RELEASED, tmp_path)
        server.start()
        push(server, pushed, flushes=True)
        server.stop()
        server.prefix = ()

        assert "has no lines" in refusal_of(server, minio.settings(bucket))
        copy(server.data / "chunks", minio, bucket)
        server.settings |= minio.settings(bucket)
        server.start()

        assert lines_of(server) == pushed
