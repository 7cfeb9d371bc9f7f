"""Raw HTTP requests: size limits of the request head, and `Upgrade` headers."""

import base64
import json
import socket
import time

import pytest
from fakes.waiting import until
from harness import PUSH, Api, Server

HOST = b"Host: localhost\r\n"
TENANT = b"X-Scope-OrgID: t\r\n"
CLOSE = b"Connection: close\r\n"
READY = b"GET /ready HTTP/1.1\r\n" + HOST
TOO_LARGE = b"HTTP/1.1 431 "
H2C = (
    b"Connection: Upgrade, HTTP2-Settings, close\r\nUpgrade: h2c\r\n"
    b"HTTP2-Settings: AAEAAEAAAAIAAAABAAMAAABkAAQBAAAAAAUAAEAA\r\n"
)
HANDSHAKE = (
    b"GET /loki/api/v1/tail?query=%7Ba%3D%22b%22%7D HTTP/1.1\r\n"
    + HOST
    + TENANT
    + b"Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: " + base64.b64encode(bytes(16)) + b"\r\n"
)
ONE_BYTE_PING = b"\x89\x81\0\0\0\0x"


@pytest.fixture(scope="module")
def server():
    with Server({"auth_enabled": "true"}) as server:
        server.start()
        yield server


@pytest.fixture
def api(server):
    with Api(server.port, "t") as api:
        yield api


def response_to(server, sent):
    """Send the bytes; return all that is received until the server disconnects."""
    response = b""
    with socket.create_connection(("127.0.0.1", server.port), timeout=30) as client:
        client.sendall(sent)
        while received := client.recv(65_536):
            response += received
    return response


def pushed(line, headers, *, tenant=TENANT, is_chunked=False):
    """Return a push of one line as it goes over the wire."""
    values = [[str(time.time_ns()), line]]
    body = json.dumps({"streams": [{"stream": {"app": "wire"}, "values": values}]})
    sent = f"{body}" if not is_chunked else f"{len(body):x}\r\n{body}\r\n0\r\n\r\n"
    size = (
        "Transfer-Encoding: chunked" if is_chunked else f"Content-Length: {len(body)}"
    )
    head = f"POST {PUSH} HTTP/1.1\r\nContent-Type: application/json\r\n{size}\r\n"
    return head.encode() + HOST + tenant + headers + b"\r\n" + sent.encode()


def in_chunks(*, extension=b"", trailers=b"", tenant=TENANT):
    """Return a push whose body is one chunk, with optional extension and trailers."""
    whole = pushed("around", CLOSE, tenant=tenant, is_chunked=True)
    head, _, chunk = whole.partition(b"\r\n\r\n")
    size, _, rest = chunk.partition(b"\r\n")
    rest = rest.removesuffix(b"\r\n") + trailers + b"\r\n"
    return head + b"\r\n\r\n" + size + extension + b"\r\n" + rest


@pytest.mark.parametrize(
    "sent",
    [
        READY + b"X: " + b"a" * 80_000_000 + b"\r\n\r\n",
        READY + b"X: " + b"a" * 70_000,
        READY + b"X: " + b"a" * 70_000 + b"\r\n\r\n",
        READY + b"X-Scope-OrgID: a\r\n" * 4_000 + b"\r\n",
        READY + b"a: b\r\n" * 300 + b"\r\n",
        b"GET /ready?" + b"a" * 1_100_000 + b" HTTP/1.1\r\n" + HOST + b"\r\n",
        in_chunks(extension=b";" + b"a" * 700_000),
        in_chunks(trailers=b"X: " + b"a" * 700_000 + b"\r\n"),
        HANDSHAKE + b"X: " + b"a" * 70_000 + b"\r\n\r\n",
        HANDSHAKE + b"a: b\r\n" * 300 + b"\r\n",
    ],
    ids=[
        *("80 MB", "a header without end", "a header", "all together", "many"),
        *("the address", "a chunk's extension", "trailers"),
        *("a handshake", "a handshake with many"),
    ],
)
def test_oversized_request_head_is_refused_at_once(server, api, sent):
    """The response arrives while the client still sends; other clients are served."""
    response = response_to(server, sent)

    assert response.startswith(TOO_LARGE)
    assert b"connection: close\r\n" in response
    assert b"limit" in response or b"more than" in response
    assert api.get("/ready").status == 200


