"""The tail websocket: errors before the upgrade, frames, and closing."""

import asyncio
import contextlib
import json
from unittest.mock import ANY

import httpx
import numpy as np
import pyarrow as pa
import pytest
from fakes.listener import new_server
from structlog.testing import capture_logs

from loki_py.api import context
from loki_py.api.auth.access import Guard
from loki_py.api.auth.audit import AuditLog
from loki_py.api.auth.rights import Grant, Principal
from loki_py.api.context import ApiContext, Tenancy
from loki_py.api.query import tail as module
from loki_py.api.query.tail import encode_frame, encode_legacy_frame
from loki_py.base.runtime.clock import ManualClock
from loki_py.base.runtime.metrics import RequestMetrics, new_registry
from loki_py.errors import DataUnreadable, QueryInvalid
from loki_py.logql.exec.tail_leaf import TailEntries
from loki_py.model.results import Categories
from loki_py.querier.limits import QueryLimitExceeded
from loki_py.querier.tail.service import Dropped, TailEnded, TailFrame

T = 1_700_000_000_000_000_000
A, B = (("app", "a"),), (("app", "b"),)
ACCEPT = {"type": "websocket.accept"}


def entries(*rows, categories=None):
    """Build tail entries from rows of (labels, nanoseconds after T, line)."""
    labels = list(dict.fromkeys(row[0] for row in rows))
    return TailEntries(
        labels,
        np.array([labels.index(row[0]) for row in rows]),
        np.array([T + row[1] for row in rows]),
        pa.array([row[2] for row in rows], pa.large_string()),
        categories,
    )


ONE = TailFrame(entries((A, 1, "one")))


class FakeTails:
    """Yields the given frames, then raises `end` or waits forever."""

    def __init__(self):
        self.to_send = []
        self.end = None
        self.refusal = None
        self.requests = []
        self.closed = asyncio.Event()

    @contextlib.asynccontextmanager
    async def opened(self, tenant, request):
        self.requests.append((tenant, request))
        if self.refusal is not None:
            raise self.refusal
        yield self

    async def frames(self):
        try:
            for frame in self.to_send:
                yield frame
            if self.end is not None:
                raise self.end
            await asyncio.Event().wait()
        finally:
            self.closed.set()


class Socket:
    """The client side of a websocket; accepts every message unless `is_stuck`."""

    def __init__(self, app, path="/loki/api/v1/tail", query="query=x", **headers):
        self.app = app
        self.scope = {
            "type": "websocket",
            "path": path,
            "query_string": query.encode(),
            "scheme": "ws",
            "server": ("localhost", 3100),
            "headers": [
                (name.replace("_", "-").encode(), value.encode())
                for name, value in headers.items()
            ],
        }
        self.incoming = asyncio.Queue()
        self.incoming.put_nowait({"type": "websocket.connect"})
        self.sent = []
        self.is_stuck = False

    async def send(self, message):
        if self.is_stuck and message["type"] == "websocket.send":
            await asyncio.Event().wait()
        self.sent.append(message)

    async def run(self):
        await asyncio.wait_for(self.app(self.scope, self.incoming.get, self.send), 30)
        return self.sent


class TailServer:
    def __init__(self, **security):
        self.tails = FakeTails()
        registry = new_registry("1")
        self.context = ApiContext(
            Tenancy(enabled=True),
            ManualClock(T),
            RequestMetrics(registry),
            lambda: True,
            **security,
        )
        self.app = new_server(
            [module.router],
            {},
            self.context,
            version="1",
            querier={"tails": self.tails},
        )

    def socket(self, **given):
        return Socket(self.app, **{"x_scope_orgid": "t", **given})


@pytest.fixture
def server():
    return TailServer()


def refused(status, body, *more_headers):
    return [
        {
            "type": "websocket.http.response.start",
            "status": status,
            "headers": [
                (b"content-type", b"text/plain; charset=utf-8"),
                (b"x-content-type-options", b"nosniff"),
                (b"content-length", str(len(body)).encode()),
                *more_headers,
            ],
        },
        {"type": "websocket.http.response.body", "body": body},
    ]


