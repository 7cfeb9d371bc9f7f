"""Deleted and expired entries are removed from disk and do not come back."""

import time

import httpx
import polars as pl
from fakes.compactors import InProcess

from loki_py.app.environment import SystemEnvironment
from loki_py.app.merge_process import workspace_of
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config

S = 1_000_000_000
HOUR = 3_600 * S
API = "/loki/api/v1"


class InProcessMerging(SystemEnvironment):
    """Merges in this process; starting a subprocess would dominate the test's time."""

    def job_runner_of(self, config, instance_id):
        return InProcess(workspace_of(config, instance_id, self))


class Store:
    """An in-process server; a test can restart it on the same data folder."""

    def __init__(self, folder, *assignments):
        self.folder = folder
        self.assignments = [
            f"common.path_prefix={folder}",
            "otlp.grpc_listen_port=0",
            "compactor.compaction_interval=0s",
            "compactor.retention_delete_delay=0s",
            *assignments,
        ]

    async def __aenter__(self):
        self.wired = wire(
            parse_config("", assignments=self.assignments),
            LogLevel(),
            InProcessMerging(),
        )
        await self.wired.lifecycle.start()
        transport = httpx.ASGITransport(self.wired.app)
        self.http = httpx.AsyncClient(transport=transport, base_url="http://test")
        return self

    async def __aexit__(self, *_):
        await self.http.aclose()
        await self.wired.lifecycle.stop()

    async def call(self, method, path, status=200, **given):
        response = await self.http.request(method, path, timeout=60, **given)
        assert response.status_code == status, response.text
        return response.json() if response.content else response

    async def push(self, app, **lines):
        """Push lines; each keyword maps a line to its age in hours."""
        now_ns = time.time_ns()
        values = [[str(now_ns - age * HOUR), line] for line, age in lines.items()]
        streams = [{"stream": {"app": app}, "values": values}]
        await self.call("POST", f"{API}/push", 204, json={"streams": streams})

    async def delete(self, query):
        params = {"query": query, "start": "1000000000"}
        return await self.call("POST", f"{API}/delete", 204, params=params)

    async def states(self):
        return [each["status"] for each in await self.call("GET", f"{API}/delete")]

    async def run(self):
        await self.call("POST", "/compactor/run", params={"closed": "true"})

    async def lines(self):
        """Return the lines that a query returns."""
        start = time.time_ns() - 48 * HOUR
        params = {"query": '{app=~".+"}', "start": start, "limit": 1000}
        body = await self.call("GET", f"{API}/query_range", params=params)
        result = body["data"]["result"]
        return sorted(line for stream in result for _, line in stream["values"])

    def on_disk(self):
        """Return the lines of all packs on disk."""
        packs = (self.folder / "chunks").rglob("packs/**/*.parquet")
        return sorted(line for p in packs for line in pl.read_parquet(p)["line"])


async def test_deleted_lines_are_removed_from_disk_after_the_cancel_period(
    tmp_path, monkeypatch
):
    """This includes lines that are flushed later, or after a restart."""
    settings = ["compactor.delete_request_cancel_period=20m"]
    async with Store(tmp_path, *settings) as store:
        await store.push("a", secret=1, plain=1)
        await store.push("b", whole=1)
        await store.call("POST", "/flush", 204)
        await store.delete('{app="a"} |= "secret"')
        await store.delete('{app="b"}')
        assert await store.lines() == ["plain"]
        await store.run()
        assert await store.states() == ["received", "received"]
        assert store.on_disk() == ["plain", "secret", "whole"]

        for clock in (time.time_ns, time.monotonic_ns):
            monkeypatch.setattr(time, clock.__name__, lambda c=clock: c() + HOUR // 2)
        await store.run()

        assert await store.states() == ["processed", "processed"]
        assert store.on_disk() == ["plain"]
        await store.push("a", secret2=1, more=1)
        assert await store.lines() == ["more", "plain"]
    async with Store(tmp_path, *settings) as store:
        assert await store.lines() == ["more", "plain"]
        await store.call("POST", "/flush", 204)
        await store.run()
        assert await store.lines() == store.on_disk() == ["more", "plain"]


async def test_expired_lines_are_removed_from_disk(tmp_path):
    """Setting the retention period is enough to enable retention."""
    async with Store(tmp_path, "limits_config.retention_period=2h") as store:
        await store.push("a", old=3, new=1)
        assert await store.lines() == ["new"]
        await store.call("POST", "/flush", 204)
        await store.run()
        assert store.on_disk() == ["new"]


async def test_force_cancelled_delete_request_does_not_hide_later_pushes(tmp_path):
    """Lines that were already deleted stay deleted, even if they were in memory."""
    settings = ["compactor.delete_request_cancel_period=0s"]
    async with Store(
        tmp_path, *settings, "compactor.retention_delete_delay=2h"
    ) as store:
        await store.push("a", secret=1)
        deletion = await store.delete('{app="a"}')
        await store.run()
        assert await store.states() == ["processed"]
        params = {"request_id": deletion.headers["X-Delete-Request-ID"]}
        assert (await store.http.delete(f"{API}/delete", params=params)).is_error

        await store.call(
            "DELETE", f"{API}/delete", 204, params=params | {"force": "true"}
        )
        await store.push("a", backfill=1)
        await store.run()

        assert await store.lines() == ["backfill"]


async def test_retention_after_a_clock_jump_waits_for_confirmation_over_http(
    tmp_path, monkeypatch
):
    async with Store(tmp_path, "limits_config.retention_period=744h") as store:
        await store.push("a", line=1)
        await store.call("POST", "/flush", 204)
        await store.run()
        now_ns = time.time_ns()
        monkeypatch.setattr(time, "time_ns", lambda: now_ns + 365 * 24 * HOUR)

        held = await store.call("POST", "/compactor/plan")
        await store.run()
        await store.call("POST", "/compactor/confirm", 204)
        planned = await store.call("POST", "/compactor/plan")

        assert (len(held["held"]), held["objects"], planned["held"]) == (1, [], [])
        assert [each["reason"] for each in planned["objects"]] == ["expired"] * 2
        assert store.on_disk() == ["line"]
        await store.run()
        assert store.on_disk() == []
