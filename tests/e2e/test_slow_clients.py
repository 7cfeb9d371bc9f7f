"""Slow or disconnected clients do not affect others, and their work is cancelled."""

import contextlib
import socket
import time
from functools import partial
from pathlib import Path
from urllib.parse import urlencode

import pytest
from fakes.instrumented import CallCounter, running_first
from fakes.waiting import until
from harness import Api, Server
from websockets.exceptions import ConnectionClosed, InvalidMessage
from websockets.sync.client import connect

from loki_py.base.time_units import NS_PER_S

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

GATED_REGEXP = """
import os, time
from loki_py.logql.stages.regex import Regex
def groups_of(self, lines, names, inner=Regex.groups_of):
    with open("{folder}/counts", "a") as counts:
        print(len(lines), file=counts)
    while not os.path.exists("{folder}/open"):
        time.sleep(0.01)
    return inner(self, lines, names)
Regex.groups_of = groups_of
"""
"""Makes `| regexp` write how many lines it gets, and wait until a file exists."""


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


def retried(send, *arguments):
    """Return the result; a slow machine makes any client meet the short timeouts."""

    def attempt():
        with contextlib.suppress(ConnectionError, InvalidMessage, ConnectionClosed):
            return send(*arguments)

    return until(attempt)


def push_and_query(api, count):
    """Push lines one by one, and query all of them after each push."""
    for number in range(count):
        line = f"line {number} of {count}"
        pushed = [({"app": "a"}, [(time.time_ns(), line)])]
        assert retried(api.push, pushed).status == 204
        assert line in retried(api.query_range, '{app="a"}').text


def push_many(api, first_ns):
    """Push LINES lines of 300 bytes, 1 ns apart."""
    for first in range(0, LINES, LINES // 6):
        numbers = range(first, first + LINES // 6)
        lines = [(first_ns + n, f"{n} " + "ab" * 150) for n in numbers]
        assert api.push([({"app": "big"}, lines)]).status == 204


def test_clients_that_send_slowly_leave_the_others_unharmed(nightly):
    """Each slow client sends half a request, and later one more byte."""
    count = 1_000 if nightly else 300
    with (
        Server({"server.http_server_read_timeout": "10m"}) as server,
        Api(server.port) as api,
        contextlib.ExitStack() as stack,
    ):
        counter = CallCounter(server)
        server.start()
        files = Path(f"/proc/{server.pid}/fd")
        push = partial(api.push, [({"app": "b"}, [(time.time_ns(), "x")])])
        actions = push, partial(api.query_range, '{app="a"}')
        push_and_query(api, 5)
        alone = sum(map(counter.calls_of, actions))
        slow = [stack.enter_context(connected(server)) for _ in range(count)]
        for number, client in enumerate(slow):
            client.sendall(HALF_A_BODY if number % 2 else HALF_A_HEAD)
        until(lambda: len(list(files.iterdir())) > count)
        for client in slow:
            client.sendall(b"x")

        assert 0 < sum(map(counter.calls_of, actions)) < alone + count
        push_and_query(api, 5)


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
        with (
            retried(partial(connect, open_timeout=60), address) as tail,
            connected(server) as slow,
        ):
            slow.sendall(sent)
            assert is_closed(slow)
            push_and_query(api, 1)

            assert "line 0 of 1" in tail.recv(timeout=60)


@pytest.mark.nightly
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


@pytest.mark.nightly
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


def test_query_is_cancelled_when_its_client_disconnects(tmp_path):
    """The cancelled query parses less than half of its lines."""
    query = 'sum(count_over_time({app="big"} | regexp "(?P<x>a)" | x!="" [1h]))'
    target = "/loki/api/v1/query?" + urlencode({"query": query})
    with Server(ONE_THREAD) as server, Api(server.port) as api:
        server.prefix = running_first(GATED_REGEXP.format(folder=tmp_path))
        server.start()
        push_many(api, time.time_ns() - LINES)
        with connected(server) as client:
            client.sendall(f"GET {target} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            until((tmp_path / "counts").exists)
        until(lambda: 'status_code="499"' in api.get("/metrics").text)
        (tmp_path / "open").touch()
        push_and_query(api, 1)

        assert sum(map(int, (tmp_path / "counts").read_text().split())) < LINES / 2
        assert api.total(query) == LINES
