"""AWS credentials that a sidecar writes or rotates after startup are picked up."""

import os

import pytest
from botocore.session import Session
from fakes.http_receiver import HttpReceiver
from fakes.s3_servers import ACCESS_KEY, SECRET_KEY, RcloneServer
from prometheus_client import CollectorRegistry

from loki_py.config.ruler_schema import SigV4Config
from loki_py.config.storage_schema import S3Config
from loki_py.errors import Unavailable
from loki_py.importing.feeder import sqs
from loki_py.ruler.authorizers import SigV4
from loki_py.storage.retries import BucketMetrics
from loki_py.storage.s3 import aws_credentials
from loki_py.storage.s3.store import S3Store

pytestmark = pytest.mark.slow


@pytest.fixture
def write_keys(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "keys"))
    for name in ("AWS_CONFIG_FILE", "BOTO_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    monkeypatch.setattr(aws_credentials, "LOOKUP_S", 0)

    def write(key, secret="secret"):
        text = f"[default]\naws_access_key_id = {key}\n"
        text += f"aws_secret_access_key = {secret}\n" if secret else ""
        (tmp_path / "keys").write_text(text)

    return write


def test_store_reloads_the_credentials_file(tmp_path, write_keys):
    server = RcloneServer(tmp_path)
    config = server.config(access_key_id="", secret_access_key="")
    (tmp_path / config.bucket).mkdir()
    store = S3Store(config, BucketMetrics(CollectorRegistry(), "s3"))
    try:
        store.start()
        with pytest.raises(Unavailable, match="credentials"):
            store.put("a/1", b"late")
        write_keys("EXPIRED")
        with pytest.raises(Unavailable, match="403"):
            store.put("a/1", b"late")

        write_keys(ACCESS_KEY, SECRET_KEY)
        store.put("a/1", b"late")

        write_keys("HALF-WRITTEN", "")
        assert store.get("a/1") == b"late"
    finally:
        store.close()
        server.stop()


def test_sqs_client_reloads_the_credentials_file(write_keys):
    with HttpReceiver() as receiver:
        url = f"{receiver.url}/1/events"
        client = sqs._new_client(url, S3Config.model_validate({}))
        for key in ("FIRST", "SECOND"):
            write_keys(key)
            client.delete_message(QueueUrl=url, ReceiptHandle="r")
            assert (
                f"Credential={key}/" in receiver.received[-1].headers["Authorization"]
            )
        client.close()


def test_remote_write_signer_reloads_the_credentials_file(write_keys):
    signer = SigV4(SigV4Config.model_validate({"region": "eu-west-1"}))

    for key in ("FIRST", "SECOND"):
        write_keys(key)
        headers = signer.headers("http://127.0.0.1/write", b"", {})
        assert f"Credential={key}/" in headers["Authorization"]


def test_last_credentials_stay_in_use_while_the_credentials_file_is_missing(
    tmp_path, write_keys
):
    sessions = []

    def new_session():
        sessions.append(Session())
        return sessions[-1]

    credentials = aws_credentials.FoundCredentials(new_session)
    write_keys("FIRST")
    credentials.get_frozen_credentials()
    (tmp_path / "keys").unlink()

    assert credentials.get_frozen_credentials().access_key == "FIRST"
    assert len(sessions) == 1
