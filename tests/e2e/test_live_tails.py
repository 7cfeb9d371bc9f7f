"""Tails of a real server: order, many idle tails, slow readers, limits, restarts."""

import contextlib
import json
import re
import socket
import subprocess
import sys
import threading
import time
import urllib.parse
from pathlib import Path

import pytest
from e2e.harness import Api, Server
from fakes.instrumented import CallCounter, running_first
from fakes.waiting import until
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

TAIL = "/loki/api/v1/tail"
MANY = {"limits_config.max_concurrent_tail_requests": "5000"}
SEND_TIMEOUT = """
from loki_py.api.query import tail
from loki_py.api.server import websockets
tail.SEND_S_MAX, websockets.PONG_S_MAX = {}, 600
"""


def tail_of(server, query, **params):
    encoded = urllib.parse.urlencode({"query": query, **params})
    return connect(
        f"ws://127.0.0.1:{server.port}{TAIL}?{encoded}", max_size=None, open_timeout=60
    )


def lines_in(frame):
    return [line for stream in frame["streams"] for _, line in stream["values"]]


def read_lines(tail, count, *, seconds=120):
    """Return `count` lines in order of arrival, and the dropped entries."""
    lines, dropped = [], []
    while len(lines) < count:
        frame = json.loads(tail.recv(timeout=seconds))
        lines += lines_in(frame)
        dropped += frame.get("dropped_entries", [])
    return lines, dropped


def push_lines(api, lines, *, app="a", width=0):
    now_ns = time.time_ns()
    pairs = [(now_ns + i, f"{line} {'x' * width}") for i, line in enumerate(lines)]
    response = api.push([({"app": app}, pairs)])
    assert response.status == 204, response
    return [line for _, line in pairs]


@pytest.fixture(scope="module")
def server():
    with Server() as server:
        server.prefix = running_first(SEND_TIMEOUT.format(600))
        server.start()
        yield server


@pytest.fixture
def api(server):
    with Api(server.port) as api:
        yield api


def closed_by(tail):
    with pytest.raises(ConnectionClosed) as ended:
        tail.recv(timeout=30)
    return ended.value.rcvd.code, ended.value.rcvd.reason


def test_tail_yields_stored_and_live_lines_without_a_gap(server, api):
    """A tail that starts during a series of pushes misses and repeats no line."""
    pushed = []

    def push_all():
        with Api(server.port) as own:
            for number in range(100):
                pushed.extend(push_lines(own, [f"{number}/{i}" for i in range(5)]))

    pushed.extend(push_lines(api, ["first"]))
    writer = threading.Thread(target=push_all)
    writer.start()
    with tail_of(server, '{app="a"}', limit=5000) as tail:
        lines, dropped = read_lines(tail, 501)
    writer.join()

    assert lines == pushed
    assert dropped == []


def test_invalid_tails_get_the_codes_that_clients_expect(server):
    with tail_of(server, 'rate({app="a"}[1m])') as tail:
        assert closed_by(tail) == (1011, "only log selector is supported")
    with pytest.raises(InvalidStatus) as refused:
        tail_of(server, "{")
    assert refused.value.response.status_code == 400
    assert refused.value.response.body.startswith(b"parse error")
    with (
        pytest.raises(InvalidStatus) as missing,
        connect(f"ws://127.0.0.1:{server.port}/loki/api/v1/nothing"),
    ):
        pass
    assert missing.value.response.status_code == 404


def test_long_queries_are_accepted_and_oversized_ones_get_431(server):
    """A request that the WebSocket library rejects still gets a response."""
    with tail_of(server, f'{{app="a"}} |= "{"x" * 100_000}"'):
        pass
    with socket.create_connection(("127.0.0.1", server.port), timeout=30) as endless:
        endless.sendall(
            b"GET /loki/api/v1/tail?query=" + b"x" * (1 << 20) + b" HTTP/1.1\r\n"
            b"Host: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Version: 13\r\n"
            b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        )
        assert endless.recv(1_000).startswith(b"HTTP/1.1 431 ")
        assert endless.recv(1_000) == b""


def test_tail_closes_after_tail_max_duration():
    settings = {"querier.tail_max_duration": "1s"}
    with Server(settings) as server:
        server.start()
        with tail_of(server, '{app="a"}') as tail:
            assert closed_by(tail) == (1011, "reached tail max duration limit")


def test_tail_beyond_the_concurrent_tail_limit_is_refused():
    with Server({"limits_config.max_concurrent_tail_requests": "1"}) as server:
        server.start()
        with (
            tail_of(server, '{app="a"}'),
            pytest.raises(InvalidStatus) as refused,
            tail_of(server, '{app="a"}'),
        ):
            pass
    assert refused.value.response.body == (
        b"max concurrent tail requests limit exceeded, count > limit (2 > 1)"
    )


