"""Entry batches: log entries as columns, from the request to the result."""

import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from operator import methodcaller
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.encoding import string_views as views
from loki_py.model.labels import LabelSet

type StreamIndex = npt.NDArray[np.uint32]
type Timestamps = npt.NDArray[np.int64]
type Rows = npt.NDArray[np.int64]

SHADOWED_SUFFIX = "_extracted"
"""Added to a metadata name that an entry has twice; see `add_column`."""

METADATA_COLUMNS_MAX = 100
"""How many structured-metadata names get a column; further names share a map."""

READ_CELLS_MAX, READ_COLUMNS_MIN = 1 << 22, 16
"""Columns take memory for each row, also for nulls. One read has about this many rows
times columns at most; a row's other memory counts as READ_COLUMNS_MIN columns."""

LEVEL_NAMES = ("detected_level", "level")
"""The metadata names of the log level; they are the first to get their own columns."""

VIEW_BYTES = 16
"""The size of an Arrow string view, which points to a line instead of copying it."""

REST_TYPE = pa.map_(pa.large_string(), pa.large_string())

_OFFSET = struct.Struct("=q")
_CELLS_MAX = 1 << 13
"""The maximum number of values whose sizes are computed in one call.

Short metadata columns are combined up to this limit, because each call is expensive.
"""


