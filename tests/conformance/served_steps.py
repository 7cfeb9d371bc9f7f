"""Send recorded steps to an application that runs in this process."""

import json
from contextlib import asynccontextmanager

import httpx
from conformance import replay_steps

from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config


@asynccontextmanager
async def served(folder, overrides, *assignments):
    """Yield a client of a multi-tenant application with the given overrides."""
    path = folder / "overrides.yaml"
    path.write_text(overrides)
    common = [
        f"common.path_prefix={folder}/data",
        f"runtime_config.file={path}",
        "auth_enabled=true",
        "otlp.grpc_listen_port=0",
    ]
    wired = wire(parse_config("", assignments=[*common, *assignments]), LogLevel())
    await wired.lifecycle.start()
    transport = httpx.ASGITransport(wired.app)
    async with httpx.AsyncClient(transport=transport, base_url="http://test") as client:
        yield client
    await wired.lifecycle.stop()


async def response_to(client, step, scenario):
    """Return the response, with placeholders for values that differ between runs."""
    response = await client.request(
        step["method"],
        # Loki can flush a single tenant; we flush all.
        scenario.fill(step["path"]).replace("/flush/tenant", "/flush"),
        content=scenario.fill(step.get("body", "")).encode(),
        headers=step.get("headers", {}),
    )
    scenario.remember_id(response.headers.get("X-Delete-Request-ID"))
    return {
        "status": response.status_code,
        "content_type": response.headers.get("Content-Type", ""),
        "response": scenario.mark(response.text),
    }


def steps_in(path):
    """Return a new scenario and its steps."""
    lines = path.read_text("utf-8").splitlines()
    return replay_steps.Scenario(), [json.loads(line) for line in lines]
