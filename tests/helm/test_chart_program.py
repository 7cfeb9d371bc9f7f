"""The configuration that the chart generates, parsed by loki_py's own loader."""

import pytest
from chart_cases import (
    SCALABLE,
    VALUE_SETS,
    containers,
    each_set,
    is_rollout,
    named,
    of_kind,
    pods,
)
from chart_processes import components, config_text, started
from fakes.runtime_files import parse_overrides
from helm_program import rendered

from loki_py.app.targets import TARGETS, roles_of
from loki_py.config.limits import Limits
from loki_py.config.loader import parse_config


@each_set
def test_loki_py_accepts_the_generated_configuration(name):
    for component in components(name):
        for config, _ in started(name, component):
            assert config.target == {"single-binary": "all"}.get(component, component)
            assert config.server.http_listen_address == "0.0.0.0"
            assert config.common.instance_id == "logs-0"
            assert config.common.path_prefix == "/var/loki-py"
            assert roles_of(config) == TARGETS[config.target]


@each_set
def test_loki_py_accepts_the_generated_overrides(name):
    text = next(
        item["data"]["overrides.yaml"]
        for item in of_kind(name, "ConfigMap")
        if "overrides.yaml" in item["data"]
    )

    tenants = parse_overrides(text, Limits())

    wanted = VALUE_SETS[name].get("loki", {}).get("overrides", {})
    assert set(tenants) == set(wanted)


def test_security_values_reach_the_process_with_secrets_from_the_environment():
    [(config, _)] = started("everything", "read")

    security, login = config.security, config.security.login
    assert (security.enabled, security.audit_reads, config.lbac.enabled) == (True,) * 3
    assert security.issuers[0].roles[0].selectors == ('{team=~"a$|b"}',)
    assert login.client_secret.get_secret_value() == "LOGIN_CLIENT_SECRET" * 2
    assert login.cookie_secret.get_secret_value() == "LOGIN_COOKIE_SECRET" * 2


def test_values_keep_their_backslashes_and_dollar_signs():
    labels = {"a": r"ca$$h \\.tmp \/ \d", "b": "${POD} $${POD}", "c": "\t\\"}
    objects = rendered({"loki": {"config": {"ruler": {"external_labels": labels}}}})
    [text] = filter(None, (o.get("data", {}).get("loki-py.yaml") for o in objects))

    config = parse_config(text, environment={"POD": "p"})

    assert config.ruler.external_labels == labels | {"b": "p ${POD}"}


def test_default_install_is_one_process_without_s3_or_etcd():
    [(config, ring)] = started("defaults", "single-binary")

    assert not config.common.storage.s3.bucket
    assert ring.kvstore.store == "inmemory"
    assert not config.ingester.flush_on_shutdown
    assert components("defaults") == ["single-binary"]


def test_s3_storage_is_configured_with_credentials_from_the_secret():
    [(config, _)] = started("single-s3", "single-binary")

    assert config.common.storage.s3.bucket == "logs"
    assert config.common.storage.s3.endpoint == "minio:9000"
    assert config.common.storage.s3.force_path_style
    assert not config.common.storage.s3.access_key_id
    assert config.ingester.flush_on_shutdown
    [(_, container)] = containers("single-s3")
    names = [env["name"] for env in container["env"] if "secretKeyRef" in str(env)]
    assert names == ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]


def test_ingester_without_a_volume_flushes_on_shutdown():
    [(config, _)] = started("no-volumes", "single-binary")

    assert config.ingester.flush_on_shutdown


@each_set
def test_only_clustered_writers_may_read_their_stateful_sets_replica_count(name):
    roles = [role for role in of_kind(name, "Role") if not is_rollout(role)]
    allowed = [each for role in roles for each in role["rules"][0]["resourceNames"]]
    writers = []
    for item, labels, spec in pods(name):
        is_writer = labels["app.kubernetes.io/component"] in {"write", "single-binary"}
        reads_scale = is_writer and "store: etcd" in config_text(name)
        own = f"--set=ingester.stateful_set.name={item['metadata']['name']}"

        assert (own in spec["containers"][0].get("args", ())) == reads_scale
        has_token = "serviceAccountToken" in str(spec.get("volumes"))
        assert has_token == (reads_scale or is_rollout(item))
        writers += [item["metadata"]["name"]] * reads_scale

    assert allowed == writers
    # Pods of an earlier release read the same ConfigMap, and would reject this key.
    assert "stateful_set" not in config_text(name)


@pytest.mark.parametrize(
    ("rbac", "reads_scale"), [({"create": False}, False), (None, True)]
)
def test_rbac_role_can_be_disabled_and_is_created_if_rbac_is_unset(rbac, reads_scale):
    text = str(rendered({**SCALABLE, "rbac": rbac}))

    for word in ("RoleBinding", "serviceAccountToken", "stateful_set"):
        assert (word in text) == reads_scale


def test_ring_uses_the_charts_etcd():
    for component in ("write", "read", "backend"):
        [(_, ring)] = started("scalable", component)
        hosts = [endpoint.split(".")[0] for endpoint in ring.kvstore.etcd.endpoints]
        etcd = named("scalable", "StatefulSet", "logs-loki-py-etcd")

        assert ring.kvstore.store == "etcd"
        assert hosts == [f"logs-loki-py-etcd-{i}" for i in range(3)]
        assert etcd["spec"]["replicas"] == 3
        assert ring.kvstore.etcd.endpoints[0].endswith(
            ".logs-loki-py-etcd-headless.obs.svc.cluster.local:2379"
        )


