"""S3 through a fault-injecting proxy: no data is lost or corrupted."""

import contextlib
import random
import subprocess
import warnings

import pytest
from botocore.exceptions import ClientError
from fakes.fault_proxy import FaultProxy
from fakes.required import require
from fakes.s3_servers import MotoServer, RcloneServer
from prometheus_client import CollectorRegistry

from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.storage.retries import BucketMetrics
from loki_py.storage.s3.store import S3Store, new_client

pytestmark = pytest.mark.slow

KINDS = ((b"POST", b"?uploads"), (b"PUT", b"partNumber="), (b"POST", b"?uploadId="))
DATA = bytes(range(256)) * 2000
MANY_RETRIES = {"min_period": "1ms", "max_period": "20ms", "max_retries": 12}


@pytest.fixture(scope="module")
def rclone(tmp_path_factory):
    server = RcloneServer(tmp_path_factory.mktemp("rclone"))
    yield server
    server.stop()


@pytest.fixture(scope="module")
def moto():
    server = MotoServer()
    yield server
    server.stop()


@contextlib.contextmanager
def through_proxy(server, **settings):
    """Yield a store behind the proxy, the proxy's faults, and the metrics."""
    proxy = FaultProxy(server.port)
    config = server.config(port=proxy.port, **settings)
    client = new_client(config)
    client.create_bucket(Bucket=config.bucket)
    client.close()
    registry = CollectorRegistry()
    store = S3Store(config, BucketMetrics(registry, "s3"), part_bytes=5 << 20)
    store.start()
    try:
        yield store, proxy.faults, registry
    finally:
        proxy.faults.fault = lambda _number, _first: ""
        store.close()
        proxy.stop()


def often(seed, chance, *injected):
    """Return a seeded function that picks a fault for a share of the requests."""
    chosen = random.Random(seed)
    return lambda _number, _first: (
        chosen.choice(injected) if chosen.random() < chance else ""
    )


@pytest.mark.parametrize("server_name", ["rclone", "moto"])
def test_no_data_is_lost_if_30_percent_of_requests_fail(request, server_name):
    """30 % get a 503, are cut short, or succeed but lose their response."""
    server = request.getfixturevalue(server_name)
    with through_proxy(server, backoff_config=MANY_RETRIES) as (store, faults, _):
        faults.fault = often(1, 0.3, "503", "cut", "lost")
        keys = [f"t/packs/{number}" for number in range(12)]
        for key in keys:
            store.put(key, key.encode() + DATA)
        for key in keys:
            assert store.get(key) == key.encode() + DATA
            file = store.open_input(key)
            assert file.read_at(100_000, 5) == (key.encode() + DATA)[5:100_005]
        assert sorted(store.list("t/packs/")) == sorted(keys)
        for key in keys[:4]:
            store.delete(key)

        assert sorted(store.list("")) == sorted(keys[4:])
        assert sum(fault != "" for fault in faults.injected) > 10


def test_large_upload_survives_failing_requests(moto, tmp_path):
    """The first response to each step (create, upload part, complete) is lost."""
    data = DATA * 23
    source = tmp_path / "pack"
    source.write_bytes(data)
    with through_proxy(moto, backoff_config=MANY_RETRIES) as (store, faults, _):
        lost = set()

        def fault(_number, first):
            """Lose the response to the first request of each kind."""
            line = first.partition(b" HTTP/")[0]
            kinds = [kind for kind in KINDS if line.startswith(kind[0])]
            kind = next((kind for kind in kinds if kind[1] in line), None)
            if kind and kind not in lost:
                lost.add(kind)
                return "lost"
            return ""

        faults.fault = fault
        store.put("t/packs/large", source)

        assert lost == set(KINDS)
        assert faults.injected.count("lost") == 3
        assert store.get("t/packs/large") == data


def test_put_is_retried_if_its_response_is_lost(rclone):
    with through_proxy(rclone) as (store, faults, registry):
        before = faults.requests
        faults.fault = lambda number, _first: "lost" if number == before else ""
        store.put("t/packs/1", DATA)

        assert faults.injected[before:] == ["lost", ""]
        assert store.get("t/packs/1") == DATA
        retried = {"operation": "S3.PutObject"}
        assert registry.get_sample_value("loki_s3_retries_total", retried) == 1


def test_stalled_request_times_out_and_is_retried(rclone):
    http = {"response_header_timeout": "300ms"}
    with through_proxy(rclone, http_config=http) as (store, faults, _):
        store.put("t/packs/1", DATA)
        before = faults.requests
        faults.fault = lambda number, _first: "stall" if number == before else ""

        assert store.get("t/packs/1") == DATA
        assert faults.injected[before:] == ["stall", ""]
        assert store._client.meta.config.read_timeout == 0.3


