"""Supporting objects: etcd, autoscaling, metrics, gateway, network policies, notes."""

import re

import httpx
import pytest
import yaml
from chart_cases import (
    EXTERNAL_ETCD,
    PROGRAM,
    S3,
    VALUE_SETS,
    WORKLOADS,
    chosen,
    each_set,
    is_rollout,
    named,
    of_kind,
    pods,
)
from fakes.etcd_server import EtcdCluster, EtcdServer
from helm_program import merged, notes, rendered

from loki_py.api.auth.gates import Access, access_of


def test_etcd_compacts_revisions_and_lists_all_members():
    item = named("scalable", "StatefulSet", "logs-loki-py-etcd")
    [container] = item["spec"]["template"]["spec"]["containers"]
    [cluster] = [a for a in container["args"] if a.startswith("--initial-cluster=")]

    assert "--auto-compaction-mode=periodic" in container["args"]
    assert "--auto-compaction-retention=10m" in container["args"]
    assert cluster.count(":2380") == item["spec"]["replicas"]
    assert not re.search(r"\s", cluster)


def test_one_etcd_member_needs_no_volume():
    etcd = {"enabled": True, "replicas": 1, "persistence": {"enabled": False}}

    assert "logs-loki-py-etcd" in str(rendered({"etcd": etcd}))


@pytest.mark.parametrize("workers", [0, 3, "auto"])
def test_workers_become_an_argument_of_the_pod(workers):
    found = re.findall(
        r"server\.workers=(\w+)", str(rendered({"singleBinary": {"workers": workers}}))
    )

    assert found == ([str(workers)] if workers else [])


def etcd_probe_statuses(member):
    """Return the HTTP statuses of the probes whose failure restarts a member."""
    item = named("scalable", "StatefulSet", "logs-loki-py-etcd")
    [container] = item["spec"]["template"]["spec"]["containers"]
    ports = {"client": member.port, "peer": member._peer_port}
    probes = [container[kind]["httpGet"] for kind in ("startupProbe", "livenessProbe")]
    transport = httpx.HTTPTransport(retries=5)
    with httpx.Client(transport=transport, trust_env=False, timeout=10) as client:
        return {
            client.get(f"http://127.0.0.1:{ports[p['port']]}{p['path']}").status_code
            for p in probes
        }


@pytest.mark.slow
def test_full_etcd_is_not_restarted(tmp_path):
    member = EtcdServer(tmp_path)
    member.start()
    try:
        member.set_full(is_full=True)

        assert "space exceeded" in str(member.call("kv/put", key="YQ=="))
        assert etcd_probe_statuses(member) == {200}
    finally:
        member.stop()


@pytest.mark.slow
def test_etcd_that_starts_without_a_quorum_is_not_restarted(tmp_path):
    member = EtcdCluster(tmp_path).members[0]
    member.start()
    try:
        assert etcd_probe_statuses(member) == {200}
    finally:
        member.stop()


def test_autoscaled_readers_have_no_fixed_replica_count():
    deployment = named("everything", "Deployment", "logs-loki-py-read")
    scaler = named("everything", "HorizontalPodAutoscaler", "logs-loki-py-read")

    assert "replicas" not in deployment["spec"]
    assert scaler["spec"]["scaleTargetRef"]["name"] == "logs-loki-py-read"
    assert len(scaler["spec"]["metrics"]) == 2
    assert named("scalable", "Deployment", "logs-loki-py-read")["spec"]["replicas"] == 2


def test_service_monitor_uses_the_configured_token():
    [monitor] = of_kind("everything", "ServiceMonitor")
    [endpoint] = monitor["spec"]["endpoints"]

    assert endpoint["authorization"] == {
        "credentials": {"name": "metrics-token", "key": "token"}
    }


def test_probes_use_paths_that_need_no_token():
    """Otherwise, with security enabled, every pod would restart endlessly."""
    for _, _, spec in pods("everything"):
        container = spec["containers"][0]
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            path = container.get(probe, {}).get("httpGet", {}).get("path", "")
            if container["name"] == PROGRAM:
                assert access_of(path, has_tenant=False) is Access.OPEN


