"""loki-py accepts Loki's configuration files, and warns about differences."""

import pytest
from fakes.runtime_files import parse_overrides

from loki_py.config.limits import Limits
from loki_py.config.loader import known_keys, parse_config
from loki_py.config.loki_keys import switches
from loki_py.errors import ConfigInvalid

SCHEMA = """
schema_config:
  configs:
    - {from: 2024-04-01, store: tsdb, object_store: %s, schema: v13}
"""
DIRECTORY = "storage_config: {filesystem: {directory: /d}}"
LOCAL = """
auth_enabled: false
server: {http_listen_port: 3100, grpc_server_max_concurrent_streams: 1000}
common:
  ring: {instance_addr: 127.0.0.1, kvstore: {store: inmemory}}
  replication_factor: 1
  path_prefix: /srv/logs
storage_config:
  filesystem: {directory: /srv/logs/objects}
limits_config: {metric_aggregation_enabled: true, split_queries_by_interval: 1h}
ruler: {alertmanager_url: "http://localhost:9093", rule_path: /tmp/rules}
analytics: {reporting_enabled: false}
"""
CHART = """
auth_enabled: true
chunk_store_config:
  chunk_cache_config:
    background: {writeback_goroutines: 1}
    memcached_client:
      addresses: dnssrvnoa+_memcached-client._tcp.cache.logs.svc
      consistent_hash: true
      timeout: 2000ms
common:
  compactor_grpc_address: backend:9095
  path_prefix: /var/loki
  replication_factor: 1
  storage: {s3: {bucketnames: logs, region: eu-central-1, s3forcepathstyle: false}}
memberlist: {join_members: [members]}
runtime_config: {file: /etc/loki/runtime-config/runtime-config.yaml}
storage_config:
  boltdb_shipper: {index_gateway_client: {server_address: ""}}
  use_thanos_objstore: false
tracing: {enabled: false}
"""


def read(text, **more):
    """Return the parsed configuration and a dict that maps keys to their warnings."""
    warnings = {}
    config = parse_config(text, note=warnings.__setitem__, **more)
    return config, warnings


def test_local_config_stores_objects_in_its_directory():
    config, warnings = read(LOCAL + SCHEMA % "filesystem")

    assert config.chunks_directory == "/srv/logs/objects"
    assert config.common.instance_addr == "127.0.0.1"
    assert set(warnings) == {
        "analytics",
        "common.ring.instance_addr",
        "limits_config.metric_aggregation_enabled",
        "limits_config.split_queries_by_interval",
        "ruler.rule_path",
        "schema_config",
        "storage_config.filesystem.directory",
    }


def test_helm_chart_config_uses_its_bucket_and_cache():
    alone = ["common.ring.kvstore.store=inmemory"]
    config, warnings = read(CHART + SCHEMA % "s3", assignments=alone)

    assert config.common.storage.s3.bucket == "logs"
    cache = config.chunk_store.cache.memcached
    assert cache.addresses == "dns+cache.logs.svc:11211"
    assert "etcd" in warnings["memberlist"]
    assert all(warnings.values())


@pytest.mark.parametrize(
    ("storage", "expected"),
    [
        (
            "aws: {s3: 's3://key:se%2Fcret@minio:9000/logs', s3forcepathstyle: true}",
            ("logs", "http://minio:9000", "", "se/cret", True),
        ),
        ("aws: {s3: s3://eu-west-1/logs}", ("logs", "", "eu-west-1", "", False)),
        (
            "aws: {bucketnames: logs, endpoint: minio:9000, insecure: true}",
            ("logs", "minio:9000", "", "", False),
        ),
        (
            "object_store: {s3: {bucket_name: logs, endpoint: minio:9000}}",
            ("logs", "minio:9000", "", "", True),
        ),
        (
            "object_store: {s3: {bucket_name: logs, endpoint: s3.eu.amazonaws.com}}",
            ("logs", "s3.eu.amazonaws.com", "", "", False),
        ),
    ],
)
def test_every_loki_syntax_for_a_bucket_is_understood(storage, expected):
    config, _ = read(f"storage_config: {{{storage}}}" + SCHEMA % "s3")

    s3 = config.common.storage.s3
    assert expected == (
        s3.bucket,
        s3.endpoint,
        s3.region,
        s3.secret_access_key.get_secret_value(),
        s3.force_path_style,
    )


