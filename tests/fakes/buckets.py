"""A bucket with packs and index files, as flushes write them."""

import io

from fakes.memory_store import MemoryStore

from loki_py.base.encoding.ulid import ulid_of
from loki_py.chunks.pack.writer import PackWriter
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.index.files import PackEntry, encode_index_file
from loki_py.model.object_keys import index_key, pack_key

NOW = 1_700_000_000_000_000_000


class Bucket:
    """A memory store with packs and index files as a flush writes them."""

    def __init__(self):
        self.store = MemoryStore()
        self.serial = 0

    def flush(self, batch, tenant="t", replaces=(), **how):
        """Write one pack and its index file; return the index file's key and bytes."""
        self.serial += 1
        ulid = ulid_of(NOW, self.serial.to_bytes(10, "big"))
        batch, _ = sort_and_deduplicate(batch)
        sink = io.BytesIO()
        names = sorted(batch.metadata)
        how = {"tenant": tenant, "writer": "i-0", "metadata_names": names, **how}
        writer = PackWriter(sink, **how)
        writer.append(batch)
        summary = writer.close()
        key = pack_key(tenant, now_ns=NOW, ulid=ulid, writer="i-0")
        self.store.put(key, sink.getvalue())
        entry = PackEntry(
            key,
            summary.object_bytes,
            summary.footer_bytes,
            summary.sha256,
            summary.chunks,
        )
        data = encode_index_file(
            [entry], tenant=tenant, writer="i-0", replaces=replaces
        )
        key = index_key(tenant, now_ns=NOW, ulid=ulid, writer="i-0")
        self.store.put(key, data)
        return key, data

    def keys(self, kind):
        return list(self.store.list(f"t/{kind}/"))

    def damage(self, key, at):
        data = bytearray(self.store.get(key))
        data[at] ^= 0x10
        self.store.put(key, bytes(data))
