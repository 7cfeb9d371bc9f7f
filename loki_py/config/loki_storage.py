"""Find the object store that a configuration of Loki chooses.

Loki has two families of clients (`use_thanos_objstore`), each with its own keys, named
stores and prefix, and `schema_config` picks one store. The result is `common.storage`.

Pure.
"""

from collections.abc import Iterable, Iterator
from copy import deepcopy
from typing import Any
from urllib.parse import unquote, urlsplit

from loki_py.config.key_paths import Note, Values, assign, find, put, rename, take
from loki_py.config.redaction import shown
from loki_py.config.scalars import value_of

_THANOS = "storage_config.use_thanos_objstore"

_S3 = "common.storage.s3"
_BUCKET = f"{_S3}.bucketnames"
_ANY_BUCKET = "common.storage.s3, .azure or .gcs"
_CHUNKS = "common.storage.filesystem.chunks_directory"
_PREFIX = "common.storage.prefix"
_THANOS_SECTIONS = ("common.storage.object_store", "storage_config.object_store")
_S3_KINDS = ("aws", "s3")
_CLOUDS = {
    "azure": ("container_name", "account_name", "connection_string"),
    "gcs": ("bucket_name",),
}
"""Our other remote stores, each with the keys that show that it is configured."""

_DEFAULT_CONTAINER = "loki"
_UNSUPPORTED = {
    "alibaba": ("bucket",),
    "alibabacloud": ("bucket",),
    "bos": ("bucket", "bucket_name"),
    "cos": ("bucketnames",),
    "swift": ("container_name",),
}
"""Loki's other object stores, each with the keys that show that it is configured."""

_SIDE_STORES = (
    "compactor.delete_request_store",
    "ruler.storage.type",
    "ruler_storage.backend",
)
"""Loki's keys that choose a store for rules or deletes; we keep both with the logs."""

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
            "session_token", "sse", "storage_class",
        )
    },
}  # fmt: skip

MOVED = {
    "storage_config.aws": "common.storage.s3",
    "storage_config.filesystem.directory": "common.storage.filesystem.chunks_directory",
    **{
        f"{section}.object_store.s3.{name}": f"common.storage.s3.{ours}"
        for section in ("common.storage", "storage_config")
        for name, ours in _THANOS_S3.items()
    },
    **{
        f"{section}.{kind}": f"common.storage.{kind}"
        for section in ("storage_config", *_THANOS_SECTIONS)
        for kind in _CLOUDS
    },
    **{
        f"{section}.object_store.filesystem.dir": (
            "common.storage.filesystem.chunks_directory"
        )
        for section in ("common.storage", "storage_config")
    },
}
"""Maps Loki's keys to our equivalents; if two set the same key, the later one wins."""


def set_store_choice(values: Values, given: Iterable[tuple[str, Any]]) -> None:
    """Set the command-line keys that choose the storage client, its URLs or the store.

    They must be set before `move`, which renames keys according to that choice.
    """
    for key, value in given:
        is_style = key.endswith((".object_store.s3.endpoint", ".bucket_lookup_type"))
        if is_style or key.startswith((_THANOS, "schema_config")):
            assign(values, key, value)


def move(values: Values, note: Note) -> None:
    """Rename the keys of the storage client family that Loki would use to our keys."""
    thanos = value_of(find(values, _THANOS))
    names = dict(MOVED)
    if thanos is False:
        names = {old: new for old, new in names.items() if ".object_store." not in old}
    else:
        _choose_path_style(values)
    if thanos is True:
        for kind in ("aws", *_CLOUDS):
            del names[f"storage_config.{kind}"]
    rename(values, names, note)
    store = _store_of(values)
    if store and find(values, _BUCKET) and find(values, _CHUNKS):
        take(values, _S3 if store == "filesystem" else _CHUNKS)


