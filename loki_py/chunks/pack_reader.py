"""Read a pack: a footer that callers may cache, then parts of row groups.

Pure but for the range reader that is passed in. Of an object only the end and
the column chunks that are asked for are touched, and all of that is checked
before it is decoded.
"""

import json
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from io import SEEK_CUR, SEEK_END, SEEK_SET
from itertools import accumulate
from typing import TypeAlias

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.chunks import pack_format
from loki_py.chunks.content_filters import Sought
from loki_py.chunks.promoted_fields import StoredFields
from loki_py.chunks.row_selection import RowSelection, select_rows
from loki_py.chunks.tables import table_of_text
from loki_py.chunks.tallies import decode_tallies
from loki_py.encoding.parquet_check import KEY_TENANT, KEY_WRITER, PARQUET_MAGIC
from loki_py.errors import BadMagic, CorruptData, TruncatedData
from loki_py.model.batch import EntryBatch, StreamIndex, Timestamps
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.labels import LabelSet
from loki_py.model.scan import Columns
from loki_py.model.tallies import Tallies

SEARCHES_KEPT_MAX = 16
"""Searches of which a pack that stays open knows which row groups may have lines."""

COLUMN_CHUNK_BYTES = 1_000
"""Memory for one column of one row group in a parsed footer."""


class SparseFile:
    """Ranges of an object; reading outside of them is an error.

    Args:
        ranges: (offset, bytes there), ascending, not overlapping.
        size: bytes of the object.
    """

    def __init__(self, ranges: Sequence[tuple[int, pa.Buffer]], *, size: int) -> None:
        self._offsets = [offset for offset, _ in ranges]
        self._buffers = [buffer for _, buffer in ranges]
        self._size = size

    def slice(self, offset: int, length: int) -> pa.Buffer:
        """Return these bytes, not copied.

        Raises: CorruptData where they are not at hand.
        """
        number = bisect_right(self._offsets, offset) - 1
        if number >= 0:
            buffer = self._buffers[number]
            start = offset - self._offsets[number]
            if start + length <= len(buffer):
                return buffer.slice(start, length)
        raise CorruptData(f"bytes {offset} to {offset + length} are not at hand")

    def as_file(self) -> "pa.NativeFile":
        """Return a file at position 0."""
        if len(self._buffers) == 1 and len(self._buffers[0]) == self._size:
            return pa.BufferReader(self._buffers[0])
        return pa.PythonFile(_Cursor(self, self._size), mode="r")


class _Cursor:
    """What Python calls a file."""

    closed = False

    def __init__(self, file: SparseFile, size: int) -> None:
        self._file = file
        self._size = size
        self._position = 0

    def seek(self, offset: int, whence: int = SEEK_SET) -> int:
        origin = {SEEK_SET: 0, SEEK_CUR: self._position, SEEK_END: self._size}[whence]
        self._position = origin + offset
        return self._position

    def tell(self) -> int:
        return self._position

    def read(self, length: int) -> bytes:
        start = self._position
        self._position += length
        return bytes(self._file.slice(start, length))

    def read_buffer(self, length: int) -> pa.Buffer:
        start = self._position
        self._position += length
        return self._file.slice(start, length)

    def close(self) -> None:
        self.closed = True

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True


RangeReader: TypeAlias = Callable[[int, int], pa.Buffer]
"""(offset, length) to exactly these bytes of the object; may raise LokiError."""

RANGE_GAP_BYTES = 1 << 16
"""Ranges so close to each other are fetched as one: a request costs more."""

_Ints = npt.NDArray[np.int64]
_Range = tuple[int, int]


@dataclass(frozen=True, slots=True)
class PackPart:
    """The rows of one row group that belong to wanted streams and a wanted time.

    Attributes:
        row_group: position of the row group in the pack.
        stream: uint32[k], each run's stream, as the caller numbers streams.
        row_first, rows: int64[k], where each run lies in the row group.
        start_ns, end_ns: the wanted time, [start_ns, end_ns).
        min_ns, max_ns: bounds of what comes back, max inclusive.
        rows_max: at most this many rows come back.
        line_bytes_max: at most this many line bytes come back.
    """

    row_group: int
    stream: StreamIndex
    row_first: _Ints
    rows: _Ints
    start_ns: int
    end_ns: int
    min_ns: int
    max_ns: int
    rows_max: int
    line_bytes_max: int


