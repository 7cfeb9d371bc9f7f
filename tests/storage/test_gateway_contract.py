"""Every operation of every bucket, behind a gateway that answers wrongly."""

import re
import uuid
from dataclasses import replace
from types import SimpleNamespace

import pytest
from fakes.azurite_server import AzuriteServer
from fakes.gateway import (
    WITHOUT_ROUTE,
    Answer,
    Gateway,
    cut_body,
    cut_listing,
    short_body,
)
from fakes.gcs_server import GcsServer
from fakes.minio_server import MinioServer
from prometheus_client import CollectorRegistry

from loki_py.config.loader import parse_config
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.importing.buckets.cloud import CloudBucket
from loki_py.importing.buckets.s3 import S3Bucket
from loki_py.storage.abc import StoreRefused
from loki_py.storage.buckets import buckets_of
from loki_py.storage.cloud import client as cloud_client
from loki_py.storage.s3 import store as s3
from loki_py.storage.s3.client import new_client

pytestmark = pytest.mark.slow

DATA = bytes(range(251)) * 1_000
LARGE = bytes(17 << 20)
KEYS = [f"t/{name}" for name in ("a/1", "a/2", "a/3", "b/1", "c/1", "d/1", "e")]
KEY = KEYS[0]

LISTINGS = {
    "list": lambda rig: list(rig.store.list("t/")) == KEYS,
    "list by part of a name": lambda rig: list(rig.store.list("t/a")) == KEYS[:3],
    "folders": lambda rig: list(rig.store.folders("t/")) == ["a", "b", "c", "d"],
    "source pages": lambda rig: (
        [each.key for page in rig.source.pages_of("t/") for each in page] == KEYS
    ),
}
READS = {
    "get": lambda rig: rig.store.get(KEY) == DATA,
    "open": lambda rig: rig.store.open_input(KEY).read_at(9, 250_991) == DATA[-9:],
    "range": lambda rig: rig.opened.read_at(50, 7) == DATA[7:57],
    "source range": lambda rig: rig.source.range_of(rig.version, 7, 57) == DATA[7:57],
    "source start": lambda rig: rig.source.start_of(KEY, 1 << 20) == DATA,
}
OPERATIONS = {
    **LISTINGS,
    **READS,
    "size": lambda rig: rig.store.size(KEY) == len(DATA),
    "source version": lambda rig: rig.source.version_of(KEY) == rig.version,
    "put": lambda rig: is_stored(rig, b"x"),
    "put of nothing": lambda rig: is_stored(rig, b""),
    "put in parts": lambda rig: is_stored(rig, LARGE),
    "delete": lambda rig: is_deleted(rig, "u/old"),
}
"""Each returns whether its result is right."""


def is_stored(rig, data):
    rig.store.put(key := f"u/{uuid.uuid4()}", data)
    return rig.direct.size(key) == len(data)


def is_deleted(rig, key):
    rig.direct.put(key, b"x")
    rig.store.delete(key)
    return key not in rig.direct.list("u/")


def storage_of(server, bucket, port):
    settings = server.settings(bucket, port=port)
    assignments = [f"{key}={value}" for key, value in settings.items()]
    return parse_config("", assignments=assignments).common.storage


def started(storage):
    [store] = buckets_of([storage], CollectorRegistry())
    store.start()
    return store


@pytest.fixture(scope="module", params=["s3", "azure", "gcs"])
def bucket(request, tmp_path_factory):
    kind, folder = request.param, tmp_path_factory.mktemp("bucket")
    new = {"s3": MinioServer, "gcs": GcsServer, "azure": lambda _: AzuriteServer()}
    with new[kind](folder) as server, Gateway(server.port) as gateway:
        name = server.new_bucket()
        direct = started(storage_of(server, name, server.port))
        for key in KEYS:
            direct.put(key, DATA)
        yield kind, gateway, direct, storage_of(server, name, gateway.port)
        direct.close()


@pytest.fixture
def rig(bucket, monkeypatch):
    for module in ("storage.retries", "importing.buckets.s3"):
        monkeypatch.setattr(f"loki_py.{module}.backoff_s", lambda *_, **__: 0)
    kind, gateway, direct, storage = bucket
    gateway.instead = None
    store, remote = started(storage), storage.remote
    if kind == "s3":
        source = S3Bucket(new_client(remote), remote.bucket)
    else:
        source = CloudBucket(cloud_client.CloudClient(remote, remote.bucket))
    yield SimpleNamespace(
        kind=kind,
        gateway=gateway,
        direct=direct,
        storage=storage,
        store=store,
        source=source,
        opened=store.open_input(KEY),
        version=source.version_of(KEY),
    )
    store.close()
    source.close()