def test_metrics_of_every_process_are_scraped_once():
    [monitor] = of_kind("everything", "ServiceMonitor")
    selector = monitor["spec"]["selector"]
    allowed = {e["key"]: e for e in selector["matchExpressions"]}
    found = []
    for service in of_kind("everything", "Service"):
        labels = service["metadata"]["labels"]
        component = labels["app.kubernetes.io/component"]
        if (
            selector["matchLabels"].items() <= labels.items()
            and component in allowed["app.kubernetes.io/component"]["values"]
            and labels.get("loki-py/variant")
            not in allowed["loki-py/variant"]["values"]
        ):
            ports = {port["name"] for port in service["spec"]["ports"]}
            assert monitor["spec"]["endpoints"][0]["port"] in ports
            found.append(component)

    assert sorted(found) == ["backend", "read", "write"]


@pytest.mark.parametrize("name", ["everything", "single-gateway"])
def test_gateway_upstreams_are_existing_services(name):
    text = next(
        item["data"]["nginx.conf"]
        for item in of_kind(name, "ConfigMap")
        if "nginx.conf" in item["data"]
    )
    found = re.findall(r"upstream (\w+) {\s+server ([\w-]+)\.[\w.-]+:(\d+);", text)
    upstreams = {upstream: (service, int(port)) for upstream, service, port in found}

    assert text.count("{") == text.count("}")
    assert set(re.findall(r"_pass (?:http|grpc)://(\w+);", text)) == set(upstreams)
    for service, port in upstreams.values():
        ports = named(name, "Service", service)["spec"]["ports"]
        assert port in {each["port"] for each in ports}
    assert set(upstreams) == {"write", "read", "backend", "otlp"}
    assert "location /loki/api/v1/rules { proxy_pass http://backend; }" in text
    assert upstreams["otlp"] == (upstreams["write"][0], 4317)
    assert text.count("grpc_set_header") == text.count("proxy_set_header") - 3
    assert "/flush" not in text
    assert "location / { return 404; }" in text


def test_otlp_grpc_port_is_exposed_by_writers_and_the_gateway():
    """The Services and the configuration use the same port."""
    for name in ("everything", "single-gateway"):
        found = {
            service["metadata"]["labels"]["app.kubernetes.io/component"]
            for service in of_kind(name, "Service")
            for port in service["spec"]["ports"]
            if port["name"] == "otlp-grpc" and port["port"] == 4317
        }
        [config] = [
            yaml.safe_load(item["data"]["loki-py.yaml"])
            for item in of_kind(name, "ConfigMap")
            if "loki-py.yaml" in item["data"]
        ]

        assert len(found) == 2
        assert found - {"gateway"} <= {"write", "single-binary"}
        assert config["otlp"]["grpc_listen_port"] == 4317


def test_network_policies_cover_all_pods_and_name_existing_ports():
    for name in ("everything", "single-gateway"):
        for policy in of_kind(name, "NetworkPolicy"):
            pods_chosen = chosen(name, policy["spec"]["podSelector"])
            for workload in pods_chosen:
                spec = workload["spec"]["template"]["spec"]
                ports = {p["name"] for c in spec["containers"] for p in c["ports"]}
                for rule in policy["spec"]["ingress"]:
                    assert {port["port"] for port in rule["ports"]} <= ports
        listening = (item for item in of_kind(name, *WORKLOADS) if not is_rollout(item))
        assert {item["metadata"]["name"] for item in listening} == {
            item["metadata"]["name"]
            for policy in of_kind(name, "NetworkPolicy")
            for item in chosen(name, policy["spec"]["podSelector"])
        }


def test_network_policies_let_clients_reach_loki_py_only_through_the_gateway():
    policies = [
        named("single-gateway", "NetworkPolicy", f"logs-loki-py{part}")
        for part in ("", "-otlp")
    ]

    rules = [rule for policy in policies for rule in policy["spec"]["ingress"]]
    peers = [peer for rule in rules for peer in rule["from"]]
    assert all(
        peer["podSelector"]["matchLabels"]["app.kubernetes.io/instance"] == "logs"
        for peer in peers
    )


RULER = {
    "alertmanager_url": "http://a:9093,https://user:secret@b:9443/alerts",
    "remote_write": {"clients": {"c": {"url": "http://prometheus:9090/api/v1/write"}}},
}
OWN_RECEIVER = {"ruler_remote_write_config": {"c": {"url": "http://mimir/push"}}}
ISSUER = {"issuer": "https://login:8443/a", "audience": "logs"}