class PackFooter:
    """All of a pack but its row groups: immutable, to be cached, no I/O.

    Attributes:
        tenant, writer: as written.
        row_groups: one row per row group, `pack_format.ROW_GROUP_COLUMNS`.
        row_group_rows: the rows of each, int64.
        row_starts: the first row of each, int64.
        column_names: all columns of the file.
        metadata_columns: the column of each name of structured metadata.
        metadata_names: these names.
        shelves_start: where the first shelf of content filters begins.
        shelf_bytes: int64, how much of a shelf each row group has; empty if the pack
            has no filters.
        filters_in_grid: whether they are those of a grid.
        tallies: where they are: `start`, `bytes` and `unpacked`; empty if unknown.
        fields: the promoted fields.
        has_rest: whether there is a column for the names beyond them.
        rows: entries in the pack.
        object_bytes: size of the object.
    """

    def __init__(self, tail: pa.Buffer, *, object_bytes: int) -> None:
        """See `decode`."""
        self.pieces, footer = pack_format.split_tail(tail, object_bytes=object_bytes)
        self.object_bytes = object_bytes
        self.parquet = _parquet_metadata_of(footer)
        values = self.parquet.metadata or {}
        # Its attribute `schema` would make a cycle that keeps megabytes alive.
        schema = pq.ParquetSchema(self.parquet)
        names = self.column_names = schema.to_arrow_schema().names
        self.metadata_columns = pack_format.metadata_columns_of(values, names)
        self.metadata_names = tuple(self.metadata_columns)
        self.has_rest = pack_format.REST_NAME in names
        self.tenant = values[KEY_TENANT].decode()
        self.writer = values[KEY_WRITER].decode()
        self.row_groups = table_of_text(
            values[pack_format.KEY_ROW_GROUPS], pack_format.ROW_GROUP_COLUMNS
        )
        self.rows = int(self.parquet.num_rows)
        leaves = range(self.parquet.num_columns)
        self._leaf_paths = [schema.column(i).path for i in leaves]
        filters = json.loads(values.get(pack_format.KEY_FILTERS, b"{}"))
        self.shelves_start = filters.get("start", 0)
        self.shelf_bytes = np.array(filters.get("shelf_bytes", ()), np.int64)
        self.filters_in_grid = bool(filters.get("in_grid"))
        self.tallies = json.loads(values.get(pack_format.KEY_TALLIES, b"{}"))
        self.fields = StoredFields.of_text(
            values.get(pack_format.KEY_FIELDS, b""), self.metadata_columns.values()
        )
        self.row_group_rows = self.row_groups["rows"].to_numpy()
        self._row_ends = np.cumsum(self.row_group_rows)
        self.row_starts = self._row_ends - self.row_group_rows
        self._min_ns = self.row_groups["min_ns"].to_numpy()
        self._max_ns = self.row_groups["max_ns"].to_numpy()
        self._line_bytes = self.row_groups["line_bytes"].to_numpy()

    @classmethod
    def decode(cls, tail: pa.Buffer, *, object_bytes: int) -> "PackFooter":
        """Return the footer found at the end of the object.

        Args:
            tail: the last bytes of the object, at least its `footer_bytes`
                (the index names them); all of it is fine too.

        Raises:
            CorruptData: TruncatedData (tail too short), BadMagic, BadChecksum,
                UnknownVersion.
        """
        return cls(tail, object_bytes=object_bytes)

    @property
    def parsed_bytes(self) -> int:
        """The memory that Parquet's descriptions of the column chunks take, about."""
        return COLUMN_CHUNK_BYTES * len(self.row_groups) * len(self._leaf_paths)

    @property
    def tallies_bytes(self) -> int:
        """The memory that the tallies take."""
        return int(self.tallies.get("bytes", 0) + self.tallies.get("unpacked", 0))

    @cached_property
    def chunks(self) -> pl.DataFrame:
        """The chunk table, columns `model.chunk_refs.CHUNK_COLUMNS`."""
        text = self.parquet.metadata[pack_format.KEY_CHUNKS]
        return table_of_text(text, CHUNK_COLUMNS)

    def select(
        self,
        stream: StreamIndex,
        row_first: _Ints,
        rows: _Ints,
        *,
        start_ns: int,
        end_ns: int,
    ) -> list[PackPart]:
        """Return a part per row group that has rows of these chunks in the time.

        Args:
            stream: per chunk, the number its rows get in batches read.
            row_first, rows: per chunk, from its index row; ascending.

        Raises: CorruptData where a chunk is beyond the rows of the pack.
        """
        some = self.select_holding(
            stream, row_first, rows, start_ns=start_ns, end_ns=end_ns, holding=None
        )
        return some[0]

    def select_holding(
        self,
        stream: StreamIndex,
        row_first: _Ints,
        rows: _Ints,
        *,
        start_ns: int,
        end_ns: int,
        holding: npt.NDArray[np.bool_] | None,
    ) -> tuple[list[PackPart], int, int]:
        """Return the parts of some row groups; how many others, and rows, there are.

        Args:
            holding: which row groups are wanted; None for all.

        Raises: CorruptData, see `select`.
        """
        if len(rows) == 0 or start_ns >= end_ns:
            return [], 0, 0
        row_end = row_first + rows
        if int(row_end.max()) > self.rows:
            raise CorruptData(f"chunk ends at row {row_end.max()} of {self.rows}")
        chunk, group = self._row_groups_of(row_first, row_end)
        hit = (self._max_ns[group] >= start_ns) & (self._min_ns[group] < end_ns)
        chunk, group = chunk[hit], group[hit]
        group_start = self.row_starts[group]
        low = np.maximum(row_first[chunk], group_start)
        count = np.minimum(row_end[chunk], self._row_ends[group]) - low
        low -= group_start
        groups_without = rows_without = 0
        if holding is not None:
            is_held = holding[group]
            groups_without = len(np.unique(group[~is_held]))
            rows_without = int(count[~is_held].sum())
            columns = (chunk, group, low, count)
            chunk, group, low, count = (column[is_held] for column in columns)
        if len(group) == 0:
            return [], groups_without, rows_without
        span = (start_ns, end_ns)
        parts = self._parts_of(stream[chunk], group, low, count, span)
        return parts, groups_without, rows_without

    def _parts_of(
        self,
        stream: StreamIndex,
        group: _Ints,
        low: _Ints,
        count: _Ints,
        span: tuple[int, int],
    ) -> list[PackPart]:
        """Return a part per row group of runs that are sorted by it."""
        starts = np.concatenate(([0], np.flatnonzero(group[1:] != group[:-1]) + 1))
        ends = [*starts[1:].tolist(), len(group)]
        return [
            PackPart(
                number,
                stream[a:b],
                low[a:b],
                count[a:b],
                *span,
                max(int(self._min_ns[number]), span[0]),
                min(int(self._max_ns[number]), span[1] - 1),
                int(count[a:b].sum()),
                int(self._line_bytes[number]),
            )
            for number, a, b in zip(
                group[starts].tolist(), starts.tolist(), ends, strict=True
            )
        ]

    def _row_groups_of(self, row_first: _Ints, row_end: _Ints) -> tuple[_Ints, _Ints]:
        """Return (chunk, row group) for each pair of them that share rows."""
        first = np.searchsorted(self._row_ends, row_first, side="right")
        spans = np.searchsorted(self._row_ends, row_end) - first + 1
        chunk = np.repeat(np.arange(len(row_first)), spans)
        group = first[chunk] + np.arange(len(chunk))
        group -= np.repeat(np.cumsum(spans) - spans, spans)
        return chunk, group

    def byte_ranges(self, parts: Sequence[PackPart], columns: Columns) -> list[_Range]:
        """Return the (offset, length) of the object that `read` will ask for.

        Ascending; ranges less than RANGE_GAP_BYTES apart are merged.
        """
        names = self.columns_for(columns)
        exact = [r for part in parts for r in self.column_chunks(part.row_group, names)]
        merged: list[_Range] = []
        for offset, length in sorted(exact):
            if merged and offset - sum(merged[-1]) <= RANGE_GAP_BYTES:
                merged[-1] = (merged[-1][0], offset + length - merged[-1][0])
            else:
                merged.append((offset, length))
        return merged

    def columns_for(self, columns: Columns) -> list[str]:
        """Return the columns of the file that give these columns of a batch."""
        wanted = columns.metadata
        names = [name for name in ("timestamp", "nanos") if name in self.column_names]
        names += ["line"] if columns.line else []
        names += [self.fields.columns[name] for name in sorted(columns.fields or ())]
        names += [
            column
            for name, column in self.metadata_columns.items()
            if wanted is None or name in wanted
        ]
        if self.has_rest and wanted != frozenset():
            names.append(pack_format.REST_NAME)
        return names

    def column_chunks(self, row_group: int, names: Sequence[str]) -> list[_Range]:
        """Return the (offset, length) of every column chunk that Parquet will read.

        Names are prefixes of paths to it: a column `a` brings a column `a.b`.
        """
        group = self.parquet.row_group(row_group)
        prefixes = tuple(name + "." for name in names)
        exact = set(names)
        found = []
        for leaf, path in enumerate(self._leaf_paths):
            if path in exact or path.startswith(prefixes):
                column = group.column(leaf)
                start = column.data_page_offset
                if column.has_dictionary_page:
                    start = min(start, column.dictionary_page_offset)
                found.append((start, column.total_compressed_size))
        return found


