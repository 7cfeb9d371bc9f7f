"""Rebuild index files, or the content of damaged ones, from the packs.

Each pack lists its own chunks in its footer. The damaged files must have named packs
that no readable index file names. Some of these packs may come from an interrupted
flush that was repeated; their entries are duplicates, which reading drops.

Blocking; called on threads.
"""

import hashlib
from collections.abc import Collection, Iterable
from dataclasses import dataclass

import pyarrow as pa

from loki_py.chunks.pack_reader import Pack
from loki_py.errors import CorruptData, ObjectNotFound
from loki_py.index.files import (
    IndexFile,
    PackEntry,
    decode_index_file,
    encode_index_file,
)
from loki_py.model.object_keys import ObjectKey, prefix_of
from loki_py.storage.abc import ObjectStore

_WRITER = "repair"


@dataclass(frozen=True, slots=True)
class RebuiltIndex:
    """The index rebuilt from the packs.

    Attributes:
        file: the index file; None if there was no readable pack.
        packs_count: packs in the file.
        problems: which packs are damaged, and how.
    """

    file: IndexFile | None
    packs_count: int
    problems: tuple[str, ...]


def rebuild_index(
    store: ObjectStore, tenant: str, *, known: Collection[str]
) -> RebuiltIndex:
    """Return an index of the tenant's packs that no readable index file names.

    Reads each of these packs whole, one at a time.

    Args:
        known: packs that a readable index file names.

    Raises: Unavailable.
    """
    keys = (key for key in store.list(prefix_of(tenant, "packs")) if key not in known)
    entries, problems = _entries_of(store, keys, ObjectNotFound)
    if not entries:
        return RebuiltIndex(None, 0, problems)
    data = encode_index_file(entries, tenant=tenant, writer=_WRITER)
    return RebuiltIndex(decode_index_file(data), len(entries), problems)


def replace_index(
    store: ObjectStore, tenant: str, day: str, *, ulid: str
) -> tuple[int, tuple[str, ...]]:
    """Replace the index files of a day by one that lists all packs in its folder.

    Packs that were merged and not deleted yet are among them; reading drops the
    duplicates. Nothing is written if a pack can not be read, because the old index
    may know what is missing.

    Returns how many packs there are, and what is wrong with others.

    Raises: Unavailable.
    """
    old = list(store.list(f"{prefix_of(tenant, 'index')}{day}/"))
    keys = store.list(f"{prefix_of(tenant, 'packs')}{day}/")
    entries, problems = _entries_of(store, keys)
    if not problems:
        data = encode_index_file(entries, tenant=tenant, writer=_WRITER, replaces=old)
        store.put(ObjectKey(tenant, "index", day, ulid, _WRITER).text, data)
    return len(entries), problems


def _entries_of(
    store: ObjectStore, keys: Iterable[str], *ignored: type[Exception]
) -> tuple[list[PackEntry], tuple[str, ...]]:
    """Return the entries of the readable packs, and what is wrong with the others."""
    entries, problems = [], []
    for key in keys:
        try:
            entries.append(_entry_of(store, key))
        except CorruptData as error:
            problems.append(f"pack {key} is damaged: {error}")
        except ignored:
            continue
    return entries, tuple(problems)


def _entry_of(store: ObjectStore, key: str) -> PackEntry:
    file = store.open_input(key)
    data = file.read_at(file.size(), 0)
    chunks = Pack.open(pa.py_buffer(data)).footer.chunks
    # The size of the footer is not known, but the whole object contains it.
    return PackEntry(
        key, len(data), len(data), hashlib.sha256(data).hexdigest(), chunks
    )
