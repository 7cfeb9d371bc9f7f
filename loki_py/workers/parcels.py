"""Pickle values for another process of this store, without copying large buffers.

    parcel := count:u64le  size:u64le[count]  (padding  part)*

The first part is the pickle, and the others are its buffers. Padding aligns each part.
Both ends are the same program and trust each other, so the format has no version.
"""

import io
import pickle
import struct
from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Any

import numpy as np
import pyarrow as pa

from loki_py.errors import LokiError
from loki_py.model.arrow_batch import ArrowBatch, BatchShape
from loki_py.model.batch import EntryBatch, numbers_of
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.stream_list import ListOfTexts, StreamList

ALIGNMENT = 16

COPIED_BYTES_MAX = 4 << 10
"""A buffer of up to this size is copied into the pickle, which is faster."""

type Parcel = Sequence[Any]
"""A pickle and its buffers. It can be a part of another parcel's value."""

type Reduced = tuple[Callable[..., object], tuple[object, ...]]


class Packer(pickle.Pickler):
    """Pickles one value."""

    def __init__(self) -> None:
        self._file, buffers = io.BytesIO(), list[pickle.PickleBuffer]()
        self._buffers = buffers

        def is_copied(buffer: pickle.PickleBuffer) -> bool:
            if is_large := len(buffer.raw()) > COPIED_BYTES_MAX:
                buffers.append(buffer)
            return not is_large

        super().__init__(self._file, 5, buffer_callback=is_copied)

    def pack(self, value: object) -> Parcel:
        self.dump(value)
        return [self._file.getvalue(), *self._buffers]

    def reducer_override(self, value: Any) -> Any:
        if reduce := _REDUCERS.get(type(value)):
            return reduce(value)
        if isinstance(value, LokiError):
            # The constructors of errors differ, so none is called.
            return _error_of, (type(value), value.args), vars(value)
        if isinstance(value, StreamList):
            return ListOfTexts, (value.texts_at(np.arange(len(value))),)
        return NotImplemented


def unpack(parcel: Parcel) -> Any:
    return pickle.loads(parcel[0], buffers=parcel[1:])  # noqa: S301  # our own process


def encode_parcel(parcel: Parcel) -> list[bytes | memoryview]:
    """Return the bytes of a parcel, in pieces."""
    parts = [parcel[0], *(each.raw() for each in parcel[1:])]
    head = struct.pack(f"<{len(parts) + 1}Q", len(parts), *map(len, parts))
    pieces: list[bytes | memoryview] = [head]
    for part in parts:
        pieces += bytes(-len(pieces[-1]) % ALIGNMENT), part
    return pieces


def decode_parcel(data: memoryview) -> Parcel:
    """Return a parcel whose parts share the memory of `data`."""
    [count] = struct.unpack_from("<Q", data)
    parts, end = [], 8 * (count + 1)
    for size in struct.unpack_from(f"<{count}Q", data, 8):
        end += -end % ALIGNMENT + size
        parts.append(data[end - size : end])
    return parts


def _error_of(kind: type[LokiError], args: tuple[object, ...]) -> LokiError:
    return kind.__new__(kind, *args)


def _reduce_batch(batch: EntryBatch) -> Reduced:
    """Use Arrow's format, because the pickle of a slice has the whole array."""
    rows = ArrowBatch.of(batch)
    return _batch_of, (batch.streams, rows.shape, rows.columns.serialize())


def _batch_of(
    streams: Sequence[LabelSet], shape: BatchShape, data: pa.Buffer
) -> EntryBatch:
    columns = pa.ipc.read_record_batch(data, shape.schema)
    stream = numbers_of(columns.column(0), np.uint32)
    times = numbers_of(columns.column(1), np.int64)
    return ArrowBatch(streams, stream, times, shape, columns).entries()


_REDUCERS: Mapping[type, Callable[[Any], Reduced]] = {
    EntryBatch: _reduce_batch,
    LabelSet: lambda labels: (LabelSet.of_text, (labels.text,)),
    Matcher: lambda each: (Matcher, (each.name, each.type, each.value)),
    MappingProxyType: lambda mapping: (dict, (dict(mapping),)),
    memoryview: lambda view: (bytes, (bytes(view),)),
}
