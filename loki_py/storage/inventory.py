"""List and check our own objects: tenants, index files and packs.

Keys that do not have the form of ours belong to somebody else and are never returned.

Blocking; called on threads.
"""

import hashlib
from collections.abc import Collection, Iterator

import pyarrow as pa

from loki_py.chunks.pack_reader import Pack
from loki_py.errors import CorruptData, LokiError, ObjectNotFound, UnknownVersion
from loki_py.index.files import PackEntry, PackRef
from loki_py.model.object_keys import ObjectKind, parts_of_key, prefix_of, tenant_of
from loki_py.storage.abc import ObjectStore

READ_BYTES = 8 << 20
"""A pack is compared with its checksum in reads of this size."""


def tenants_in(store: ObjectStore) -> list[str]:
    """Return the tenants that have a folder."""
    return list(filter(None, map(tenant_of, store.folders(""))))


def keys_of(store: ObjectStore, tenant: str, kind: ObjectKind) -> Iterator[str]:
    """Yield the keys of a tenant's index files, packs or patterns, ascending."""
    return filter(parts_of_key, store.list(prefix_of(tenant, kind)))


def problem_of(key: str, error: LokiError) -> str:
    """Describe an index file or pack that cannot be read."""
    what = f"{'pack' if key.split('/')[1] == 'packs' else 'index file'} {key}"
    if isinstance(error, ObjectNotFound):
        return f"{what} is missing"
    if isinstance(error, UnknownVersion):
        return f"{what} was written by a newer release: {error}"
    return f"{what} is damaged: {error}"


def check_pack(store: ObjectStore, ref: PackRef) -> None:
    """Read a whole pack and compare it with what the index says.

    Raises: CorruptData, ObjectNotFound, Unavailable.
    """
    file = store.open_input(ref.key)
    if file.size() != ref.object_bytes:
        raise CorruptData(f"it has {file.size()} bytes, not {ref.object_bytes}")
    digest = hashlib.sha256()
    for offset in range(0, ref.object_bytes, READ_BYTES):
        digest.update(file.read_at(min(READ_BYTES, ref.object_bytes - offset), offset))
    if digest.hexdigest() != ref.sha256:
        raise CorruptData(f"its SHA-256 is {digest.hexdigest()}, not {ref.sha256}")


def read_entry(store: ObjectStore, tenant: str, key: str) -> PackEntry:
    """Return the index entry of a pack, from the pack alone; all bytes are checked.

    Raises: CorruptData, ObjectNotFound, Unavailable.
    """
    data = pa.py_buffer(store.get(key))
    footer = Pack.open(data).footer
    if footer.tenant != tenant:
        raise CorruptData(f"it belongs to the tenant {footer.tenant!r}")
    body_bytes = int(footer.checksums.ends[-1])
    footer.checksums.checked(data, [(0, body_bytes)])
    digest = hashlib.sha256(data).hexdigest()
    return PackEntry(key, len(data), len(data) - body_bytes, digest, footer.chunks)


def unindexed_entries(
    store: ObjectStore, tenant: str, named: Collection[str]
) -> tuple[list[PackEntry], dict[str, str]]:
    """Return the entries of all packs but these, and the problems of unreadable ones.

    Raises: Unavailable.
    """
    entries, problems = [], {}
    for key in keys_of(store, tenant, "packs"):
        try:
            entries += [] if key in named else [read_entry(store, tenant, key)]
        except CorruptData as error:
            problems[key] = problem_of(key, error)
        except ObjectNotFound:
            continue  # deleted since the listing
    return entries, problems
