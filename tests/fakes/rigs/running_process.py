"""Run a whole process with given settings, such as tokens."""

import contextlib
import json
from hashlib import sha256

import httpx

from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config

API = "/loki/api/v1"
TOKENS = {
    "a-agent": (["a"], ["write"]),
    "a-reader": (["a"], ["read"]),
    "b-reader": (["b"], ["read"]),
    "operator": (["*"], ["read", "admin"]),
}
SECURED = (
    "auth_enabled=true",
    "security.enabled=true",
    "security.tokens="
    + json.dumps(
        [
            {
                "name": n,
                "sha256": sha256(n.encode()).hexdigest(),
                "tenants": t,
                "scopes": s,
            }
            for n, (t, s) in TOKENS.items()
        ]
    ),
)


@contextlib.asynccontextmanager
async def running(folder, *assignments):
    given = [f"common.path_prefix={folder}", "otlp.grpc_listen_port=0"]
    given += ["server.grpc_listen_port=0", *assignments]
    wired = wire(parse_config("", assignments=given), LogLevel())
    transport = httpx.ASGITransport(wired.app, client=("192.0.2.7", 1))
    await wired.lifecycle.start()
    try:
        yield httpx.AsyncClient(transport=transport, base_url="http://localhost")
    finally:
        await wired.lifecycle.stop()
