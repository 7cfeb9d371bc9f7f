"""Open packs that an index file lists. Blocking; called on threads."""

from typing import NamedTuple

import pyarrow as pa

from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.reader import Pack, RangeReader
from loki_py.errors import TruncatedData
from loki_py.index.files import PackRef
from loki_py.storage.abc import ObjectStore


class FetchedFooter(NamedTuple):
    """The end of a pack, and the function that reads its other bytes."""

    tail: pa.Buffer
    object_bytes: int
    read: RangeReader

    def decoded(self) -> Pack:
        """Raises: CorruptData."""
        footer = PackFooter.decode(self.tail, object_bytes=self.object_bytes)
        return Pack(footer, self.read)


def open_pack(store: ObjectStore, ref: PackRef) -> Pack:
    """Return the pack; only its footer is fetched.

    Raises: CorruptData, ObjectNotFound, Unavailable.
    """
    return fetch_footer(store, ref).decoded()


def fetch_footer(store: ObjectStore, ref: PackRef) -> FetchedFooter:
    """Raises: ObjectNotFound, TruncatedData, Unavailable."""
    read = reader_of_pack(store, ref)
    tail = read(ref.object_bytes - ref.footer_bytes, ref.footer_bytes)
    return FetchedFooter(tail, ref.object_bytes, read)


def reader_of_pack(store: ObjectStore, ref: PackRef) -> RangeReader:
    """Open the object with one request, which also gets the bytes of its footer.

    Raises: ObjectNotFound, TruncatedData, Unavailable.
    """
    file = store.open_input(ref.key, ref.footer_bytes)
    object_bytes = int(file.size())
    if object_bytes != ref.object_bytes:
        raise TruncatedData(
            f"object has {object_bytes} bytes; the index says {ref.object_bytes}"
        )
    return lambda offset, length: pa.py_buffer(file.read_at(length, offset))
