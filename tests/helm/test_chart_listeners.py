"""Ports, probes, policies and the gateway follow the listeners in `loki.config`."""

import socket

import grpc
import httpx
import pytest
from chart_cases import PROGRAM, TLS, containers, named, of_kind, pods
from fakes.certificates import Authority
from fakes.nginx_server import running_nginx
from helm_program import notes, rendered

from bench.support import server as bench_server
from launcher.ports import free_port

STORE = "logs-loki-py.obs.svc.cluster.local"
EXPORT = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"
EVERYWHERE = {("http-metrics", 8443, "TCP"), ("grpc", 9096, "TCP")}
ADMIN = ("admin", 3101, "TCP")
FLIGHT = ("flight", 8815, "TCP")
PUSHES = {
    ("otlp-grpc", 14317, "TCP"),
    ("syslog-tcp", 514, "TCP"),
    ("syslog-udp", 514, "UDP"),
}


def ports_of(spec, number="port"):
    return {(port["name"], port[number], port["protocol"]) for port in spec["ports"]}


@pytest.mark.parametrize(
    ("component", "own"),
    [("write", {FLIGHT, *PUSHES}), ("read", {FLIGHT}), ("backend", set())],
)
def test_a_component_exposes_the_listeners_that_it_runs(component, own):
    name = f"logs-loki-py-{component}"
    [container] = [
        c for i, c in containers("listeners") if i["metadata"]["name"] == name
    ]
    service = named("listeners", "Service", name)["spec"]
    headless = named("listeners", "Service", f"{name}-headless")["spec"]

    assert ports_of(service) == EVERYWHERE | own
    assert ports_of(headless) == EVERYWHERE | own | {ADMIN}
    assert ports_of(container, "containerPort") == ports_of(headless)


