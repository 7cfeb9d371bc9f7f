"""The feeder imports from a real MinIO, and from moto's S3 with SQS notifications."""

import asyncio
import gzip
import io
import json
import zipfile
from collections import Counter
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass

import boto3
import httpx
import polars as pl
import pytest
from botocore.exceptions import ClientError
from fakes.feeders import WEBHOOK, event_of, feeder_settings
from fakes.minio_server import MinioServer
from fakes.s3_servers import MotoServer
from fakes.waiting import eventually

from launcher.minio import ACCESS_KEY, REGION, SECRET_KEY
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config
from loki_py.distributor.backfill import Backfill
from loki_py.errors import NotReady
from loki_py.importing.feeder import reader, service, sqs
from loki_py.importing.feeder.routing import Prefix

pytestmark = pytest.mark.slow

TIME = "2024-03-01T10:00:00Z"
DAY = {"start": "2024-03-01T00:00:00Z", "end": "2024-03-02T00:00:00Z"}
NO_LISTING = {"feeder.list_interval": "0s"}


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with MinioServer(tmp_path_factory.mktemp("minio")) as server:
        yield server


@dataclass
class Bucket:
    """A bucket with log files."""

    client: object
    name: str
    store_settings: dict

    def put(self, key, body):
        self.client.put_object(Bucket=self.name, Key=key, Body=body)

    def settings(self, **source):
        return feeder_settings(self.store_settings, {"bucket": self.name, **source})


@pytest.fixture
def bucket(minio):
    name = minio.new_bucket()
    with closing(minio.client()) as client:
        yield Bucket(client, name, minio.settings(name))


@dataclass
class Store:
    """A client for a loki_py instance that runs in the test's process."""

    http: httpx.AsyncClient
    services: dict

    async def notify(self, bucket, *keys):
        response = await self.http.post(WEBHOOK, json=event_of(bucket.name, *keys))
        return response.status_code

    async def status(self):
        return (await self.http.get("/feeder")).raise_for_status().json()

    async def retry(self, **params):
        return (await self.http.post("/feeder/retry", params=params)).json()

    async def get(self, route, tenant="fake", **params):
        response = await self.http.get(
            f"/loki/api/v1/{route}",
            params=DAY | params,
            headers={"X-Scope-OrgID": tenant},
        )
        return response.raise_for_status().json()["data"]

    async def lines(self, tenant="fake"):
        """Return the number of entries for each (source object key, line) pair."""
        query = '{service_name=~".+"}'
        found = await self.get("query_range", tenant, query=query, limit=5000)
        return Counter(
            (each["stream"]["s3_object"].split("/", 3)[3], line.removeprefix(TIME))
            for each in found["result"]
            for _, line in each["values"]
        )

    async def list(self, bucket):
        listing = await self.services["feeder-listing"].run_once(
            Prefix(bucket.name, "")
        )
        assert not listing.error
        return listing.outcomes


@asynccontextmanager
async def running(folder, settings):
    own = {"common.path_prefix": folder, "otlp.grpc_listen_port": 0, **settings}
    config = parse_config("", assignments=[f"{k}={v}" for k, v in own.items()])
    wired = wire(config, LogLevel())
    await wired.lifecycle.start()
    transport = httpx.ASGITransport(wired.app)
    try:
        async with httpx.AsyncClient(transport=transport, base_url="http://t") as http:
            yield Store(http, wired.lifecycle.services)
    finally:
        await wired.lifecycle.stop()


def text_of(*lines):
    return "".join(f"{TIME}{line}\n" for line in lines).encode()


async def test_identical_lines_of_different_objects_are_all_stored(tmp_path, bucket):
    keys = ["a.log", "ü b+c.log.gz"]
    bucket.put(keys[0], text_of(" same", " same"))
    bucket.put(keys[1], gzip.compress(text_of(" same", " same")))
    bucket.put("empty", b"")
    async with running(tmp_path, bucket.settings() | NO_LISTING) as store:
        sent = [store.notify(bucket, *keys, "empty", "missing") for _ in range(3)]
        assert await asyncio.gather(*sent) == [204] * 3

        assert await store.lines() == {(key, " same"): 2 for key in keys}
        series = await store.get("series", **{"match[]": '{service_name=~".+"}'})
        assert series == [{"service_name": bucket.name}]
        objects = (await store.status())["objects"]
        assert (objects["stored"], objects["known"], objects["gone"]) == (3, 6, 3)
        assert (await store.http.post(WEBHOOK, content=b"{}")).status_code == 400


