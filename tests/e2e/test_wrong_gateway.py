"""A store behind a gateway that answers wrongly loses no line, and says what it got."""

import json
import shutil
import subprocess
import time

import pytest
from fakes.feeders import WEBHOOK, event_of, feeder_settings
from fakes.gateway import WITHOUT_ROUTE, Gateway, cut_listing, lost_write
from fakes.instrumented import running_first
from fakes.minio_server import MinioServer
from fakes.waiting import until
from harness import Api, Server

from launcher.member import PROGRAM

QUICK_PROBES = (
    "from loki_py.app.checks import probes; probes.PERIOD_S = probes.RETRY_S = 0.1"
)
QUERY = '{app="a"}'


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with MinioServer(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture
def gateway(minio):
    with Gateway(minio.port) as made:
        yield made


@pytest.fixture
def server(minio, gateway, tmp_path):
    settings = minio.settings(minio.new_bucket(), port=gateway.port) | {
        "common.storage.s3.backoff_config.max_retries": "0",
        "ingester.flush_check_period": "200ms",
    }
    with Server(settings, directory=tmp_path) as made:
        made.prefix = running_first(QUICK_PROBES)
        yield made


def flush(api, line):
    assert api.push([({"app": "a"}, [(time.time_ns(), line)])]).status == 204
    return api.request("POST", "/flush")


def problems_of(api):
    found = json.loads(api.get("/status").body)["problems"]
    return {each["kind"]: each["message"] for each in found}


def lines_of(api):
    now_ns = time.time_ns()
    found = api.lines(QUERY, start_ns=now_ns - 3_600 * 10**9, end_ns=now_ns)
    return [line for _, line in found]


def start_on_new_disk(server):
    server.kill()
    shutil.rmtree(server.data)
    server.start()


def test_flushes_and_queries_fail_until_the_bucket_answers_itself(server, gateway):
    gateway.instead = WITHOUT_ROUTE["plain 404"]
    server.start()
    with Api(server.port) as api:
        assert api.query_range(QUERY).status == 503
        assert "no route" in until(lambda: problems_of(api).get("bucket_fails"))
        for fault, text in (WITHOUT_ROUTE["page"], "Welcome"), (lost_write, "not have"):
            gateway.instead = fault
            assert flush(api, text).status == 503
            assert text in problems_of(api)["flush_fails"]
        gateway.instead = None
        until(lambda: not problems_of(api))

    gateway.instead = lambda r: cut_listing(r) if "index" in r.path else r.forward()
    start_on_new_disk(server)
    with Api(server.port) as api:
        assert api.query_range(QUERY).status == 503
        assert "truncated" in until(lambda: problems_of(api).get("bucket_fails"))
        gateway.instead = None
        assert lines_of(api) == ["Welcome", "not have"]
        until(lambda: not problems_of(api))


@pytest.mark.nightly
def test_verify_and_the_status_name_a_lost_flush_that_is_uploaded_again(server, minio):
    def verify(*more):
        options = [f"--set={key}={value}" for key, value in server.settings.items()]
        command = [PROGRAM, "verify", *options, *more]
        return subprocess.run(
            command, capture_output=True, text=True, cwd=server.directory
        )

    client, bucket = minio.client(), server.settings["common.storage.s3.bucketnames"]
    server.start()
    with Api(server.port) as api:
        assert flush(api, "paid").status == 204
        for each in client.list_objects_v2(Bucket=bucket, Prefix="fake/")["Contents"]:
            client.delete_object(Bucket=bucket, Key=each["Key"])
    client.close()
    found = verify()
    assert (found.returncode, "still has its lines" in found.stdout) == (1, True)
    assert "has no tenant" in verify("--bucket", f"s3://{bucket}").stderr

    with Api(server.port) as api:
        assert lines_of(api) == ["paid"]
        until(lambda: "were uploaded" in problems_of(api).get("flush_lost", ""))

    assert verify().returncode == 0
    start_on_new_disk(server)
    with Api(server.port) as api:
        assert lines_of(api) == ["paid"]


def test_feeder_keeps_an_event_while_its_source_has_no_route(server, minio, gateway):
    source = minio.new_bucket()
    server.settings |= feeder_settings(
        minio.settings(source, port=gateway.port), {"bucket": source}
    )
    server.settings["feeder.list_interval"] = "0s"
    event, no_route = json.dumps(event_of(source, "a.log")), WITHOUT_ROUTE["plain 404"]
    gateway.instead = lambda r: no_route(r) if f"/{source}/" in r.path else r.forward()
    server.start()
    with Api(server.port) as api:
        assert api.request("POST", WEBHOOK, body=event.encode()).status == 503

        gateway.instead = None

        assert api.request("POST", WEBHOOK, body=event.encode()).status < 300


@pytest.mark.nightly
def test_class_with_a_minimum_duration_applies_only_to_the_last_merge(server, gateway):
    in_class = []

    def instead(request):
        if request.headers.get("x-amz-storage-class") == "STANDARD_IA":
            in_class.append(request.path.split("/")[3])
        return request.forward()

    gateway.instead = instead
    server.settings["common.storage.s3.storage_class"] = "STANDARD_IA"
    server.start()
    with Api(server.port) as api:
        for number in range(9):
            assert flush(api, f"line {number}").status == 204
            if number == 7:  # a size tier is full
                assert json.loads(api.request("POST", "/compactor/run").body)["days"]
        assert in_class == []

        api.request("POST", "/compactor/run", params={"closed": "true"})

    assert set(in_class) == {"packs"}
