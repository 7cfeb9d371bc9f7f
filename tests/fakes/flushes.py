"""Write packs and index files as a flush does, and read all stored rows back."""

import io

from fakes.entry_batches import batch_of, rows_of
from fakes.scans import ALL, batches_of

from loki_py.base.encoding.ulid import ulid_of
from loki_py.base.runtime.clock import ManualClock
from loki_py.chunks.pack.writer import PackWriter
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.index.files import PackEntry, encode_index_file
from loki_py.model.object_keys import index_key, pack_key
from loki_py.querier.sources.packs import StoreReader
from loki_py.shaping.shaper import masked_lines_of


def flush(store, rows, *, now_ns, tenant="t", writer="i-0", **how):
    """Write rows in `batch_of` format as a pack; return its index file's key."""
    serial = sum(1 for _ in store.list("")) + 1
    ulid = ulid_of(now_ns, serial.to_bytes(10, "big"))
    batch, _ = sort_and_deduplicate(batch_of(rows))
    sink = io.BytesIO()
    names = sorted(batch.metadata)
    has_rest = batch.metadata_rest is not None
    how.setdefault("shaper", masked_lines_of)
    pack = PackWriter(
        sink,
        tenant=tenant,
        writer=writer,
        metadata_names=names,
        has_rest=has_rest,
        **how,
    )
    pack.append(batch)
    summary = pack.close()
    key = pack_key(tenant, now_ns=now_ns, ulid=ulid, writer=writer)
    store.put(key, sink.getvalue())
    entry = PackEntry(
        key,
        summary.object_bytes,
        summary.footer_bytes,
        summary.sha256,
        summary.chunks,
    )
    data = encode_index_file([entry], tenant=tenant, writer=writer)
    key = index_key(tenant, now_ns=now_ns, ulid=ulid, writer=writer)
    store.put(key, data)
    return key


async def rows_stored(store, *, now_ns, tenant="t"):
    """Return every row that a new reader finds, sorted, as queries see them."""
    reader = StoreReader(store, ManualClock(now_ns))
    try:
        found = await reader.select(tenant, ALL)
        assert found.missing == (), found.missing
        rows = [row for batch in batches_of(found.fragments) for row in rows_of(batch)]
        return sorted(rows, key=repr)
    finally:
        reader.close()