def closed(reason):
    return {"type": "websocket.close", "code": 1011, "reason": reason}


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (QueryInvalid("parse error : syntax error"), b"parse error : syntax error"),
        (QueryLimitExceeded("count > limit (11 > 10)"), b"count > limit (11 > 10)"),
    ],
)
async def test_bad_request_is_answered_before_the_upgrade(server, error, text):
    server.tails.refusal = error

    assert await server.socket().run() == refused(400, text, (b"x-query-id", ANY))


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("query=x&delay_for=6", b"delay_for can't be greater than 5"),
        ("query=x&delay_for=-1", b"delay_for can't be negative"),
        (
            "query=x&delay_for=z",
            b'strconv.Atoi: parsing "z": invalid syntax',
        ),
        ("query=x&limit=0", b"limit must be a positive value"),
    ],
)
async def test_bad_parameter_is_answered_before_the_upgrade(server, query, text):
    assert await server.socket(query=query).run() == refused(
        400, text, (b"x-query-id", ANY)
    )


async def test_tenants_are_checked_before_the_upgrade(server):
    """A tail always belongs to exactly one tenant."""
    several = await server.socket(x_scope_orgid="a|b").run()
    no_tenant = await Socket(server.app).run()

    assert several == refused(400, b"multiple org IDs present")
    assert no_tenant == refused(401, b"no org id\n")


async def test_cross_site_websocket_is_refused(server):
    """Browsers send no CORS preflight before a page opens a socket to localhost."""
    socket = server.socket(sec_fetch_site="cross-site", sec_fetch_mode="websocket")

    assert (await socket.run())[0]["status"] == 403
    assert server.tails.requests == []


async def test_websocket_to_another_path_is_404(server):
    sent = await server.socket(path="/loki/api/v1/query").run()

    assert sent == refused(404, b"404 page not found\n")


async def test_request_without_upgrade_gets_400_with_the_query_error_if_any(server):
    async def get():
        transport = httpx.ASGITransport(server.app)
        async with httpx.AsyncClient(
            transport=transport, base_url="http://t"
        ) as client:
            path = "/loki/api/v1/tail?query=x&limit=5"
            response = await client.get(path, headers={"X-Scope-OrgID": "t"})
            return response.status_code, response.text

    assert await get() == (400, "Bad Request\n")
    server.tails.refusal = QueryInvalid("parse error")
    assert await get() == (400, "parse error")


async def test_frames_are_sent_until_the_client_disconnects(server):
    server.tails.to_send = [ONE, ONE]
    socket = server.socket()
    running = asyncio.ensure_future(socket.run())
    while len(socket.sent) < 3:  # noqa: ASYNC110  # two frames after the accept
        await asyncio.sleep(0)
    socket.incoming.put_nowait({"type": "websocket.receive", "text": "ignored"})
    socket.incoming.put_nowait({"type": "websocket.disconnect", "code": 1005})

    sent = await running

    assert [message["type"] for message in sent] == [
        "websocket.accept",
        "websocket.send",
        "websocket.send",
    ]
    assert server.tails.closed.is_set()


@pytest.mark.parametrize(
    ("end", "reason"),
    [
        (
            TailEnded("reached tail max duration limit"),
            "reached tail max duration limit",
        ),
        (TailEnded("only log selector is supported"), "only log selector is supported"),
        (DataUnreadable("ü" * 100), "ü" * 60 + "..."),
        (KeyError("secret"), "internal error; see the server's log"),
    ],
)
async def test_close_frame_gives_the_reason_the_tail_ended(server, end, reason):
    """The reason is truncated to fit a close frame."""
    server.tails.end = end

    assert await server.socket().run() == [ACCEPT, closed(reason)]


@pytest.mark.parametrize(
    ("end", "key"), [(DataUnreadable("gone"), "error"), (KeyError("bug"), "exc_info")]
)
async def test_only_an_unexpected_failure_is_logged_with_a_traceback(server, end, key):
    server.tails.end = end

    with capture_logs() as events:
        await server.socket().run()

    [event] = [each for each in events if each["event"] == "tail failed"]
    assert {"error", "exc_info"} & {*event} == {key}