def test_outage_raises_unavailable_with_the_number_of_attempts(rclone):
    backoff = {"min_period": "1ms", "max_period": "2ms", "max_retries": 2}
    with through_proxy(rclone, backoff_config=backoff) as (store, faults, registry):
        faults.fault = lambda _number, _first: "503"

        with pytest.raises(Unavailable, match=r"S3\.GetObject of t/1: .*tried 3 times"):
            store.get("t/1")
        with pytest.raises(Unavailable, match="tried 3 times"):
            store.put("t/1", b"x")
        with pytest.raises(Unavailable):
            list(store.list("t/"))
        labels = {"operation": "S3.GetObject", "status_code": "503"}
        name = "loki_s3_request_duration_seconds_count"
        assert registry.get_sample_value(name, labels) == 3


def test_outage_exhausts_the_shared_retry_budget(rclone):
    """There is no retry storm, and the store is used again once it recovers."""
    backoff = {"min_period": "0s", "max_period": "0s", "max_retries": 60}
    with through_proxy(rclone, backoff_config=backoff) as (store, faults, registry):
        store.put("t/1", b"x")
        faults.fault = lambda _number, _first: "503"
        before = faults.requests
        for _ in range(4):
            with pytest.raises(Unavailable):
                store.get("t/1")

        # Without a budget there would be 244 requests. The budget refills, so the
        # exact number varies.
        assert faults.requests - before < 180
        assert registry.get_sample_value("loki_s3_retries_refused_total") >= 1
        faults.fault = lambda _number, _first: ""
        assert store.get("t/1") == b"x"


def test_wrong_secret_key_fails_at_startup(rclone):
    config = rclone.config(secret_access_key="not-the-secret")
    store = S3Store(config, BucketMetrics(CollectorRegistry(), "s3"))

    with pytest.raises(Unavailable, match="SignatureDoesNotMatch"):
        store.start()
    store.close()


def test_missing_bucket_fails_at_startup(moto):
    store = S3Store(moto.config(), BucketMetrics(CollectorRegistry(), "s3"))

    with pytest.raises(Unavailable, match="NoSuchBucket"):
        store.start()
    store.close()


def test_unreachable_store_does_not_prevent_startup(rclone):
    """Pushes go to the local disk; the bucket is only needed later."""
    config = rclone.config(port=1)
    store = S3Store(config, BucketMetrics(CollectorRegistry(), "s3"))
    store.start()

    with pytest.raises(Unavailable, match="tried 6 times"):
        store.get("t/1")
    store.close()


def test_object_with_a_wrong_checksum_is_not_returned(moto):
    """The checksum in the object's metadata is verified when all of it is read."""
    config = moto.config(backoff_config={"max_retries": 0})
    client = new_client(config)
    client.create_bucket(Bucket=config.bucket)
    client.put_object(
        Bucket=config.bucket, Key="t/1", Body=b"changed", Metadata={"crc32c": "0" * 8}
    )
    client.close()
    store = S3Store(config, BucketMetrics(CollectorRegistry(), "s3"))
    store.start()

    with pytest.raises(Unavailable, match="CRC-32C"):
        store.get("t/1")
    store.close()


def test_encryption_is_requested_with_every_upload(moto, tmp_path):
    sse = {"type": "SSE-KMS", "kms_key_id": "alias/a", "kms_encryption_context": "{}"}
    source = tmp_path / "pack"
    source.write_bytes(DATA * 23)
    with through_proxy(moto, sse=sse) as (store, _, _):
        store.put("t/small", b"x")
        store.put("t/large", source)

        for key in ("t/small", "t/large"):
            response = store._client.head_object(Bucket=store._config.bucket, Key=key)
            assert response["ServerSideEncryption"] == "aws:kms"
            assert response["SSEKMSKeyId"] == "alias/a"


def test_range_read_of_an_object_deleted_after_opening_raises_not_found(rclone):
    with through_proxy(rclone) as (store, _, _):
        store.put("t/1", DATA)
        file = store.open_input("t/1")
        store.delete("t/1")

        assert file.read_at(10, len(DATA) - 10) == DATA[-10:]
        with pytest.raises(ObjectNotFound):
            file.read_at(10, 0)


