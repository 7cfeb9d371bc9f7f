"""Names, certificate authorities and token services on the way to a bucket."""

import io
import json
import os
import socket
import ssl
import subprocess
import sys
from contextlib import closing

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from fakes.certificates import Authority
from fakes.gateway import Answer, Gateway
from google.auth import jwt
from obstore.store import GCSStore
from prometheus_client import CollectorRegistry

from loki_py.config.storage_schema import GcsAccount, S3Config
from loki_py.errors import Unavailable
from loki_py.importing.buckets.addresses import NamedBucket
from loki_py.storage.abc import StoreRefused
from loki_py.storage.cloud.client import CloudClient
from loki_py.storage.retries import BucketMetrics
from loki_py.storage.s3.store import S3Store

pytestmark = pytest.mark.slow

LISTING = b"<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>"


@pytest.fixture(autouse=True)
def _plain_environment(monkeypatch, tmp_path):
    for name in list(os.environ):
        if name.startswith(("AWS_", "GOOGLE_", "SSL_")) or name.endswith("CA_BUNDLE"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "key")


def empty_bucket(tls=None):
    """Return a server that takes all writes; `requests` has their headers."""

    def answer(request):
        server.requests.append(request.headers)
        if "computeMetadata" in request.path:
            found = {
                "email": "a@b",
                "scopes": [],
                "access_token": "own",
                "expires_in": 999,
            }
            return Answer(
                200, json.dumps(found).encode(), {"content-type": "application/json"}
            )
        return Answer(
            200, LISTING if request.command == "GET" else b"", {"etag": "0" * 32}
        )

    server = Gateway(0, tls)
    server.instead, server.requests = answer, []
    return server


def store_at(endpoint, **settings):
    given = {"bucketnames": "logs", "endpoint": endpoint, "s3forcepathstyle": True}
    given["backoff_config"] = {"max_retries": 0}
    config = S3Config.model_validate(given | settings)
    return closing(S3Store(config, BucketMetrics(CollectorRegistry(), "s3")))


@pytest.mark.parametrize("is_path_style", [False, True])
def test_bucket_of_a_tenant_on_a_host_with_an_underscore(monkeypatch, is_path_style):
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *a: resolve("127.0.0.1", *a))
    with empty_bucket() as server:
        url = f"http://my_ceph:{server.port}"
        with store_at(
            url, bucketnames="shop:logs", s3forcepathstyle=is_path_style
        ) as store:
            store.start()
            store.put("t/1", b"x")
            assert store._url_of("t/1").startswith(f"{url}/shop%3Alogs/t/1?")
        assert list(NamedBucket("s3://shop:logs", s3_endpoint=url).objects("")) == []

    assert "PUT /shop%3Alogs/t/1" in server.seen
    assert {each["host"] for each in server.requests} == {f"my_ceph:{server.port}"}


def test_invalid_bucket_name_is_refused_at_the_start():
    with (
        store_at("http://127.0.0.1:1", bucketnames="my logs") as store,
        pytest.raises(StoreRefused, match="bucket name"),
    ):
        store.start()


@pytest.fixture
def private(tmp_path):
    """Yield the URL of a bucket with TLS, and the file of its authority."""
    authority, tls = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*authority.issue("bucket"))
    with empty_bucket(tls) as server:
        yield f"https://localhost:{server.port}", authority.file


@pytest.mark.parametrize(
    "variable", ["SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "AWS_CA_BUNDLE"]
)
def test_authority_of_the_system_or_library_is_trusted(private, monkeypatch, variable):
    url, file = private
    file.with_name("0123abcd.0").symlink_to(file)
    invalid = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
    file.with_name("0123abcd.1").write_text(invalid)
    monkeypatch.setenv(
        variable, f"/none:{file.parent}" if "DIR" in variable else str(file)
    )

    with store_at(url) as store:
        store.start()
        store.put("t/1", b"x")

        assert list(store.list("")) == []
    assert list(NamedBucket("s3://logs", s3_endpoint=url).objects("")) == []
    if variable != "AWS_CA_BUNDLE":
        account = GcsAccount(endpoint=url, service_account='{"disable_oauth": true}')
        assert list(CloudClient(account, "logs").objects("")) == []


def test_configured_authority_excludes_those_of_the_system(private, monkeypatch):
    url, file = private
    monkeypatch.setenv("SSL_CERT_FILE", str(file))
    other = Authority(file.parent, "other").file

    with store_at(url, http_config={"ca_file": str(other)}) as store:
        store.start()
        with pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            store.put("t/1", b"x")


def test_silent_token_service_is_asked_once_at_the_start(monkeypatch, tmp_path):
    (tmp_path / "token").write_text("pod-token")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
    monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/logs")
    http = {"response_header_timeout": "1s"}
    with (
        Gateway(0) as tokens,
        store_at("http://127.0.0.1:1", http_config=http) as store,
    ):
        tokens.instead = lambda request: request.rfile.read(
            1
        )  # until the client leaves
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{tokens.port}")

        store.start()

        assert (store.was_reachable, len(tokens.seen)) == (False, 1)


def test_key_of_a_google_service_account_signs_the_same_token_as_in_obstore():
    key = rsa.generate_private_key(65537, 2048).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    with empty_bucket() as server:
        fields = {"client_email": "logs@example.com", "private_key_id": "7"}
        fields["gcs_base_url"] = f"http://127.0.0.1:{server.port}"
        text = json.dumps(fields | {"private_key": key.decode()})
        options = {"allow_http": True}
        GCSStore("logs", service_account_key=text, client_options=options).put("a", b"")
        client = CloudClient(GcsAccount(service_account=text), "logs")
        client.probe("")
        client.put("a", io.BytesIO())

    tokens = [each["authorization"].removeprefix("Bearer ") for each in server.requests]
    theirs, *ours = (
        jwt.decode_header(each) | jwt.decode(each, verify=False) | {"iat": 0, "exp": 0}
        for each in tokens
    )
    assert ours == [theirs] * 2


def test_identity_of_the_machine_is_used_without_google_credentials(tmp_path):
    """google-auth reads the address of the mock when it is imported."""
    code = (
        "from loki_py.importing.buckets.addresses import NamedBucket\n"
        "print(list(NamedBucket('gs://logs').objects('')))"
    )
    with empty_bucket() as server:
        local = f"127.0.0.1:{server.port}"
        own = dict.fromkeys(["GCE_METADATA_HOST", "GCE_METADATA_IP"], local)
        own |= {"GOOGLE_BASE_URL": f"http://{local}", "HOME": str(tmp_path)}
        subprocess.run([sys.executable, "-c", code], env=os.environ | own, check=True)

    assert server.requests[-1]["authorization"] == "Bearer own"