def outcomes_of(rig, operations, before=lambda: None):
    found = {}
    for name, operation in operations.items():
        before()
        try:
            found[name] = "right" if operation(rig) else "wrong"
        except Exception as error:  # noqa: BLE001  # shown if it is not an outage
            is_outage = isinstance(error, Unavailable) and error.status == 503
            is_outage &= not isinstance(error, StoreRefused)
            is_outage &= "secret" not in str(error)
            found[name] = "outage" if is_outage else repr(error)
    return found


@pytest.mark.parametrize("fault", WITHOUT_ROUTE)
def test_foreign_response_is_an_outage(rig, fault):
    rig.gateway.instead = WITHOUT_ROUTE[fault]

    assert outcomes_of(rig, OPERATIONS) == dict.fromkeys(OPERATIONS, "outage")
    restarted = started(rig.storage)
    restarted.close()
    assert not restarted.was_reachable


@pytest.mark.parametrize("fault", [*WITHOUT_ROUTE, "cut body"])
def test_one_wrong_response_is_retried(rig, fault):
    def fail_once(request):
        rig.gateway.instead = None
        return WITHOUT_ROUTE.get(fault, cut_body)(request)

    def arm():
        rig.gateway.instead = fail_once

    assert outcomes_of(rig, OPERATIONS, arm) == dict.fromkeys(OPERATIONS, "right")


@pytest.mark.parametrize("fault", ["empty 200", "page with ETag", "plain 404"])
def test_upload_in_parts_fails_if_only_its_last_request_misses_the_bucket(rig, fault):
    def instead(request):
        is_last = request.command == "POST" and "uploadId" in request.path
        is_last |= "comp=blocklist" in request.path
        return WITHOUT_ROUTE[fault](request) if is_last else request.forward()

    rig.gateway.instead = instead

    with pytest.raises(Unavailable):
        rig.store.put("u/large", LARGE)


@pytest.mark.parametrize("fault", [cut_body, short_body])
def test_part_of_a_body_is_an_outage(rig, fault):
    operations = LISTINGS | READS
    if fault is short_body and rig.kind == "gcs":
        del operations["get"]  # it needs the checksum, which MinIO does not keep
    rig.gateway.instead = fault

    assert outcomes_of(rig, operations) == dict.fromkeys(operations, "outage")


def test_listing_that_cannot_be_continued_is_an_outage(rig):
    def end_after_a_name(request):
        answer = request.forward()
        body = re.sub(rb"(</Blob(?:Prefix)?>).*", rb"\1", answer.body)
        return replace(answer, body=body)

    rig.gateway.instead = end_after_a_name if rig.kind == "azure" else cut_listing

    assert outcomes_of(rig, LISTINGS) == dict.fromkeys(LISTINGS, "outage")


@pytest.mark.parametrize("lacks", [b"NextCont\\w+", b"NextCont\\w+|IsTruncated"])
def test_listing_without_tokens_goes_on_after_its_last_name(rig, monkeypatch, lacks):
    def instead(request):
        answer = request.forward()
        return replace(
            answer, body=re.sub(rb"<(%s)>.*?</\1>" % lacks, b"", answer.body)
        )

    monkeypatch.setattr(s3, "LIST_KEYS_MAX", 2)
    monkeypatch.setattr(cloud_client, "PAGE_KEYS", 2)
    rig.gateway.instead = instead

    assert outcomes_of(rig, LISTINGS) == dict.fromkeys(LISTINGS, "right")


def test_error_shows_what_was_received(rig):
    rig.gateway.instead = WITHOUT_ROUTE["plain 404"]

    for read in (rig.store.get, rig.store.size, rig.source.version_of):
        with pytest.raises(Unavailable, match=r"not the bucket's.*404.*no route"):
            read(KEY)


def test_object_is_missing_only_by_the_code_for_that(rig):
    reads = rig.store.get, rig.store.size, rig.store.open_input, rig.source.version_of
    for read in reads:
        with pytest.raises(ObjectNotFound):
            read("t/absent")

    error = b"<Error><Code>%s</Code></Error>"
    rig.gateway.instead = lambda _: Answer(404, error % b"NoSuchBucket")
    for read in reads:
        with pytest.raises(Unavailable, match="NoSuchBucket"):
            read(KEY)
    rig.gateway.instead = lambda _: Answer(404, error % b"NoSuchKey")
    assert outcomes_of(rig, LISTINGS) == dict.fromkeys(LISTINGS, "outage")