def test_open_input_prefetches_the_requested_number_of_trailing_bytes(rclone):
    with through_proxy(rclone) as (store, _, _):
        store.put("t/1", DATA)
        file = store.open_input("t/1", len(DATA) - 1)
        store.delete("t/1")

        assert file.read_at(len(DATA) - 1, 1) == DATA[1:]


def test_certificates_are_verified_unless_disabled(request, tmp_path):
    cert, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    command = [
        require("openssl"),
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-nodes",
        "-days",
        "1",
    ]
    command += ["-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj", "/CN=s3"]
    command += ["-addext", "subjectAltName=IP:127.0.0.1"]
    command += ["-keyout", str(key), "-out", str(cert)]
    subprocess.run(command, check=True, capture_output=True)
    (tmp_path / "data" / "b").mkdir(parents=True)
    server = RcloneServer(tmp_path / "data", f"--cert={cert}", f"--key={key}")
    request.addfinalizer(server.stop)
    retries = {"max_retries": 0}

    def store_with(**http):
        config = server.config(
            bucketnames="b", insecure=False, http_config=http, backoff_config=retries
        )
        store = S3Store(config, BucketMetrics(CollectorRegistry(), "s3"))
        store.start()
        return store

    trusting = store_with(ca_file=str(cert))
    trusting.put("t/1", b"x")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # urllib3 warns on every request
        careless = store_with(insecure_skip_verify=True)
        assert careless.get("t/1") == b"x"
    careful = store_with()
    with pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
        careful.get("t/1")
    for store in (trusting, careless, careful):
        store.close()


@pytest.mark.parametrize("fault", ["", "503", "cut", "refused", "shifted"])
def test_range_comes_through_boto3_if_the_presigned_url_fails(moto, fault):
    """After a refusal or a wrong response, presigned URLs are not used for a while."""
    changes = {"refused": (b" 206 ", b" 403 "), "shifted": (b"bytes 5-", b"bytes 0-")}
    with through_proxy(moto) as (store, faults, _):
        store.put("t/packs/a", DATA)
        file, presigned = store.open_input("t/packs/a"), []

        def choose(_number, first):
            presigned.append(b"Signature=" in first.partition(b"\r\n")[0])
            return fault if presigned[-1] and fault not in changes else ""

        def rewrite(chunk):
            is_changed = presigned[-1] and fault in changes
            return chunk.replace(*changes[fault]) if is_changed else chunk

        faults.fault, faults.rewrite = choose, rewrite

        assert file.read_at(100_000, 5) == DATA[5:100_005]
        assert presigned == ([True, False] if fault else [True])
        assert file.read_at(1_000, 200_000) == DATA[200_000:201_000]
        assert (sum(presigned) == 2) == (fault in {"", "503"})


@pytest.mark.parametrize("retries", [0, 2])
def test_range_is_retried_only_after_a_pause_and_within_the_limit(
    rclone, monkeypatch, retries
):
    events = []
    backoff = {"max_retries": retries}
    with through_proxy(rclone, backoff_config=backoff) as (store, faults, _):
        store.put("t/1", DATA)
        file = store.open_input("t/1")
        faults.fault = lambda _number, _first: events.append("request") or "503"
        monkeypatch.setattr(
            "loki_py.storage.retries.backoff_s",
            lambda doublings, **_: events.append(f"pause {doublings}") or 0.001,
        )

        with pytest.raises(Unavailable, match=f"503.*tried {retries + 1} "):
            file.read_at(10, 0)

    expected = ["request", "pause 0", "request", "pause 1", "request"]
    assert events == expected[: 2 * retries + 1]


def test_upload_may_take_longer_than_the_timeouts_while_it_moves(moto):
    settings = {
        "http_config": {"dial_timeout": "200ms", "response_header_timeout": "1500ms"},
        "backoff_config": {"max_retries": 0},
    }
    with through_proxy(moto, **settings) as (store, faults, _):
        faults.upload_delay_s = 0.06

        store.put("t/1", DATA * 6)

        assert store.get("t/1") == DATA * 6


def test_denied_key_is_missing_only_if_a_listing_lacks_it(moto, monkeypatch):
    """Ceph denies a missing key to those who may list only one prefix."""

    def denied(*_, **__):
        raise ClientError({"Error": {"Code": "AccessDenied"}}, "GetObject")

    with through_proxy(moto) as (store, _, _):
        store.put("t/there", b"x")
        monkeypatch.setattr(store, "_get", denied)

        with pytest.raises(ObjectNotFound):
            store.get("t/the")
        with pytest.raises(Unavailable, match="AccessDenied"):
            store.get("t/there")