@pytest.mark.parametrize("chosen", ["filesystem", "s3"])
def test_schema_config_selects_either_the_bucket_or_the_directory(chosen):
    text = "storage_config: {aws: {bucketnames: logs}, filesystem: {directory: /d}}"

    config, _ = read(text + SCHEMA % chosen)

    assert config.common.storage.s3.bucket == ("logs" if chosen == "s3" else "")
    assert (config.chunks_directory == "/d") is (chosen == "filesystem")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (SCHEMA % "azure" + "storage_config: {gcs: {bucket_name: x}}", "'azure', but"),
        (SCHEMA % "azure" + DIRECTORY, "is 'azure', but"),
        (SCHEMA % "s3" + DIRECTORY, "is 's3', but"),
        (
            "common: {storage: {swift: {container_name: x}}}",
            "storage.swift: swift is not",
        ),
        ("storage_config: {object_store: {bos: {bucket: x}}}", "bos is not"),
        (
            SCHEMA % "far" + "storage_config: {named_stores: {swift: {far: {}}}}",
            "named_stores.swift.far: swift is not supported",
        ),
        (
            "storage_config: {gcs: {bucket_name: x}, azure: {account_name: y}}",
            "mutually exclusive",
        ),
        ("storage_config: {azure: {connection_string: 'a=b'}}", "no AccountName"),
        ("storage_config: {gcs: {service_account: /key.json}}", "not a JSON object"),
        ("ruler: {storage: {type: gcs}}", "ruler.storage.type is 'gcs', but"),
        (
            "storage_config: {object_prefix: a, object_store: {storage_prefix: b}}",
            "storage_prefix differ",
        ),
        ("storage_config: {object_prefix: ../up}", "common.storage.prefix"),
        ("storage_config: {aws: {storage_class: GLACIER}}", "cannot be queried"),
        ("limits_config: {s3_sse_type: SSE-KMS}", "limits_config.s3_sse_type: "),
        ("distributor: {kafka_writes_enabled: true}", "never to Kafka"),
        ("server: {http_tls_config: {cert: PEM}}", "only files are read: cert_file"),
    ],
)
def test_settings_that_are_unsafe_to_ignore_are_refused(text, message):
    with pytest.raises(ConfigInvalid, match=message):
        read(text)


def test_per_tenant_s3_encryption_key_is_refused():
    with pytest.raises(ConfigInvalid, match=r"overrides\.a: .*s3_sse_kms_key_id"):
        parse_overrides("overrides: {a: {s3_sse_kms_key_id: k}}", Limits())


def test_unused_sections_of_unsupported_stores_are_ignored():
    config, _ = read(
        SCHEMA % "filesystem" + "common: {storage: {gcs: {bucket_name: x}}}\n"
        "limits_config: {s3_sse_type: ''}\n"
        "distributor: {kafka_writes_enabled: false}"
    )

    assert config.chunks_directory == "./data/chunks"


@pytest.mark.parametrize(
    "template",
    [
        "common: {storage: {KIND: KEYS}}",
        "common: {storage: {object_store: {KIND: KEYS}}}",
        "storage_config: {KIND: KEYS, filesystem: {directory: /d}}",
        "storage_config: {use_thanos_objstore: true, object_store: {KIND: KEYS}}",
        "storage_config: {named_stores: {KIND: {far: KEYS}}}",
        "storage_config: {object_store: {named_stores: {KIND: {far: KEYS}}}}",
    ],
)
@pytest.mark.parametrize(
    ("kind", "keys", "address"),
    [
        ("azure", "{account_name: a, container_name: c, max_retries: 9}", "az://c"),
        ("azure", "{account_name: a, chunk_delimiter: '-'}", "az://loki"),
        ("gcs", "{bucket_name: b, chunk_buffer_size: 0}", "gs://b"),
    ],
)
def test_azure_and_gcs_are_understood_in_every_spelling(template, kind, keys, address):
    text = template.replace("KIND", kind).replace("KEYS", keys)

    config, _ = read(text + SCHEMA % ("far" if "far" in text else kind))

    assert config.common.storage.remote.address == address
    assert config.common.storage.former is None