class Pack:
    """An open pack: immutable, shared by threads.

    Args:
        footer: the pack's own.
        source: the whole object as one (memory-mapped) buffer, or what reads
            ranges of it.

    Attributes:
        keeps_tallies: whether they stay unpacked, for who keeps the pack and has room.
    """

    def __init__(self, footer: PackFooter, source: pa.Buffer | RangeReader) -> None:
        self.footer = footer
        self.keeps_tallies = False
        self._source = source
        self._packed_tallies: pa.Buffer | None = None
        self._tallies: Tallies | None = None
        self._tallies_by_chunk: Tallies | None = None
        self._searches: dict[Sought, npt.NDArray[np.bool_]] = {}

    @classmethod
    def open(cls, buffer: pa.Buffer) -> "Pack":
        """Return the pack that the whole object `buffer` holds.

        Raises: CorruptData.
        """
        magic = bytes(buffer.slice(0, min(len(buffer), 4)))
        if magic != PARQUET_MAGIC:
            raise BadMagic(f"pack starts with {magic!r}, not PAR1")
        return cls(PackFooter.decode(buffer, object_bytes=len(buffer)), buffer)

    def read(
        self,
        parts: Sequence[PackPart],
        columns: Columns,
        streams: Sequence[LabelSet],
        *,
        coded: bool = False,
    ) -> EntryBatch:
        """Return the rows of all parts, in the order given; `streams` as numbered.

        The parts come from one `select`. Blocking where the source blocks. Every
        byte that is used was checked.

        Args:
            coded: whether fields come as writers of packs want them.

        Raises:
            CorruptData: one of the row groups' bytes changed; others still read.
        """
        assert parts
        fields = {n: self.footer.fields.columns[n] for n in columns.fields or ()}
        table = self._table_of(parts, columns, [*fields.values()] if coded else [])
        timestamps = _timestamps_of(table)
        selection = self._selection_of(parts, timestamps)
        selected = {
            name: selection.of_column(_whole(table[name]))
            for name in table.column_names
            if name not in {"timestamp", "nanos"}
        }
        rest = selected.get(pack_format.REST_NAME)
        return EntryBatch(
            streams,
            selection.stream,
            selection.of_numbers(timestamps),
            selected.get("line"),
            {
                name: selected[column]
                for name, column in self.footer.metadata_columns.items()
                if column in selected and not _is_null(selected[column])
            },
            None if rest is None or _is_null(rest) else rest,
            fields=None
            if columns.fields is None
            else {name: selected[column] for name, column in fields.items()},
        )

    def _table_of(
        self, parts: Sequence[PackPart], columns: Columns, coded: list[str]
    ) -> "pa.Table":
        """Return the row groups of the parts, checked.

        Args:
            coded: columns of the file that come with a dictionary.
        """
        names = self.footer.columns_for(columns)
        file = self._file_of(parts, columns)
        row_groups = [part.row_group for part in parts]
        for row_group in row_groups:
            for offset, length in self.footer.column_chunks(row_group, names):
                self.footer.pieces.check(offset, file.slice(offset, length))
        try:
            parquet = pq.ParquetFile(
                file.as_file(), metadata=self.footer.parquet, read_dictionary=coded
            )
            return parquet.read_row_groups(row_groups, columns=names, use_threads=False)
        except (pa.ArrowException, OSError) as error:
            raise CorruptData(f"row groups {row_groups}: {error}") from error

    def may_hold(self, sought: Sought) -> npt.NDArray[np.bool_] | None:
        """Return which row groups may have lines with these texts; None: not known.

        Damaged filters tell nothing. Blocking where the source blocks. The answer is
        kept for the next query: lines and their volume are asked for together.
        """
        if not len(self.footer.shelf_bytes):
            return None
        found = self._searches.get(sought)
        if found is None:
            try:
                found = sought.groups_in(
                    self.footer.shelf_bytes,
                    self._shelf,
                    in_grid=self.footer.filters_in_grid,
                )
            except CorruptData:
                return None
            if len(self._searches) >= SEARCHES_KEPT_MAX:
                self._searches.clear()
            self._searches[sought] = found
        return found

    def _shelf(self, number: int) -> npt.NDArray[np.uint8]:
        """Return a shelf, checked."""
        length = int(self.footer.shelf_bytes.sum())
        start = self.footer.shelves_start + number * length
        return np.frombuffer(self._checked(start, length), np.uint8)

    def tallies(self) -> Tallies | None:
        """Return what is known of entries without reading them; None if nothing is.

        Damaged tallies tell nothing. Blocking where the source blocks.
        """
        place = self.footer.tallies
        if not place.get("bytes"):
            return None
        if self._tallies is not None:
            return self._tallies
        try:
            if self._packed_tallies is None:
                data = self._checked(place["start"], place["bytes"])
                self._packed_tallies = data
            found = decode_tallies(self._packed_tallies, place["unpacked"])
        except CorruptData:
            return None
        if self.keeps_tallies:
            self._tallies = found
        return found

    def tallies_by_chunk(self) -> Tallies | None:
        """Return the same, added up by chunk and level where all entries have some."""
        if self._tallies_by_chunk is not None:
            return self._tallies_by_chunk
        tallies = self.tallies()
        if tallies is None:
            return None
        chunks = self.footer.chunks.sort("row_first")
        names = ("row_first", "rows", "from", "through")
        found = tallies.by_run(*(chunks[name].to_numpy() for name in names))
        if self.keeps_tallies:
            self._tallies_by_chunk = found
        return found

    def in_time(self, parts: Sequence[PackPart]) -> list[PackPart]:
        """Return the parts with closer bounds, as far as tallies at hand tell them.

        A row group may have the end of one stream and the start of the next: of both
        streams its own bounds say nothing. Parts without a row in their time are left
        out.
        """
        tallies = self._tallies
        if not tallies or not parts:
            return list(parts)
        counts = [len(part.rows) for part in parts]
        groups = [part.row_group for part in parts]
        first = np.concatenate([part.row_first for part in parts])
        first = first + np.repeat(self.footer.row_starts[groups], counts)
        last = first + np.concatenate([part.rows for part in parts]) - 1
        starts = np.cumsum([0, *counts[:-1]])
        # Rows of a stream are in the order of time.
        bounds = zip(
            np.minimum.reduceat(tallies.bounds_of(first)[0], starts).tolist(),
            np.maximum.reduceat(tallies.bounds_of(last)[1], starts).tolist(),
            strict=True,
        )
        return [
            replace(
                part, min_ns=max(part.min_ns, min_ns), max_ns=min(part.max_ns, max_ns)
            )
            for part, (min_ns, max_ns) in zip(parts, bounds, strict=True)
            if max_ns >= part.start_ns and min_ns < part.end_ns
        ]

    def _checked(self, start: int, length: int) -> pa.Buffer:
        source = self._source
        read = source.slice if isinstance(source, pa.Buffer) else source
        data = read(start, length)
        self.footer.pieces.check(start, data)
        return data

    def _selection_of(
        self, parts: Sequence[PackPart], timestamps: Timestamps
    ) -> RowSelection:
        """Return which rows of the parts' row groups, one behind the other, to take."""
        counts = self.footer.row_group_rows[[part.row_group for part in parts]].tolist()
        starts = accumulate(counts, initial=0)
        return select_rows(
            np.concatenate([part.stream for part in parts]),
            np.concatenate(
                [p.row_first + start for p, start in zip(parts, starts, strict=False)]
            ),
            np.concatenate([part.rows for part in parts]),
            timestamps,
            start_ns=parts[0].start_ns,
            end_ns=parts[0].end_ns,
        )

    def _file_of(self, parts: Sequence[PackPart], columns: Columns) -> SparseFile:
        size = self.footer.object_bytes
        if isinstance(self._source, pa.Buffer):
            return SparseFile([(0, self._source)], size=size)
        ranges = self.footer.byte_ranges(parts, columns)
        return SparseFile([(o, self._source(o, n)) for o, n in ranges], size=size)


def _timestamps_of(table: "pa.Table") -> Timestamps:
    times: Timestamps = _whole(table["timestamp"]).view(pa.int64()).to_numpy()
    if "nanos" in table.column_names:  # version 1 has ns
        # The product may be beyond int64 where the sum is not: both wrap.
        times = times * pack_format.NANOS_PER_TICK
        times += _whole(table["nanos"]).to_numpy()
    return times


def _is_null(column: "pa.Array") -> bool:
    return bool(column.null_count == len(column))


def _whole(column: "pa.ChunkedArray") -> "pa.Array":
    """Return the column as one array, without copying where it is one already."""
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def _parquet_metadata_of(footer: "pa.Buffer") -> "pq.FileMetaData":
    sink = pa.BufferOutputStream()
    sink.write(PARQUET_MAGIC)
    sink.write(footer)
    try:
        return pq.read_metadata(pa.BufferReader(sink.getvalue()))
    except (pa.ArrowException, OSError) as error:
        raise TruncatedData(f"footer of pack: {error}") from error