@pytest.mark.nightly
def test_idle_tails_add_no_work_to_pushes(nightly):
    """A tail with matching lines still receives them while the idle tails are open."""
    count = 1_000 if nightly else 200
    with Server(MANY) as server, Api(server.port) as api:
        counter = CallCounter(server)
        server.start()
        with contextlib.ExitStack() as stack:
            watched = stack.enter_context(tail_of(server, '{app="watched"}'))
            alone = counter.calls_of(lambda: push_lines(api, range(50)))
            for number in range(count):
                stack.enter_context(tail_of(server, f'{{app="idle-{number}"}}'))
            crowded = counter.calls_of(lambda: push_lines(api, range(50)))
            pushed = push_lines(api, ["seen"], app="watched")

            assert read_lines(watched, 1)[0] == pushed
            assert 0 < crowded < alone + count
        until(lambda: api.metric("loki_querier_tail_active") == 0)


def test_paused_reader_is_notified_of_dropped_entries(server, api):
    """Every line is shown or counted as dropped, and those shown are in order."""
    before = api.metric("loki_querier_tail_dropped_entries_total")
    pushed = []
    with tail_of(server, '{app="paused"}', start=time.time_ns()) as tail:
        # Otherwise Linux may grow the buffer to 32 MiB, and then no line is dropped.
        tail.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 << 10)
        # Until its first frame, a tail may still take new lines for stored ones.
        assert push_lines(api, ["first"], app="paused") == read_lines(tail, 1)[0]
        # The client stops reading the socket once its own buffers are full.
        for number in range(40):
            lines = [f"{number}/{i}" for i in range(1_000)]
            pushed += push_lines(api, lines, app="paused", width=1_000)
        pushed += push_lines(api, ["last"], app="paused")
        shown, reported = [], 0
        while pushed[-1] not in shown[-1:]:
            frame = json.loads(tail.recv(timeout=30))
            shown += lines_in(frame)
            reported += len(frame.get("dropped_entries", []))
    dropped = api.metric("loki_querier_tail_dropped_entries_total") - before

    assert len(shown) + dropped == len(pushed)
    assert 0 < reported <= dropped
    positions = {line: at for at, line in enumerate(pushed)}
    order = [positions[line] for line in shown]
    assert order == sorted(order)


def test_reader_that_never_reads_is_disconnected():
    """The reader's socket is closed, and its buffered entries are discarded."""
    with Server() as server, Api(server.port) as api, socket.socket() as stuck:
        server.prefix = running_first(SEND_TIMEOUT.format(0.5))
        server.start()
        stuck.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
        stuck.connect(("127.0.0.1", server.port))
        query = urllib.parse.quote('{app="stuck"}')
        stuck.sendall(
            f"GET {TAIL}?query={query} HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n"
            "Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n".encode()
        )
        until(lambda: api.metric("loki_querier_tail_active") == 1)
        for number in range(20):
            lines = [f"{number}/{i}" for i in range(1_000)]
            push_lines(api, lines, app="stuck", width=1_000)

        until(lambda: api.metric("loki_querier_tail_active") == 0)
        until(lambda: "slow reader: a frame waited" in server.log_tail())


class TailCommand:
    """A `loki-py tail` process and the lines it has printed."""

    def __init__(self, server, *arguments):
        program = Path(sys.executable).with_name("loki-py")
        self._process = subprocess.Popen(
            [program, "tail", *arguments, "--addr", server.url, "-o", "raw"],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.lines = []
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self):
        self.lines.extend(line.rstrip("\n") for line in self._process.stdout)

    def stop(self):
        """Send SIGINT, as Ctrl-C does; return the exit status and standard error."""
        self._process.send_signal(2)
        _, stderr = self._process.communicate(timeout=30)
        self._reader.join()
        return self._process.returncode, stderr


@pytest.mark.nightly
def test_tail_command_resumes_after_a_server_restart():
    """No line is missing or duplicated, however many were pushed meanwhile."""
    with Server() as server:
        server.start()
        command = TailCommand(server, '{app="a"}')
        with Api(server.port) as api:
            pushed = push_lines(api, ["before"])
        until(lambda: len(command.lines) == 1)
        server.kill()
        server.start()
        with Api(server.port) as api:
            pushed += push_lines(api, [f"away {i}" for i in range(12_000)])
            until(lambda: len(command.lines) == len(pushed))
            pushed += push_lines(api, ["after"])
            until(lambda: len(command.lines) == len(pushed))
            status, stderr = command.stop()

    assert [line.strip() for line in command.lines] == [x.strip() for x in pushed]
    assert status == 130
    assert re.search("reconnecting", stderr)


def test_tail_command_reports_an_invalid_query(server):
    program = Path(sys.executable).with_name("loki-py")
    ended = subprocess.run(
        [program, "tail", "{", "--addr", server.url, "-q"],
        capture_output=True,
        text=True,
        timeout=60,
    )

    assert ended.returncode == 1
    assert "parse error" in ended.stderr