async def test_tenant_and_labels_come_from_the_key_for_any_format(tmp_path, bucket):
    parquet = io.BytesIO()
    pl.DataFrame({"time": [TIME], "message": ["row"]}).write_parquet(parquet)
    bucket.put("in/a/api/1.parquet", parquet.getvalue())
    bucket.put("in/b/web/1.csv", f"time,message\n{TIME},cell\n".encode())
    bucket.put("in/no tenant/web/1.log", text_of(" x"))
    bucket.put("out/a/api/1.log", text_of(" x"))
    pattern = "(?P<tenant>[^/]+)/(?P<app>[^/]+)/.*"
    settings = bucket.settings(prefix="in/", key_pattern=pattern)
    async with running(tmp_path, settings | {"auth_enabled": "true"}) as store:

        async def is_listed():
            listings = (await store.status())["listings"]
            return listings and not listings[0]["is_running"]

        await eventually(is_listed)
        assert await store.notify(bucket, "out/a/api/1.log") == 204

        assert await store.lines("a") == {("in/a/api/1.parquet", "row"): 1}
        assert await store.lines("b") == {("in/b/web/1.csv", "cell"): 1}
        assert await store.get("label/service_name/values", "b") == ["web"]
        status = await store.status()
        assert status["listings"][0]["outcomes"] == {"stored": 2, "quarantined": 1}
        assert "unsupported character" in status["quarantined"][0]["reason"]


async def test_bucket_listing_skips_imported_objects_and_the_stores_own_files(
    tmp_path, bucket, monkeypatch
):
    monkeypatch.setattr("loki_py.importing.feeder.listing.RECEIPTS_MAX", 2)
    sources = {"feeder.sources": json.dumps([{"bucket": bucket.name}])}
    settings = bucket.store_settings | sources | NO_LISTING

    def receipts():
        found = bucket.client.list_objects_v2(Bucket=bucket.name, Prefix="@feeder/")
        return found["KeyCount"]

    for key in "abc":
        bucket.put(key, text_of(" first"))
    async with running(tmp_path, settings) as store:
        assert await store.list(bucket) == {"stored": 3}
        await store.http.post("/flush")
        # The listing skips the two objects whose receipts fit in memory (RECEIPTS_MAX).
        # The third receipt is looked up separately, and its object counts as "known".
        assert await store.list(bucket) == {"known": 1}
    monkeypatch.undo()
    bucket.put("a", text_of(" first", " second"))
    bucket.client.delete_object(Bucket=bucket.name, Key="b")
    async with running(tmp_path, settings) as store:
        assert await store.list(bucket) == {"stored": 1}
        assert await store.list(bucket) == {}

        expected = {(key, " first"): 1 for key in "abc"} | {("a", " second"): 1}
        assert await store.lines() == expected
        assert receipts() == 2


async def test_unreadable_objects_are_quarantined_and_can_be_retried(tmp_path, bucket):
    bucket.put("binary", bytes(range(32)) * 9)
    bucket.put("cut.gz", gzip.compress(text_of(" before"))[:-4])
    bucket.put("long", text_of(" short", " " + "x" * 200))
    bucket.put("timeless", b"no time\n")
    limit = {"limits_config.max_line_size": "100B"}
    async with running(tmp_path, bucket.settings() | NO_LISTING | limit) as store:
        assert await store.notify(bucket, "binary", "cut.gz", "long", "timeless") == 204
        assert await store.list(bucket) == {"known": 4}

        found = {each["key"]: each for each in (await store.status())["quarantined"]}
        assert "binary file" in found["binary"]["reason"]
        assert "cut off" in found["cut.gz"]["reason"]
        assert "time" in found["timeless"]["reason"]
        assert found["long"]["stored"] == 1
        assert await store.lines() == {("cut.gz", " before"): 1, ("long", " short"): 1}
    bucket.client.delete_object(Bucket=bucket.name, Key="binary")
    bucket.put("timeless", text_of(" repaired"))
    async with running(tmp_path, bucket.settings() | NO_LISTING) as store:
        assert await store.notify(bucket, "timeless") == 204
        assert await store.retry(prefix=f"s3://{bucket.name}/lo") == {"stored": 1}
        assert await store.retry() == {"gone": 1, "quarantined": 1}

        assert list((await store.lines()).values()) == [1] * 4
        assert [e["key"] for e in (await store.status())["quarantined"]] == ["cut.gz"]
        metrics = (await store.http.get("/metrics")).text
        assert "loki_py_feeder_quarantined_objects 1.0" in metrics


async def test_forbidden_object_is_imported_once_access_works(tmp_path, bucket):
    bucket.put("a", text_of(" line"))
    settings = bucket.settings() | NO_LISTING
    wrong = {"feeder.s3.secret_access_key": "wrong"}
    async with running(tmp_path, settings | wrong) as store:
        assert await store.notify(bucket, "a") == 204
        [record] = (await store.status())["quarantined"]
        assert "SignatureDoesNotMatch" in record["reason"]
    async with running(tmp_path, settings) as store:
        assert await store.list(bucket) == {"stored": 1}
        assert (await store.status())["quarantined_count"] == 0


