"""Named JSON documents that users edit, stored as one immutable object per version.

    <tenant>/<kind>/<name>/…/<ulid>.json

The names in a key are hashes, because they may be too long for a key segment. The
newest of a document's objects is current; the others are its earlier versions.

Blocking; called on pool threads.
"""

import re
from collections.abc import Callable, Mapping
from hashlib import sha256

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.errors import CorruptData, ObjectNotFound, Unavailable, UnknownVersion
from loki_py.model.object_keys import ObjectKind, prefix_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import put_confirmed
from loki_py.storage.removal import Reason, remove_object

VERSIONS_RETAINED = 5
"""Versions retained per document, including the newest."""

READS_MAX = 10
"""Maximum attempts to read a document that changes between listing and reading."""

_HASH_CHARS = 32
_VERSION = re.compile(r"/[0-9A-Z]{26}\.json$")
_log = logger_of("storage")


def key_prefix(kind: ObjectKind, tenant: str, *names: str) -> str:
    """Return the prefix of the documents whose names begin with `names`."""
    hashes = (sha256(name.encode()).hexdigest()[:_HASH_CHARS] for name in names)
    return prefix_of(tenant, kind) + "".join(f"{each}/" for each in hashes)


def versions_of(store: ObjectStore, prefix: str) -> list[str]:
    """Return the keys of all versions with a prefix, each document's oldest first.

    Other objects, such as those that stand for empty folders, are ignored.
    """
    return sorted(filter(_VERSION.search, store.list(prefix)))


def newest_of(store: ObjectStore, prefix: str) -> Mapping[str, str]:
    """Map each document's key prefix to the key of its newest version."""
    return {f"{key.rpartition('/')[0]}/": key for key in versions_of(store, prefix)}


class Documents[T]:
    """Reads and writes documents by key prefix; every method may raise Unavailable.

    Args:
        decode: raises CorruptData; such a document is logged, and read as None.
    """

    def __init__(self, store: ObjectStore, decode: Callable[[bytes], T]) -> None:
        self._store, self._decode = store, decode

    def all(self, prefix: str, known: Mapping[str, T | None]) -> dict[str, T | None]:
        """Return the current documents by key; `known` is an earlier result."""
        return {
            key: known[key] if key in known else self.find(own, key)
            for own, key in newest_of(self._store, prefix).items()
        }

    def find(self, prefix: str, key: str | None = None) -> T | None:
        """Return a document, if it exists; `key` saves a listing."""
        for _ in range(READS_MAX):
            key = key or max(versions_of(self._store, prefix), default=None)
            if key is None:
                return None
            try:
                return self._decode(self._store.get(key))
            except ObjectNotFound:
                key = None  # deleted or replaced since it was listed
            except CorruptData as error:
                _log.error("document cannot be read", key=key, error=str(error))
                return None
        raise Unavailable(f"{prefix} changed {READS_MAX} times while it was read")

    def put(self, prefix: str, document: msgspec.Struct, *, now_ns: int) -> None:
        versions = versions_of(self._store, prefix)
        ulid = new_ulid(now_ns, after=versions[-1] if versions else "")
        put_confirmed(
            self._store, f"{prefix}{ulid}.json", msgspec.json.encode(document)
        )
        for old in versions[: 1 - VERSIONS_RETAINED]:
            remove_object(self._store, old, Reason.REPLACED)

    def delete(self, prefix: str) -> bool:
        """Delete all documents with a prefix; return whether there were any."""
        # Oldest first: if interrupted, no earlier version becomes the newest.
        keys = versions_of(self._store, prefix)
        for key in keys:
            remove_object(self._store, key, Reason.DELETE_REQUEST)
        return bool(keys)


class _Versioned(msgspec.Struct):
    version: int = 1


def decode_versioned[T](data: bytes, kind: type[T], *, version: int, what: str) -> T:
    """Decode a JSON object; its version is checked before its other fields.

    Raises: UnknownVersion, CorruptData.
    """
    try:
        found = decoder_of(_Versioned).decode(data).version
        if found != version:
            raise UnknownVersion(f"{what} of version {found}; supported is {version}")
        decoded: T = decoder_of(kind).decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise CorruptData(f"no {what}: {error}") from None
    return decoded