def test_ring_uses_an_external_etcd_with_password_and_certificates():
    [(_, ring)] = started("scalable-external", "write")
    etcd = ring.kvstore.etcd

    assert etcd.endpoints == ("etcd-0.example:2379", "etcd-1.example:2379")
    assert (etcd.username, etcd.password.get_secret_value()) == ("loki", "0")
    assert etcd.tls_enabled
    assert etcd.tls_key_path == "/etc/loki-py/etcd-tls/tls.key"
    assert not [
        i
        for i in of_kind("scalable-external", "StatefulSet")
        if "etcd" in str(i["metadata"]["name"])
    ]


def test_replication_factor_and_address_are_set_only_with_etcd():
    [(config, _)] = started("scalable", "write")
    [(alone, _)] = started("defaults", "single-binary")

    assert config.common.replication_factor == 3
    assert config.common.instance_addr == "10.0.0.7"
    assert (alone.common.replication_factor, alone.common.instance_addr) == (1, "")


def test_ingesters_are_configured_with_their_zone():
    rings = [ring for _, ring in started("everything", "write")]
    sets = [
        i
        for i in of_kind("everything", "StatefulSet")
        if "-write-" in i["metadata"]["name"]
    ]

    assert [ring.zone for ring in rings] == ["zone-a", "zone-b", "zone-c"]
    assert all(ring.zone_awareness_enabled for ring in rings)
    assert [
        item["spec"]["template"]["spec"]["nodeSelector"]["topology.kubernetes.io/zone"]
        for item in sets
    ] == ["a", "b", "c"]
    assert started("everything", "read")[0][1].zone == "unzoned"


@each_set
def test_rollout_replaces_exactly_the_pods_that_kubernetes_leaves_alone(name):
    sets = of_kind(name, "StatefulSet")
    manual = [s for s in sets if s["spec"]["updateStrategy"]["type"] == "OnDelete"]
    quorums = [
        argument
        for item in of_kind(name, "Deployment")
        if is_rollout(item)
        for argument in item["spec"]["template"]["spec"]["containers"][0]["args"][1:]
    ]

    for item in sets:
        labels = item["spec"]["selector"]["matchLabels"]
        has_peers = item["spec"]["replicas"] > 1 or "loki-py/zone" in labels
        kinds = {"write", "single-binary", "etcd"}
        is_quorum = has_peers and labels["app.kubernetes.io/component"] in kinds
        assert (item in manual) == is_quorum
    if VALUE_SETS[name].get("rbac", {}).get("create", True):
        names = sorted(each for quorum in quorums for each in quorum.split(","))
        assert names == sorted(item["metadata"]["name"] for item in manual)


def test_the_wal_may_have_a_volume_of_its_own():
    item = named("everything", "StatefulSet", "logs-loki-py-write-zone-a")
    claims = [c["metadata"]["name"] for c in item["spec"]["volumeClaimTemplates"]]

    assert claims == ["data", "wal"]
    assert started("everything", "write")[0][0].wal_directory == "/var/loki-py-wal/wal"


def test_user_config_limits_and_extra_args_are_applied():
    [(config, _)] = started("everything", "read")

    assert config.querier.concurrent_max == 8
    assert config.server.log_level == "warn"
    assert config.limits.ingestion_rate_bytes == 20 << 20
    assert started("everything", "write")[0][0].ingester.head_bytes_max == 64 << 20


def test_config_lists_every_memcached_server():
    [(config, _)] = started("everything", "read")
    servers = config.chunk_store.cache.memcached.addresses.split(",")
    item = named("everything", "StatefulSet", "logs-loki-py-memcached")

    assert [server.split(".")[0] for server in servers] == [
        f"logs-loki-py-memcached-{i}" for i in range(item["spec"]["replicas"])
    ]
    [(config, _)] = started("scalable-external", "read")
    assert (
        config.chunk_store.cache.memcached.addresses == "cache-0:11211,dns+cache:11211"
    )


def test_azure_without_a_secret_uses_the_workload_identity():
    [(config, _)] = started("single-azure", "single-binary")
    [(_, labels, _)] = pods("single-azure")

    assert config.common.storage.remote.engine_url({}).startswith("abfss://c@a.")
    assert labels["azure.workload.identity/use"] == "true"


@pytest.mark.parametrize(
    ("account", "variable", "key"),
    [
        ("a", "AZURE_STORAGE_KEY", "account_key"),
        ("", "AZURE_STORAGE_CONNECTION_STRING", "connection_string"),
    ],
)
def test_secret_of_azure_reaches_the_process(account, variable, key):
    azure = {"container": "c", "accountName": account, "existingSecret": "s"}
    items = rendered({"storage": {"type": "azure", "azure": azure}})

    [pod] = [i["spec"]["template"] for i in items if i["kind"] == "StatefulSet"]
    reference = {"secretKeyRef": {"name": "s", "key": key}}
    [container] = pod["spec"]["containers"]
    assert {"name": variable, "valueFrom": reference} in container["env"]
    assert "azure.workload.identity/use" not in pod["metadata"]["labels"]


def test_credentials_of_google_are_mounted_where_their_variable_points():
    [(config, _)] = started("single-gcs", "single-binary")
    [(_, _, spec)] = pods("single-gcs")
    [container] = spec["containers"]

    assert config.common.storage.remote.address == "gs://b"
    [mount] = [each for each in container["volumeMounts"] if each["name"] == "gcs"]
    path = f"{mount['mountPath']}/credentials.json"
    assert {"name": "GOOGLE_APPLICATION_CREDENTIALS", "value": path} in container["env"]
    assert {"name": "gcs", "secret": {"secretName": "google"}} in spec["volumes"]