def choose(values: Values, note: Note) -> dict[str, Any] | None:
    """Apply Loki's object prefix and named store to `common.storage`.

    Returns `common.storage` as it is without those two settings, because earlier
    versions ignored the settings and wrote to that location. Returns None if neither
    is set, or if an earlier version would have refused to start.

    Raises: ValueError if the chosen store is not supported.
    """
    _note_periods(values, note)
    _adapt_s3(values, note)
    _choose_cloud(values, note)
    former = deepcopy(find(values, "common.storage")) or {}
    has_own = find(values, _BUCKET) or find(values, _CHUNKS)
    is_named = _use_named_store(values, note)
    if not is_named:
        _check_chosen(values, note)
    _check_not_on_disk(values, is_chosen=is_named or bool(_store_of(values)))
    has_prefix = _use_prefix(values, note)
    is_moved = has_own if is_named else has_prefix and not _clouds_in(values)
    return former if is_moved and isinstance(former, dict) else None


def _note_periods(values: Values, note: Note) -> None:
    periods, last = find(values, "schema_config.configs"), _store_of(values)
    if last and any(find(each, "object_store") != last for each in periods):
        note(
            "schema_config.configs",
            f"only the last period's store, {shown(last)}, is written and read, "
            "whatever its date; objects in the others are not seen until moved there",
        )


def _clouds_in(values: Values) -> list[str]:
    return [
        kind
        for kind, names in _CLOUDS.items()
        if any(find(values, f"common.storage.{kind}.{name}") for name in names)
    ]


def _choose_cloud(values: Values, note: Note) -> None:
    """Remove the stores that are configured but not chosen.

    An S3 bucket always wins, because earlier versions stored their objects there.
    """
    store, has_s3 = _store_of(values), find(values, _BUCKET)
    configured = _clouds_in(values)
    for kind in _CLOUDS:
        section = f"common.storage.{kind}"
        is_unused = has_s3 or store not in (None, kind)
        if is_unused:
            take(values, section)
        if kind not in configured:
            continue
        if is_unused:
            why = f"{_BUCKET} is set" if has_s3 else "schema_config chooses another"
            note(section, f"it has no effect: {why}")
            continue
        if store:
            take(values, _CHUNKS)
        if kind == "azure" and not find(values, f"{section}.container_name"):
            put(values, f"{section}.container_name", _DEFAULT_CONTAINER)


def _has_bucket(values: Values) -> bool:
    return bool(find(values, _BUCKET) or _clouds_in(values))


def _use_named_store(values: Values, note: Note) -> bool:
    """Use the named store that `schema_config` selects; return whether there is one."""
    name = _store_of(values)
    for section, kind, settings in _named(values, name):
        key = f"{section}.named_stores.{kind}.{name}"
        if kind not in {*_S3_KINDS, *_CLOUDS, "filesystem"}:
            raise ValueError(_unsupported_message(key, kind))
        alone: Values = {}
        assign(alone, f"{section}.{kind}", settings)
        move(alone, lambda *_: None)
        _adapt_s3(alone, note)
        _choose_cloud(alone, note)
        if not (_has_bucket(alone) or find(alone, _CHUNKS)):
            raise ValueError(f"{key} names neither a bucket nor a directory")
        take(values, _S3)
        take(values, _CHUNKS)
        put(values, "common.storage", find(alone, "common.storage"))
        take(values, f"{section}.named_stores")
        note(key, "it is read as common.storage")
        return True
    return False


def _named(values: Values, name: object) -> Iterator[tuple[str, str, Any]]:
    """Yield section, kind and settings of each named store that is called `name`.

    Stores of the client family that `use_thanos_objstore` turns off are skipped.
    """
    thanos = value_of(find(values, _THANOS))
    for section, unused_if in (
        ("storage_config.object_store", False),
        ("storage_config", True),
    ):
        kinds = find(values, f"{section}.named_stores")
        if thanos is unused_if or not isinstance(kinds, dict):
            continue
        for kind, stores in kinds.items():
            if isinstance(stores, dict) and isinstance(name, str) and name in stores:
                yield section, kind, stores[name]


def _check_chosen(values: Values, note: Note) -> None:
    """Refuse a `schema_config` that chooses a remote store unless a bucket is set."""
    store = _store_of(values)
    if store is None or store in _clouds_in(values):
        return
    if not find(values, _BUCKET):
        if store != "filesystem":
            raise ValueError(
                f"schema_config: object_store is {shown(store)}, but no such bucket "
                f"is set: set {_ANY_BUCKET}, or object_store: filesystem to store logs "
                "on the local disk"
            )
    elif store not in _S3_KINDS:
        note(
            "schema_config.configs",
            f"object_store is {shown(store)}, but objects go to the bucket of {_S3}",
        )


