"""The client's tail: receiving entries, and resuming after an interruption."""

import asyncio
import contextlib
import http
import json
import time
from urllib.parse import parse_qs, urlsplit

import pytest
from client.fake_store import streams_response
from websockets.asyncio.server import serve

from loki_py.client import Client, Entry, RequestFailed
from loki_py.client.answers import Rows
from loki_py.client.connection import Connections
from loki_py.client.tail import OVERLAP_ENTRIES_MAX, OVERLAP_NS, RECONNECTS_MAX, Overlap

T = 1_767_225_600_000_000_000


def frame(*streams, dropped=0):
    data = streams_response(*streams)["data"]
    entry = {"timestamp": str(T), "labels": {"app": "a"}}
    return json.dumps(
        {
            "streams": data["result"],
            "dropped_entries": [entry] * dropped,
            "encodingFlags": data["encodingFlags"],
        }
    )


def line(number):
    return frame(({"app": "a"}, [(T + number, f"line {number}", {})]))


@pytest.fixture
async def store():
    """A scripted tail server: each step is a frame, or (code, reason) to close."""
    scripts, requests = [], []

    async def handle(connection):
        requests.append(connection.request)
        for step in scripts.pop(0):
            if isinstance(step, tuple):
                await connection.close(*step)
                return
            await connection.send(step)
        await connection.wait_closed()

    def refuse(connection, _request):
        if scripts and isinstance(scripts[0], str):
            return connection.respond(http.HTTPStatus.BAD_REQUEST, scripts.pop(0))
        return None

    async with serve(handle, "127.0.0.1", 0, process_request=refuse) as server:
        port = server.sockets[0].getsockname()[1]
        client = Client(f"http://127.0.0.1:{port}", tenant="team-a")
        yield client, scripts, requests


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr("loki_py.client.tail.backoff_s", lambda *_, **__: 0)


class Stored(list):
    before = ()  # those that are there before the tail begins


@pytest.fixture(autouse=True)
def stored(monkeypatch):
    """Return the list that fake range queries read: ordered (ns, line) of a stream."""
    entries = Stored()

    def respond(_, _method, path, *__):
        params = parse_qs(urlsplit(path).query)
        assert params["allow_partial_response"] == ["false"]
        start_ns, limit = int(params["start"][0]), int(params["limit"][0])
        is_first = params["direction"] == ["backward"]  # the read before the tail
        rows = reversed(entries.before) if is_first else entries
        found = [(ns, line, {}) for ns, line in rows if ns >= start_ns][:limit]
        return json.dumps(streams_response(({"app": "a"}, found))).encode()

    monkeypatch.setattr(Connections, "_request_once", respond)
    return entries


async def first(tail, count):
    found = []
    async with asyncio.timeout(30):
        async for entry in tail:
            found.append(entry)
            if len(found) == count:
                await tail.close()
    return found


async def test_entries_come_with_labels_and_metadata(store):
    client, scripts, requests = store
    extra = {"structuredMetadata": {"trace": "t1"}}
    scripts.append([frame(({"app": "a"}, [(T, "one", extra)])), line(1)])

    found = await first(client.tail('{app="a"}', start=T, delay_s=2, limit=7), 2)

    assert found == [
        Entry({"app": "a"}, "one", T, {"trace": "t1"}),
        Entry({"app": "a"}, "line 1", T + 1),
    ]
    [request] = requests
    assert request.path == (
        f"/loki/api/v1/tail?query=%7Bapp%3D%22a%22%7D&start={T}&delay_for=2&limit=7"
    )
    assert request.headers["X-Scope-OrgID"] == "team-a"


async def test_entries_dropped_by_the_store_are_counted(store):
    client, scripts, _ = store
    scripts.append([frame(({"app": "a"}, [(T, "one", {})]), dropped=3)])
    tail = client.tail('{app="a"}')

    await first(tail, 1)

    assert tail.dropped_count == 3


@pytest.mark.parametrize(
    "end",
    [
        (1011, "reached tail max duration limit"),
        (1011, "slow reader: a frame waited 15 s"),
        (1011, "keepalive ping timeout"),
        (1011, "internal error; see the server's log"),
        (1011, ""),
        (1001, "going away"),
        (1012, "restart"),
        (1000, ""),
    ],
)
async def test_tail_resumes_without_gaps_or_duplicates(store, stored, end):
    """The new connection does not replay everything; a range query fills the gap."""
    client, scripts, requests = store
    scripts.append([line(1), line(2), end])
    scripts.append([line(2_000), line(2_001)])
    stored += [(T + number, f"line {number}") for number in range(1, 2_001)]

    found = await first(client.tail('{app="a"}', start=T), 2_001)

    assert [entry.line for entry in found] == [f"line {i}" for i in range(1, 2_002)]
    assert f"start={T + 1}&" in requests[1].path


async def test_resumed_tail_misses_nothing_if_the_server_has_a_low_entry_limit(
    store, stored, monkeypatch
):
    client, scripts, _ = store
    scripts.append([line(1), (1011, "keepalive ping timeout")])
    scripts.append([line(90)])
    stored += [(T + number, f"line {number}") for number in range(1, 91)]
    request_once = Connections._request_once

    def refuse(connections, method, path, *rest):
        if int(parse_qs(urlsplit(path).query)["limit"][0]) > 50:
            raise RequestFailed("max entries limit per query exceeded", status=400)
        return request_once(connections, method, path, *rest)

    monkeypatch.setattr(Connections, "_request_once", refuse)

    found = await first(client.tail('{app="a"}', start=T, limit=20), 90)

    assert [entry.line for entry in found] == [f"line {i}" for i in range(1, 91)]