def test_section_of_an_unused_cloud_is_not_validated():
    text = "storage_config: {aws: {bucketnames: b}, gcs: {service_account: /key.json}}"

    assert read(text)[0].common.storage.remote.address == "s3://b"


def test_s3_bucket_stays_in_use_beside_another_cloud():
    text = "storage_config: {aws: {bucketnames: old}, gcs: {bucket_name: new}}"

    config, warnings = read(text + SCHEMA % "gcs")

    assert config.common.storage.remote.address == "s3://old"
    assert "bucketnames is set" in warnings["common.storage.gcs"]


@pytest.mark.parametrize(
    ("keys", "endpoint", "url"),
    [
        (
            "account_name: a",
            "https://a.blob.core.windows.net",
            "a.dfs.core.windows.net",
        ),
        (
            "account_name: a, environment: AzureChinaCloud",
            "https://a.blob.core.chinacloudapi.cn",
            "a.dfs.core.chinacloudapi.cn",
        ),
        (
            "connection_string: 'AccountName=a;AccountKey=aw==;EndpointSuffix=x.de'",
            "https://a.blob.x.de",
            "a.dfs.x.de",
        ),
        (
            "connection_string: 'BlobEndpoint=https://a.blob.x/;SharedAccessSignature=s'",
            "https://a.blob.x",
            "a.dfs.x",
        ),
    ],
)
def test_azure_account_gives_the_endpoint_and_the_url_for_engines(keys, endpoint, url):
    azure = read(f"storage_config: {{azure: {{{keys}}}}}")[0].common.storage.azure

    assert azure.connection({}).endpoint == endpoint
    assert azure.engine_url({}) == f"abfss://loki@{url}"


BOTH = "storage_config: {object_prefix: old, object_store: {storage_prefix: new}}"


@pytest.mark.parametrize(
    ("text", "given", "prefix"),
    [
        ("storage_config: {object_prefix: /eu/west/}", {}, "eu/west/"),
        ("storage_config: {object_store: {storage_prefix: 07}}", {}, "07/"),
        ("common: {storage: {object_store: {storage_prefix: a}}}", {}, "a/"),
        ("", {"store.object-prefix": "a"}, "a/"),
        ("", {"object-store.storage-prefix": "a"}, "a/"),
        (BOTH, {"use-thanos-objstore": "true"}, "new/"),
        (BOTH, {"use-thanos-objstore": "false"}, "old/"),
    ],
)
def test_prefix_comes_from_the_storage_client_that_loki_would_use(text, given, prefix):
    keys = [(switches()[name].key, value) for name, value in given.items()]

    storage = read(text, switches=keys)[0].common.storage

    assert (storage.prefix, storage.former.prefix) == (prefix, "")


def test_common_storage_prefix_overrides_lokis_prefixes_without_fallback():
    config, warnings = read(BOTH, assignments=["common.storage.prefix=own"])

    assert config.chunks_directory == "./data/chunks/own"
    assert config.common.storage.former is None
    assert "common.storage.prefix is set" in warnings["storage_config.object_prefix"]


