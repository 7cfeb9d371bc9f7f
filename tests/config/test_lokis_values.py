"""Values that Loki accepts are read as the values with the same effect here."""

import pytest

from loki_py.config.key_paths import assign
from loki_py.config.loader import parse_config
from loki_py.config.loki_keys import switches

ETCD = "common.ring.kvstore.etcd"
CLIENT = "ruler.remote_write.clients"
RULES = "ruler_storage.local.directory"
OLD_RULES = "ruler.storage.local.directory"
OLD_FILE = "limits_config.per_tenant_override_config"
S3 = "common.storage.s3"
RING = {"common.ring.kvstore.store": "etcd"}


def text_of(settings):
    """Return YAML with the values as they are written here."""
    tree = {}
    for key, value in settings.items():
        assign(tree, key, value)

    def flow(value):
        if isinstance(value, dict):
            return "{" + ", ".join(f"{k}: {flow(v)}" for k, v in value.items()) + "}"
        return value

    return flow(tree)


def read(settings, **how):
    return parse_config(text_of(settings), **how).model_dump()


@pytest.mark.parametrize(
    ("lokis", "ours"),
    [
        ({"distributor.max_recv_msg_size": "0"}, {}),
        ({"distributor.max_recv_msg_size": "-1"}, {}),
        ({"distributor.max_decompressed_size": "0"}, {}),
        ({"server.grpc_server_max_concurrent_streams": "0"}, {}),
        ({"server.http_tls_config.client_auth_type": "''"}, {}),
        ({"ruler.notification_timeout": "0s", "ruler.poll_interval": "0"}, {}),
        (
            {"server.http_server_read_timeout": "0s"},
            {"server.http_server_read_timeout": "1d"},
        ),
        (
            {"ingester.wal.disk_full_threshold": "0"},
            {"ingester.disk_ceiling_ratio": "1"},
        ),
        (
            {"ingester.wal.disk_full_threshold": "0.8"},
            {"ingester.disk_ceiling_ratio": "0.8"},
        ),
        ({"ingester.wal.enabled": "true"}, {}),
        (
            {
                "ingester.wal.enabled": "false",
                "ingester.wal.flush_on_shutdown": "false",
            },
            {"ingester.flush_on_shutdown": "true"},
        ),
        (
            {"limits_config.max_entries_limit_per_query": "-1"},
            {"limits_config.max_entries_limit_per_query": "0"},
        ),
        ({"limits_config.log_level_fields": "[]"}, {}),
        (
            {"limits_config.max_line_size": "1.048576e+06"},
            {"limits_config.max_line_size": "1MB"},
        ),
        (
            {"common.ring.kvstore.prefix": "loki"},
            {"common.ring.kvstore.prefix": "loki/"},
        ),
        (
            {**RING, f"{ETCD}.endpoints": "['http://a:1']"},
            {**RING, f"{ETCD}.endpoints": "['a:1']"},
        ),
        (
            {**RING, f"{ETCD}.endpoints": "['https://a:1/']"},
            {**RING, f"{ETCD}.endpoints": "['a:1']", f"{ETCD}.tls_enabled": "true"},
        ),
        (
            {CLIENT: "{a: {url: u, basic_auth: null, remote_timeout: 0}}"},
            {CLIENT: "{a: {url: u}}"},
        ),
        (
            {"ruler.alert_relabel_configs": "[{separator: = }]"},
            {"ruler.alert_relabel_configs": "[{separator: '='}]"},
        ),
        ({OLD_FILE: "a"}, {"runtime_config.file": "a"}),
        ({OLD_FILE: "a", "runtime_config.file": "b"}, {"runtime_config.file": "b"}),
        ({OLD_FILE: "''", "runtime_config.file": "b"}, {"runtime_config.file": "b"}),
        ({OLD_RULES: "a", RULES: "b"}, {RULES: "b"}),
        (
            {OLD_RULES: "a", RULES: "b", "storage_config.use_thanos_objstore": "false"},
            {RULES: "a"},
        ),
        (
            {f"{S3}.s3": "'http://host:9/b'", f"{S3}.endpoint": "''"},
            {f"{S3}.bucketnames": "b", f"{S3}.endpoint": "'http://host:9'"},
        ),
        (
            {"server.http_listen_address": "''", "server.http_listen_network": "tcp4"},
            {"server.http_listen_address": "0.0.0.0"},
        ),
    ],
    ids=",".join,
)
def test_value_in_a_file(lokis, ours):
    assert read(lokis) == read(ours)


@pytest.mark.parametrize(
    ("flag", "value", "ours"),
    [
        ("ingester.wal-enabled", "false", {"ingester.flush_on_shutdown": "true"}),
        ("common.storage.filesystem.rules-directory", "r", {RULES: "r"}),
        ("server.http-listen-address", "", {"server.http_listen_address": "''"}),
        (
            "ingester.client.tls-server-name",
            "n",
            {"ingester_client.grpc_client_config.tls_server_name": "n"},
        ),
        (
            "object-store.s3.endpoint",
            "host:9",
            {"storage_config.object_store.s3.endpoint": "'host:9'"},
        ),
        ("ruler.num-workers", "3", {}),
    ],
)
def test_value_of_a_flag(flag, value, ours):
    assert read({}, switches=[(switches()[flag].key, value)]) == read(ours)


def test_older_key_beside_the_runtime_file_may_have_changed_the_retention():
    both = parse_config(text_of({OLD_FILE: "a", "runtime_config.file": "b"}))

    assert both.limits.is_reread
    assert not parse_config(text_of({OLD_FILE: "a"})).limits.is_reread


def test_periods_with_different_stores_get_a_note():
    notes = {}
    periods = "[{object_store: filesystem}, {object_store: s3}]"

    read(
        {"schema_config.configs": periods, f"{S3}.bucketnames": "b"},
        note=notes.setdefault,
    )

    assert "only the last period's store" in notes["schema_config.configs"]
