"""The object store contract and its faults, on Azurite and on MinIO in place of GCS."""

import contextlib
import json
import os
import re

import pytest
from fakes.azurite_server import ACCOUNT, AzuriteServer, shared_access_signature
from fakes.fault_proxy import FaultProxy
from fakes.gcs_server import GcsServer
from fakes.http_receiver import HttpReceiver
from fakes.rigs.store_contract import (  # noqa: F401
    test_deleted_object_is_gone_and_may_be_deleted_again,
    test_folder_listing_returns_each_direct_subfolder_once,
    test_list_is_exact_for_any_prefix,
    test_missing_object_is_not_found,
    test_object_comes_back_as_it_was_put,
    test_open_object_stays_readable_after_it_is_deleted,
    test_put_copies_the_source_file,
    test_putting_the_same_bytes_again_is_harmless,
    test_random_access_reads_ranges,
)
from prometheus_client import CollectorRegistry

from launcher.ports import free_port
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid, Unavailable
from loki_py.storage.abc import StoreRefused
from loki_py.storage.buckets import buckets_of
from loki_py.storage.cloud import client as cloud_client

pytestmark = pytest.mark.slow

DATA = bytes(range(251)) * 2_000
CONNECTION = "common.storage.azure.connection_string"


@pytest.fixture(scope="module")
def azurite():
    with AzuriteServer() as server:
        yield server


@pytest.fixture(scope="module")
def gcs(tmp_path_factory):
    with GcsServer(tmp_path_factory.mktemp("gcs")) as server:
        yield server


