"""Decode push bodies into columns with the kernels `push_json.c` and `push_proto.c`."""

import struct
from collections.abc import Mapping, Sequence
from itertools import accumulate, repeat
from typing import Literal, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.expansion import OBJECT_BYTES, Reserve, unreserved
from loki_py.base.encoding.words import Bytes
from loki_py.base.kernels.sandbox import RETAINED_BYTES_MAX, Output, run
from loki_py.errors import ValidationFailed
from loki_py.model.batch import (
    METADATA_COLUMNS_MAX,
    EntryBatch,
    Rows,
    StreamIndex,
    Timestamps,
)
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.labels import LabelSet
from loki_py.wire.label_text import LABELS_BYTES_MAX, check_count
from loki_py.wire.metadata import metadata_columns
from loki_py.wire.push.advice import PROTO_TIMESTAMP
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

LAID_OUT_BYTES_MAX = 256 << 10
"""Up to this size, the kernel also arranges the metadata as columns (`push_layout.h`).

That saves a small push many calls. The columns share their buffers, which would be
wasteful for the large bodies that another process decodes.
"""

_BYTES_PER_CELL = 4
"""The kernel leaves sparser metadata, with more cells per body byte, to us."""

_MALFORMED = 1
_TIME_OUT_OF_RANGE = 2
type Numbers = npt.NDArray[np.uint32]
_NO_TEXTS = pa.array([], pa.large_string())


class PushColumns(NamedTuple):
    """The entries of some bodies, and the bytes of each stream's labels.

    Attributes:
        metadata, metadata_rest: see `EntryBatch`.
        row_edges, stream_edges, metadata_bytes: see `JoinedBatch`.
    """

    labels: Sequence[bytes]
    stream: StreamIndex
    timestamp_ns: Timestamps
    line: pa.LargeStringArray
    metadata: Mapping[str, pa.LargeStringArray]
    metadata_rest: pa.MapArray | None
    metadata_bytes: Rows | None
    row_edges: Sequence[int]
    stream_edges: Sequence[int]

    def pushes(self, streams: Sequence[LabelSet]) -> JoinedBatch:
        batch = EntryBatch(
            streams,
            self.stream,
            self.timestamp_ns,
            self.line,
            self.metadata,
            self.metadata_rest,
        )
        return JoinedBatch(
            batch, self.row_edges, self.stream_edges, self.metadata_bytes
        )


class _Outputs(NamedTuple):
    """The outputs of `struct decoding`, in its order."""

    counts: Numbers
    counts_after: Numbers
    outcome: Numbers
    stream: Numbers
    time: Timestamps
    pair_row: Rows
    line: Bytes
    line_offset: Rows
    name: Bytes
    name_offset: Rows
    value: Bytes
    value_offset: Rows
    summary: Numbers
    first_pair: Numbers
    pair_column: Numbers
    row_bytes: Rows
    validity: Bytes
    cell_offset: Rows
    cell_text: Bytes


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
    out = _decoded(form, body, ends_of(bodies), capacity)
    if out.outcome[0] == _MALFORMED:
        return None
    if out.outcome[0] == _TIME_OUT_OF_RANGE:
        raise ValidationFailed(f"proto: timestamp out of range; {PROTO_TIMESTAMP}")
    streams, rows, pairs = found = out.counts.tolist()
    if streams > capacity[0] or rows > capacity[1] or pairs > capacity[2]:
        for count, (what, limit) in zip(found, COUNTS_MAX.items(), strict=True):
            check_count(count, what=what, count_max=limit)
        del out  # the kernel's memory
        return columns_of(bodies, form, reserve, found)
    reserve(OBJECT_BYTES * (2 * streams + pairs))
    spans = out.stream[: 3 * streams].tolist()
    after = out.counts_after.tolist()
    return PushColumns(
        [*map(body.__getitem__, map(slice, spans[::3], spans[1::3], strict=True))],
        np.arange(streams, dtype=np.uint32).repeat(spans[2::3]),
        out.time[:rows].copy(),
        copied_texts(out.line, out.line_offset, rows),
        *(_laid_out(out, rows) or _arranged(out, rows, pairs)),
        row_edges=[0, *after[1::3]],
        stream_edges=[0, *after[::3]],
    )


