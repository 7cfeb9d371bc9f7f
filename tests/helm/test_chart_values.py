"""The chart's values: invalid ones are rejected, and every value is used."""

import json
import re
import tomllib

import pytest
import yaml
from chart_cases import CLUSTER, EVERYTHING, S3, SCALABLE, SECURITY, ZONES
from helm_program import FOLDER, HelmFailed, helm, rendered

SCHEMA = json.loads((FOLDER / "values.schema.json").read_text())
VALUES = yaml.safe_load((FOLDER / "values.yaml").read_text())

BAD_VALUES = {
    "an unknown key": {"replicaCount": 3},
    "an unknown key below": {"write": {"replica": 3}},
    "the tag latest": {"image": {"tag": "latest"}},
    "a part's image without tag or digest": {"etcd": {"image": {"tag": ""}}},
    "a number as text": {"write": {"replicas": "3"}},
    "no processes": {"write": {"replicas": 0}},
    "two etcd members": {"etcd": {"replicas": 2}},
    "an unknown mode": {"deploymentMode": "Distributed"},
    "a URL for etcd": {"etcd": {"external": {"endpoints": ["http://etcd:2379"]}}},
    "credentials in values": {"storage": {"s3": {"secretAccessKey": "x"}}},
    "root": {"podSecurityContext": {"runAsUser": 0}},
    "root allowed": {"podSecurityContext": {"runAsNonRoot": False}},
    "memory without a bound": {"write": {"resources": {"limits": None}}},
    "a duration without unit": {"ring": {"heartbeatPeriod": "5"}},
    "a mount without a path": {"read": {"extraVolumeMounts": [{"name": "a"}]}},
    "a zone without nodes": {"ring": {"zones": [{"name": "a"}]}},
}


@pytest.mark.parametrize("what", BAD_VALUES)
def test_schema_rejects_invalid_values(what):
    with pytest.raises(HelmFailed, match="specifications of the schema"):
        rendered(BAD_VALUES[what])


@pytest.mark.parametrize("values", [{}, EVERYTHING], ids=["defaults", "everything"])
def test_helm_lint_finds_nothing(values):
    assert "0 chart(s) failed" in helm("lint", "--strict", FOLDER, values=values)


def test_values_file_has_a_default_for_every_schema_key():
    def keys(schema, values, path=""):
        if "$ref" in schema:
            schema = SCHEMA["definitions"][schema["$ref"].rpartition("/")[2]]
        known = schema.get("properties")
        if known is None or not isinstance(values, dict):
            return
        for key in known.keys() - {"global"}:
            below = f"{path}.{key}"
            if schema.get("additionalProperties") is False and key not in OPTIONAL:
                assert key in values, below
            keys(known[key], values.get(key), below)

    keys(SCHEMA, VALUES)


OPTIONAL = {"claims", "initialDelaySeconds", "successThreshold"}
"""Optional Kubernetes keys that have no default in values.yaml."""


def configured(**sections):
    return {"loki": {"config": sections}}


INCONSISTENT_VALUES = {
    "a shared bucket": {"etcd": {"enabled": True}, "singleBinary": {"replicas": 3}},
    "need etcd for the ring": {"storage": S3, "deploymentMode": "SimpleScalable"},
    "etcd.external.endpoints are mutually exclusive": {
        "etcd": {"enabled": True, "external": {"endpoints": ["etcd:2379"]}}
    },
    "memcached.external.addresses are mutually exclusive": {
        "memcached": {"enabled": True, "external": {"addresses": ["cache:11211"]}}
    },
    "s3.bucket is empty": {"storage": {"type": "s3"}},
    "there are only 1 ingesters": {**CLUSTER, "singleBinary": {"replicas": 1}},
    "replication_factor is 9": {
        **CLUSTER,
        "loki": {"config": {"common": {"replication_factor": 9}}},
    },
    "remove loki.config.common.ring.kvstore.store": {
        **CLUSTER,
        "loki": {"config": {"common": {"ring": {"kvstore": {"store": "inmemory"}}}}},
    },
    "has no memberlist": {"loki": {"config": {"memberlist": {"join_members": ["a"]}}}},
    "there are only 2 zones": {
        **CLUSTER,
        "singleBinary": {"replicas": 2},
        "ring": {"zones": ZONES[:2]},
    },
    "names zone-a twice": {**CLUSTER, "ring": {"zones": [*ZONES, ZONES[0]]}},
    "tenantIsUser needs tenancy": {
        "loki": {"authEnabled": False},
        "gateway": {
            "enabled": True,
            "basicAuth": {"enabled": True, "existingSecret": "u", "tenantIsUser": True},
        },
    },
    "use either it or security.tokens": {
        "gateway": {
            "enabled": True,
            "basicAuth": {"enabled": True, "existingSecret": "u"},
        },
        "security": {"tokens": SECURITY["tokens"]},
    },
    "security.issuers needs an audience": {
        "security": {"issuers": SECURITY["issuers"]}
    },
    "security.login needs url": {"security": {"login": {"url": "https://a.example"}}},
    "would replace the list in security": {
        "security": {"tokens": SECURITY["tokens"]},
        "loki": {"config": {"security": {"tokens": SECURITY["tokens"]}}},
    },
    "needs gateway.basicAuth.existingSecret": {
        "gateway": {"enabled": True, "basicAuth": {"enabled": True}}
    },
    "needs etcd.external.tls.existingSecret": {
        "etcd": {"external": {"tls": {"enabled": True}}}
    },
    "needs etcd.external.passwordSecret": {"etcd": {"external": {"username": "loki"}}},
    "must exceed the 35 s": {"write": {"terminationGracePeriodSeconds": 35}},
    "set etcd.persistence.enabled to true, or etcd.replicas to 1": {
        "etcd": {"enabled": True, "persistence": {"enabled": False}}
    },
    "probes have no client certificate": configured(
        server={"http_tls_config": {"client_auth_type": "RequireAndVerifyClientCert"}}
    ),
    "probes cannot reach loki-py": {"loki": {"listenAddress": "::1"}},
    "the processes cannot reach each other": (
        SCALABLE | configured(server={"grpc_listen_address": "127.0.0.1"})
    ),
    "syslog.tcp_listen_port is ${PORT}: set it to a number": configured(
        syslog={"tcp_listen_port": "${PORT}"}
    ),
    "lake.flight_listen_port and server.http_listen_port both use TCP port 3100": (
        configured(lake={"flight_listen_port": 3100})
    ),
    "need to reach the admin listener": {
        "serviceMonitor": {"enabled": True},
        **configured(server={"admin_listen_address": "localhost"}),
    },
    "list the peers that may use them in networkPolicy.directClients": (
        EVERYTHING | configured(lake={"flight_listen_port": 8815})
    ),
}


@pytest.mark.parametrize("reason", INCONSISTENT_VALUES)
def test_chart_rejects_inconsistent_values(reason):
    with pytest.raises(HelmFailed, match=re.escape(reason)):
        rendered(INCONSISTENT_VALUES[reason])


def test_chart_and_program_have_the_same_version():
    project = (FOLDER.parents[1] / "pyproject.toml").read_text()
    chart = yaml.safe_load((FOLDER / "Chart.yaml").read_text())

    assert chart["version"] == chart["appVersion"]
    assert chart["version"] == tomllib.loads(project)["project"]["version"]


def test_every_top_level_value_is_used_by_a_template():
    text = "".join(path.read_text() for path in (FOLDER / "templates").iterdir())

    for key in VALUES:
        assert f".Values.{key}" in text, key
