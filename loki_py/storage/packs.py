"""Open packs that an index file lists. Blocking; called on threads."""

import pyarrow as pa

from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.reader import Pack
from loki_py.errors import TruncatedData
from loki_py.index.files import PackRef
from loki_py.storage.abc import ObjectStore
from loki_py.storage.ranges import TAIL_BYTES


def open_pack(store: ObjectStore, ref: PackRef, *, ahead_bytes: int = 0) -> Pack:
    """Return the pack; only its footer is fetched.

    Args:
        ahead_bytes: how much more than the usual tail of the object to fetch and hold.

    Raises: CorruptData, ObjectNotFound, Unavailable.
    """
    more_bytes = TAIL_BYTES + ahead_bytes if ahead_bytes else 0
    file = store.open_input(ref.key, ref.footer_bytes + more_bytes)
    object_bytes = int(file.size())
    if object_bytes != ref.object_bytes:
        raise TruncatedData(
            f"object has {object_bytes} bytes; the index says {ref.object_bytes}"
        )

    def read(offset: int, length: int) -> pa.Buffer:
        return pa.py_buffer(file.read_at(length, offset))

    tail = read(object_bytes - ref.footer_bytes, ref.footer_bytes)
    return Pack(PackFooter.decode(tail, object_bytes=object_bytes), read)