@pytest.mark.parametrize(
    "error",
    [
        ConnectionResetError("reset"),
        ClientError({"ResponseMetadata": {"HTTPStatusCode": 403}}, "GetObject"),
    ],
)
async def test_interrupted_import_is_not_acknowledged_and_resumes_on_redelivery(
    tmp_path, bucket, monkeypatch, error
):
    count = 40_000
    bucket.put("a", text_of(*(f" {n:080}\n\tat frame" for n in range(count))))
    monkeypatch.setattr("loki_py.importing.buckets.abc.RANGE_BYTES", 1 << 20)
    monkeypatch.setattr(reader, "CHECKPOINT_BYTES", 1)

    def break_off(params, **_):
        if params["Range"].startswith(f"bytes={4 << 20}-"):
            raise error

    async with running(tmp_path, bucket.settings() | NO_LISTING) as store:
        feeder = store.services["feeder"]
        entries, events = (
            feeder.metrics.entries._value,
            feeder.buckets[bucket.name].client.meta.events,
        )
        events.register("provide-client-params.s3.GetObject", break_off)
        assert await store.notify(bucket, "a") == 503
        assert 0 < entries.get() < count
        assert str(error) in (await store.status())["last_error"]
        events.unregister("provide-client-params.s3.GetObject", break_off)
        assert await store.notify(bucket, "a") == 204

        assert entries.get() == count
        query = 'sum(count_over_time({service_name=~".+"} |= "at frame" [1d]))'
        [total] = (await store.get("query", query=query, time=DAY["end"]))["result"]
        assert total["value"][1] == str(count)
        assert not list(tmp_path.glob("chunks/@feeder/partial/*/*"))


@pytest.mark.parametrize("code", ["RequestTimeout", "ThrottlingException"])
async def test_event_is_not_acknowledged_while_s3_is_busy(
    tmp_path, bucket, monkeypatch, code
):
    bucket.put("a", text_of(" line"))
    monkeypatch.setattr("loki_py.importing.buckets.s3.TRIES_MAX", 1)

    def busy(model, **_):
        # The response to HEAD has no body, and so no code.
        error = {"Code": "400" if model.name == "HeadObject" else code}
        raise ClientError(
            {"Error": error, "ResponseMetadata": {"HTTPStatusCode": 400}}, model.name
        )

    async with running(tmp_path, bucket.settings() | NO_LISTING) as store:
        events = store.services["feeder"].buckets[bucket.name].client.meta.events
        for operations in ("before-call.s3", "before-call.s3.GetObject"):
            events.register(operations, busy)
            assert await store.notify(bucket, "a") == 503
            events.unregister(operations, busy)

        assert (await store.status())["quarantined"] == []
        assert await store.notify(bucket, "a") == 204
        assert await store.lines() == {("a", " line"): 1}


async def test_only_objects_stored_with_gzip_encoding_are_requested_with_it(
    tmp_path, bucket
):
    bucket.put("plain", text_of(" line"))
    body = gzip.compress(text_of(" line"))
    bucket.client.put_object(
        Bucket=bucket.name, Key="packed", Body=body, ContentEncoding="gzip"
    )
    accepted = {}

    def record(request, **_):
        accepted[request.url.rpartition("/")[2]] = request.headers.get(
            "Accept-Encoding"
        )

    async with running(tmp_path, bucket.settings() | NO_LISTING) as store:
        events = store.services["feeder"].buckets[bucket.name].client.meta.events
        events.register_last("before-send.s3", record)
        assert await store.notify(bucket, "plain", "packed") == 204

        assert await store.lines() == {("plain", " line"): 1, ("packed", " line"): 1}
        assert accepted == {"plain": None, "packed": "gzip"}


async def test_status_has_the_warnings_and_line_counts_of_an_archive(tmp_path, bucket):
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        archive.writestr("1.log", text_of(" same"))
        archive.writestr("2.log", text_of(" same") + b"2024-02-30 10:00:00 x\n\n")
    bucket.put("a.zip", data.getvalue())
    async with running(tmp_path, bucket.settings() | NO_LISTING) as store:
        assert await store.notify(bucket, "a.zip") == 204

        status = await store.status()
        assert {key for key, _ in await store.lines()} == {"a.zip/1.log", "a.zip/2.log"}
    [warned], lines = status["warnings"], status["lines"]
    assert warned["object"] == f"s3://{bucket.name}/a.zip"
    assert warned["warnings"][0].startswith("2.log: line 2: it seems to have a time")
    assert (lines["read"], lines["entries"], lines["joined"]) == (4, 2, 1)
    assert lines["skipped"]["empty"] == 1


