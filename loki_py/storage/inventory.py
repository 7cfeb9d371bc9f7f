"""List and check our own objects: tenants, index files and packs.

Keys that do not match our format belong to other programs and are never returned.

Blocking; called on threads.
"""

import hashlib
from collections.abc import Collection, Iterator
from typing import get_args

import pyarrow as pa

from loki_py.chunks.pack.check import check_decoding
from loki_py.chunks.pack.reader import Pack
from loki_py.errors import CorruptData, ObjectNotFound, Undecodable
from loki_py.index.files import PackEntry, PackRef
from loki_py.model.object_keys import ObjectKind, parts_of_key, prefix_of, tenant_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import read_listed

READ_BYTES = 8 << 20
"""The size of each read while a pack's checksum is verified."""


def tenants_in(store: ObjectStore) -> list[str]:
    """Return the tenants that have a folder."""
    return list(filter(None, map(tenant_of, store.folders(""))))


def has_objects(store: ObjectStore, tenant: str) -> bool:
    """Return whether the tenant's folder has any kind of our objects."""
    return any(
        any(store.list(prefix_of(tenant, kind))) for kind in get_args(ObjectKind)
    )


def has_lines(store: ObjectStore, tenant: str) -> bool:
    return any(keys_of(store, tenant, "packs"))


def keys_of(store: ObjectStore, tenant: str, kind: ObjectKind) -> Iterator[str]:
    """Yield the keys of a tenant's index files, packs or patterns, in any order."""
    return filter(parts_of_key, store.list(prefix_of(tenant, kind)))


def problem_of(key: str, error: CorruptData | ObjectNotFound) -> str:
    """Describe an index file or pack that cannot be read."""
    what = f"{'pack' if key.split('/')[1] == 'packs' else 'index file'} {key}"
    if isinstance(error, CorruptData):
        return error.problem_of(what)
    return f"{what} is missing"


def check_pack(store: ObjectStore, ref: PackRef) -> None:
    """Read a whole pack, and check its size and SHA-256 against the index.

    Raises: CorruptData, ObjectNotFound, Unavailable.
    """
    for _ in _checked_parts(store, ref):
        pass


def decode_pack(store: ObjectStore, ref: PackRef) -> None:
    """Verify a pack like `check_pack`, then decode the whole pack in memory.

    Raises: CorruptData, ObjectNotFound, Unavailable.
    """
    data = bytearray()
    for part in _checked_parts(store, ref):
        data += memoryview(part)
    check_decoding(pa.py_buffer(data), footer_bytes=ref.footer_bytes)


def _checked_parts(store: ObjectStore, ref: PackRef) -> Iterator[bytes]:
    file = store.open_input(ref.key)
    if file.size() != ref.object_bytes:
        raise CorruptData(f"it has {file.size()} bytes, not {ref.object_bytes}")
    digest = hashlib.sha256()
    for offset in range(0, ref.object_bytes, READ_BYTES):
        part = file.read_at(min(READ_BYTES, ref.object_bytes - offset), offset)
        digest.update(part)
        yield part
    if digest.hexdigest() != ref.sha256:
        raise CorruptData(f"its SHA-256 is {digest.hexdigest()}, not {ref.sha256}")


def read_entry(store: ObjectStore, tenant: str, key: str) -> PackEntry:
    """Build a pack's index entry from the pack itself, verifying all its bytes.

    Raises: CorruptData, ObjectNotFound, Unavailable.
    """
    data = pa.py_buffer(store.get(key))
    footer = Pack.open(data).footer
    if footer.tenant != tenant:
        raise Undecodable(f"it belongs to the tenant {footer.tenant!r}")
    body_bytes = int(footer.checksums.ends[-1])
    footer.checksums.checked(data, [(0, body_bytes)])
    digest = hashlib.sha256(data).hexdigest()
    return PackEntry(key, len(data), len(data) - body_bytes, digest, footer.chunks)


def unindexed_entries(
    store: ObjectStore, tenant: str, named: Collection[str]
) -> tuple[list[PackEntry], dict[str, str]]:
    """Return index entries for the packs not in `named`, and errors for corrupt packs.

    Raises: Unavailable.
    """

    def listing() -> Iterator[str]:
        return (key for key in keys_of(store, tenant, "packs") if key not in named)

    def read(key: str) -> PackEntry | str:
        try:
            return read_entry(store, tenant, key)
        except CorruptData as error:
            return problem_of(key, error)

    found = read_listed(listing, read)
    entries = [each for each in found.values() if isinstance(each, PackEntry)]
    return entries, {key: each for key, each in found.items() if isinstance(each, str)}
