"""Read configuration files that were written for Loki.

A key that only Loki has is handled in one of three ways. If we have the same setting
under another name, that is set. If not, the key has no effect, and we log what happens
instead. If ignoring it would be dangerous, it is an error.

Pure.
"""

import re
from collections.abc import Callable, Iterator, MutableMapping
from contextlib import suppress
from typing import Any, TypeAlias
from urllib.parse import unquote, urlsplit

from loki_py.config.loki_keys import tree
from loki_py.config.scalars import value_of
from loki_py.config.telling import told
from loki_py.errors import ConfigInvalid

Values: TypeAlias = MutableMapping[str, Any]
Tell: TypeAlias = Callable[[str, str], None]
"""Called with a key and what happens instead of its effect."""

NO_EFFECT = "it has no effect here"

_THANOS_S3 = {
    "bucket_name": "bucketnames",
    "http.insecure_skip_verify": "http_config.insecure_skip_verify",
    "http.response_header_timeout": "http_config.response_header_timeout",
    "http.tls_ca_path": "http_config.ca_file",
    "max_retries": "backoff_config.max_retries",
    **{
        name: name
        for name in (
            "access_key_id", "endpoint", "insecure", "region", "secret_access_key",
            "session_token", "sse",
        )
    },
}  # fmt: skip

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
    "ruler.storage.local.directory": "ruler_storage.local.directory",
    "limits_config.per_tenant_override_config": "runtime_config.file",
    "limits_config.per_tenant_override_period": "runtime_config.period",
    "query_scheduler.max_outstanding_requests_per_tenant": (
        "frontend.max_outstanding_per_tenant"
    ),
    "storage_config.aws": "common.storage.s3",
    "storage_config.filesystem.directory": "common.storage.filesystem.chunks_directory",
    **{
        f"{section}.object_store.s3.{name}": f"common.storage.s3.{ours}"
        for section in ("common.storage", "storage_config")
        for name, ours in _THANOS_S3.items()
    },
    **{
        f"{section}.object_store.filesystem.dir": (
            "common.storage.filesystem.chunks_directory"
        )
        for section in ("common.storage", "storage_config")
    },
}
"""Our keys by those of Loki with the same meaning. Loki's more specific keys win."""

_NO_COMPONENT = "this store has no such component, and needs none"
_ONE_STORE = "rules that come by the API are kept where common.storage says"
_OWN_FORMAT = "this store has formats of its own"
_INSTEAD = {
    "analytics": "this store reports nothing to anybody",
    "block_builder": _NO_COMPONENT,
    "bloom_build": _NO_COMPONENT,
    "bloom_gateway": _NO_COMPONENT,
    "chunk_store_config": "memcached_client and embedded_cache say what is cached",
    "common.compactor_address": _NO_COMPONENT,
    "common.compactor_grpc_address": _NO_COMPONENT,
    "common.storage": "objects are kept in common.storage.s3 or .filesystem",
    "compactor": "packs are merged as docs/compaction.md says",
    "frontend": "queriers answer themselves",
    "frontend_worker": "queriers answer themselves",
    "index_gateway": _NO_COMPONENT,
    "ingester": _OWN_FORMAT,
    "ingester.lifecycler": "common.ring says how instances are found",
    "ingester.wal": "the WAL is always written, and read back in bounded memory",
    "memberlist": "processes of a cluster find each other by common.ring.kvstore.etcd",
    "query_range": "results are always kept, by block and pack",
    "query_scheduler": "queriers answer themselves",
    "ruler": "rules are evaluated as docs/rules.md says",
    "ruler.ring": "common.ring says how instances are found",
    "ruler.storage": _ONE_STORE,
    "ruler_storage": _ONE_STORE,
    "schema_config": _OWN_FORMAT,
    "storage_config": "objects and their index are kept as common.storage says",
    "table_manager": _NO_COMPONENT,
    "tracing": "this store sends no traces",
    "ui": "the page at / has no other settings than ui.enabled",
}
"""What happens instead, by section; the longest name that matches counts."""

_REFUSED = {
    "lbac.enabled": "there is no label based access control here; see docs/security.md",
    **{
        f"server.{side}_tls_config.{name}": f"only files are read: {name}_file"
        for side in ("http", "grpc")
        for name in ("cert", "key", "client_ca")
    },
}
"""Keys that restrict access, so that ignoring them would be dangerous."""


def is_lokis(key: str) -> bool:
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
    """Return what happens instead of the effect of a key of Loki."""
    while key:
        if key in _INSTEAD:
            return _INSTEAD[key]
        key = key.rpartition(".")[0]
    return NO_EFFECT


def find(values: Any, key: str) -> Any:
    for part in key.split("."):
        if not isinstance(values, dict):
            return None
        values = values.get(part)
    return values


def our_key(key: str) -> str:
    """Return our name for a key that has another one in Loki."""
    for theirs, ours in _MOVED.items():
        if f"{key}.".startswith(f"{theirs}."):
            return ours + key[len(theirs) :]
    return key