async def test_webhook_without_sources_returns_404_naming_the_setting(tmp_path):
    async with running(tmp_path, {}) as store:
        response = await store.http.post(WEBHOOK, json=event_of("logs", "a"))

        assert response.status_code == 404
        assert "feeder.sources" in response.text


@pytest.fixture
def queued(monkeypatch):
    """Yield a moto bucket that notifies a queue, an SQS client and the queue URL."""
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setattr(sqs, "WAIT_S", 1)
    moto = MotoServer()
    settings = {
        "endpoint": f"http://127.0.0.1:{moto.port}",
        "region": REGION,
        "access_key_id": ACCESS_KEY,
        "secret_access_key": SECRET_KEY,
        "s3forcepathstyle": "true",
    }
    session = boto3.session.Session(ACCESS_KEY, SECRET_KEY, region_name=REGION)
    s3, queues = (
        session.client(name, endpoint_url=settings["endpoint"])
        for name in ("s3", "sqs")
    )
    try:
        url = queues.create_queue(QueueName="events")["QueueUrl"]
        found = queues.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])
        queue = {**found["Attributes"], "Events": ["s3:ObjectCreated:*"]}
        s3.create_bucket(Bucket="logs")
        s3.put_bucket_notification_configuration(
            Bucket="logs", NotificationConfiguration={"QueueConfigurations": [queue]}
        )
        own = {f"common.storage.s3.{key}": value for key, value in settings.items()}
        yield Bucket(s3, "logs", own), queues, url
    finally:
        s3.close()
        queues.close()
        moto.stop()


async def test_sqs_message_is_deleted_only_after_the_objects_lines_are_durable(
    tmp_path, queued, monkeypatch
):
    bucket, queues, url = queued
    push, pushes, may_store = Backfill.push, [], asyncio.Event()

    async def failing_then_slow(self, tenant, batch):
        pushes.append(batch)
        if len(pushes) == 1:
            raise NotReady("the ingester restarts")
        await may_store.wait()
        return await push(self, tenant, batch)

    request, bodies, deleted = sqs.SqsConsumer._request, {}, []

    def recording(self, name, arguments):
        if name == "delete_message":
            deleted.append(bodies[arguments["ReceiptHandle"]])
        response = request(self, name, arguments)
        for message in response.get("Messages", ()):
            bodies[message["ReceiptHandle"]] = message["Body"]
        return response

    def is_deleted(text):
        return any(text in body for body in deleted)

    def messages():
        """The sum misses a message that becomes visible between the two counts."""
        counts = queues.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])
        name = "ApproximateNumberOfMessages"
        return sum(int(counts["Attributes"][name + end]) for end in ("", "NotVisible"))

    monkeypatch.setattr(sqs.SqsConsumer, "_request", recording)
    monkeypatch.setattr(Backfill, "push", failing_then_slow)
    monkeypatch.setattr(service, "PUSH_TRIES_MAX", 1)
    queue = {"feeder.sqs.queue_url": url, "feeder.sqs.visibility_timeout": "1s"}
    bucket.put("a b.log", text_of(" line"))
    queues.send_message(QueueUrl=url, MessageBody="not an event")
    async with running(tmp_path, bucket.settings() | NO_LISTING | queue) as store:
        await eventually(lambda: len(pushes) == 2)
        await asyncio.sleep(1.5)  # longer than the visibility timeout
        assert not is_deleted("b.log")
        assert (await store.status())["reading"][0]["object"] == "s3://logs/a b.log"
        may_store.set()
        await eventually(lambda: is_deleted("b.log"))
        await eventually(lambda: asyncio.to_thread(lambda: messages() == 1))

        assert not is_deleted("not an event")
        assert await store.lines() == {("a b.log", " line"): 1}
        assert len(pushes) == 2


async def test_listing_ends_when_its_prefix_moves_to_another_feeder(
    tmp_path, bucket, monkeypatch
):
    for name in "abc":
        bucket.put(f"{name}.log", text_of(f" {name}"))
    async with running(tmp_path, bucket.settings() | NO_LISTING) as store:
        lister = store.services["feeder-listing"]
        source = lister._feeder.buckets[bucket.name]
        await store.notify(bucket, "c.log")
        [page] = source.pages_of("")
        monkeypatch.setattr(type(source), "pages_of", lambda *_: ([o] for o in page))

        lister._owns = lambda _: False
        assert (await store.list(bucket)).total() == 1
        lister._owns = lambda _: True
        assert (await store.list(bucket)).total() == 1  # `c.log` has kept its receipt