@dataclass(frozen=True, slots=True, weakref_slot=True)
class EntryBatch:
    """Entries of one tenant as columns of equal length n.

    Batches that come from one source share one `streams` object, so that a
    reader may cache what it derives from it by identity.

    Attributes:
        streams: the label sets that the rows refer to; rows need not cover all.
        stream: uint32[n], the position of each row's stream in `streams`.
        timestamp_ns: int64[n].
        line: large_string[n], or string_view[n] if the scan allows zero-copy views of
            the stored lines; None if lines were not loaded.
        metadata: maps up to METADATA_COLUMNS_MAX names to nullable large_string[n].
            Null means that the entry lacks the name. So does "", which entries written
            by earlier versions may have.
        metadata_rest: map<large_string, large_string>[n] with the names beyond
            METADATA_COLUMNS_MAX; None if there are no such names, as is usual.
        fields: if shapes replace the lines, what the query's parsers find in them. The
            rows have then passed its line filters.
        found: a string that a search has found in each of the lines, or "".
    """

    streams: Sequence[LabelSet]
    stream: StreamIndex
    timestamp_ns: Timestamps
    line: pa.LargeStringArray | pa.StringViewArray | None
    metadata: Mapping[str, pa.LargeStringArray] = field(default_factory=dict)
    metadata_rest: pa.MapArray | None = None
    fields: Mapping[str, pa.Array] | None = None
    found: str = ""

    def __len__(self) -> int:
        return len(self.timestamp_ns)

    @property
    def held_bytes(self) -> int:
        """The columns' size in memory, excluding line text that stays in a file."""
        strings = [*self.metadata.values()]
        size = self.stream.nbytes + self.timestamp_ns.nbytes
        if isinstance(self.line, pa.StringViewArray):
            size += VIEW_BYTES * len(self.line)
        elif self.line is not None:
            strings.append(self.line)
        if self.metadata_rest is not None:
            size += self.metadata_rest.nbytes
        # Arrow's `nbytes` is several times slower.
        return size + _span_bytes(*strings) + _OFFSET.size * sum(map(len, strings))

    def line_bytes(self) -> npt.NDArray[np.int64]:
        """Return the UTF-8 length of each line, int64[n]."""
        assert self.line is not None
        return value_bytes_of(self.line)

    def metadata_bytes(self) -> npt.NDArray[np.int64]:
        """Return the size of each entry's metadata names and values, int64[n]."""
        columns, count = self.metadata, len(self)
        total = np.zeros(count, dtype=np.int64)
        step = max(_CELLS_MAX // max(count, 1), 1)
        for first in range(0, len(columns) if count else 0, step):
            names = [*columns][first : first + step]
            total += _pair_bytes(names, [columns[name] for name in names])
        if self.metadata_rest is not None:
            total += _map_bytes(self.metadata_rest)
        return total

    def total_line_bytes(self) -> int:
        """Return the total size of all lines, usually in constant time."""
        return total_bytes_of(self.line)

    def total_metadata_bytes(self) -> int:
        """Return the bytes of all metadata names and values together."""
        total = 0
        for name, values in self.metadata.items():
            present = len(values) - values.null_count
            total += present * len(name.encode()) + _span_bytes(values)
        if self.metadata_rest is not None:
            total += int(_map_bytes(self.metadata_rest).sum())
        return total

    def take(self, rows: Rows) -> EntryBatch:
        """Return the given rows, in the given order."""
        index = array_of(pa.int64(), rows.astype(np.int64, copy=False))

        def taken(column: pa.Array) -> pa.Array:
            if isinstance(column, pa.StringViewArray):
                return views.taken(column, rows)
            return pc.call_function("array_take", [column, index])

        return self._with_columns(self.stream[rows], self.timestamp_ns[rows], taken)

    def filter(self, mask: npt.NDArray[np.bool_]) -> EntryBatch:
        """Return the rows where `mask` is true, in order."""
        rows = mask.nonzero()[0]
        if len(rows) == len(mask):
            return self
        return self.take(rows) if len(rows) else self.slice(0, 0)

    def slice(self, start: int, end: int) -> EntryBatch:
        """Return rows [start, end) without copying."""
        if start == 0 and end == len(self):
            return self
        return self._with_columns(
            self.stream[start:end],
            self.timestamp_ns[start:end],
            methodcaller("slice", start, end - start),
        )

    def copy(self) -> EntryBatch:
        """Return the rows in buffers that have nothing else."""
        return self._with_columns(
            self.stream.copy(),
            self.timestamp_ns.copy(),
            lambda c: pa.concat_arrays([c]),
        )

    def with_streams(
        self, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> EntryBatch:
        """Return the entries with another numbering of their streams."""
        columns = self.timestamp_ns, self.line, self.metadata, self.metadata_rest
        return EntryBatch(streams, stream, *columns, self.fields, self.found)

    def with_metadata(self, name: str, values: pa.LargeStringArray) -> EntryBatch:
        """Return the batch with one more (or replaced) metadata column."""
        rows = self.streams, self.stream, self.timestamp_ns, self.line
        metadata = {**self.metadata, name: values}
        return EntryBatch(*rows, metadata, self.metadata_rest, self.fields, self.found)

    def _with_columns(self, stream, timestamp_ns, change) -> EntryBatch:  # type: ignore[no-untyped-def] # noqa: ANN001
        rest = None if self.metadata_rest is None else change(self.metadata_rest)
        fields = self.fields
        if fields is not None:
            fields = {name: change(values) for name, values in fields.items()}
        return EntryBatch(
            self.streams,
            stream,
            timestamp_ns,
            None if self.line is None else change(self.line),
            {name: change(values) for name, values in self.metadata.items()},
            rest,
            fields=fields,
            found=self.found,
        )


def _span_bytes(*columns: pa.LargeStringArray) -> int:
    """Return the total size of the values, including any bytes stored under nulls."""
    total = 0
    for values in filter(len, columns):
        offsets = values.buffers()[1]
        first = _OFFSET.size * values.offset
        [start] = _OFFSET.unpack_from(offsets, first)
        [end] = _OFFSET.unpack_from(offsets, first + _OFFSET.size * len(values))
        total += end - start
    return total


def _pair_bytes(
    names: Sequence[str], columns: Sequence[pa.LargeStringArray]
) -> npt.NDArray[np.int64]:
    """Return each row's total size of names and values, skipping null values."""
    joined = columns[0] if len(columns) == 1 else pa.concat_arrays(columns)
    offsets, shape = offsets_of(joined), (len(columns), -1)
    sizes = (offsets[1:] - offsets[:-1]).reshape(shape)
    sizes += np.array([[len(name.encode())] for name in names])
    if joined.null_count:
        sizes[null_mask_of(joined).reshape(shape)] = 0
    total: npt.NDArray[np.int64] = sizes.sum(axis=0)
    return total


def value_bytes_of(values: pa.LargeStringArray) -> npt.NDArray[np.int64]:
    """Return the byte length of each value of a string array, 0 for null."""
    if views.is_viewed(values):
        return views.lengths_of(values)
    offsets = offsets_of(values)
    lengths = offsets[1:] - offsets[:-1]
    if values.null_count:
        lengths = np.where(null_mask_of(values), 0, lengths)
    return lengths


def total_bytes_of(values: pa.LargeStringArray) -> int:
    """Return the total size of a string array's values, usually in constant time."""
    if values.null_count or views.is_viewed(values):
        return int(value_bytes_of(values).sum())
    return _span_bytes(values)


def offsets_of(values: pa.LargeStringArray) -> npt.NDArray[np.int64]:
    """Return the n + 1 offsets into the value buffer, int64, without copying."""
    if len(values) == 0:
        return np.zeros(1, dtype=np.int64)
    offsets = np.frombuffer(values.buffers()[1], dtype=np.int64)
    return offsets[values.offset : values.offset + len(values) + 1]


def bytes_of(values: pa.LargeStringArray) -> npt.NDArray[np.uint8]:
    """Return the concatenated bytes of a string array's values, without copying."""
    offsets = offsets_of(values)
    return np.frombuffer(values.buffers()[2] or b"", np.uint8)[offsets[0] : offsets[-1]]


def buffers_of(values: pa.LargeStringArray) -> tuple[memoryview, memoryview]:
    """Return `bytes_of` and `offsets_of` for a kernel, without the cost of numpy."""
    _, offsets, data = values.buffers()
    first = _OFFSET.size * values.offset
    end = first + _OFFSET.size * (len(values) + 1)
    own = memoryview(offsets)[first:end].cast("q")
    return memoryview(data or b"")[own[0] : own[-1]], own


def array_of(kind: pa.DataType, values: npt.NDArray[Any]) -> pa.Array:
    """Return `pa.array(values)`, several times faster for short columns."""
    data = pa.py_buffer(np.ascontiguousarray(values))
    return pa.Array.from_buffers(kind, len(values), [None, data])


def strings_of(text: npt.NDArray[np.uint8], offsets: Rows) -> pa.LargeStringArray:
    """Copy the output of a kernel into a column."""
    buffers = [pa.py_buffer(each.copy()) for each in (offsets, text[: offsets[-1]])]
    return pa.Array.from_buffers(pa.large_string(), len(offsets) - 1, [None, *buffers])


def indices_of(numbers: npt.NDArray[np.signedinteger]) -> pa.Array:
    """Return contiguous numbers as one column, without a copy; -1 becomes null."""
    buffers = map(pa.py_buffer, (np.packbits(numbers >= 0, bitorder="little"), numbers))
    kind = pa.from_numpy_dtype(numbers.dtype)
    return pa.Array.from_buffers(kind, numbers.size, [*buffers])


def numbers_of(values: pa.Array, kind: type[np.generic]) -> npt.NDArray[Any]:
    """Return `values.to_numpy()`, several times faster; nulls are not noticed."""
    start, data = values.offset, values.buffers()[1] or b""
    return np.frombuffer(data, kind, start + len(values))[start:]


def joined_arrays(parts: Sequence[npt.NDArray[Any]]) -> npt.NDArray[Any]:
    """Return the arrays as one; a single one is not copied."""
    return parts[0] if len(parts) == 1 else np.concatenate(parts)


def has_empty(values: pa.LargeStringArray) -> bool:
    """Return whether any non-null value of the column is ""."""
    offsets = offsets_of(values)
    is_empty = offsets[1:] == offsets[:-1]
    return bool(np.count_nonzero(is_empty) > values.null_count)


def null_mask_of(values: pa.Array) -> npt.NDArray[np.bool_]:
    """Return bool[n], true where the value is null."""
    if values.null_count in {0, len(values)}:
        return np.full(len(values), values.null_count > 0)
    # Arrow's own conversion of bits to bytes takes twenty times as long.
    first, skipped = divmod(values.offset, 8)
    validity = np.frombuffer(values.buffers()[0], np.uint8)[first:]
    bits = np.unpackbits(validity, count=skipped + len(values), bitorder="little")
    mask: npt.NDArray[np.bool_] = bits[skipped:] == 0
    return mask


def _map_bytes(rest: pa.MapArray) -> npt.NDArray[np.int64]:
    """Return per row the bytes of all keys and items of a map column."""
    sizes = np.concatenate(
        ([0], np.cumsum(value_bytes_of(rest.keys) + value_bytes_of(rest.items)))
    )
    offsets = np.asarray(rest.offsets)
    filled: npt.NDArray[np.int64] = sizes[offsets[1:]] - sizes[offsets[:-1]]
    return np.where(null_mask_of(rest), 0, filled) if rest.null_count else filled


def rows_max_of(names_count: int) -> int:
    """Return about the most rows to read at once, given their metadata columns."""
    return READ_CELLS_MAX // max(names_count, READ_COLUMNS_MIN)


def concat(batches: Sequence[EntryBatch]) -> EntryBatch:
    """Return one batch with the rows of all batches, in order.

    All batches must share one `streams` object. A metadata name that a batch
    does not have is null in its rows. Names beyond METADATA_COLUMNS_MAX move
    to the map.
    """
    assert batches
    if len(batches) == 1:
        return batches[0]
    first = batches[0]
    assert len({id(batch.streams) for batch in batches}) == 1
    names = list(dict.fromkeys([name for batch in batches for name in batch.metadata]))
    if len(names) > METADATA_COLUMNS_MAX:
        keep = _names_with_columns(names)
        return concat([with_names_in_rest(batch, keep=keep) for batch in batches])
    lines = [batch.line for batch in batches]
    return EntryBatch(
        first.streams,
        np.concatenate([batch.stream for batch in batches]),
        np.concatenate([batch.timestamp_ns for batch in batches]),
        None if lines[0] is None else views.joined(lines),
        {
            name: pa.concat_arrays(
                [batch.metadata.get(name) or _nulls(len(batch)) for batch in batches]
            )
            for name in names
        },
        _concat_rest(batches),
        None
        if first.fields is None
        else {
            name: pa.concat_arrays([(batch.fields or {})[name] for batch in batches])
            for name in first.fields
        },
        first.found if len({batch.found for batch in batches}) == 1 else "",
    )


def joined(batches: Sequence[EntryBatch]) -> EntryBatch:
    """Concatenate the batches' rows and their `streams`, in order.

    A label set that is in several batches then occurs several times.
    """
    if len(batches) == 1:
        return batches[0]
    streams: list[LabelSet] = []
    shifted = []
    for batch in batches:
        position = batch.stream + np.uint32(len(streams))
        shifted.append(replace(batch, streams=(), stream=position))
        streams += batch.streams
    return replace(concat(shifted), streams=streams)


def within_columns_max(batch: EntryBatch) -> EntryBatch:
    """Move the metadata columns beyond METADATA_COLUMNS_MAX into `metadata_rest`."""
    if len(batch.metadata) <= METADATA_COLUMNS_MAX:
        return batch
    return with_names_in_rest(batch, keep=_names_with_columns(batch.metadata))


def _names_with_columns(names: Iterable[str]) -> list[str]:
    ranked = sorted(names, key=lambda name: name not in LEVEL_NAMES)
    return ranked[:METADATA_COLUMNS_MAX]


def add_column(
    columns: dict[str, pa.LargeStringArray],
    name: str,
    values: pa.LargeStringArray,
    *,
    wins: bool,
) -> None:
    """Add a metadata column; `wins` applies to the rows that have the name already.

    If such a row has two different values, the other one is kept as `<name>_extracted`.
    Otherwise two entries that differ only in that value would be stored as one.
    """
    while (known := columns.get(name)) is not None:  # each round is a longer name
        first, second = (values, known) if wins else (known, values)
        columns[name] = pc.coalesce(first, second)
        if not pc.any(differs := pc.not_equal(first, second)).as_py():
            return
        values = pc.if_else(differs, second, pa.scalar(None, second.type))
        name, wins = name + SHADOWED_SUFFIX, False
    columns[name] = values


def with_names_as_columns(batch: EntryBatch, names: Iterable[str]) -> EntryBatch:
    """Return the batch with these names moved from `metadata_rest` to columns.

    The result may have more than METADATA_COLUMNS_MAX metadata columns.
    """
    rest = batch.metadata_rest
    if rest is None:
        return batch
    offsets = np.asarray(rest.offsets)
    keys = rest.keys[offsets[0] : offsets[-1]]
    moves = pc.is_in(keys, pa.array(list(names), pa.large_string()))
    metadata = dict(batch.metadata)
    for name in (found := pc.unique(keys.filter(moves)).to_pylist()):
        values = pc.map_lookup(rest, pa.scalar(name, pa.large_string()), "first")
        add_column(metadata, name, values, wins=False)
    left = with_pairs(rest, ~moves.to_numpy(zero_copy_only=False))
    moved = replace(batch, metadata=metadata, metadata_rest=left)
    # The name for a shadowed value may be in `metadata_rest` too.
    longer = metadata.keys() - batch.metadata.keys() - {*found}
    return with_names_as_columns(moved, longer) if longer else moved


def with_pairs(rest: pa.MapArray, stays: npt.NDArray[np.bool_]) -> pa.MapArray | None:
    """Return the map column with only the pairs marked in `stays`; None if empty."""
    offsets = np.asarray(rest.offsets)
    own = slice(offsets[0], offsets[-1])
    ends = np.append(0, np.cumsum(stays))[offsets - offsets[0]]
    keys, items = (each[own].filter(stays) for each in (rest.keys, rest.items))
    left = pa.MapArray.from_arrays(pa.array(ends, pa.int32()), keys, items, REST_TYPE)
    return left if ends[-1] else None


def with_names_in_rest(batch: EntryBatch, *, keep: Sequence[str]) -> EntryBatch:
    """Move every metadata column that is not in `keep` into `metadata_rest`."""
    moved = {n: v for n, v in batch.metadata.items() if n not in set(keep)}
    if not moved:
        return batch
    rows, names, values = _rest_pairs(batch)
    for name, column in moved.items():
        present = np.flatnonzero(~null_mask_of(column))
        rows.append(present)
        names.append(pa.repeat(pa.scalar(name, pa.large_string()), len(present)))
        values.append(column.take(pa.array(present)))
    all_rows = np.concatenate(rows)
    order = np.argsort(all_rows, kind="stable")
    offsets = np.searchsorted(all_rows[order], np.arange(len(batch) + 1))
    index = pa.array(order)
    rest = pa.MapArray.from_arrays(
        pa.array(offsets, pa.int32()),
        pa.concat_arrays(names).take(index),
        pa.concat_arrays(values).take(index),
    ).cast(REST_TYPE)
    columns = {n: v for n, v in batch.metadata.items() if n not in moved}
    return replace(batch, metadata=columns, metadata_rest=rest)


def _rest_pairs(
    batch: EntryBatch,
) -> tuple[list[Rows], list[pa.Array], list[pa.Array]]:
    rest = batch.metadata_rest
    if rest is None:
        return [], [], []
    offsets = np.asarray(rest.offsets)
    counts = np.diff(offsets)
    start, length = int(offsets[0]), int(offsets[-1] - offsets[0])
    return (
        [np.repeat(np.arange(len(batch)), counts)],
        [rest.keys.slice(start, length)],
        [rest.items.slice(start, length)],
    )


def _concat_rest(batches: Sequence[EntryBatch]) -> pa.MapArray | None:
    if all(batch.metadata_rest is None for batch in batches):
        return None
    return pa.concat_arrays(
        [
            pa.nulls(len(batch), REST_TYPE)
            if batch.metadata_rest is None
            else batch.metadata_rest
            for batch in batches
        ]
    )


def _nulls(count: int) -> pa.LargeStringArray:
    return pa.nulls(count, pa.large_string())