def test_only_pods_with_a_privileged_port_may_bind_one():
    found = {
        labels["app.kubernetes.io/component"]: spec["securityContext"]["sysctls"]
        for _, labels, spec in pods("listeners")
        if "sysctls" in spec["securityContext"]
    }

    sysctl = {"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}
    assert found == {"write": [sysctl]}


def test_network_policies_open_each_listener_to_its_own_peers():
    def open_to(peer):
        return {
            (port["port"], port.get("protocol", "TCP"))
            for policy in of_kind("listeners", "NetworkPolicy")
            for rule in policy["spec"]["ingress"]
            if peer in str(rule["from"])
            for port in rule["ports"]
        }

    direct = {("syslog-tcp", "TCP"), ("syslog-udp", "UDP"), ("flight", "TCP")}
    assert open_to("192.0.2.0/24") == direct
    assert open_to("prometheus") == {("http-metrics", "TCP"), ("admin", "TCP")}
    assert open_to("minio") == {("admin", "TCP")}


def test_listeners_that_are_off_or_on_loopback_are_not_exposed():
    config = {
        "server": {"grpc_listen_port": 0, "admin_listen_address": "127.0.0.1"},
        "otlp": {"grpc_listen_port": 0},
        "syslog": {"udp_listen_port": 1514, "listen_address": "::1"},
    }
    enabled = {"enabled": True}

    objects = rendered(
        {"loki": {"config": config}, "gateway": enabled, "networkPolicy": enabled}
    )

    text = str([item.get("spec") for item in objects])
    assert [word for word in ("grpc", "admin", "syslog") if word in text] == []
    assert "4317" not in str(objects)


def test_one_process_may_take_both_kinds_of_grpc_pushes_on_one_port():
    objects = rendered({"loki": {"config": {"server": {"grpc_listen_port": 4317}}}})

    for service in (item["spec"] for item in objects if item["kind"] == "Service"):
        assert [port["port"] for port in service["ports"]] == [3100, 4317]


@pytest.mark.parametrize(
    ("name", "scheme"), [("listeners", "HTTPS"), ("everything", "HTTP")]
)
def test_probes_use_tls_if_the_listener_does(name, scheme):
    schemes = {
        container[probe]["httpGet"]["scheme"]
        for _, container in containers(name)
        if container["name"] == PROGRAM
        for probe in ("startupProbe", "livenessProbe", "readinessProbe")
    }

    assert schemes == {scheme}


def test_metrics_are_scraped_from_the_admin_listener_with_tls():
    [monitor] = of_kind("listeners", "ServiceMonitor")
    [endpoint] = monitor["spec"]["endpoints"]

    headless = {"key": "loki-py/variant", "operator": "In", "values": ["headless"]}
    assert headless in monitor["spec"]["selector"]["matchExpressions"]
    assert (endpoint["port"], endpoint["scheme"]) == ("admin", "https")
    assert endpoint["tlsConfig"] == {"insecureSkipVerify": True}


def test_given_tls_settings_make_prometheus_verify_the_certificate():
    objects = rendered(
        {
            "loki": {"config": {"server": {"http_tls_config": TLS}}},
            "serviceMonitor": {"enabled": True, "tlsConfig": {"serverName": STORE}},
        }
    )

    [monitor] = [item for item in objects if item["kind"] == "ServiceMonitor"]
    assert monitor["spec"]["endpoints"][0]["tlsConfig"] == {"serverName": STORE}


def test_release_notes_have_the_scheme_and_port_of_the_listener():
    server = {"http_tls_config": TLS, "http_listen_port": 8443}

    text = notes({"loki": {"config": {"server": server}}})

    assert f"https://{STORE}:8443/loki/api/v1/push" in text
    assert "svc/logs-loki-py 3100:8443" in text
    assert "http://" not in text


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@pytest.mark.slow
def test_gateway_works_with_ipv6_tls_a_path_prefix_and_other_ports(
    tmp_path, monkeypatch
):
    def is_ready(port):
        try:
            return client.get(f"https://127.0.0.1:{port}/ready").is_success
        except httpx.TransportError:
            return False

    monkeypatch.setattr("launcher.member.is_ready", is_ready)
    certificate, key = Authority(tmp_path).issue("store")
    http_port, grpc_port, otlp_port = free_port(), free_port(), free_port()
    host = "[::1]" if has_ipv6() else "127.0.0.2"
    store = bench_server.Server(
        {
            "server.http_tls_config.cert_file": str(certificate),
            "server.http_tls_config.key_file": str(key),
            "server.http_path_prefix": "otlp/",
            "otlp.grpc_listen_port": str(otlp_port),
        }
    )
    server = {
        "http_tls_config": TLS,
        "http_listen_port": 8443,
        "http_path_prefix": "otlp/",
    }
    config = {"server": server, "otlp": {"grpc_listen_port": 14317}}
    objects = rendered(
        {
            "gateway": {"enabled": True},
            "loki": {"listenAddress": "::", "config": config},
        }
    )
    [text] = [
        i["data"]["nginx.conf"] for i in objects if "nginx.conf" in i.get("data", {})
    ]
    replacements = {
        " /tmp/": f" {tmp_path}/",
        f"{STORE}:8443": f"127.0.0.1:{store.port}",
        f"{STORE}:14317": f"127.0.0.1:{otlp_port}",
        "listen 8080": f"listen 127.0.0.1:{http_port}",
        "listen 4317": f"listen 127.0.0.1:{grpc_port}",
        "listen [::]:8080": f"listen {host}:{http_port}",
        "listen [::]:4317": f"listen {host}:{grpc_port}",
    }
    url = f"http://{host}:{http_port}"
    client = httpx.Client(base_url=url, verify=False, trust_env=False, timeout=30)
    channel = grpc.insecure_channel(
        f"{host}:{grpc_port}", [("grpc.enable_http_proxy", 0)]
    )

    with store, client, channel:
        store.start()
        with running_nginx(text, replacements, tmp_path, http_port):
            for path in ("/loki/api/v1/labels", "/otlp/loki/api/v1/labels", "/otlp/"):
                assert client.get(path, headers={"Origin": url}).status_code == 200
            assert client.get("/otlp").headers["Location"] == "/otlp/"
            assert client.get("/otlp/config").status_code == 404
            assert channel.unary_unary(EXPORT)(b"", timeout=30) == b""
