"""Decode push bodies into columns with the kernels `push_json.c` and `push_proto.c`."""

import struct
from collections.abc import Sequence
from itertools import accumulate
from typing import Literal, NamedTuple

import numpy as np
import pyarrow as pa

from loki_py.base.encoding.expansion import OBJECT_BYTES, Reserve, unreserved
from loki_py.base.encoding.words import Bytes
from loki_py.base.kernels.sandbox import RETAINED_BYTES_MAX, Output, run
from loki_py.errors import ValidationFailed
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, Timestamps
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.labels import LabelSet
from loki_py.wire.label_text import LABELS_BYTES_MAX, check_count
from loki_py.wire.metadata import metadata_columns
from loki_py.wire.push_advice import PROTO_TIMESTAMP
from loki_py.wire.text import texts_of

COUNTS_MAX = {"streams": 2_000_000, "entries": 2_000_000, "fields": 10_000_000}
"""The maximum number of streams, entries and structured metadata fields per body.

An item may take only two bytes in the body, but far more in memory.
"""

BODY_BYTES_MAX = 900 << 20
"""The maximum size of a body.

The kernel's 4 GiB of memory must hold four times the body, plus the offsets.
"""

_ITEM_BYTES = 32
"""The estimated body bytes per stream, per entry and per metadata field.

The estimate sizes the output buffers of the first decoding attempt.
"""

_MALFORMED, _TIME_OUT_OF_RANGE = 1, 2
_NO_TEXTS = pa.array([], pa.large_string())


class PushColumns(NamedTuple):
    """The entries of some bodies, and the bytes of each stream's labels.

    Attributes:
        pairs: row, name and value of structured metadata.
        row_edges, stream_edges: see `JoinedBatch`.
    """

    labels: Sequence[bytes]
    stream: StreamIndex
    timestamp_ns: Timestamps
    line: "pa.LargeStringArray"
    pairs: "tuple[Rows, pa.LargeStringArray, pa.LargeStringArray]"
    row_edges: Sequence[int]
    stream_edges: Sequence[int]

    def pushes(self, streams: Sequence[LabelSet]) -> JoinedBatch:
        metadata = metadata_columns(*self.pairs, count=len(self.line))
        batch = EntryBatch(
            streams, self.stream, self.timestamp_ns, self.line, *metadata
        )
        return JoinedBatch(batch, self.row_edges, self.stream_edges)


def ends_of(bodies: Sequence[bytes]) -> bytes:
    """Return the end offset of each body after joining, encoded for the kernels."""
    return struct.pack(f"<{len(bodies)}I", *accumulate(map(len, bodies)))


def columns_of(
    bodies: Sequence[bytes],
    form: Literal["json", "proto"],
    reserve: Reserve = unreserved,
    capacity: Sequence[int] = (),
) -> PushColumns | None:
    """Decode all bodies; None if one is malformed, or JSON in an undocumented form.

    Args:
        capacity: the numbers of streams, entries and fields, if known.

    Raises: BodyTooLarge, ValidationFailed.
    """
    body = b"".join(bodies)
    size = len(body)
    check_count(size, what="bytes", count_max=BODY_BYTES_MAX)
    capacity = capacity or [min(size // _ITEM_BYTES, n) for n in COUNTS_MAX.values()]
    streams, rows, pairs = capacity
    text = Output(np.uint8, size)
    by_row, by_pair = Output(np.int64, rows + 2), Output(np.int64, pairs + 2)
    lengths = 3, 3 * len(bodies), 1, 3 * (streams + 1)
    counts, after, outcome, stream, time, pair_row, *texts = run(
        f"decode_{form}",
        *(body, ends_of(bodies), len(bodies), LABELS_BYTES_MAX, *capacity),
        *(Output(np.uint32, length) for length in lengths),
        *(by_row, by_pair, text, by_row, text, by_pair, text, by_pair),
    )
    if outcome[0] == _MALFORMED:
        return None
    if outcome[0] == _TIME_OUT_OF_RANGE:
        raise ValidationFailed(f"proto: timestamp out of range; {PROTO_TIMESTAMP}")
    streams, rows, pairs = found = counts.tolist()
    if streams > capacity[0] or rows > capacity[1] or pairs > capacity[2]:
        for count, (what, limit) in zip(found, COUNTS_MAX.items(), strict=True):
            check_count(count, what=what, count_max=limit)
        del counts, after, outcome, stream, time, pair_row, texts  # the kernel's memory
        return columns_of(bodies, form, reserve, found)
    reserve(OBJECT_BYTES * (2 * streams + pairs))
    start, end, stream_rows = stream[: 3 * streams].reshape(-1, 3).T
    line, name, value = map(copied_texts, texts[::2], texts[1::2], (rows, pairs, pairs))
    return PushColumns(
        [body[a:b] for a, b in zip(start.tolist(), end.tolist(), strict=True)],
        np.arange(streams, dtype=np.uint32).repeat(stream_rows),
        time[:rows].copy(),
        line,
        (pair_row[:pairs].copy(), name, value),
        [0, *after[1::3].tolist()],
        [0, *after[::3].tolist()],
    )


def copied_texts(data: Bytes, offsets: Rows, count: int) -> "pa.LargeStringArray":
    """Copy the first `count` strings, replacing invalid UTF-8 with U+FFFD."""
    if not count:
        return _NO_TEXTS
    data = data[: offsets[count]]
    is_ascii = data.max(initial=0) < 0x80
    if len(data) <= RETAINED_BYTES_MAX:  # no later kernel overwrites a larger output
        data = data.copy()
    buffers = [None, pa.py_buffer(offsets[: count + 1].copy()), pa.py_buffer(data)]
    if is_ascii:
        return pa.Array.from_buffers(pa.large_string(), count, buffers)
    return texts_of(pa.Array.from_buffers(pa.large_binary(), count, buffers))
