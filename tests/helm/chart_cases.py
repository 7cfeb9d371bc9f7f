"""Sets of chart values, and helpers to inspect the manifests rendered from them."""

from functools import cache

import pytest
from helm_program import merged, rendered

WORKLOADS = {"StatefulSet", "Deployment"}
PROGRAM = "loki-py"

S3 = {
    "type": "s3",
    "s3": {
        "bucket": "logs",
        "region": "eu-central-1",
        "endpoint": "minio:9000",
        "insecure": True,
        "forcePathStyle": True,
        "existingSecret": "s3-credentials",
    },
}
CLUSTER = {
    "storage": S3,
    "etcd": {"enabled": True},
    "loki": {"replicationFactor": 3, "authEnabled": True},
}
SCALABLE = {**CLUSTER, "deploymentMode": "SimpleScalable"}
ZONES = [
    {"name": f"zone-{letter}", "nodeSelector": {"topology.kubernetes.io/zone": letter}}
    for letter in "abc"
]
EXTERNAL_ETCD = {
    "external": {
        "endpoints": ["etcd-0.example:2379", "etcd-1.example:2379"],
        "username": "loki",
        "passwordSecret": "etcd-password",
        "tls": {"enabled": True, "existingSecret": "etcd-tls", "mutual": True},
    }
}
EXTRA_VOLUME = {
    "extraVolumes": [{"name": "extra", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "extra", "mountPath": "/etc/extra"}],
}
ROLE = {"name": "a", "claims": {"groups": "/a"}, "tenants": ["t"], "scopes": ["read"]}
SECURITY = {
    "tokens": [
        {"name": "t", "sha256": "1" * 64, "tenants": ["t"], "scopes": ["write"]}
    ],
    "issuers": [
        {
            "issuer": "https://login.example:8443",
            "roles": [ROLE | {"selectors": ['{team=~"a$|b"}']}],
        }
    ],
    "login": {"url": "https://logs.example", "clientId": "ui", "existingSecret": "sso"},
    "auditReads": True,
    "labelPolicyHeader": True,
}
EVERYTHING = merged(
    SCALABLE,
    {
        "image": {"registry": "registry.example", "digest": f"sha256:{'a' * 64}"},
        "commonLabels": {"team": "observability"},
        "memcached": {"enabled": True, "replicas": 3},
        "security": SECURITY | {"tokens": []},
        "gateway": {
            **EXTRA_VOLUME,
            "enabled": True,
            "basicAuth": {
                "enabled": True,
                "existingSecret": "users",
                "tenantIsUser": True,
            },
        },
        "serviceMonitor": {
            "enabled": True,
            "labels": {"release": "prometheus"},
            "existingSecret": "metrics-token",
        },
        "networkPolicy": {
            "enabled": True,
            "monitoring": [{"namespaceSelector": {"matchLabels": {"name": "mon"}}}],
            "egress": {"enabled": True, "extra": [{"ports": [{"port": 9000}]}]},
        },
        "read": {
            **EXTRA_VOLUME,
            "autoscaling": {"enabled": True, "targetMemoryUtilizationPercentage": 80},
            "nodeSelector": {"disk": "none"},
            "tolerations": [{"key": "logs", "operator": "Exists"}],
        },
        "write": {
            **EXTRA_VOLUME,
            "replicas": 1,
            "antiAffinity": "hard",
            "persistence": {"storageClass": "fast", "wal": {"enabled": True}},
            "extraArgs": ["--set=ingester.head_size=64MB"],
            "extraEnv": [{"name": "TZ", "value": "UTC"}],
            "podAnnotations": {"note": "yes"},
        },
        "backend": {
            **EXTRA_VOLUME,
            "persistence": {"enabled": False},
            "antiAffinity": "none",
        },
        "ring": {"zones": ZONES},
        "loki": {
            "limits": {"ingestion_rate_mb": 20, "max_line_size": "1MB"},
            "overrides": {"team-a": {"ingestion_rate_mb": 50}},
            "config": {
                "querier": {"max_concurrent": 8},
                "server": {"log_level": "warn"},
            },
        },
    },
)
LONGEST_NAMES = merged(
    SCALABLE,
    {
        "fullnameOverride": "observability-production-logs-europe-one",
        "memcached": {"enabled": True},
        "write": {"replicas": 1},
        "ring": {
            "zones": [
                {"name": name, "nodeSelector": {"disk": "fast"}}
                for name in ("1", "ap-southeast-11a", "ap-southeast-11b")
            ]
        },
    },
)
FEEDER = merged(
    SCALABLE,
    {
        "feeder": {"replicas": 2, "extraEnv": [{"name": "RAW", "value": "key"}]},
        "networkPolicy": {
            "enabled": True,
            "webhooks": [{"podSelector": {"matchLabels": {"app": "minio"}}}],
            "egress": {"enabled": True},
        },
        "loki": {
            "config": {
                "feeder": {
                    "sources": [{"bucket": "raw", "key_pattern": "(?P<tenant>.+)/.*$"}],
                    "s3": {
                        "endpoint": "raw:9001",
                        "access_key_id": "${RAW:}",
                        "secret_access_key": "${RAW:}",
                    },
                }
            }
        },
    },
)
TLS = {"cert_file": "/etc/extra/tls.crt", "key_file": "/etc/extra/tls.key"}
LISTENERS = merged(
    SCALABLE,
    {
        "gateway": {"enabled": True},
        "serviceMonitor": {"enabled": True},
        "networkPolicy": {
            "enabled": True,
            "directClients": [{"ipBlock": {"cidr": "192.0.2.0/24"}}],
            "monitoring": [{"podSelector": {"matchLabels": {"app": "prometheus"}}}],
            "webhooks": [{"podSelector": {"matchLabels": {"app": "minio"}}}],
        },
        "loki": {
            "config": {
                "server": {
                    "http_listen_port": 8443,
                    "http_tls_config": TLS,
                    "grpc_listen_port": 9096,
                    "admin_listen_address": "0.0.0.0",
                },
                "otlp": {"grpc_listen_port": 14317},
                "syslog": {
                    "tcp_listen_port": 514,
                    "udp_listen_port": 514,
                    "tenant": "a",
                },
                "lake": {"flight_listen_port": 8815},
                "feeder": {"sources": [{"bucket": "raw", "tenant": "a"}]},
            }
        },
    },
)
VALUE_SETS = {
    "defaults": {},
    "single-s3": {"storage": S3, "singleBinary": {**EXTRA_VOLUME, "flushOnStop": True}},
    "single-azure": {
        "storage": {"type": "azure", "azure": {"container": "c", "accountName": "a"}}
    },
    "single-gcs": {
        "storage": {"type": "gcs", "gcs": {"bucket": "b", "existingSecret": "google"}}
    },
    "single-cluster": {**CLUSTER, "singleBinary": {"replicas": 3}},
    "single-zones": {**CLUSTER, "ring": {"zones": ZONES}},
    "single-gateway": {
        "gateway": {"enabled": True},
        "networkPolicy": {"enabled": True},
    },
    "no-volumes": {"singleBinary": {"persistence": {"enabled": False}}},
    "scalable": SCALABLE,
    "scalable-external": {
        "deploymentMode": "SimpleScalable",
        "storage": S3,
        "etcd": EXTERNAL_ETCD,
        "memcached": {"external": {"addresses": ["cache-0:11211", "dns+cache:11211"]}},
        "serviceAccount": {"create": False, "name": "given"},
        "fullnameOverride": "store",
    },
    "feeder": FEEDER,
    "listeners": LISTENERS,
    "everything": EVERYTHING,
    "longest-names": LONGEST_NAMES,
}
each_set = pytest.mark.parametrize("name", VALUE_SETS)


