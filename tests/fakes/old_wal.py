"""Write the WAL records of `a370f99` to `c6be589c`, which are only read now."""

import struct

import pyarrow as pa

from loki_py.ingester.wal import segment
from loki_py.ingester.wal.records import RecordKind, WalRecord


def encode_series(tenant, refs, labels):
    head = struct.pack("<I", len(tenant.encode())) + tenant.encode()
    columns = [pa.array(refs), pa.array(labels, pa.large_string())]
    return _record(RecordKind.SERIES, head, columns)


def encode_entries(tenant, refs, batch):
    texts = [text.encode() for text in (tenant, *batch.metadata)]
    rest = [] if batch.metadata_rest is None else [batch.metadata_rest]
    sizes = len(texts[0]), len(batch.metadata), len(rest), *map(len, texts[1:])
    head = struct.pack(f"<{len(sizes)}I", *sizes) + b"".join(texts)
    columns = [refs, batch.timestamp_ns, batch.line, *batch.metadata.values(), *rest]
    return _record(RecordKind.ENTRIES, head, columns)


def encode_record(record, header):
    """Return the frames of a record; a series record was written twice."""
    copies = 2 if record.kind is RecordKind.SERIES else 1
    return segment.encode_record(record, header) * copies


def _record(kind, head, columns):
    rows = pa.record_batch(columns, names=[*map(str, range(len(columns)))])
    return WalRecord(kind, [head + bytes(-len(head) % 8), rows.serialize()])