def _check_not_on_disk(values: Values, *, is_chosen: bool) -> None:
    """Refuse to use the local disk if the configuration names a remote store.

    Args:
        is_chosen: whether `schema_config` says which configured store has the logs.
    """
    if _has_bucket(values):
        return
    for key in _SIDE_STORES:
        kind = find(values, key)
        if kind in (*_S3_KINDS, *_CLOUDS, *_UNSUPPORTED):
            raise ValueError(
                f"{key} is {shown(kind)}, but rules and delete requests are stored "
                f"with the logs, on the local disk: set {_ANY_BUCKET}, or remove "
                "the key"
            )
    if is_chosen:
        return
    for section in ("common.storage", "storage_config", *_THANOS_SECTIONS):
        for kind, names in _UNSUPPORTED.items():
            if any(find(values, f"{section}.{kind}.{name}") for name in names):
                raise ValueError(_unsupported_message(f"{section}.{kind}", kind))


def _unsupported_message(key: str, kind: str) -> str:
    return (
        f"{key}: {kind} is not supported; set {_ANY_BUCKET}, or remove the section to "
        "store logs on the local disk"
    )


def _use_prefix(values: Values, note: Note) -> bool:
    """Set our prefix from Loki's, unless ours is set; return whether Loki's is used."""
    thanos = value_of(find(values, _THANOS))
    legacy = _take_prefix(values, "storage_config.object_prefix")
    newer: dict[str, str] = {}
    for section in _THANOS_SECTIONS:
        newer = _take_prefix(values, f"{section}.storage_prefix") or newer
    used = {True: newer, False: legacy}[thanos] if thanos in (True, False) else None
    if find(values, _PREFIX) is not None:
        used, why = {}, f"{_PREFIX} is set"
    else:
        why = f"as in Loki, {_THANOS} turns it off"
    used = legacy | newer if used is None else used
    for key in (legacy | newer).keys() - used.keys():
        note(key, f"it has no effect: {why}")
    if len(set(used.values())) > 1:
        raise ValueError(f"{' and '.join(used)} differ; {_THANOS} chooses one")
    for key, prefix in used.items():
        put(values, _PREFIX, prefix)
        note(key, f"it is read as {_PREFIX}")
    return bool(used)


def _take_prefix(values: Values, key: str) -> dict[str, str]:
    prefix = take(values, key)
    if not isinstance(prefix, str | int | None):
        raise ValueError(f"{key} is not a string")  # noqa: TRY004  # user input
    text = "" if prefix is None else str(prefix).strip("/")
    return {key: text} if text else {}


def _store_of(values: Values) -> Any:
    """Return the store for new objects in `schema_config`, None if it has none."""
    periods = find(values, "schema_config.configs")
    last = periods[-1] if isinstance(periods, list) and periods else None
    return last.get("object_store") if isinstance(last, dict) else None


def _adapt_s3(values: Values, note: Note) -> None:
    url = take(values, f"{_S3}.s3")
    for name, value in _parts_of(url) if isinstance(url, str) and url else ():
        if not find(values, f"{_S3}.{name}"):
            put(values, f"{_S3}.{name}", value)
    key = f"{_S3}.http_config.response_header_timeout"
    if find(values, key) in ("0", "0s"):
        take(values, key)
        note(key, "requests without a response in 15s are retried")


def _choose_path_style(values: Values) -> None:
    """Set `s3forcepathstyle` as Loki's Thanos client does: by lookup type and host."""
    for section in _THANOS_SECTIONS:
        client = find(values, f"{section}.s3")
        if isinstance(client, dict):
            lookup = client.pop("bucket_lookup_type", "auto")
            is_aws = "amazonaws.com" in str(client.get("endpoint", "amazonaws.com"))
            is_path = lookup == "path" or (lookup != "virtual-hosted" and not is_aws)
            put(values, f"{_S3}.s3forcepathstyle", is_path)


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