@pytest.mark.parametrize(
    ("storage", "bucket", "directory"),
    [
        ("named_stores: {aws: {second: {s3: 's3://eu-west-1/b'}}}", "b", ""),
        ("object_store: {named_stores: {s3: {second: {bucket_name: b}}}}", "b", ""),
        ("named_stores: {filesystem: {second: {directory: /n}}}", "", "/n"),
        ("object_store: {named_stores: {filesystem: {second: {dir: /n}}}}", "", "/n"),
    ],
)
def test_named_store_inherits_no_settings_from_common_storage(
    storage, bucket, directory
):
    first = "common: {storage: {s3: {bucketnames: a, endpoint: 'first:9000'}}}\n"

    config, _ = read(first + f"storage_config: {{{storage}}}" + SCHEMA % "second")

    found = config.common.storage
    assert (found.s3.bucket, found.filesystem.chunks_directory) == (bucket, directory)
    assert (found.s3.endpoint, found.former.s3.bucket) == ("", "a")


@pytest.mark.parametrize(
    "key",
    [
        "frontend.address",
        "frontend.port",
        "distributor.ring.instance_addr",
        "ruler.ring.instance_id",
        "http_prefix",
        "internal_server.http_listen_port",
        "compactor_client.tls_enabled",
        "chunk_store_config.chunk_cache_config.prefix",
        "limits_config.policy_override_limits",
    ],
)
def test_keys_that_loki_does_not_document_are_accepted(key):
    _, warnings = read("", assignments=[f"{key}=1"])

    assert len(warnings) == 1


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("memberlist: {join_members: [loki]}", "memberlist.join_members"),
        ("common: {ring: {kvstore: {store: consul}}}", "store: consul"),
        ("ingester: {lifecycler: {ring: {kvstore: {store: consul}}}}", "store: consul"),
        ("common: {ring: {kvstore: {etcd: {endpoints: ['a:1']}}}}", "etcd.endpoints"),
    ],
)
def test_members_that_could_not_see_each_other_do_not_start(text, key):
    with pytest.raises(ConfigInvalid, match=f"{key} is for a cluster, but each"):
        read(text)


def test_file_of_loki_has_its_defaults_except_for_the_listen_address():
    config, _ = read(SCHEMA % "filesystem")
    own, _ = read("limits_config: {retention_period: 7d}")

    assert (config.auth_enabled, config.compactor.retention_enabled) == (True, False)
    assert (own.auth_enabled, own.compactor.retention_enabled) == (False, True)
    assert config.server.http_listen_address == own.server.http_listen_address


def test_memberlist_without_members_is_a_single_process_with_a_warning():
    config, warnings = read("common: {ring: {kvstore: {store: memberlist}}}")

    assert config.common.ring.kvstore.store == "inmemory"
    assert "alone" in warnings["common.ring.kvstore.store"]


def test_command_line_wins_over_a_loki_config_file():
    config, _ = read(
        "storage_config: {aws: {bucketnames: a}}",
        switches=[("storage_config.aws.region", "r")],
        assignments=["common.storage.s3.bucketnames=b"],
    )

    assert (config.common.storage.s3.bucket, config.common.storage.s3.region) == (
        "b",
        "r",
    )


def test_overrides_may_hold_limits_that_only_loki_has():
    text = "overrides:\n  29: {pattern_persistence_enabled: true, max_query_series: 5}"

    tenants = parse_overrides(text, Limits())

    assert tenants["29"].query_series_max == 5
    assert set(tenants["29"].remarks()) == {"pattern_persistence_enabled"}


def test_loki_switches_map_to_our_keys():
    """Loki's command-line switches can set almost every key that we share with Loki."""
    reached = {switch.key for switch in switches().values()}

    assert switches()["log.level"].key == "server.log_level"
    assert switches()["auth.enabled"].is_boolean
    assert switches()["common.storage.ring.etcd.endpoints"].is_list
    assert len(reached & set(known_keys())) > 100


@pytest.mark.parametrize(
    "key",
    [
        "common.ring.kvstore.store",
        "common.storage.s3.http_config.response_header_timeout",
    ],
)
def test_list_instead_of_a_string_is_a_configuration_error(key):
    with pytest.raises(ConfigInvalid, match=key):
        parse_config("", assignments=[f"{key}=[a]"])
