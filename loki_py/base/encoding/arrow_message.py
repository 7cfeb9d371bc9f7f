"""Serialize a record batch as an Arrow IPC message without copying its columns."""

import pyarrow as pa

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.encoding.writer_options import ipc_options

COPIED_BYTES_MAX = 256 << 10
"""Batches up to this size are copied into one buffer, which is faster."""

_OPTIONS = ipc_options()


class _Sink(list[Buffer]):
    closed = False
    write = list.append


def message_of(rows: pa.RecordBatch) -> list[Buffer]:
    """Return the bytes of `rows.serialize()` in one or several buffers."""
    is_small = rows.get_total_buffer_size() <= COPIED_BYTES_MAX
    return [rows.serialize()] if is_small else buffers_of(rows)


def buffers_of(rows: pa.RecordBatch) -> list[Buffer]:
    """Return the bytes of `rows.serialize()` as buffers, without copying columns."""
    sink = _Sink()
    with pa.ipc.new_stream(sink, rows.schema, options=_OPTIONS) as writer:
        writer.write_batch(rows)
        buffers = list(sink)
    schema_bytes = len(rows.schema.serialize())
    while schema_bytes:  # a stream begins with its schema
        schema_bytes -= len(buffers.pop(0))
    return buffers
