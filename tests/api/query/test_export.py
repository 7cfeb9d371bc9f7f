"""An export has every row as it was pushed, or cannot be taken for a whole one."""

import csv
import io
import json
import random
import time

import httpx
import pyarrow as pa
import pytest
from fakes.waiting import WAIT_S_MAX, until

from bench.support.server import Server
from loki_py.client import Client, Entry, RequestFailed
from loki_py.client.export import ExportQuery, exported

pytestmark = pytest.mark.slow

S = 10**9
START = time.time_ns() // S * S - 1_800 * S
PATH = "/loki/api/v1/export"
ODD = [
    "=1+1",
    "-1.5",
    "-x",
    "@a",
    'a,"b"',
    "a\nb\r\n",
    "",
    "\\ \x00\x1b 語 \u2028",
    "}",
]
LARGE = '{app="large"}'
LARGE_LINES = 40_000
TIED = [(0, 6_000), *((n, 1) for n in range(1, 2_000)), (2_000, 1_500)]


def large_entries():
    rng = random.Random(1)
    for n in range(LARGE_LINES):
        yield Entry({"app": "large"}, rng.randbytes(500).hex(), START + n)


@pytest.fixture(scope="module")
def server():
    with Server({"limits_config.max_query_length": "100h"}) as server:
        server.start()
        with Client(server.url) as client:
            tied = [
                Entry({"app": "tied", "n": str(k % 3)}, f"{n} {k}", START + n)
                for n, count in TIED
                for k in range(count)
            ]
            client.push(tied[::2])
            httpx.post(f"{server.url}/flush", timeout=60).raise_for_status()
            client.push([*tied[1::2], *large_entries()])
            client.push(
                Entry({"app": "odd"}, text, START + n, {"note": text, "line": "own"})
                for n, text in enumerate(ODD)
            )
        yield server


def export(server, query, **params):
    return httpx.get(server.url + PATH, params={"query": query, **params}, timeout=60)


def test_text_stays_text_in_every_format(server):
    def body_of(name, columns):
        params = {"format": name, "columns": columns, "direction": "forward"}
        return export(server, '{app="odd"}', **params).content

    records = [*map(json.loads, body_of("jsonl", "").splitlines())]
    table = pa.ipc.open_stream(body_of("arrow", "line,line_label,absent")).read_all()
    header, *rows = csv.reader(io.StringIO(body_of("csv", "line").decode(), newline=""))

    assert [each["line"] for each in records] == table["line"].to_pylist() == ODD
    assert [each["metadata"].get("note", "") for each in records] == ODD
    assert records[1]["timestamp"].endswith(".000000001Z")
    assert records[0]["labels"] == {"app": "odd", "service_name": "odd"}
    assert table.slice(0, 1).drop("line").to_pylist() == [
        {"line_label": "own", "absent": None}
    ]
    assert header == ["line"]
    assert [cell for (cell,) in rows] == ["'=1+1", "-1.5", "'-x", "'@a", *ODD[4:]]
    assert body_of("text", "").decode() == "".join(f"{text}\n" for text in ODD)


@pytest.mark.parametrize("direction", ["", "forward", "backward"])
def test_no_entry_is_lost_or_repeated_within_a_timestamp(server, direction):
    response = export(server, '{app="tied"}', format="text", direction=direction)

    rows = [tuple(map(int, line.split())) for line in response.text.splitlines()]
    times = [n for n, _ in rows]
    assert sorted(rows) == [(n, k) for n, count in TIED for k in range(count)]
    assert not direction or times == sorted(times, reverse=direction == "backward")


def test_samples_count_each_line_once_by_default(server):
    counts = export(server, f"sum(count_over_time({LARGE}[7m]))", start=0).text
    infinite = export(server, "vector(1) / 0", columns="value", step="1h").text

    assert sum(json.loads(line)["value"] for line in counts.splitlines()) == LARGE_LINES
    assert {*infinite.splitlines()} <= {'{"value":"+Inf"}', '{"value":"NaN"}'}


def test_open_range_is_limited_by_the_stored_entries(server):
    whole = export(server, "{}", start=0, end=2**63 - 1, columns="app", format="text")
    none = export(server, '{app="none"}', start=0, format="csv")

    assert {*whole.text.split()} == {"large", "odd", "tied"}
    assert none.text == "timestamp,line,labels,metadata\n"


@pytest.mark.parametrize(
    ("params", "reason"),
    [
        ({"since": "200h"}, "time range exceeds the limit"),
        ({"format": "xml"}, "format"),
        ({"columns": "a,b,a"}, 'column "a" repeats'),
        ({"columns": ",".join(f"c{n}" for n in range(257))}, "the limit is 256"),
        ({"query": "{"}, "parse error"),
        ({"query": f"rate({LARGE}[1m])", "step": "0.1"}, "choose a longer step"),
    ],
)
def test_wrong_request_gets_its_status(server, params, reason):
    response = export(server, **{"query": LARGE, **params})

    assert (response.status_code, reason in response.text) == (400, True)


def running_exports(server):
    listed = httpx.get(f"{server.url}/queries", timeout=60).json()["data"]["running"]
    return [each["id"] for each in listed if each["route"].endswith("export")]


def cancel(server, query_id):
    httpx.post(
        f"{server.url}/queries/cancel", data={"id": query_id}, timeout=WAIT_S_MAX
    ).raise_for_status()


def saved_until_cut(server, name, encoding, cut):
    """Return what a client has saved, after `cut` was called at its first bytes."""
    params, saved = {"query": LARGE, "format": name}, b""
    headers = {"accept-encoding": encoding}
    with httpx.stream(
        "GET", server.url + PATH, params=params, headers=headers, timeout=WAIT_S_MAX
    ) as got:
        pieces = got.iter_bytes()
        saved += next(pieces)
        cut(got.headers["x-query-id"])
        with pytest.raises(httpx.TransportError):  # noqa: PT012
            for piece in pieces:
                saved += piece
    return saved


@pytest.mark.parametrize("encoding", ["identity", "gzip"])
@pytest.mark.parametrize("name", ["jsonl", "csv", "text", "arrow"])
def test_cancelled_export_does_not_look_whole(server, name, encoding):
    saved = saved_until_cut(server, name, encoding, lambda id_: cancel(server, id_))

    if name == "arrow":
        with pytest.raises((OSError, pa.ArrowInvalid)):
            pa.ipc.open_stream(saved).read_all()
    else:
        assert not saved.endswith(b"\n")
    until(lambda: not running_exports(server))


def test_query_ends_when_its_client_leaves(server):
    with Client(server.url) as client:
        batches = exported(client.connections, ExportQuery(LARGE), print)
        next(batches)
        assert running_exports(server)

        batches.close()

    until(lambda: not running_exports(server))


def test_timeout_and_death_of_the_server_fail_the_reader():
    with Server({"limits_config.query_timeout": "2s"}) as server:
        server.start()
        client = Client(server.url)
        client.push(large_entries())
        slow = exported(client.connections, ExportQuery(LARGE), print)
        next(slow)
        text = saved_until_cut(server, "text", "identity", lambda _: time.sleep(2.5))
        with pytest.raises(RequestFailed, match="504: request timed out"):
            list(slow)
        killed = exported(client.connections, ExportQuery(LARGE), print)
        next(killed)
        server.kill()
        with pytest.raises(RequestFailed, match="was cut"):
            list(killed)

    assert text.splitlines()[-1].startswith(b'"the export is incomplete: 504 request')
