"""The gateway's configuration in a real nginx, in front of a real store."""

import base64
import json
import re
import time

import grpc
import httpx
import pytest
from fakes.nginx_server import running_nginx
from helm_program import rendered
from opentelemetry.proto.collector.logs.v1 import (
    logs_service_pb2,
    logs_service_pb2_grpc,
)
from websockets.sync.client import connect

from bench.support.server import Server
from launcher.ports import free_port

pytestmark = pytest.mark.slow

USERS = {"enabled": True, "existingSecret": "users", "tenantIsUser": True}
STORE = "logs-loki-py.obs.svc.cluster.local"


def credentials(user):
    return "Basic " + base64.b64encode(f"{user}:secret".encode()).decode()


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    """The gateway's ports for HTTP and gRPC."""
    objects = rendered({"gateway": {"enabled": True, "basicAuth": USERS}})
    [config] = [
        i["data"]["nginx.conf"] for i in objects if "nginx.conf" in i.get("data", {})
    ]
    folder = tmp_path_factory.mktemp("gateway")
    users = (f"team-{each}:{{PLAIN}}secret\n" for each in "abc")
    (folder / ".htpasswd").write_text("".join(users))
    http_port, grpc_port, otlp_port = free_port(), free_port(), free_port()
    settings = {"auth_enabled": "true", "otlp.grpc_listen_port": str(otlp_port)}
    with Server(settings | {"lake.enabled": "true"}) as server:
        server.start()
        replacements = {
            " /tmp/": f" {folder}/",
            "/etc/loki-py/gateway-users": str(folder),
            f"{STORE}:3100": f"127.0.0.1:{server.port}",
            f"{STORE}:4317": f"127.0.0.1:{otlp_port}",
            "listen 8080": f"listen 127.0.0.1:{http_port}",
            "listen 4317": f"listen 127.0.0.1:{grpc_port}",
        }
        with running_nginx(config, replacements, folder, http_port):
            yield http_port, grpc_port, server.port


@pytest.fixture
def browser(ports):
    """A client that mimics a browser on plain HTTP: Origin, but no Sec-Fetch-Site."""
    url = f"http://127.0.0.1:{ports[0]}"
    headers = {"Origin": url, "Authorization": credentials("team-a")}
    with httpx.Client(base_url=url, headers=headers, trust_env=False, timeout=30) as c:
        yield c


def push(browser, app, headers=None):
    streams = [{"stream": {"app": app}, "values": [[str(time.time_ns()), "hello"]]}]
    return browser.post("/loki/api/v1/push", json={"streams": streams}, headers=headers)


def test_failed_queries_cannot_take_the_writers_out_of_service():
    """Pushes have an upstream of their own: a Service, which has only ready pods."""
    objects = rendered({"gateway": {"enabled": True}})
    [config] = filter(None, (i.get("data", {}).get("nginx.conf") for i in objects))

    assert re.findall(r"upstream write {\s*server (.*):\d+;\s*keep", config) == [STORE]
    assert re.findall(r"location (.*) { proxy_pass http://write;", config) == [
        *(f"= /loki/api/v1/{name}" for name in ("push", "lines", "backfill")),
        *("= /api/prom/push", "= /otlp/v1/logs", "= /v1/logs"),
    ]


def test_login_routes_and_large_tokens_reach_the_store(browser):
    response = browser.get("/session/login", headers={"X-Large": "x" * 12_000})

    assert response.text.strip() == "security.login is not configured"


def values_of(browser, label, user):
    path = f"/loki/api/v1/label/{label}/values"
    response = browser.get(path, headers={"Authorization": credentials(user)})
    return response.raise_for_status().json().get("data", [])


def test_the_web_ui_loads_with_all_its_files(browser):
    page = browser.get("/").raise_for_status()

    files = re.findall(r'(?:src|href)="(ui/[^"]+)"', page.text)
    assert {browser.get(f"/{file}").status_code for file in files} == {200}
    assert browser.get("/session").json()["needs_tenant"]


def test_the_web_ui_may_push_and_other_sites_may_not(browser):
    assert push(browser, "own").status_code == 204
    assert push(browser, "other", {"Origin": "http://127.0.0.1"}).status_code == 403


def test_iceberg_catalog_is_limited_to_the_users_tenant(browser, ports):
    own, other = (f"/iceberg/v1/namespaces/{t}/tables" for t in ("team-a", "team-c"))
    other_user = {"Authorization": credentials("team-c")}
    for headers in ({}, other_user):
        push(browser, "flushed", headers).raise_for_status()
    httpx.post(f"http://127.0.0.1:{ports[2]}/flush", trust_env=False, timeout=60)

    assert browser.get(own).status_code == 200
    assert browser.get(other, headers=other_user).status_code == 200
    assert browser.get(other).json()["error"]["type"] == "NoSuchNamespaceException"


def test_tail_is_proxied(browser, ports):
    push(browser, "tailed").raise_for_status()
    url = f"ws://127.0.0.1:{ports[0]}/loki/api/v1/tail?query=%7Bapp=%22tailed%22%7D"
    headers = {name: browser.headers[name] for name in ("Origin", "Authorization")}

    with connect(url, additional_headers=headers, proxy=None) as tail:
        [stream] = json.loads(tail.recv(30))["streams"]

    assert stream["values"][0][1] == "hello"


def test_user_name_overrides_the_tenant_header(browser):
    push(browser, "of-a", {"X-Scope-OrgID": "team-b"}).raise_for_status()

    assert "of-a" in values_of(browser, "app", "team-a")
    assert "of-a" not in values_of(browser, "app", "team-b")
    assert browser.get("/", headers={"Authorization": ""}).status_code == 401


@pytest.mark.parametrize("path", ["/flush", "/config", "/metrics", "/ui/%2E%2E/config"])
def test_admin_endpoints_are_not_exposed(browser, path):
    assert browser.get(path).status_code == 404


def test_otlp_over_grpc_is_proxied(browser, ports):
    request = logs_service_pb2.ExportLogsServiceRequest()
    logs = request.resource_logs.add()
    logs.resource.attributes.add(key="service.name").value.string_value = "by-grpc"
    logs.scope_logs.add().log_records.add().body.string_value = "hello"
    direct = [("grpc.enable_http_proxy", 0)]

    with grpc.insecure_channel(f"127.0.0.1:{ports[1]}", direct) as channel:
        logs_service_pb2_grpc.LogsServiceStub(channel).Export(
            request, timeout=30, metadata=[("authorization", credentials("team-b"))]
        )

    assert values_of(browser, "service_name", "team-b") == ["by-grpc"]
