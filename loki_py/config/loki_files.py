"""Read configuration files that were written for Loki.

A key that only Loki has is handled in one of three ways. If we have the same setting
under another name, the key is renamed. If not, the key is ignored, and we log what
happens instead. If ignoring the key would be dangerous, startup fails
(`loki_refusals`). The keys that choose the object store are in `loki_storage`.

Pure.
"""

import re

from loki_py.config import loki_storage
from loki_py.config.key_paths import (
    Note,
    Values,
    find,
    put,
    rename,
    take,
    without_nulls,
)
from loki_py.config.loki_keys import tree
from loki_py.config.loki_refusals import check_refused
from loki_py.config.scalars import is_false, value_of

NO_EFFECT = "it has no effect here"

_MOVED = {
    "common.ring.instance_addr": "common.instance_addr",
    "common.ring.instance_id": "common.instance_id",
    "ingester.lifecycler.availability_zone": "common.ring.instance_availability_zone",
    "ingester.lifecycler.heartbeat_period": "common.ring.heartbeat_period",
    "ingester.lifecycler.ring.heartbeat_timeout": "common.ring.heartbeat_timeout",
    "ingester.lifecycler.ring.kvstore": "common.ring.kvstore",
    "ingester.lifecycler.ring.replication_factor": "common.replication_factor",
    "ingester.lifecycler.ring.zone_awareness_enabled": (
        "common.ring.zone_awareness_enabled"
    ),
    "ingester.wal.flush_on_shutdown": "ingester.flush_on_shutdown",
    "ruler.remote_write.client": "ruler.remote_write.clients.default",
    "query_scheduler.max_outstanding_requests_per_tenant": (
        "frontend.max_outstanding_per_tenant"
    ),
}
"""Maps Loki's keys to our equivalents; if two set the same key, the later one wins."""

_FALLBACKS = {
    "ingester.wal.disk_full_threshold": "ingester.disk_ceiling_ratio",
    "limits_config.per_tenant_override_config": "runtime_config.file",
    "limits_config.per_tenant_override_period": "runtime_config.period",
    "ruler.storage.local.directory": "ruler_storage.local.directory",
    "common.storage.filesystem.rules_directory": "ruler_storage.local.directory",
}
"""Maps Loki's keys to those that they set unless these have a value."""

_NO_COMPONENT = "this store has no such component, and needs none"
_ONE_STORE = "rules set through the API are stored where common.storage says"
_WITH_PACKS = "delete requests are stored where common.storage says"
_OWN_FORMAT = "this store has formats of its own"
_INSTEAD = {
    "analytics": "this store sends no usage reports",
    "block_builder": _NO_COMPONENT,
    "bloom_build": _NO_COMPONENT,
    "bloom_gateway": _NO_COMPONENT,
    "chunk_store_config": "caches are set by memcached_client, redis or embedded_cache",
    "common.compactor_address": _NO_COMPONENT,
    "common.compactor_grpc_address": _NO_COMPONENT,
    "common.storage.azure": NO_EFFECT,
    "common.storage.gcs": NO_EFFECT,
    "common.storage": "objects go to common.storage.s3, .azure, .gcs or .filesystem",
    "compactor": "packs are merged as docs/operate/compaction.md says",
    "compactor.delete_request_store": _WITH_PACKS,
    "compactor.delete_request_store_key_prefix": _WITH_PACKS,
    "frontend": "queriers serve queries directly",
    "frontend_worker": "queriers serve queries directly",
    "index_gateway": _NO_COMPONENT,
    "ingester": _OWN_FORMAT,
    "ingester.lifecycler": "common.ring says how instances are found",
    "ingester.wal": "the WAL is always written, and read back in bounded memory",
    "internal_server": "/ready is served at server.http_listen_port only",
    "limits_config.policy_override_limits": "all policies have the tenant's limits",
    "memberlist": "processes of a cluster find each other by common.ring.kvstore.etcd",
    "querier.per_request_limits_enabled": "the header X-Loki-Query-Limits is ignored",
    "query_range": "results are always cached, by block and pack",
    "query_scheduler": "queriers serve queries directly",
    "ruler": "rules are evaluated as docs/query/rules.md says",
    "ruler.ring": "common.ring says how instances are found",
    "ruler.storage": _ONE_STORE,
    "ruler_storage": _ONE_STORE,
    "schema_config": _OWN_FORMAT,
    "server.proxy_protocol_enabled": "connections with a PROXY header are refused",
    "shutdown_delay": "the listeners close at once; wait before sending the signal",
    "storage_config": "objects and their index are stored as common.storage says",
    "table_manager": "it deletes nothing; see limits_config.retention_period",
    "tracing": "this store sends no traces",
    "ui": "the web UI has only the setting ui.enabled",
}
"""Maps a section of Loki's keys to the message logged when one of its keys is ignored.
The longest matching section name wins."""


def is_loki_key(key: str) -> bool:
    section = tree()
    for part in key.split("."):
        if part not in section:
            return False
        section = section[part]
        if not section:
            return True
    return True


def names_below(section: str) -> list[str]:
    """Return the names of Loki's keys in a section."""
    below = tree()
    for part in filter(None, section.split(".")):
        below = below.get(part, {})
    return list(below)


def instead_of(key: str) -> str:
    """Return the message that explains what replaces an unsupported Loki key."""
    while key:
        if key in _INSTEAD:
            return _INSTEAD[key]
        key = key.rpartition(".")[0]
    return NO_EFFECT