@pytest.mark.parametrize(
    ("values", "ports"),
    [
        ({}, []),
        ({"security": {"issuers": [ISSUER]}}, [8443]),
        ({"loki": {"config": {"ruler": RULER}}}, [9090, 9093, 9443]),
        ({"loki": {"overrides": {"team-a": OWN_RECEIVER}}}, [80]),
        ({"loki": {"config": {"server": {"http_allowed_origins": ["http://a"]}}}}, []),
        ({"storage": S3, "etcd": EXTERNAL_ETCD}, [2379, 9000]),
        ({"storage": merged(S3, {"s3": {"endpoint": "minio"}})}, [80]),
        ({"storage": merged(S3, {"s3": {"endpoint": "https://[::1]:81/"}})}, [81]),
        ({"memcached": {"external": {"addresses": ["dns+cache:11211"]}}}, [11211]),
    ],
)
def test_egress_is_open_to_the_addresses_in_the_values(values, ports):
    restricted = {"networkPolicy": {"enabled": True, "egress": {"enabled": True}}}

    objects = rendered(values | restricted)

    [rules] = [i["spec"]["egress"] for i in objects if "egress" in i.get("spec", {})]
    assert sorted(each["port"] for each in rules[-1]["ports"]) == sorted([443, *ports])


EKS_AGENT = ["169.254.170.23/32", "fd00:ec2::23/128"]
AZURE = VALUE_SETS["single-azure"]
MANAGED_IDENTITY = {"common": {"storage": {"azure": {"use_managed_identity": True}}}}


def feeding(bucket, **feeder):
    return {"loki": {"config": {"feeder": {"sources": [{"bucket": bucket}], **feeder}}}}


@pytest.mark.parametrize(
    ("values", "cidrs"),
    [
        ({}, []),
        ({"storage": S3}, []),
        ({"storage": {"type": "s3", "s3": {"bucket": "logs"}}}, EKS_AGENT),
        (feeding("raw"), EKS_AGENT),
        (feeding("raw", s3={"access_key_id": "${ID}"}), []),
        (AZURE | feeding("az://raw"), []),
        (AZURE | {"loki": {"config": MANAGED_IDENTITY}}, ["169.254.169.254/32"]),
    ],
)
def test_egress_is_open_to_a_credential_service_only_if_it_may_be_needed(values, cidrs):
    restricted = {"networkPolicy": {"enabled": True, "egress": {"enabled": True}}}

    objects = rendered(values | restricted)

    [rules] = [i["spec"]["egress"] for i in objects if "egress" in i.get("spec", {})]
    wanted = {"to": [{"ipBlock": {"cidr": c}} for c in cidrs], "ports": [{"port": 80}]}
    assert [rule for rule in rules if "ipBlock" in str(rule)] == [wanted] * bool(cidrs)


def test_extra_volumes_are_mounted_in_each_configured_component():
    found = {
        labels["app.kubernetes.io/component"]
        for name in ("everything", "single-s3")
        for _, labels, spec in pods(name)
        if "/etc/extra" in str(spec["containers"][0].get("volumeMounts"))
    }

    assert found == {"single-binary", "write", "read", "backend", "gateway"}


def test_only_names_that_are_too_long_for_a_stateful_set_are_shortened():
    def writers(prefix):
        objects = rendered(VALUE_SETS["everything"] | {"fullnameOverride": prefix})
        zoned = [i for i in objects if "loki-py/zone" in str(i.get("spec"))]
        return [item["metadata"]["name"] for item in zoned]

    fitting, first, second = (
        writers("a" * 39),
        writers("a" * 40),
        writers("a" * 39 + "b"),
    )

    assert fitting == [f"{'a' * 39}-write-zone-{letter}" for letter in "abc"]
    assert {len(name) for name in fitting + first + second} == {52}
    assert len({*first, *second}) == 6


@each_set
def test_release_notes_name_only_services_that_exist(name):
    text = notes(VALUE_SETS[name])

    services = re.findall(r"http://([\w-]+)\.obs\.", text)
    services += re.findall(r"svc/([\w-]+)", text)
    assert services
    for service in services:
        named(name, "Service", service)


def test_release_notes_say_which_image_the_lake_needs():
    lake = {"loki": {"config": {"lake": {"enabled": True}}}}

    assert "--build-arg EXTRAS=lake" in notes(lake)
    assert "EXTRAS" not in notes({})


@each_set
def test_every_pod_gets_the_pull_secrets(name):
    secrets = [{"name": "mirror"}]

    objects = rendered(merged(VALUE_SETS[name], {"image": {"pullSecrets": secrets}}))

    specs = [i["spec"]["template"]["spec"] for i in objects if i["kind"] in WORKLOADS]
    assert specs
    assert [spec.get("imagePullSecrets") for spec in specs] == [secrets] * len(specs)