def ago(seconds, text):
    return time.time_ns() - seconds * 10**9, text


def frame_of(*entries):
    return frame(({"app": "a"}, [(ns, text, {}) for ns, text in entries]))


async def test_tail_interrupted_before_its_first_entry_misses_nothing(store, stored):
    """The first frame after the reconnect lacks some entries from the outage."""
    client, scripts, _ = store
    stored += [ago(3, "line 1"), ago(2, "line 2"), ago(1, "line 3")]
    scripts += [[(1011, "keepalive ping timeout")], [frame_of(stored[-1])]]

    found = await first(client.tail('{app="a"}'), 3)

    assert [each.line for each in found] == ["line 1", "line 2", "line 3"]


async def test_late_entries_of_an_outage_are_returned_but_no_earlier_ones(
    store, stored, caplog
):
    client, scripts, _ = store
    stored.before = [ago(100, "beyond the limit"), ago(5, "backlog")]
    stored += sorted([*stored.before, ago(300, "late"), ago(1, "new")])
    scripts += [[frame_of(stored.before[1]), (1012, "")], [frame_of(stored[-1])]]
    tail = client.tail('{app="a"}', limit=1)

    found = await first(tail, 3)

    assert [each.line for each in found] == ["backlog", "late", "new"]
    [gap] = tail.gaps
    assert gap.start_ns <= gap.end_ns
    assert ago(660, "")[0] < gap.horizon_ns <= ago(600, "")[0]
    assert "missing only if their timestamp is before" in caplog.text


async def test_tail_gives_up_if_the_store_keeps_closing(store):
    client, scripts, requests = store
    scripts += [[(1011, "out of order")] for _ in range(RECONNECTS_MAX + 1)]

    with pytest.raises(RequestFailed, match="closed the connection: out of order"):
        await first(client.tail('{app="a"}'), 1)

    assert len(requests) == RECONNECTS_MAX + 1


async def test_tail_does_not_reconnect_after_close_code_1008(store):
    client, scripts, requests = store
    scripts.append([(1008, "not for you")])

    with pytest.raises(RequestFailed, match="not for you"):
        await first(client.tail('{app="a"}'), 1)

    assert len(requests) == 1


async def test_refused_query_raises(store):
    client, scripts, _ = store
    scripts.append("parse error at line 1")

    with pytest.raises(RequestFailed, match="parse error at line 1") as failed:
        await first(client.tail("{"), 1)

    assert failed.value.status == 400


async def test_query_refused_after_the_upgrade_raises(store):
    client, scripts, _ = store
    scripts.append([(1011, "only log selector is supported")])

    with pytest.raises(RequestFailed, match="only log selector is supported"):
        await first(client.tail("rate({}[1m])"), 1)


async def test_unreachable_store_raises():
    with pytest.raises(RequestFailed, match="no response from"):
        await first(Client("http://127.0.0.1:1").tail("{}"), 1)


async def test_closing_the_tail_from_another_task_ends_the_iteration(store):
    client, scripts, _ = store
    scripts.append([line(1)])
    tail = client.tail('{app="a"}')
    received = asyncio.Event()

    async def follow():
        async for _ in tail:
            received.set()

    following = asyncio.create_task(follow())
    async with asyncio.timeout(30):
        await received.wait()
        await tail.close()
        await following


async def test_leaving_the_context_closes_the_connection(store):
    client, scripts, _ = store
    scripts.append([line(1)])

    async with client.tail('{app="a"}') as tail:
        async for entry in tail:
            assert entry.line == "line 1"
            break

    with contextlib.suppress(StopAsyncIteration):
        assert await anext(aiter(tail)) is None


def rows(*marks):
    """Return `Rows` with one entry for each (line number, timestamp in ns) pair."""
    return Rows(
        streams=[{"app": "a"}],
        stream=[0] * len(marks),
        timestamp_ns=[ns for _, ns in marks],
        lines=[f"line {number}" for number, _ in marks],
    )


def test_tail_deduplication_counts_identical_entries_separately():
    overlap = Overlap()
    assert len(overlap.fresh(rows((1, T), (1, T))).lines) == 2
    overlap.interrupt()

    assert len(overlap.fresh(rows((1, T), (1, T), (1, T))).lines) == 1


def test_tail_deduplication_forgets_old_timestamps():
    overlap = Overlap()
    overlap.fresh(rows((1, T), (2, T + OVERLAP_NS + 1)))

    assert overlap.horizon_ns == T + 1


def test_tail_deduplication_remembers_a_bounded_number_of_entries(monkeypatch):
    monkeypatch.setattr("loki_py.client.tail.OVERLAP_ENTRIES_MAX", 20)
    assert OVERLAP_ENTRIES_MAX > 20
    overlap = Overlap()
    overlap.fresh(rows(*((number, T + number) for number in range(30))))

    assert overlap.horizon_ns == T + 10