def our_key(key: str) -> str:
    """Translate a Loki key to our name for it; other keys are returned unchanged."""
    for theirs, ours in (_MOVED | loki_storage.MOVED).items():
        if f"{key}.".startswith(f"{theirs}."):
            return ours + key[len(theirs) :]
    return key


def move(values: Values, note: Note) -> None:
    """Rename the keys that have another name in Loki."""
    loki_storage.move(values, note)
    rename(values, _MOVED, note)


def adapt(values: Values, note: Note) -> None:
    """Replace values that only Loki accepts with their equivalents in loki_py.

    Raises: ValueError if a setting has no safe equivalent.
    """
    check_refused(values)
    _fall_back(values, note)
    _add_default_policies(values, note)
    for key in _WITH_NULLS:
        if (value := take(values, key)) is not None:
            put(values, key, without_nulls(value))
    _adapt_ring_store(values, note)
    _adapt_etcd(values)
    _adapt_memcached(values, note)
    if is_false(take(values, _WAL)):
        put(values, "ingester.flush_on_shutdown", value=True)
        note(_WAL, "a stop flushes all entries, and the WAL is written all the same")
    _adapt_networks(values)


_RING_STORE = "common.ring.kvstore.store"
_WAL = "ingester.wal.enabled"
_ETCD = "common.ring.kvstore.etcd"
_SIGNS_OF_A_CLUSTER = (
    "memberlist.join_members",
    f"{_ETCD}.endpoints",
    "common.ring.kvstore.consul.host",
)
_WITH_NULLS = (
    "ruler.alert_relabel_configs",
    "ruler.external_labels",
    "ruler.remote_write",
)
_MEMCACHED = "chunk_store_config.chunk_cache_config.memcached_client.addresses"
_SRV = re.compile(r"dnssrv(?:noa)?\+(?:_[^.,]+\.)*([^,:]+)(?::\d+)?")


def names_two_runtime_files(values: Values) -> bool:
    """Return whether both keys are set; releases up to 0.3.0 preferred the older."""
    older = find(values, "limits_config.per_tenant_override_config")
    return older is not None and bool(find(values, "runtime_config.file"))


def _fall_back(values: Values, note: Note) -> None:
    uses_older_rules = is_false(find(values, "storage_config.use_thanos_objstore"))
    for old, new in _FALLBACKS.items():
        if (value := take(values, old)) in (None, ""):
            continue
        if find(values, new) in (None, "") or (
            uses_older_rules and old[:6] == "ruler."
        ):
            put(values, new, value)
            note(old, f"it is read as {new}")
        else:
            note(old, f"it has no effect: {new} is set")


def _add_default_policies(values: Values, note: Note) -> None:
    old = "distributor.default_policy_stream_mappings"
    new = "limits_config.policy_stream_mapping"
    added, own = value_of(take(values, old)), value_of(find(values, new)) or {}
    if added and isinstance(added, dict) and isinstance(own, dict):
        for policy, rules in added.items():
            lists = own.get(policy) or [], rules or []
            are_lists = all(isinstance(each, list) for each in lists)
            own[policy] = (
                [*lists[0], *lists[1]] if are_lists else own.get(policy, rules)
            )
        put(values, new, own)
        note(old, f"it is added to {new}")


def _adapt_ring_store(values: Values, note: Note) -> None:
    """Raise ValueError if processes would run alone that are meant to be a cluster."""
    store = find(values, _RING_STORE)
    if store in ("etcd", "inmemory"):
        return
    signs = [key for key in _SIGNS_OF_A_CLUSTER if value_of(find(values, key))]
    if store in ("consul", "multi") or signs:
        raise ValueError(
            f"{signs[0] if signs else f'{_RING_STORE}: {store}'} is for a cluster, but "
            "each process would run alone, without the lines of the others. For a "
            f"cluster, set {_RING_STORE} to etcd; for one process, to inmemory"
        )
    if store == "memberlist":
        put(values, _RING_STORE, "inmemory")
        note(_RING_STORE, "memberlist has no members to join, so this process is alone")


def _adapt_etcd(values: Values) -> None:
    """Read endpoints that are URLs."""
    endpoints = value_of(find(values, f"{_ETCD}.endpoints"))
    if isinstance(endpoints, list) and all(isinstance(e, str) for e in endpoints):
        if any(each.startswith("https://") for each in endpoints):
            put(values, f"{_ETCD}.tls_enabled", value=True)
        bare = [re.sub(r"^https?://([^/@]*)/?$", r"\1", each) for each in endpoints]
        put(values, f"{_ETCD}.endpoints", bare)


def _adapt_networks(values: Values) -> None:
    """Let `tcp4` narrow "every address" to IPv4."""
    for side in ("http", "grpc"):
        key = f"server.{side}_listen_address"
        network = find(values, f"server.{side}_listen_network")
        if network == "tcp4" and find(values, key) == "":
            take(values, f"server.{side}_listen_network")
            put(values, key, "0.0.0.0")  # noqa: S104


def _adapt_memcached(values: Values, note: Note) -> None:
    addresses = find(values, _MEMCACHED)
    if isinstance(addresses, str) and "dnssrv" in addresses:
        put(values, _MEMCACHED, _SRV.sub(r"dns+\1:11211", addresses))
        note(_MEMCACHED, "servers are every address of the name, at port 11211")
