"""The ruler's outgoing requests: redirects, Retry-After, proxies and credentials."""

import asyncio
import base64
import hashlib
import hmac
from functools import partial
from urllib.parse import parse_qs

import pytest
from fakes import waiting
from fakes.http_receiver import HttpReceiver
from fakes.rigs.remote_writes import S, Writing, arrived, names

from loki_py.base.runtime.clock import ManualClock
from loki_py.client.connection import RequestFailed
from loki_py.config.ruler_schema import (
    AlertmanagerClientConfig,
    RemoteWriteClientConfig,
)
from loki_py.ruler import remote_write
from loki_py.ruler.endpoints import (
    REDIRECTS_MAX,
    RETRY_AFTER_S_MAX,
    Endpoint,
    retry_after_s,
)
from loki_py.ruler.receivers import RemoteWriteTargets, alertmanager_target

eventually = partial(waiting.eventually, seconds=10)

KEYS = {"region": "eu-west-1", "access_key": "made-up", "secret_key": "not-secret"}
ROLE = b"""<AssumeRoleResponse><AssumeRoleResult><Credentials>
<AccessKeyId>of-role</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
<SessionToken>token</SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration>
</Credentials></AssumeRoleResult></AssumeRoleResponse>"""


@pytest.fixture
def receiver():
    with HttpReceiver() as running:
        yield running


@pytest.fixture
def other():
    with HttpReceiver() as running:
        yield running


@pytest.fixture(autouse=True)
def _no_other_credentials(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


def send(target):
    endpoint = Endpoint(target)
    try:
        endpoint.post(b"body", {"Content-Type": "text/plain"})
    finally:
        endpoint.close()


def post(url, targets=None, **settings):
    config = RemoteWriteClientConfig.model_validate({"url": url, **settings})
    send((targets or RemoteWriteTargets(ManualClock(), tenant="t")).of(config))


@pytest.mark.parametrize("path", ["/write/", "/a//b", "/w/?a=b%2Fc&d", "/a%2Fb"])
def test_url_is_used_as_written(receiver, path):
    post(receiver.url + path)

    assert receiver.received[0].path == path


@pytest.mark.parametrize("status", [301, 302, 307, 308])
def test_redirect_is_followed_with_the_body_and_credentials(receiver, status):
    receiver.statuses, receiver.headers = [status], {"Location": "../moved"}

    post(f"{receiver.url}/a/b", bearer_token="x")

    received = receiver.received[1]
    assert (received.path, received.body) == ("/moved", b"body")
    assert received.headers["Authorization"] == "Bearer x"


def test_redirect_to_another_server_drops_credentials(receiver, other):
    receiver.statuses, receiver.headers = [307], {"Location": other.url}

    post(receiver.url, headers={"X-Key": "k"}, bearer_token="x", sigv4=KEYS)

    sent = other.received[0].headers
    assert sent["X-Scope-OrgID"] == "t"
    assert not {"Authorization", "X-Key", "X-Amz-Date"} & sent.keys()


@pytest.mark.parametrize(("follows", "count"), [(True, REDIRECTS_MAX + 1), (False, 1)])
def test_redirects_are_bounded(receiver, follows, count):
    receiver.statuses, receiver.headers = [307] * 99, {"Location": "/"}

    with pytest.raises(RequestFailed, match="307"):
        post(receiver.url, follow_redirects=follows)
    assert len(receiver.received) == count


def test_alertmanager_requests_follow_redirects(receiver):
    receiver.statuses, receiver.headers = [308], {"Location": "/new"}
    client = AlertmanagerClientConfig()

    send(
        alertmanager_target(f"{receiver.url}/am/", client, tenant="t", timeout_ns=9 * S)
    )

    assert [each.path for each in receiver.received] == ["/am/api/v2/alerts", "/new"]


@pytest.mark.parametrize(
    ("value", "seconds"),
    [
        ("30", 30),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 20),
        ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
        ("9" * 400, RETRY_AFTER_S_MAX),
        ("soon", None),
        ("", None),
    ],
)
def test_retry_after_is_seconds_or_a_date(value, seconds):
    assert retry_after_s(value, now_s=100) == seconds


@pytest.mark.parametrize("status", [429, 503])
async def test_retry_after_is_honored(tmp_path, receiver, monkeypatch, status):
    receiver.statuses, receiver.headers = [status], {"Retry-After": "30"}
    pauses, sleep = [], asyncio.sleep
    monkeypatch.setattr(
        remote_write.asyncio, "sleep", lambda s: pauses.append(s) or sleep(0.001)
    )
    async with Writing(tmp_path, receiver.url) as writing:
        await writing.write(1)
        await eventually(receiver.bodies)

    assert max(pauses) == 30


