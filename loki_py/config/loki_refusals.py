"""Loki keys that prevent startup, because ignoring them would be dangerous.

Each key changes where data is stored, who can read it or how long it is retained, in a
way that loki_py does not support. The choice of the object store is in `loki_storage`.

Pure.
"""

from loki_py.config.key_paths import Values, find
from loki_py.config.scalars import value_of

_MEMCACHED = "chunk_store_config.chunk_cache_config.memcached_client"
_NO_KAFKA = "entries go to ingesters directly, never to Kafka"

_REFUSED = {
    **{
        f"server.{side}_tls_config.{name}": f"only files are read: {name}_file"
        for side in ("http", "grpc")
        for name in ("cert", "key", "client_ca")
    },
    **{
        f"server.cluster_validation.{side}.enabled": (
            "requests are not checked for a cluster label; use tokens or mutual TLS"
        )
        for side in ("http", "grpc")
    },
    f"{_MEMCACHED}.tls_enabled": "log lines would be sent to memcached without TLS",
    **{
        f"{section}.object_store.s3.sts_endpoint": (
            "set AWS_ENDPOINT_URL_STS in the environment instead"
        )
        for section in ("common.storage", "storage_config")
    },
    "distributor.kafka_writes_enabled": _NO_KAFKA,
    "distributor.dataobj_tee.enabled": _NO_KAFKA,
    "distributor.tenant_topic.enabled": _NO_KAFKA,
    "ingester.kafka_ingestion.enabled": _NO_KAFKA,
    "ingester.lifecycler.ring.excluded_zones": "all zones of the ring get entries",
    **{
        f"compactor.{name}": "compaction and retention cover all days"
        for name in ("skip_latest_n_tables", "tables_to_compact")
    },
    **{
        f"limits_config.s3_sse_{name}": (
            "common.storage.s3.sse encrypts the objects of all tenants alike"
        )
        for name in ("type", "kms_key_id", "kms_encryption_context")
    },
    **{
        f"limits_config.ruler_remote_write_{name}": (
            "it would not apply to the samples; use ruler_remote_write_config"
        )
        for name in ("url", "headers", "relabel_configs")
    },
}
"""Maps each refused key to the reason. Empty, false and 0 values are accepted."""


def check_refused(values: Values) -> None:
    """Raise ValueError, naming the key, if a key of `_REFUSED` is set."""
    for key, why in _REFUSED.items():
        if value_of(find(values, key)):
            raise ValueError(f"{key}: {why}")