@cache
def manifests(name):
    return rendered(VALUE_SETS[name])


def of_kind(name, *kinds):
    return [item for item in manifests(name) if item["kind"] in kinds]


def named(name, kind, object_name):
    found = [i for i in of_kind(name, kind) if i["metadata"]["name"] == object_name]
    assert len(found) == 1, (kind, object_name, len(found))
    return found[0]


def pods(name):
    """Yield every workload with its pod's labels and spec."""
    for item in of_kind(name, *WORKLOADS):
        template = item["spec"]["template"]
        yield item, template["metadata"]["labels"], template["spec"]


def is_rollout(item):
    """The rollout has one pod, which serves nothing and may be stopped at any time."""
    return item["metadata"]["labels"]["app.kubernetes.io/component"] == "rollout"


def containers(name):
    return [
        (item, container)
        for item, _, spec in pods(name)
        for container in spec["containers"]
    ]


def chosen(name, selector):
    """Return the workloads whose pods match a selector."""
    wanted = selector.get("matchLabels", {})
    among = {e["key"]: e for e in selector.get("matchExpressions", [])}
    assert all(e["operator"] == "In" for e in among.values())
    return [
        item
        for item, labels, _ in pods(name)
        if wanted.items() <= labels.items()
        and all(labels.get(key) in e["values"] for key, e in among.items())
    ]
