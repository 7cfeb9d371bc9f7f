"""The example of docs/query/rules.md does what the page says."""

import re
from pathlib import Path

import httpx
import pytest
import yaml

from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.cli.main import command_line
from loki_py.config.loader import parse_config

PAGE = (Path(__file__).parents[2] / "docs/query/rules.md").read_text()
MINUTE_NS = 60_000_000_000
NOW_NS = 29_000_000 * MINUTE_NS


@pytest.fixture
async def client(tmp_path):
    config = parse_config(
        "otlp: {grpc_listen_port: 0}\nlimits_config: {reject_old_samples: false}",
        assignments=[f"common.path_prefix={tmp_path}"],
    )
    wired = wire(config, LogLevel())
    await wired.lifecycle.start()
    transport = httpx.ASGITransport(wired.app)
    async with httpx.AsyncClient(transport=transport, base_url="http://test") as client:
        yield client
    await wired.lifecycle.stop()


def blocks():
    return re.findall(r"```yaml\n(.+?)```", PAGE, re.DOTALL)


async def test_example_fires_when_there_are_many_errors(client):
    """The errors last fifteen minutes; the alert is pending for the first five."""
    example = blocks()[0]
    times = range(NOW_NS - 60 * MINUTE_NS, NOW_NS - 45 * MINUTE_NS, MINUTE_NS // 20)
    values = [[str(time_ns), f"error {time_ns}"] for time_ns in times]
    pushed = {"streams": [{"stream": {"app": "shop"}, "values": values}]}
    assert (await client.post("/loki/api/v1/push", json=pushed)).status_code == 204

    params = {"start": NOW_NS - 120 * MINUTE_NS, "end": NOW_NS}
    response = await client.post(
        "/loki/api/v1/test_rules", params=params, content=example
    )

    [group] = response.json()["data"]["groups"]
    alerting, recording = group["rules"]
    [alert] = alerting["alerts"]
    assert alerting["evaluations"] == 121
    assert alert["labels"]["app"] == "shop"
    assert re.fullmatch(
        r"shop: \d+ errors in 5 minutes", alert["annotations"]["summary"]
    )
    assert alert["firedAt"] < alert["resolvedAt"]
    assert alerting["cost"]["lines"] > 50
    assert recording["series"] == 1
    assert (await client.get("/loki/api/v1/rules")).status_code == 404, "not stored"


def test_documented_settings_are_valid():
    config = parse_config(yaml.safe_dump({"ruler": {}}))
    assert config.ruler.alertmanager_url == ""
    for block in blocks()[1:]:
        parse_config(block)


def test_documented_commands_match_the_cli():
    import typer

    group = typer.main.get_command(command_line()).commands["rules"]

    assert set(re.findall(r"loki-py rules (\w+)", PAGE)) == set(group.commands)