async def test_no_request_exceeds_max_samples_per_send(tmp_path, receiver):
    queue = {"max_samples_per_send": 4, "batch_send_deadline": "50ms"}
    async with Writing(tmp_path, receiver.url, queue=queue) as writing:
        for first, end in ((0, 3), (3, 6), (6, 17)):
            await writing.write(*range(first, end))
        await eventually(lambda: arrived(receiver) == list(range(17)))

    assert max(map(len, names(receiver))) == 4


def test_proxy_gets_the_request_unless_the_host_is_exempt(receiver, other):
    proxy = other.url.replace("//", "//u:p%40@")

    post(f"{receiver.url}/w", proxy_url=proxy)
    post(f"{receiver.url}/direct", proxy_url=proxy, no_proxy="a.test,127.0.0.1")

    [proxied], [direct] = other.received, receiver.received
    assert (proxied.path, direct.path) == (f"{receiver.url}/w", "/direct")
    sent = {name.lower(): value for name, value in proxied.headers.items()}
    assert base64.b64decode(sent["proxy-authorization"].split()[1]) == b"u:p@"


def signature_of(received, signed):
    """Compute the AWS SigV4 signature of a request as it was received."""
    headers = {name.lower(): value for name, value in received.headers.items()}
    lines = [f"{name}:{headers[name]}" for name in signed.split(";")]
    body = hashlib.sha256(received.body).hexdigest()
    request = "\n".join(["POST", *received.path.split("?"), *lines, "", signed, body])
    scope = [headers["x-amz-date"][:8], KEYS["region"], "aps", "aws4_request"]
    digest = hashlib.sha256(request.encode()).hexdigest()
    text = "\n".join(
        ["AWS4-HMAC-SHA256", headers["x-amz-date"], "/".join(scope), digest]
    )
    key = f"AWS4{KEYS['secret_key']}".encode()
    for part in (*scope, text):
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex()


def test_sigv4_signature_matches_the_request_as_received(receiver):
    post(f"{receiver.url}/workspaces/w/remote_write?a=b", sigv4=KEYS)

    [received] = receiver.received
    pairs = received.headers["Authorization"].replace(",", "").split()[1:]
    given = dict(pair.split("=") for pair in pairs)
    assert given["Credential"].startswith("made-up/")
    assert given["Signature"] == signature_of(received, given["SignedHeaders"])


def test_sigv4_assumes_its_role_once(receiver, other, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", other.url)
    other.statuses, other.response_body = [200], ROLE
    targets = RemoteWriteTargets(ManualClock(), tenant=None)
    role = {**KEYS, "role_arn": "arn:aws:iam::123456789012:role/writer"}

    for _ in range(2):
        post(receiver.url, targets, sigv4=role)

    assert len(other.received) == 1
    assert "Credential=of-role/" in receiver.received[1].headers["Authorization"]
    assert receiver.received[1].headers["X-Amz-Security-Token"] == "token"


def test_oauth2_token_is_cached_until_it_expires_or_is_refused(receiver, other):
    other.statuses = [200] * 3
    other.response_body = (
        b'{"access_token":"abc","token_type":"bearer","expires_in":"60"}'
    )
    oauth2 = {"client_id": "me", "client_secret": "s", "token_url": other.url}
    oauth2 |= {"scopes": ["a", "b"], "endpoint_params": {"audience": "prom"}}
    clock = ManualClock()
    targets = RemoteWriteTargets(clock, tenant="t")
    counts = []

    for seconds, statuses in ((0, []), (40, []), (15, []), (0, [401])):
        clock.advance(seconds * S)
        receiver.statuses = statuses
        post(receiver.url, targets, oauth2=oauth2)
        counts.append(len(other.received))

    assert counts == [1, 1, 2, 3]
    assert {each.headers["Authorization"] for each in receiver.received} == {
        "Bearer abc"
    }
    assert other.received[0].headers["Authorization"] == "Basic bWU6cw=="
    assert parse_qs(other.received[0].body.decode()) == {
        "grant_type": ["client_credentials"],
        "scope": ["a b"],
        "audience": ["prom"],
    }


def test_rejected_oauth2_credentials_raise_a_retryable_error(receiver, other):
    """The credentials are retried in the form body, as some providers require."""
    other.statuses = [401, 400]
    oauth2 = {"client_id": "me", "client_secret": "s", "token_url": other.url}

    with pytest.raises(RequestFailed, match="oauth2") as caught:
        post(receiver.url, oauth2=oauth2)

    assert caught.value.is_retryable
    assert b"client_id=me&client_secret=s" in other.received[1].body
    assert receiver.received == []
