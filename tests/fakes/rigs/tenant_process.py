"""A whole process with several tenants, called without sockets."""

import time

import httpx

from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config

NOW_NS = time.time_ns() // 10**9 * 10**9
BOTH = "b|a|a"
API = "/loki/api/v1"


class Store:
    """A running process with the logs of tenants a, b and c."""

    def __init__(self, folder, *assignments):
        config = parse_config(
            "",
            assignments=[
                f"common.path_prefix={folder}",
                "auth_enabled=true",
                "otlp.grpc_listen_port=0",
                *assignments,
            ],
        )
        self.wired = wire(config, LogLevel())
        self.client = httpx.AsyncClient(
            transport=httpx.ASGITransport(self.wired.app), base_url="http://test"
        )

    async def push(self, tenant, labels, *lines):
        values = [[str(NOW_NS + at), line] for at, line in enumerate(lines)]
        response = await self.client.post(
            f"{API}/push",
            json={"streams": [{"stream": labels, "values": values}]},
            headers={"X-Scope-OrgID": tenant},
        )
        assert response.status_code == 204, response.text

    async def get(self, path, tenant=BOTH, **params):
        given = {"start": NOW_NS - 10**9, "end": NOW_NS + 10**9, **params}
        return await self.client.get(
            f"{API}/{path}", params=given, headers={"X-Scope-OrgID": tenant}
        )

    async def lines(self, query, **params):
        """Return (tenant, line) pairs, sorted by timestamp."""
        response = await self.get("query_range", query=query, **params)
        found = [
            (int(timestamp), stream["stream"].get("__tenant_id__"), line)
            for stream in response.json()["data"]["result"]
            for timestamp, line in stream["values"]
        ]
        return [each[1:] for each in sorted(found)]

    async def value(self, query):
        response = await self.get("query", query=query, time=NOW_NS + 10**9)
        return {
            series["metric"].get("__tenant_id__", ""): series["value"][1]
            for series in response.json()["data"]["result"]
        }