def _decoded(form: str, body: bytes, ends: bytes, capacity: Sequence[int]) -> _Outputs:
    streams, rows, pairs = capacity
    size = len(body)
    bodies = len(ends) // 4
    text = Output(np.uint8, size)
    by_row = Output(np.int64, rows + 2)
    by_pair = Output(np.int64, pairs + 2)
    is_small = size <= LAID_OUT_BYTES_MAX
    cells = size // _BYTES_PER_CELL * is_small
    outputs = run(
        f"decode_{form}",
        body,
        ends,
        bodies,
        LABELS_BYTES_MAX,
        streams,
        rows,
        pairs,
        Output(np.uint32, 3),  # counts
        Output(np.uint32, 3 * bodies),  # counts_after
        Output(np.uint32, 1),  # outcome
        Output(np.uint32, 3 * (streams + 1)),  # stream
        by_row,  # time
        by_pair,  # pair_row
        text,  # line
        by_row,  # line_offset
        text,  # name
        by_pair,  # name_offset
        text,  # value
        by_pair,  # value_offset
        cells,
        Output(np.uint32, 4),  # summary
        Output(np.uint32, METADATA_COLUMNS_MAX),  # first_pair
        Output(np.uint32, pairs * is_small),  # pair_column
        Output(np.int64, rows * is_small),  # row_bytes
        Output(np.uint8, cells // 8 + 1),  # validity
        Output(np.int64, cells + 1),  # cell_offset
        Output(np.uint8, size * is_small),  # cell_text
    )
    return _Outputs._make(outputs)


type _Metadata = (
    "tuple[Mapping[str, pa.LargeStringArray], pa.MapArray | None, Rows | None]"
)


def _laid_out(out: _Outputs, rows: int) -> _Metadata | None:
    """Return the kernel's columns; None if it made none, or their UTF-8 is invalid.

    The kernel writes one array of cells. With three rows, the cells 0 to 2 are the
    first name's column, and 3 to 5 are the second's.
    """
    is_done, names_count, has_empty, is_ascii = out.summary.tolist()
    if not is_done:
        return None
    row_bytes = None if has_empty else out.row_bytes[:rows].copy()
    if not names_count:
        return {}, None, row_bytes
    cells_count = names_count * rows
    validity = out.validity[: cells_count // 8 + 1]
    offsets = out.cell_offset[: cells_count + 1]
    text = out.cell_text[: offsets[-1]]
    buffers = [pa.py_buffer(array.copy()) for array in (validity, offsets, text)]
    cells = pa.Array.from_buffers(pa.large_string(), cells_count, buffers)
    name_text, name_offset = out.name.data, out.name_offset.data
    try:
        names = [
            str(name_text[name_offset[pair] : name_offset[pair + 1]], "utf-8")
            for pair in out.first_pair[:names_count].tolist()
        ]
        if not is_ascii:
            cells.validate(full=True)
    except UnicodeDecodeError, pa.ArrowInvalid:
        return None
    columns = map(cells.slice, range(0, cells_count, rows), repeat(rows))
    return dict(zip(names, columns, strict=True)), None, row_bytes


def _arranged(out: _Outputs, rows: int, pairs: int) -> _Metadata:
    name = copied_texts(out.name, out.name_offset, pairs)
    value = copied_texts(out.value, out.value_offset, pairs)
    return *metadata_columns(out.pair_row[:pairs], name, value, count=rows), None


def copied_texts(data: Bytes, offsets: Rows, count: int) -> pa.LargeStringArray:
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
