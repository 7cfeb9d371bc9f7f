"""Range and instant queries agree at every step; dry runs of rules rely on this."""

import httpx
import pytest

from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config

MINUTE_NS = 60_000_000_000
START_NS = 29_000_000 * MINUTE_NS
TIMES = range(START_NS, START_NS + 21 * MINUTE_NS, MINUTE_NS)
QUERIES = [
    'sum by (app) (count_over_time({app=~".+"} |= "error" [5m])) > 9',
    'topk(1, sum by (app) (rate({app=~".+"}[90s])))',
    'sum by (level) (count_over_time({app=~".+"} | logfmt [2m]))',
    'quantile_over_time(0.9, {app=~".+"} | logfmt | unwrap ms [3m]) by (app)',
    'absent_over_time({app="a"} |= "error" [10s])',
    'sum(count_over_time({app="a"}[1m] offset 2m)) or vector(0)',
]


@pytest.fixture
async def client(tmp_path):
    text = "otlp: {grpc_listen_port: 0}\nlimits_config: {reject_old_samples: false}"
    config = parse_config(text, assignments=[f"common.path_prefix={tmp_path}"])
    wired = wire(config, LogLevel())
    await wired.lifecycle.start()
    transport = httpx.ASGITransport(wired.app)
    async with httpx.AsyncClient(transport=transport, base_url="http://test") as client:
        streams = [{"stream": {"app": app}, "values": lines_of(app)} for app in "abc"]
        await client.post("/loki/api/v1/push", json={"streams": streams})
        yield client
    await wired.lifecycle.stop()


def lines_of(app):
    """Return lines at unaligned timestamps, some of them errors."""
    times = range(START_NS, TIMES[-1], 7_100_000_000 + ord(app) * 1_000_000)
    return [
        [str(t), f"level={'info' if n % 7 > ord(app) % 5 else 'error'} ms={n % 31}"]
        for n, t in enumerate(times)
    ]


async def result_of(client, path, **params):
    response = await client.get(f"/loki/api/v1/{path}", params=params)
    return response.json()["data"]["result"]


def labels_of(series):
    return tuple(sorted(series["metric"].items()))


@pytest.mark.parametrize("query", QUERIES)
async def test_range_query_equals_instant_queries_at_every_step(client, query):
    span = {"start": TIMES[0], "end": TIMES[-1], "step": "60s"}
    matrix = await result_of(client, "query_range", query=query, **span)
    found = {time_ns: {} for time_ns in TIMES}
    for series in matrix:
        for seconds, value in series["values"]:
            found[seconds * 10**9][labels_of(series)] = value

    assert any(found.values())
    for time_ns in TIMES:
        vector = await result_of(client, "query", query=query, time=time_ns)
        assert found[time_ns] == {labels_of(each): each["value"][1] for each in vector}
