"""What newer clients use: gRPC, policies, plain lines, partial series, `-health`."""

import gzip
import json
import subprocess
import sys
import time
from pathlib import Path

import grpc
import pytest
from e2e.harness import PUSH, Api, Server, push_body
from fakes.grpc_pushes import push_over_grpc

from launcher.ports import free_port

GRPC_PORTS = "server.grpc_listen_port", "otlp.grpc_listen_port"
SETTINGS = {
    "auth_enabled": "true",
    "limits_config.max_query_series": "5",
    "limits_config.max_line_size": "1KB",
    "limits_config.policy_enforced_labels": "{billing: [owner]}",
    "limits_config.block_ingestion_policy_until": "{noise: '2099-01-01T00:00:00Z'}",
    "limits_config.policy_stream_mapping": """{noise: [{selector: '{app="n"}'}]}""",
}
TENANT = {"x-scope-orgid": "a"}


@pytest.fixture(scope="module")
def server():
    with Server(SETTINGS | {key: free_port() for key in GRPC_PORTS}) as server:
        server.start()
        yield server


@pytest.fixture
def api(server):
    with Api(server.port, "a") as api:
        yield api


def lines_of(api, selector):
    found = api.lines(selector, start_ns=1, end_ns=time.time_ns())
    return [line for _, line in found]


@pytest.mark.parametrize("key", GRPC_PORTS)
def test_grpc_pushes_are_stored_from_both_ports(server, api, key):
    port, labels = server.settings[key], f'{{port="{key}"}}'

    codes = [
        push_over_grpc(port, labels, ["plain"], TENANT),
        push_over_grpc(port, labels, ["z" * 900], TENANT, grpc.Compression.Gzip),
        push_over_grpc(port, labels, ["x" * 2_000, "valid"], TENANT),
        push_over_grpc(port, labels, ["no tenant"], {}),
        push_over_grpc(
            port, labels, ["no owner"], TENANT | {"x-loki-ingestion-policy": "billing"}
        ),
    ]

    invalid = "INVALID_ARGUMENT"
    assert codes == ["OK", "OK", invalid, "UNAUTHENTICATED", invalid]
    assert lines_of(api, labels) == ["plain", "z" * 900, "valid"]


def test_policy_header_overrides_the_mapping_for_its_own_push_only(api):
    def status_of(policy, **labels):
        body = json.dumps(push_body([(labels, [(time.time_ns(), "x")])]))
        headers = {
            "Content-Type": "application/json",
            "X-Loki-Ingestion-Policy": policy,
        }
        return api.request("POST", PUSH, body=body, headers=headers).status

    assert [status_of(p, app="p") for p in ("billing", "noise", "")] == [400, 260, 204]
    assert status_of("billing", app="n", owner="shop") == 204
    assert [status_of(p, app="n") for p in ("unknown", "")] == [204, 260]


@pytest.mark.parametrize("route", ["query", "query_range"])
def test_only_logs_drilldown_gets_partial_series(api, route):
    api.push([({"app": route}, [(time.time_ns(), f"id={n}") for n in range(9)])])
    params = {"query": f'sum by (id) (rate({{app="{route}"}} | logfmt [5m]))'}
    path, tags = (
        f"/loki/api/v1/{route}",
        {"X-Query-Tags": "Source=grafana-lokiexplore-app"},
    )

    partial = api.request("GET", path, params=params, headers=tags)

    assert len(partial.data()["result"]) == 5
    assert "maximum number of series (5)" in json.loads(partial.body)["warnings"][0]
    assert api.get(path, **params).status == 400


def test_plain_lines_are_stored_under_the_limits_of_a_push(server, api):
    path, body = "/loki/api/v1/lines?label=job=cron", b"ok\nok\nERROR disk full\n"
    gzipped, blocked = (
        {"Content-Encoding": "gzip"},
        {"X-Loki-Ingestion-Policy": "noise"},
    )

    with Api(server.port) as nobody:
        responses = [
            api.request("POST", path, body=gzip.compress(body), headers=gzipped),
            api.request("POST", path, body=b"x" * 2_000 + b"\nshort"),
            api.request("POST", path, body=body, headers=blocked),
            nobody.request("POST", path, body=body),
        ]

    assert [each.status for each in responses] == [204, 400, 260, 401]
    assert lines_of(api, '{service_name="cron"}') == [
        "ok",
        "ok",
        "ERROR disk full",
        "short",
    ]
    assert len(lines_of(api, '{job="cron"} | detected_level="error"')) == 1


def test_line_that_is_refused_for_its_time_gets_advice(api):
    path, body = "/loki/api/v1/lines?label=job=due", b"2099-01-01 10:00:00 renew"

    refused = api.request("POST", path, body=body)

    assert (refused.status, "time=arrival" in refused.text) == (400, True)
    assert api.request("POST", f"{path}&time=arrival", body=body).status == 204


def test_health_switch_succeeds_only_for_a_ready_server(server):
    def status_of(url):
        program = Path(sys.executable).with_name("loki-py")
        return subprocess.run([program, "-health", f"-health.url={url}"]).returncode

    assert status_of(f"{server.url}/ready") == 0
    assert status_of(f"{server.url}/nothing") == 1
    assert status_of(f"http://127.0.0.1:{free_port()}/ready") == 1
