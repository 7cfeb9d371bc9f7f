"""Encode a group batch once, for the calls to all its replicas and for their WALs.

    group := a message with a `GroupRequest` header and the payload  batch  labels

`messages` and `payloads` define the parts. Because the WAL stores these bytes
(docs/formats/wal.md), later releases must be able to read them. Pure.
"""

from collections.abc import Callable, Sequence
from operator import le, lt

import numpy as np

from loki_py.base.encoding.arrow_message import message_of
from loki_py.base.encoding.checksum import Buffer
from loki_py.errors import CorruptData
from loki_py.model.group_batch import GroupBatch
from loki_py.model.labels import LabelSet
from loki_py.wire.messages import GroupRequest, encode_message
from loki_py.wire.payloads import decode_arrow_batch, encode_labels


def encode_group(group: GroupBatch) -> Sequence[Buffer]:
    """Return the buffers of the group's message; large columns are not copied."""
    if not group.encoded:
        columns = message_of(group.rows.columns)
        header = GroupRequest(
            group.tenants,
            group.row_edges,
            group.stream_edges,
            group.shard_sizes,
            group.kind,
            sum(map(len, columns)),
            group.rows.shape,
        )
        labels = encode_labels(group.rows.streams)
        group.encoded.extend((encode_message(header), *columns, labels))
    return group.encoded


def decode_group(
    header: GroupRequest,
    payload: memoryview,
    decode_labels: Callable[[memoryview], Sequence[LabelSet]],
) -> GroupBatch:
    """Return the group, whose columns share the payload's memory.

    Args:
        header, payload: as `decode_message` returns them.

    Raises: CorruptData, also if a row refers to a label set of another tenant.
    """
    streams = decode_labels(payload[header.batch_bytes :])
    group = GroupBatch(
        decode_arrow_batch(payload[: header.batch_bytes], header.batch, streams),
        header.row_edges,
        header.stream_edges,
        header.tenants,
        header.shard_sizes,
        header.kind,
        [payload.obj],
    )
    if not (header.batch.has_line and _has_valid_parts(group)):
        raise CorruptData(f"group does not consist of {len(group.tenants)} parts")
    return group


def _has_valid_parts(group: GroupBatch) -> bool:
    batch = group.rows
    count = len(group.tenants)
    rows = group.row_edges
    streams = group.stream_edges
    if not (
        len(set(group.tenants)) == len(group.shard_sizes) == count
        and _are_edges(rows, count, batch.shape.rows)
        and _are_edges(streams, count, len(batch.streams))
    ):
        return False
    if count < 2:
        return True
    lowest = np.minimum.reduceat(batch.stream, rows[:-1]).tolist()
    highest = np.maximum.reduceat(batch.stream, rows[:-1]).tolist()
    return all(map(le, streams, lowest, strict=False)) and all(
        map(lt, highest, streams[1:], strict=False)
    )


def _are_edges(edges: Sequence[int], count: int, end: int) -> bool:
    if len(edges) != count + 1 or (edges[0], edges[-1]) != (0, end):
        return False
    return count < 2 or all(map(lt, edges, edges[1:], strict=False))