@pytest.fixture(params=["azurite", "gcs"])
def server(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def store(server):
    return started(server.settings(server.new_bucket()))


@pytest.fixture
def proxy(server):
    between = FaultProxy(server.port)
    yield between
    between.stop()


def started(settings, **more):
    """Return a store; `more` are keys of its section."""
    section = next(iter(settings)).rpartition(".")[0]
    settings = settings | {f"{section}.{key}": value for key, value in more.items()}
    config = parse_config("", assignments=[f"{k}={v}" for k, v in settings.items()])
    [store] = buckets_of([config.common.storage], CollectorRegistry())
    store.start()
    return store


def test_large_file_is_uploaded_in_parts(store, tmp_path):
    data, source = os.urandom(17_000_001), tmp_path / "pack"
    source.write_bytes(data)

    store.put("t/packs/1", source)

    assert store.get("t/packs/1") == data
    border, file = cloud_client.PART_BYTES, store.open_input("t/packs/1")
    assert file.read_at(20, border - 10) == data[border - 10 : border + 10]


@pytest.mark.parametrize("key", ["a%2Fb/packs/x", "t+1/a b=c&d#?", "ü/漢", "@t/*'(!)"])
def test_keys_with_special_characters_round_trip(store, key):
    store.put(key, b"x")

    assert store.get(key) == b"x"
    assert list(store.list(key.partition("/")[0] + "/")) == [key]
    assert list(store.folders("")) == [key.partition("/")[0]]
    store.delete(key)
    assert list(store.list("")) == []


@pytest.mark.parametrize("count", [6, 7])
def test_listing_continues_after_a_page(store, monkeypatch, count):
    monkeypatch.setattr(cloud_client, "PAGE_KEYS", 3)
    keys = [f"t/index/{number}" for number in range(count)]
    for key in keys:
        store.put(key, b"")

    assert list(store.list("t/")) == keys


def test_objects_that_stand_for_folders_are_not_listed(azurite):
    store = started(azurite.settings(azurite.new_bucket()))
    for key in ("t", "t/a", "t/a/empty", "t/a/empty2"):
        store.put(key, b"")

    for prefix in ("", "t/", "t/a", "t/a/"):
        assert list(store.list(prefix)) == ["t/a/empty", "t/a/empty2"]


def test_prefixed_store_sees_only_its_own_objects(server):
    settings = server.settings(server.new_bucket())
    whole, part = started(settings), started(settings | {"common.storage.prefix": "a"})
    whole.put("ab/t/1", b"other")
    part.put("t/2", b"own")

    assert list(part.list("")) == list(part.list("t")) == ["t/2"]
    assert list(part.folders("")) == ["t"]
    assert list(whole.list("")) == ["a/t/2", "ab/t/1"]


def test_missing_bucket_is_refused_at_the_start(server):
    with pytest.raises(StoreRefused, match=r"404|403"):
        started(server.settings("absent"))


def test_invalid_bucket_name_is_refused_at_the_start(server):
    with pytest.raises(StoreRefused, match="://Bad_Name!: List"):
        started(server.settings("Bad_Name!"))


def test_start_reads_a_listing_that_is_long_enough_to_be_compressed(store):
    for number in range(10):
        store.put(f"t/{'k' * 200}{number}", b"x")
    store.was_reachable = False

    store.start()

    assert store.was_reachable


def test_wrong_key_is_refused_at_the_start(azurite):
    wrong = azurite.connection_string(secret="AccountKey=d3Jvbmc=")

    with pytest.raises(StoreRefused, match="403 Auth"):
        started(azurite.settings(azurite.new_bucket()) | {CONNECTION: wrong})


def test_malformed_key_is_a_configuration_error(azurite):
    wrong = azurite.connection_string(secret="AccountKey=!")

    with pytest.raises(ConfigInvalid, match="is not base64"):
        started(azurite.settings("logs") | {CONNECTION: wrong})


def test_shared_access_signature_allows_writes_reads_and_listings(azurite):
    """Deletes are batch requests, for which Azurite cannot check a signature."""
    signed = azurite.connection_string(secret=shared_access_signature())
    store = started(azurite.settings(azurite.new_bucket()) | {CONNECTION: signed})

    store.put("t/1", b"x")

    assert (store.get("t/1"), list(store.list(""))) == (b"x", ["t/1"])


def test_errors_do_not_show_a_signature(azurite):
    text = azurite.connection_string(port=free_port(), secret=shared_access_signature())
    store = started(azurite.settings("logs") | {CONNECTION: text}, max_retries=0)

    with pytest.raises(Unavailable, match="refused") as raised:
        store.get("t/1")

    assert "sig" not in str(raised.value)


def test_unreachable_bucket_starts_and_fails_fast_at_a_stop(server):
    store = started(server.settings("logs", port=free_port()), max_retries=1)

    assert store.is_unresponsive
    assert not store.was_reachable
    with pytest.raises(Unavailable, match="tried 2 times"):
        store.put("t/1", b"x")
    store.fail_fast_if_unresponsive()
    with pytest.raises(Unavailable, match=r"not sent.*is stopping$"):
        store.size("t/1")


@pytest.mark.parametrize("fault", ["503", "cut", "lost", "stall"])
def test_every_request_survives_one_fault(server, proxy, fault):
    settings = server.settings(server.new_bucket(), port=proxy.port)
    store = started(settings, request_timeout="500ms" if fault == "stall" else "30s")

    def after_fault(request, *arguments):
        first = proxy.faults.requests
        proxy.faults.fault = lambda number, _: fault if number == first else ""
        found = request(*arguments)
        assert proxy.faults.injected[first] == fault
        return found

    after_fault(store.put, "t/1", DATA)
    assert after_fault(store.get, "t/1") == DATA
    assert after_fault(store.open_input("t/1").read_at, 99_000, 9) == DATA[9:99_009]
    assert after_fault(lambda: list(store.list("t/"))) == ["t/1"]
    after_fault(store.delete, "t/1")
    assert list(store.list("")) == []


def test_upload_may_take_longer_than_the_timeout_while_it_moves(server, proxy):
    settings = server.settings(server.new_bucket(), port=proxy.port)
    store, data = started(settings, request_timeout="1s", max_retries=0), DATA * 4
    proxy.faults.upload_delay_s = 0.08

    store.put("t/1", data)

    assert store.get("t/1") == data


def test_size_is_found_without_the_length_of_the_whole_object(gcs):
    """GCS states none for a large object with Content-Encoding: gzip."""
    with contextlib.ExitStack() as stack:
        stack.callback((proxy := FaultProxy(gcs.port)).stop)
        store = started(gcs.settings(gcs.new_bucket(), port=proxy.port), max_retries=0)
        store.put("t/large", DATA)
        store.put("t/empty", b"")
        length = b"Content-Length: %d\r\n" % len(DATA)
        proxy.faults.rewrite = lambda chunk: chunk.replace(length, b"")

        assert (store.size("t/large"), store.size("t/empty")) == (len(DATA), 0)


@pytest.mark.parametrize("read", ["get", "open_input"])
def test_object_that_is_changed_on_its_way_is_not_returned(server, proxy, read):
    store = started(
        server.settings(server.new_bucket(), port=proxy.port), max_retries=0
    )
    sent = []
    proxy.faults.fault = lambda _, first: sent.append(first) or ""
    store.put("t/1", b"a true line")
    # MinIO does not store Google's metadata, so the proxy returns what was sent.
    metadata = b"".join(re.findall(rb"x-goog-meta-.*\n", sent[0]))
    proxy.faults.rewrite = lambda chunk: chunk.replace(b"true", b"fake").replace(
        b"\r\nETag:", b"\r\n" + metadata + b"ETag:"
    )

    with pytest.raises(Unavailable, match="CRC-32C"):
        getattr(store, read)("t/1")


@pytest.fixture
def identity_provider():
    token = {"access_token": "granted", "token_type": "Bearer", "expires_in": 3600}
    body = json.dumps(token).encode()
    with HttpReceiver(statuses=[200] * 9, response_body=body) as receiver:
        yield receiver


def authorization_sent_to(port, settings_of):
    """Return the first request that a store sends, in lower case."""
    between, seen = FaultProxy(port), []
    between.faults.fault = lambda _, first: seen.append(first) or "503"
    try:
        started(settings_of(between.port))
    finally:
        between.stop()
    return seen[0].lower()


@pytest.mark.parametrize(
    ("keys", "sent"),
    [
        ({}, b"client_assertion=pod-token"),
        ({"use_federated_token": "true"}, b"client_assertion=pod-token"),
        (
            {
                "use_service_principal": "true",
                "client_id": "app",
                "tenant_id": "acme",
                "client_secret": "word",
            },
            b"client_secret=word",
        ),
    ],
)
def test_identity_is_exchanged_for_a_token_of_azure(
    azurite, identity_provider, tmp_path, monkeypatch, keys, sent
):
    (tmp_path / "token").write_text("pod-token")
    local = f"http://127.0.0.1:{identity_provider.port}"
    for name, value in {
        "FEDERATED_TOKEN_FILE": str(tmp_path / "token"),
        "CLIENT_ID": "app",
        "TENANT_ID": "acme",
        "AUTHORITY_HOST": local,
        "MSI_ENDPOINT": local,
    }.items():
        monkeypatch.setenv(f"AZURE_{name}", value)

    def settings_of(port):
        endpoint = f"http://127.0.0.1:{port}/{ACCOUNT}"
        monkeypatch.setenv("AZURE_STORAGE_ENDPOINT", endpoint)
        own = {"account_name": ACCOUNT, **keys}
        return {f"common.storage.azure.{key}": value for key, value in own.items()}

    assert b"authorization: bearer granted" in authorization_sent_to(
        azurite.port, settings_of
    )
    [request] = identity_provider.received
    assert request.path == "/acme/oauth2/v2.0/token"
    assert sent in request.body


def external_account(identity_provider, tmp_path):
    (tmp_path / "token").write_text("pod-token")
    return json.dumps(
        {
            "type": "external_account",
            "audience": "//iam.googleapis.com/projects/1/pools/p/providers/k",
            "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
            "token_url": f"http://127.0.0.1:{identity_provider.port}/v1/token",
            "credential_source": {"file": str(tmp_path / "token")},
        }
    )


def test_silent_token_service_is_like_a_silent_bucket(identity_provider, tmp_path):
    identity_provider.hang()
    account = json.dumps(external_account(identity_provider, tmp_path))

    store = started(
        {"common.storage.gcs.bucket_name": "logs"},
        service_account=account,
        endpoint=f"http://127.0.0.1:{free_port()}",
        request_timeout="200ms",
        max_retries=0,
    )

    with pytest.raises(Unavailable, match="timed out"):
        store.put("t/1", b"x")


@pytest.mark.parametrize("in_file", [False, True])
def test_external_account_is_exchanged_for_a_token_of_google(
    gcs, identity_provider, tmp_path, monkeypatch, in_file
):
    account = external_account(identity_provider, tmp_path)
    own = {"bucket_name": "logs", "service_account": json.dumps(account)}
    if in_file:
        del own["service_account"]
        (tmp_path / "account.json").write_text(account)
        monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", f"{tmp_path}/account.json")

    def settings_of(port):
        keys = own | {"endpoint": f"http://127.0.0.1:{port}/storage/v1/"}
        return {f"common.storage.gcs.{key}": value for key, value in keys.items()}

    request = authorization_sent_to(gcs.port, settings_of)
    assert request.startswith(b"get /logs?")
    assert b"authorization: bearer granted" in request
    assert b"subject_token=pod-token" in identity_provider.received[0].body
