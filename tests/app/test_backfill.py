"""Backfills are pushes without limits on age, order, rate and active streams."""

import asyncio
import time

import pytest
from fakes.entry_batches import batch_of
from fakes.rigs.compacting_process import API, HOUR, Store
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import PushResult
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.distributor import backfill
from loki_py.distributor.metrics import DistributorMetrics

TIGHT = [
    "limits_config.ingestion_rate_mb=0.001",
    "limits_config.ingestion_burst_size_mb=0.001",
    "limits_config.per_stream_rate_limit=1KB",
    "limits_config.per_stream_rate_limit_burst=1KB",
    "limits_config.max_global_streams_per_user=1",
    "limits_config.reject_old_samples_max_age=1h",
]


def body_of(**apps):
    """Return a push body; each keyword argument is `app={line: age in hours}`."""
    now_ns = time.time_ns()
    return {
        "streams": [
            {
                "stream": {"app": app},
                "values": [[str(now_ns - h * HOUR), line] for line, h in lines.items()],
            }
            for app, lines in apps.items()
        ]
    }


async def send(store, status=200, **apps):
    return await store.call("POST", f"{API}/backfill", status, json=body_of(**apps))


async def test_backfill_neither_obeys_nor_consumes_live_push_limits(tmp_path):
    long = "x" * 5_000
    async with Store(tmp_path, *TIGHT) as store:
        result = await send(store, a={"new": 0, "old": 40}, b={long: 30}, c={"c": 2})
        await store.push("live", live=0)

        assert result == {
            "stored": 4,
            "refused": 0,
            "hidden": {},
            "errors": [],
            "tenant": "fake",
        }
    async with Store(tmp_path) as store:
        assert await store.lines() == ["c", "live", "new", "old", long]


async def test_backfill_reports_refused_entries_and_entries_hidden_by_tombstones(
    tmp_path,
):
    limits = ["limits_config.max_line_size=10B", "limits_config.retention_period=24h"]
    async with Store(tmp_path, *limits) as store:
        deletion = await store.delete('{app="a"} |= "secret"')

        result = await send(
            store,
            a={"expired": 30, "secret": 1, "fine": 1, "far too long": 1, "soon": -9},
        )

        assert (result["stored"], result["refused"]) == (3, 2)
        assert result["hidden"] == {
            "retention": 1,
            deletion.headers["X-Delete-Request-ID"]: 1,
        }
        assert "max entry size" in result["errors"][0].lower()
        assert await store.lines() == ["fine"]


@pytest.mark.parametrize(
    "limit", ["allow_backfill=false", "block_ingestion_until=2200-01-01T00:00:00Z"]
)
async def test_tenant_that_may_not_backfill_gets_an_error(tmp_path, limit):
    async with Store(tmp_path, f"limits_config.{limit}") as store:
        response = await store.http.post(f"{API}/backfill", json=body_of(a={"x": 1}))

        assert response.status_code == 403
        assert await store.lines() == []


async def test_backfill_pauses_only_while_live_pushes_arrive(monkeypatch):
    clock, pauses, live = ManualClock(), [], [0]

    class Sink:
        async def push(self, group):
            clock.advance(100_000_000)
            return PushResult()

    async def sleep(seconds):
        pauses.append(seconds)

    monkeypatch.setattr(asyncio, "sleep", sleep)
    service = backfill.Backfill(
        Sink(),
        overrides=StaticOverrides(Limits()),
        tombstones=None,
        metrics=DistributorMetrics(CollectorRegistry()),
        clock=clock,
        live_pushes=lambda: live[0],
    )

    for live[0] in (0, 5, 5, 6):
        await service.push("t", batch_of([({"app": "a"}, 1, "x")]))

    assert pauses == pytest.approx([0.1 * backfill.PAUSE_RATIO] * 2)