@pytest.mark.parametrize(
    ("tenants", "status", "ended"),
    [
        ("b", 403, "p has no access to tenant 'a'"),
        ("ab", 101, "connection closed"),
    ],
)
async def test_tail_needs_the_tenant_that_it_began_with_and_its_end_is_audited(
    monkeypatch, tenants, status, ended
):
    """Without a header, that tenant was the only one of its token."""
    monkeypatch.setattr(module, "RECHECK_S", 0)
    monkeypatch.setattr(context, "RECHECK_S", 3_600)  # a tail has its own timer
    rights = iter(["a", *[tenants] * 5])

    def find(_digest):
        if (given := next(rights, None)) is None:
            socket.incoming.put_nowait({"type": "websocket.disconnect"})
        return Principal("p", [Grant(frozenset(given or tenants), frozenset({"read"}))])

    guard = Guard(Tenancy(enabled=True), find)
    server = TailServer(guard=guard, audit=AuditLog(has_reads=True))
    socket = Socket(server.app, authorization="Bearer p")

    with capture_logs() as events:
        await socket.run()

    reads = [each for each in events if each["event"] == "read"]
    assert [(each["tenant"], each["status"], each["ended"]) for each in reads] == [
        ("a", 101, ""),
        ("a", status, ended),
    ]
    assert (closed(ended) in socket.sent) == (status == 403)


async def test_slow_reader_is_dropped_with_a_reason(server, monkeypatch):
    monkeypatch.setattr(module, "SEND_S_MAX", 0.001)
    server.tails.to_send = [ONE]
    socket = server.socket()
    socket.is_stuck = True

    assert await socket.run() == [ACCEPT, closed("slow reader: a frame waited 15 s")]
    assert server.tails.closed.is_set()


async def test_parameters_are_passed_to_the_tail_request(server):
    server.tails.end = TailEnded("over")
    query = "query=%7B%7D&limit=7&delay_for=5&start=1700000000"
    flags = "categorize-labels"

    await server.socket(query=query, x_loki_response_encoding_flags=flags).run()

    [(tenant, request)] = server.tails.requests
    assert tenant == "t"
    assert request.query == "{}"
    assert (request.limit, request.delay_ns) == (7, 5 * 10**9)
    assert request.start_ns == T
    assert request.categorized


async def test_tail_starts_an_hour_ago_by_default(server):
    server.tails.end = TailEnded("over")

    await server.socket().run()
    [refusal, _] = await server.socket(query="start=never").run()

    [(_, request)] = server.tails.requests
    assert request.start_ns == T - 3_600 * 10**9
    assert (request.limit, request.delay_ns) == (100, 0)
    assert refusal["status"] == 400


def test_frame_keeps_the_order_of_entries():
    """Adjacent entries of a stream share a JSON object; entries are never reordered."""
    frame = TailFrame(
        entries((A, 1, "<1>"), (A, 2, "2"), (B, 3, "3"), (A, 4, "4")),
        [Dropped(B, T)],
    )

    assert encode_frame(frame) == (
        b'{"streams":['
        b'{"stream":{"app":"a"},"values":[["1700000000000000001","\\u003c1\\u003e"],'
        b'["1700000000000000002","2"]]},'
        b'{"stream":{"app":"b"},"values":[["1700000000000000003","3"]]},'
        b'{"stream":{"app":"a"},"values":[["1700000000000000004","4"]]}],'
        b'"dropped_entries":[{"timestamp":"1700000000000000000","labels":{"app":"b"}}]}'
        b"\n"
    )


def test_categorized_frame_has_the_encoding_flag():
    zero = np.zeros(1, np.int64)
    categories = Categories([(("trace", "1"),)], zero, [()], zero)
    frame = TailFrame(entries((A, 1, "1"), categories=categories))

    decoded = json.loads(encode_frame(frame))

    assert decoded["encodingFlags"] == ["categorize-labels"]
    assert decoded["streams"][0]["values"] == [
        ["1700000000000000001", "1", {"structuredMetadata": {"trace": "1"}}]
    ]


def test_frame_with_only_dropped_entries_has_an_empty_stream_list():
    decoded = json.loads(encode_frame(TailFrame(None, [Dropped(A, T)])))

    assert decoded["streams"] == []


def test_legacy_frame_uses_the_legacy_field_names():
    frame = TailFrame(entries((A, 500_000_000, "x")), [Dropped(B, T)])

    assert json.loads(encode_legacy_frame(frame)) == {
        "streams": [
            {
                "labels": '{app="a"}',
                "entries": [{"ts": "2023-11-14T22:13:20.5Z", "line": "x"}],
            }
        ],
        "dropped_entries": [
            {"timestamp": "2023-11-14T22:13:20Z", "labels": '{app="b"}'}
        ],
    }
