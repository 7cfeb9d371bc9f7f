"""A push over the rate limit delays its own client and makes no other push fail."""

import gzip
import json
import time

import httpx
import pytest
from fakes.pushes import Pushes
from fakes.waiting import WAIT_S_MAX

from bench.support.server import Server
from loki_py.api.http.bodies import BytesInFlight
from loki_py.api.push import handler as push
from loki_py.api.push.bodies import PushCaps
from loki_py.api.push.handler import PushedBody, loki_acceptor
from loki_py.errors import IngestionRateExceeded

JSON = "application/json"


def body_of(lines):
    values = [[str(time.time_ns() + n), line] for n, line in enumerate(lines)]
    return json.dumps(
        {"streams": [{"stream": {"app": "a"}, "values": values}]}
    ).encode()


@pytest.mark.parametrize(("size_mib", "delay_s"), [(8, 0.5), (100, 1.5)])
async def test_rate_limited_push_frees_its_memory_then_waits_longer_the_larger_it_is(
    monkeypatch, size_mib, delay_s
):
    error = IngestionRateExceeded("no", retry_after_ns=None, size_bytes=size_mib << 20)
    caps, delays = PushCaps(1000, 1000, BytesInFlight(1000)), []
    acceptor = loki_acceptor(Pushes(error), None, caps)

    async def sleep(seconds):
        delays.append((seconds, caps.inflight.take("t", 1000, own=0)))

    async def read(holding):
        holding.add(500)
        return PushedBody(body_of(["line"]), JSON, "")

    monkeypatch.setattr(push.asyncio, "sleep", sleep)
    monkeypatch.setattr(push.asyncio.get_running_loop(), "time", lambda: 0)
    with pytest.raises(IngestionRateExceeded):
        await acceptor.take("t", read)

    assert delays == [(delay_s, True)]


@pytest.mark.slow
def test_batch_over_the_burst_limit_does_not_block_later_larger_bodies():
    oversized = gzip.compress(body_of(["x" * 1000] * 1200))
    ordinary = body_of([f"line {n}" for n in range(2000)])
    assert len(oversized) < len(ordinary)
    with Server({"limits_config.ingestion_burst_size_mb": "1"}) as server:
        server.start()
        statuses = [
            httpx.post(
                f"{server.url}/loki/api/v1/push",
                content=body,
                headers={"Content-Type": JSON, "Content-Encoding": encoding},
                timeout=WAIT_S_MAX,
            ).status_code
            for body, encoding in [(oversized, "gzip"), (ordinary, "")] * 2
        ]

    assert statuses == [429, 204, 429, 204]
