"""Requests by the byte: how large a head may be, and offers of other protocols."""

import base64
import json
import socket
import time

import pytest
from harness import PUSH, Api, Server, until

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
    """Return all that comes until the server ends the connection."""
    answer = b""
    with socket.create_connection(("127.0.0.1", server.port), timeout=30) as client:
        client.sendall(sent)
        while received := client.recv(65_536):
            answer += received
    return answer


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
    """Return a push whose body is one chunk with something around it."""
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
def test_too_large_a_head_is_refused_at_once(server, api, sent):
    """The answer arrives, though the client is still sending; others are answered."""
    answer = response_to(server, sent)

    assert answer.startswith(TOO_LARGE)
    assert b"connection: close\r\n" in answer
    assert b"limit" in answer or b"more than" in answer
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
def test_a_head_below_the_bounds_is_taken(server, sent):
    assert response_to(server, sent).startswith(b"HTTP/1.1 20")


def test_a_query_as_long_as_queries_may_be_is_taken_by_get(api):
    answer = api.query_range('{a="b"} |= "' + "é" * 50_000 + '"')

    assert answer.data()["result"] == []


def test_trailers_are_no_headers(server):
    """A proxy that checks headers has not seen them."""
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
def test_an_offer_of_another_protocol_is_ignored(server, api, offer, is_chunked):
    """The body is read all the same."""
    line = str(time.time_ns())

    answer = response_to(server, pushed(line, offer, is_chunked=is_chunked))

    assert answer.startswith(b"HTTP/1.1 204 ")
    assert line in str(api.query_range('{app="wire"}', limit=1_000).data())


def test_a_connection_goes_on_after_an_offer(server):
    """With what was sent behind the request, and with bodies that come later."""
    first = pushed("one", H2C.replace(b", close", b""))
    second = pushed("two", CLOSE)

    answer = response_to(server, first + second)

    assert answer.count(b"HTTP/1.1 204 ") == 2


def test_a_body_is_asked_for_where_the_client_waits_for_that(server):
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
def test_what_is_no_request_is_answered_and_ended(server, sent):
    assert response_to(server, sent).startswith(b"HTTP/1.1 400 ")


def test_a_reader_of_a_tail_may_not_talk_without_end(server, api):
    """Each frame costs time, however small: others would wait."""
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