@pytest.mark.parametrize(
    "sent",
    [
        READY + CLOSE + b"X: " + b"a" * 60_000 + b"\r\n\r\n",
        READY + CLOSE + b"a: b\r\n" * 200 + b"\r\n",
        b"GET /ready?" + b"a" * 1_000_000 + b" HTTP/1.1\r\n" + HOST + CLOSE + b"\r\n",
        in_chunks(extension=b";a=b", trailers=b"X: y\r\n"),
    ],
)
def test_request_head_within_the_limits_is_accepted(server, sent):
    assert response_to(server, sent).startswith(b"HTTP/1.1 20")


def test_very_long_query_is_accepted_in_a_get_request(api):
    response = api.query_range('{a="b"} |= "' + "é" * 50_000 + '"')

    assert response.data()["result"] == []


def test_trailers_are_not_treated_as_headers(server):
    """A proxy that checks headers does not check trailers."""
    sent = in_chunks(trailers=TENANT, tenant=b"")

    assert response_to(server, sent).startswith(b"HTTP/1.1 401 ")


@pytest.mark.parametrize("is_chunked", [False, True])
@pytest.mark.parametrize(
    "offer",
    [
        H2C,
        b"Connection: Upgrade, close\r\nUpgrade: TLS/1.2, something/7\r\n",
        b"Connection: Upgrade, close\r\nUpgrade: websocket\r\n",
        CLOSE + b"Upgrade: h2c\r\n",
    ],
    ids=["Java and curl", "unknown", "a websocket by POST", "not by this hop"],
)
def test_upgrade_to_another_protocol_is_ignored(server, api, offer, is_chunked):
    """The request's body is still read and processed."""
    line = str(time.time_ns())

    response = response_to(server, pushed(line, offer, is_chunked=is_chunked))

    assert response.startswith(b"HTTP/1.1 204 ")
    assert line in str(api.query_range('{app="wire"}', limit=1_000).data())


def test_connection_stays_usable_after_an_ignored_upgrade(server):
    """A second request that is pipelined after the first is served too."""
    first = pushed("one", H2C.replace(b", close", b""))
    second = pushed("two", CLOSE)

    response = response_to(server, first + second)

    assert response.count(b"HTTP/1.1 204 ") == 2


def test_expect_100_continue_works_with_an_ignored_upgrade(server):
    head, _, body = pushed("expected", H2C + b"Expect: 100-continue\r\n").partition(
        b"\r\n\r\n"
    )
    with socket.create_connection(("127.0.0.1", server.port), timeout=30) as client:
        client.sendall(head + b"\r\n\r\n")
        assert client.recv(1_000) == b"HTTP/1.1 100 Continue\r\n\r\n"
        client.sendall(body)
        assert client.recv(1_000).startswith(b"HTTP/1.1 204 ")


@pytest.mark.parametrize(
    "sent",
    [
        b"CONNECT example:1 HTTP/1.1\r\n" + HOST + b"\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"hello\r\n\r\n",
    ],
)
def test_invalid_request_gets_400_and_is_disconnected(server, sent):
    assert response_to(server, sent).startswith(b"HTTP/1.1 400 ")


def test_tail_client_that_floods_pings_is_disconnected(server, api):
    """Even a tiny frame costs CPU time, so a flood would delay other clients."""
    with socket.create_connection(("127.0.0.1", server.port), timeout=30) as client:
        client.sendall(HANDSHAKE + b"\r\n")
        assert client.recv(1_000).startswith(b"HTTP/1.1 101 ")
        client.sendall(ONE_BYTE_PING)
        assert client.recv(1_000) == b"\x8a\x01x"

        def is_ended():
            try:
                client.sendall(ONE_BYTE_PING * 10_000)
            except OSError:
                return True
            return False

        until(is_ended)

    assert api.get("/ready").status == 200