def move(values: Values, tell: Tell) -> None:
    """Rename the keys that have another name in Loki."""
    thanos = value_of(find(values, "storage_config.use_thanos_objstore"))
    unused = ""
    if thanos in (True, False):
        unused = "storage_config.aws" if thanos else ".object_store."
    if thanos is not False:
        _choose_path_style(values)
    for theirs, ours in _MOVED.items():
        if unused and unused in theirs:
            continue
        value = _take(values, theirs)
        if value is not None:
            _put(values, ours, value)
            tell(theirs, f"it is read as {ours}")
    rules = _take(values, "common.storage.filesystem.rules_directory")
    if rules is not None and find(values, _RULES) is None:
        _put(values, _RULES, rules)
        tell("common.storage.filesystem.rules_directory", f"it is read as {_RULES}")
    store = _store_of(values)
    if store and find(values, f"{_S3}.bucketnames") and find(values, _CHUNKS):
        _take(values, _S3 if store == "filesystem" else _CHUNKS)


def adapt(values: Values, tell: Tell) -> None:
    """Replace values that only Loki accepts by ours with the same meaning.

    Raises: ValueError if there is none.
    """
    for key, why in _REFUSED.items():
        if value_of(find(values, key)):
            raise ValueError(f"{key}: {why}")
    store = find(values, _RING_STORE)
    if store in ("consul", "memberlist", "multi"):
        _put(values, _RING_STORE, "inmemory")
        tell(_RING_STORE, f"{store}: this process is alone; clusters need etcd")
    _adapt_s3(values, tell)
    _adapt_memcached(values, tell)
    has_any = find(values, f"{_S3}.bucketnames") or find(values, _CHUNKS)
    store = _store_of(values)
    if store not in (None, "filesystem") and not has_any:
        raise ValueError(
            f"schema_config: object_store is {told(store)}, but objects are kept here "
            f"where {_S3} or {_CHUNKS} say, and neither is set"
        )


_RING_STORE = "common.ring.kvstore.store"
_S3 = "common.storage.s3"
_CHUNKS = "common.storage.filesystem.chunks_directory"
_RULES = "ruler_storage.local.directory"
_MEMCACHED = "chunk_store_config.chunk_cache_config.memcached_client.addresses"
_SRV = re.compile(r"dnssrv(?:noa)?\+(?:_[^.,]+\.)*([^,:]+)(?::\d+)?")


def _adapt_s3(values: Values, tell: Tell) -> None:
    url = _take(values, f"{_S3}.s3")
    for name, value in _parts_of(url) if isinstance(url, str) and url else ():
        if find(values, f"{_S3}.{name}") is None:
            _put(values, f"{_S3}.{name}", value)
    key = f"{_S3}.http_config.response_header_timeout"
    if find(values, key) in ("0", "0s"):
        _take(values, key)
        tell(key, "what is not answered within 15s is asked again")


def _choose_path_style(values: Values) -> None:
    """Set what Loki's S3 client for `object_store` derives from the endpoint."""
    for section in ("common.storage", "storage_config"):
        client = find(values, f"{section}.object_store.s3")
        if isinstance(client, dict):
            lookup = client.pop("bucket_lookup_type", "auto")
            is_aws = "amazonaws.com" in str(client.get("endpoint", "amazonaws.com"))
            is_path = lookup == "path" or (lookup != "virtual-hosted" and not is_aws)
            _put(values, f"{_S3}.s3forcepathstyle", is_path)


def _parts_of(url: str) -> Iterator[tuple[str, Any]]:
    """Yield the settings in `s3://key:secret@host/bucket`; the host may be a region.

    Raises: ValueError.
    """
    parts = urlsplit(url)
    host = parts.netloc.rpartition("@")[2]
    if parts.scheme not in {"http", "https", "s3"} or not host:
        raise ValueError(f"{_S3}.s3: not a URL such as s3://region/bucket")
    if "." in host or ":" in host:
        yield "endpoint", f"{parts.scheme.replace('s3', 'http')}://{host}"
    else:
        yield "region", host
    yield "bucketnames", parts.path.strip("/")
    if parts.username:
        yield "access_key_id", unquote(parts.username)
        yield "secret_access_key", unquote(parts.password or "")


def _adapt_memcached(values: Values, tell: Tell) -> None:
    addresses = find(values, _MEMCACHED)
    if isinstance(addresses, str) and "dnssrv" in addresses:
        _put(values, _MEMCACHED, _SRV.sub(r"dns+\1:11211", addresses))
        tell(_MEMCACHED, "servers are every address of the name, at port 11211")


def _store_of(values: Values) -> Any:
    """Return the store for new objects in `schema_config`, None if it has none."""
    periods = find(values, "schema_config.configs")
    last = periods[-1] if isinstance(periods, list) and periods else None
    return last.get("object_store") if isinstance(last, dict) else None


def _take(values: Values, key: str) -> Any:
    """Remove a key and return its value, None if it was not set."""
    section, _, last = key.rpartition(".")
    above = find(values, section)
    return above.pop(last, None) if isinstance(above, dict) else None


def assign(values: Values, key: str, value: Any) -> None:
    """Set a key; raise ConfigInvalid if one of its sections is not a mapping."""
    *parents, last = key.split(".")
    for parent in parents:
        values = values.setdefault(parent, {})
        if not isinstance(values, dict):
            raise ConfigInvalid(f"{parent!r} of {key!r} is not a section")
    values[last] = value


def _put(values: Values, key: str, value: Any) -> None:
    """Set a key; if it is a section, keys that it already has stay."""
    with suppress(ConfigInvalid):  # the schema reports it with the other errors
        assign(values, key, _merged(find(values, key), value))


def _merged(old: Any, new: Any) -> Any:
    if isinstance(old, dict) and isinstance(new, dict):
        return old | {key: _merged(old.get(key), value) for key, value in new.items()}
    return new
