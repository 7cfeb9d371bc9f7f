"""A whole process whose compactor merges without a child process."""

import time

import httpx
import polars as pl
from fakes.compactors import InProcess

from loki_py.app.children.merge_process import workspace_of
from loki_py.app.environment import SystemEnvironment
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid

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
        try:
            await self.wired.lifecycle.start()
        except ConfigInvalid:
            await self.wired.lifecycle.stop()
            raise
        transport = httpx.ASGITransport(self.wired.app)
        self.http = httpx.AsyncClient(transport=transport, base_url="http://test")
        return self

    async def __aexit__(self, *_):
        await self.http.aclose()
        await self.wired.lifecycle.stop()

    async def call(self, method, path, status=200, **given):
        response = await self.http.request(method, path, timeout=60, **given)
        assert response.status_code == status, response.text
        return response.json() if response.content and status < 400 else response

    async def push(self, app, path="push", status=204, **lines):
        """Push lines; each keyword maps a line to its age in hours."""
        now_ns = time.time_ns()
        values = [[str(now_ns - age * HOUR), line] for line, age in lines.items()]
        streams = [{"stream": {"app": app}, "values": values}]
        await self.call("POST", f"{API}/{path}", status, json={"streams": streams})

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
