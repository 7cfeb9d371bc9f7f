"""Slow or disconnected clients do not affect others, and their work is cancelled."""

import contextlib
import socket
import time
from pathlib import Path
from urllib.parse import urlencode

import pytest
from harness import Api, Server, until
from websockets.sync.client import connect

from bench.support.server import cpu_s_of
from loki_py.config.units import NS_PER_S

HALF_A_HEAD = b"POST /loki/api/v1/push HTTP/1.1\r\nHost: x\r\nContent-Le"
HALF_A_BODY = (
    b"POST /loki/api/v1/push HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
    b'Content-Length: 1000\r\n\r\n{"streams":['
)
ONE_THREAD = {"querier.worker_threads": "1"}
"""Settings that make queries run one at a time.

A response then proves that all earlier queries have ended.
"""

LINES = 60_000


@contextlib.contextmanager
def store(settings):
    """Yield a running server and an `Api` for it."""
    with Server(settings) as server:
        server.start()
        with Api(server.port) as api:
            yield server, api


def connected(server):
    return socket.create_connection(("127.0.0.1", server.port), timeout=60)


def is_closed(client):
    """Block on a read; return whether the server closed without sending data."""
    with contextlib.suppress(ConnectionResetError):
        return client.recv(1) == b""
    return True


def can_send(client, sent):
    """Send some bytes; return whether the connection is still open."""
    try:
        client.sendall(sent)
    except OSError:
        return False
    return True


def push_and_query(api, count):
    """Push lines one by one, and query all of them after each push."""
    for number in range(count):
        line = f"line {number} of {count}"
        assert api.push([({"app": "a"}, [(time.time_ns(), line)])]).status == 204
        assert line in api.query_range('{app="a"}').text


def push_many(api, first_ns):
    """Push LINES lines of 300 bytes, 1 ns apart."""
    for first in range(0, LINES, LINES // 6):
        numbers = range(first, first + LINES // 6)
        lines = [(first_ns + n, f"{n} " + "ab" * 150) for n in numbers]
        assert api.push([({"app": "big"}, lines)]).status == 204


def test_clients_that_send_slowly_leave_the_others_unharmed(nightly):
    """Each slow client sends half a request, and later one more byte."""
    count = 1_000 if nightly else 300
    with store({}) as (server, api), contextlib.ExitStack() as stack:
        files = Path(f"/proc/{server.pid}/fd")
        push_and_query(api, 5)
        before = cpu_s_of(server.pid)
        push_and_query(api, 20)
        alone_s = cpu_s_of(server.pid) - before
        slow = [stack.enter_context(connected(server)) for _ in range(count)]
        for number, client in enumerate(slow):
            client.sendall(HALF_A_BODY if number % 2 else HALF_A_HEAD)
        until(lambda: len(list(files.iterdir())) > count)
        before = cpu_s_of(server.pid)
        for client in slow:
            client.sendall(b"x")
        push_and_query(api, 20)

        assert cpu_s_of(server.pid) - before < 2 * alone_s + 0.3


@pytest.mark.parametrize(
    ("sent", "setting"),
    [
        (b"", "server.http_server_idle_timeout"),
        (HALF_A_HEAD, "server.http_server_read_timeout"),
        (HALF_A_BODY, "server.http_server_read_timeout"),
    ],
)
def test_stalled_requests_time_out(sent, setting):
    """A tail that is open meanwhile is not closed, although its client is silent."""
    with store({setting: "1s"}) as (server, api):
        query = urlencode({"query": '{app="a"}'})
        address = f"ws://127.0.0.1:{server.port}/loki/api/v1/tail?{query}"
        with connect(address) as tail, connected(server) as slow:
            slow.sendall(sent)
            assert is_closed(slow)
            push_and_query(api, 1)

            assert "line 0 of 1" in tail.recv(timeout=60)


@pytest.mark.parametrize("sent", [HALF_A_HEAD, HALF_A_BODY])
def test_requests_sent_byte_by_byte_time_out(sent):
    """Steady progress does not extend the timeout, or a request could take hours."""
    with store({"server.http_server_read_timeout": "1s"}) as (server, api):
        with connected(server) as slow:
            slow.sendall(sent)
            until(lambda: not can_send(slow, b"x"))
        metric_labels = 'route="loki_api_v1_push",status_code="499"'
        if sent is HALF_A_BODY:
            until(lambda: metric_labels in api.get("/metrics").text)
        push_and_query(api, 1)

        assert "timed out reading the request" in server.log_tail()


def test_blank_lines_do_not_keep_an_idle_connection_open():
    """Blank lines are not part of a request, so they do not start the read timeout."""
    settings = {"server.http_server_idle_timeout": "1s"}
    with store(settings) as (server, _), connected(server) as client:
        client.sendall(b"GET /ready HTTP/1.1\r\nHost: x\r\n\r\n")
        response = b""
        while not response.endswith(b"ready\n"):
            response += client.recv(4_096)
        client.sendall(b"\r\n")

        assert is_closed(client)


def large_log_query(api):
    """Push lines; return the parameters of a query that streams 18 MB of them."""
    push_many(api, time.time_ns() - LINES)
    return {"query": '{app="big"}', "limit": LINES}


def large_metric_query(api):
    """Push lines; return the parameters of a query that buffers 12 MB of points."""
    end_ns = time.time_ns()
    start_ns = end_ns - 10_000 * NS_PER_S
    for number in range(60):
        pushed = [({"app": f"a{number}"}, [(start_ns, "a line")])]
        assert api.push(pushed).status == 204
    query = 'count_over_time({app=~".+"}[3h])'
    return {"query": query, "start": start_ns, "end": end_ns, "step": 1}


@pytest.mark.parametrize("asked_for", [large_log_query, large_metric_query])
def test_client_that_does_not_read_its_response_is_disconnected(asked_for):
    """Disconnecting frees the response's resources; other clients are not affected."""
    with store({"server.http_server_write_timeout": "1s"}) as (server, api):
        target = "/loki/api/v1/query_range?" + urlencode(asked_for(api))
        with socket.socket() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
            client.connect(("127.0.0.1", server.port))
            client.sendall(f"GET {target} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            metric_labels = 'route="loki_api_v1_query_range",status_code="499"'
            until(lambda: metric_labels in api.get("/metrics").text)
        push_and_query(api, 1)

        assert "timed out writing the response" in server.log_tail()


def test_query_is_cancelled_when_its_client_disconnects():
    """The cancelled query uses less than half the CPU time of a complete one."""
    stages = '| regexp "(?P<x>(a|b)*)(?P<y>(ab)*)$" | x=~"(a|b|ba)*z"'
    now_ns = time.time_ns()
    target = "/loki/api/v1/query?" + urlencode(
        {
            "query": f'sum(count_over_time({{app="big"}} {stages} [5m]))',
            "time": now_ns + LINES,
        }
    )
    with store(ONE_THREAD) as (server, api):
        push_many(api, now_ns)
        before = cpu_s_of(server.pid)
        assert api.request("GET", target).status == 200
        complete_s = cpu_s_of(server.pid) - before
        before = cpu_s_of(server.pid)
        with connected(server) as client:
            client.sendall(f"GET {target} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            until(lambda: cpu_s_of(server.pid) > before + 0.05)
        until(lambda: 'status_code="499"' in api.get("/metrics").text)
        push_and_query(api, 1)
        spent_s = cpu_s_of(server.pid) - before

    assert spent_s < complete_s / 2
