"""Tailing from the command line: the output, and how it ends.

Reconnecting is the client's job; see tests/client/test_tail.py.
"""

import json
from urllib.parse import parse_qsl, urlsplit

import pytest
import websockets.asyncio.client
from websockets.datastructures import Headers
from websockets.exceptions import ConnectionClosedError, InvalidStatus
from websockets.frames import Close
from websockets.http11 import Response

from loki_py.client.connection import Connections

T = 1_767_225_600_000_000_000
A = {"app": "a"}
STOPPED = 130


def stream(*values, labels=A):
    return {
        "stream": labels,
        "values": [[str(T + at), line] for at, line in values],
    }


def frame(*streams, dropped=()):
    message = {"streams": streams}
    if dropped:
        message["dropped_entries"] = dropped
    return json.dumps(message)


def closed(reason):
    return ConnectionClosedError(Close(1011, reason), None)


def refused(status, text):
    return InvalidStatus(Response(status, "", Headers(), text))


class FakeConnection:
    def __init__(self, script):
        self._script = iter(script)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    def __aiter__(self):
        return self

    async def __anext__(self):
        step = next(self._script, KeyboardInterrupt())
        if isinstance(step, BaseException):
            raise step
        return step

    async def close(self):
        pass


class FakeServer:
    """A tail server that follows one script per connection.

    A script is a list of frames that may end in an error, or an exception that refuses
    the connection.
    """

    def __init__(self):
        self.connections = []
        self.urls = []
        self.headers = None
        self.stored = []

    async def connect(self, url, *, additional_headers, **_):
        self.urls.append(urlsplit(url))
        self.headers = additional_headers
        script = self.connections.pop(0)
        if isinstance(script, BaseException):
            raise script
        return FakeConnection(script)

    def call(self, _method, path, *_):
        start_ns = int(dict(parse_qsl(urlsplit(path).query))["start"])
        values = [value for value in self.stored if int(value[0]) >= start_ns]
        found = [{"stream": A, "values": values}] if values else []
        return json.dumps({"data": {"resultType": "streams", "result": found}}).encode()

    def params(self, connection):
        return dict(parse_qsl(self.urls[connection].query))


@pytest.fixture
def server(monkeypatch):
    server = FakeServer()
    monkeypatch.setattr(websockets.asyncio.client, "connect", server.connect)
    monkeypatch.setattr(Connections, "_request_once", server.call)
    monkeypatch.setattr("loki_py.client.tail.backoff_s", lambda *_, **__: 0)
    return server


@pytest.mark.parametrize(
    "command",
    [
        ("tail", "x"),
        ("query", "x", "--tail"),
        ("query", "x", "-f"),
        ("query", "-t", "x"),
    ],
)
def test_entries_are_printed_as_they_arrive(server, run, command):
    """Entries keep the server's order and are printed with all their labels."""
    other = stream((1, "two"), labels={"app": "b"})
    server.connections = [[frame(stream((2, "one"))), frame(other)]]

    status, out, _ = run(*command, "--timezone", "UTC")

    assert status == STOPPED
    assert out == (
        '2026-01-01T00:00:00Z {app="a"} one\n2026-01-01T00:00:00Z {app="b"} two\n'
    )


def test_tail_options_are_sent_as_request_parameters(server, run):
    server.connections = [[]]

    run(
        *("tail", "x", "--from", "2026-01-01T00:00:00Z", "--limit", 7),
        *("--delay-for", 3, "--org-id", "t", "--addr", "http://host:1/below/"),
    )

    assert server.urls[0].geturl().startswith("ws://host:1/below/loki/api/v1/tail?")
    assert server.params(0) == {
        "query": "x",
        "start": str(T),
        "limit": "7",
        "delay_for": "3",
    }
    assert server.headers["X-Scope-OrgID"] == "t"


@pytest.mark.parametrize(
    ("output", "line"),
    [
        ("raw", "one\n"),
        (
            "jsonl",
            '{"labels":{"app":"a"},"line":"one","timestamp":"2026-01-01T00:00:00Z"}\n',
        ),
    ],
)
def test_output_modes_are_the_same_as_for_queries(server, run, output, line):
    server.connections = [[frame(stream((0, "one")))]]

    assert run("tail", "x", "-o", output, "-z", "UTC")[1] == line


def test_broken_connection_resumes_without_gaps_or_duplicates(server, run):
    """Entries missed while disconnected are queried, however many there are."""
    between = [[str(T + at), f"line {at}"] for at in range(2, 900)]
    server.stored = [[str(T + 1), "one"], *between]
    again = stream((1, "one"), (899, "line 899"))
    server.connections = [
        [frame(stream((1, "one"))), ConnectionClosedError(None, None)],
        [frame(again), frame(stream((900, "last")))],
    ]

    _, out, err = run("tail", "x", "-o", "raw")

    assert out.splitlines() == ["one", *(line for _, line in between), "last"]
    assert "was lost; reconnecting" in err
    assert server.params(1)["start"] == str(T + 1)


def test_quiet_tail_says_what_it_may_have_missed(server, run):
    server.connections = [[frame(), ConnectionClosedError(None, None)], [frame()]]

    _, _, err = run("tail", "x", "-q")

    assert ("are missing only if" in err, "reconnecting" in err) == (True, False)


def test_reconnect_at_the_max_duration_is_silent(server, run):
    server.connections = [
        [frame(stream((1, "one"))), closed("reached tail max duration limit")],
        [frame(stream((1, "one"), (1, "one")))],
    ]

    _, out, err = run("tail", "x", "-o", "raw")

    assert out == "one\none\n"
    assert "again" not in err


@pytest.mark.parametrize(
    ("refusal", "expected"),
    [
        (refused(400, b"parse error\n"), "returned 400: parse error\n"),
        (
            [closed("only log selector is supported")],
            "only log selector is supported\n",
        ),
    ],
)
def test_refused_query_is_reported_and_not_retried(server, run, refusal, expected):
    server.connections = [refusal]

    status, _, err = run("tail", "x", "-q")

    assert status == 1
    assert err.endswith(expected)


def test_tail_gives_up_if_the_server_stays_unreachable(server, run):
    server.connections = [OSError("refused")] * 100

    status, _, err = run("tail", "x", "-q")

    assert status == 1
    assert "no response from http://localhost:3100: refused" in err
    assert len(server.urls) == 9


def test_dropped_entries_are_reported(server, run):
    dropped = [{"timestamp": str(T), "labels": A}]
    server.connections = [[frame(dropped=dropped)]]

    _, out, err = run("tail", "x")

    assert out == ""
    assert f'dropped by the server (slow client): {T} {{app="a"}}' in err


@pytest.mark.parametrize(
    "arguments", [("--delay-for", 6), ("--output", "xml"), ("--limit", 0)]
)
def test_invalid_option_exits_with_status_2(server, run, arguments):
    assert run("tail", "x", *arguments)[0] == 2
    assert server.urls == []
