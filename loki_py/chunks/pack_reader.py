"""Read the selected rows of a pack: first what filters need, then the rest.

Each function returns a `PackRead`; the caller fetches its byte ranges. Only the wanted
column chunks are touched, and each is verified before it is decoded. Pure.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import TypeAlias, TypeVar

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.chunks.byte_ranges import (
    Fetched,
    PackRead,
    SparseFile,
    as_file,
    coalesce,
    joined_ranges,
)
from loki_py.chunks.pack_footer import PackFooter, PromotedColumns
from loki_py.chunks.pack_schema import NANOS_PER_TICK, REST
from loki_py.chunks.pack_selection import PackSelection
from loki_py.chunks.row_selection import RowSelection, select_rows
from loki_py.encoding.parquet_check import PARQUET_MAGIC
from loki_py.errors import BadMagic, CorruptData
from loki_py.model.batch import (
    REST_TYPE,
    EntryBatch,
    Rows,
    Timestamps,
    concat,
    null_mask_of,
)
from loki_py.model.line_fields import FieldsAsked
from loki_py.model.needles import RowFilter
from loki_py.model.runs import run_starts
from loki_py.model.scan import Columns

T = TypeVar("T")

_TEXT_TYPE = pa.large_string()
_CODED_TYPE = pa.dictionary(pa.int32(), pa.string())

RangeReader: TypeAlias = Callable[[int, int], pa.Buffer]
"""(offset, length) to exactly these bytes of the object; may raise LokiError."""


@dataclass(frozen=True, slots=True)
class Pack:
    """A footer with the object's bytes, for callers that fetch one range at a time.

    Attributes:
        source: the whole object, or what reads ranges of it.
    """

    footer: PackFooter
    source: pa.Buffer | RangeReader

    @classmethod
    def open(cls, buffer: pa.Buffer) -> "Pack":
        """Return the pack that is the whole of `buffer`.

        Raises: CorruptData.
        """
        magic = bytes(buffer.slice(0, min(len(buffer), 4)))
        if magic != PARQUET_MAGIC:
            raise BadMagic(f"pack starts with {magic!r}, not PAR1")
        return cls(PackFooter.decode(buffer, object_bytes=len(buffer)), buffer)

    def read(self, offset: int, length: int) -> pa.Buffer:
        """Return these bytes; blocks if the source does."""
        if isinstance(self.source, pa.Buffer):
            return self.source.slice(offset, length)
        return self.source(offset, length)

    def run(self, read: PackRead[T]) -> T:
        """Fetch and decode."""
        return read.decode(SparseFile([(r[0], self.read(*r)) for r in read.ranges]))


def filter_read(
    selection: PackSelection, row_filter: RowFilter | None
) -> PackRead[PackSelection] | None:
    """Return the read of the rows that pass a filter on metadata; None without one.

    It reads neither lines nor timestamps.
    """
    if row_filter is None or not selection:
        return None
    columns = Columns(line=False, metadata=row_filter.metadata)
    read = _decoded_read(selection, _metadata_names_of(selection, columns))

    def decode(fetched: Fetched) -> PackSelection:
        decoded = read.decode(fetched)
        rows = decoded.pack_rows()[row_filter.matching(decoded.batch(columns))]
        starts = run_starts(rows - np.arange(len(rows)))
        lengths = np.diff(starts, append=len(rows))
        return selection.within(rows[starts], rows[starts] + lengths)

    return PackRead(read.ranges, decode)


def row_read(
    selection: PackSelection, columns: Columns, *, fields: FieldsAsked | None = None
) -> PackRead[EntryBatch]:
    """Return the read of the selected rows, in file order.

    Args:
        fields: what suffices in place of lines. If some row groups have it, the batch
            has dictionary-encoded `fields`, and its `line` is null in the rows that
            they describe.
    """
    if not selection:
        lines = pa.nulls(0, _TEXT_TYPE) if columns.line else None
        empty = EntryBatch(selection.streams, selection.stream, selection.rows, lines)
        return PackRead((), lambda _: empty)
    if fields is not None:
        names, layouts = _promoted_in(selection, fields)
        if any(layouts):
            read = _promoted_read(selection, columns, names, layouts)
            if fields.needs_all:
                lines = row_read(selection, Columns(metadata=frozenset()))
                return _with_needed_lines(read, lines)
            return read
    rows = _decoded_read(selection, _names_of(selection, columns))
    return PackRead(rows.ranges, lambda fetched: rows.decode(fetched).batch(columns))


def is_promoted(selection: PackSelection, fields: FieldsAsked | None) -> bool:
    """Return whether `row_read` finds these fields in most of the row groups."""
    layouts = _promoted_in(selection, fields)[1] if fields else []
    return 2 * sum(map(bool, layouts)) > len(layouts)


def _promoted_in(
    selection: PackSelection, fields: FieldsAsked
) -> tuple[frozenset[str], list[PromotedColumns | None]]:
    """Return the needed fields, and by selected row group the layout that has them."""
    names = fields.needed_of(selection.streams, selection.stream)
    stored = map(selection.footer.promoted.__getitem__, selection.row_groups.tolist())
    return names, [
        each if each and each.parser == fields.parser and each.cover(names) else None
        for each in stored
    ]


def _promoted_read(
    selection: PackSelection,
    columns: Columns,
    names: Collection[str],
    layouts: Sequence[PromotedColumns | None],
) -> PackRead[EntryBatch]:
    """Return the read of fields, and of lines in the row groups without a layout."""
    edges = [*run_starts(selection.row_group).tolist(), len(selection.rows)]
    shared = _names_of(selection, replace(columns, line=False))
    parts = []
    at = 0
    for layout, same in groupby(layouts):
        end = at + len(list(same))
        line = "line" if layout is None else layout.unparsed
        stored = {name: layout.columns.get(name) if layout else None for name in names}
        coded = [column for column in stored.values() if column]
        wanted = [*shared, *coded, *([line] if line else [])]
        part = selection.take(slice(edges[at], edges[end]))
        read = _decoded_read(part, wanted, coded=coded)
        parts.append((read, line, stored))
        at = end

    def decode(fetched: Fetched) -> EntryBatch:
        batches = []
        for read, line, stored in parts:
            decoded = read.decode(fetched)
            fields = {
                name: decoded.column(column, _CODED_TYPE)
                for name, column in stored.items()
            }
            batch = decoded.batch(replace(columns, line=False))
            batches.append(replace(batch, line=decoded.column(line), fields=fields))
        return concat(batches)

    return PackRead([each for read, _, _ in parts for each in read.ranges], decode)


def _with_needed_lines(
    fields: PackRead[EntryBatch], lines: PackRead[EntryBatch]
) -> PackRead[EntryBatch]:
    """Give the rows that lack a field their lines, which are decoded only for that."""

    def decode(fetched: Fetched) -> EntryBatch:
        batch = fields.decode(fetched)
        assert batch.fields is not None
        lacks = np.zeros(len(batch), np.bool_)
        for values in batch.fields.values():
            lacks |= null_mask_of(values)
        has_line = ~null_mask_of(batch.line)
        if has_line[lacks].all():
            return batch
        rows = pa.array(np.arange(len(batch)), mask=~(lacks | has_line))
        line = lines.decode(fetched).line
        assert line is not None
        return replace(batch, line=line.take(rows))

    return PackRead(coalesce([*fields.ranges, *lines.ranges], gap_bytes_max=0), decode)


def _metadata_columns(selection: PackSelection, columns: Columns) -> Mapping[str, str]:
    wanted = columns.metadata
    stored = selection.metadata_columns.items()
    return {name: column for name, column in stored if wanted is None or name in wanted}


def _names_of(selection: PackSelection, columns: Columns) -> list[str]:
    """Return the columns of the file that hold these columns of a batch."""
    names = ["timestamp", "nanos"] if selection.footer.version > 1 else ["timestamp"]
    names += ["line"] if columns.line else []
    return names + _metadata_names_of(selection, columns)


def _metadata_names_of(selection: PackSelection, columns: Columns) -> list[str]:
    names = list(_metadata_columns(selection, columns).values())
    if selection.footer.has_rest and columns.metadata != frozenset():
        names.append(REST)
    return names


@dataclass(frozen=True, slots=True)
class _Decoded:
    """Columns of the row groups of a selection, and which of their rows it wants."""

    selection: PackSelection
    table: "pa.Table"
    timestamp_ns: Timestamps
    rows: RowSelection

    @classmethod
    def of(cls, selection: PackSelection, table: "pa.Table") -> "_Decoded":
        sizes, skipped = _sizes_and_skipped(selection)
        if "timestamp" not in table.column_names:
            times = np.full(sizes.sum(), selection.min_ns)  # all count as in time
        else:
            times = _whole(table["timestamp"]).view(pa.int64()).to_numpy()
        if "nanos" in table.column_names:  # version 1 has ns in `timestamp`
            # The product may be beyond int64 where the sum is not: both wrap.
            times = times * NANOS_PER_TICK
            times += _whole(table["nanos"]).to_numpy()
        group = selection.row_groups.searchsorted(selection.row_group)
        rows = select_rows(
            *(selection.stream, selection.row_first - skipped[group], selection.rows),
            times,
            start_ns=selection.start_ns,
            end_ns=selection.end_ns,
        )
        return cls(selection, table, times, rows)

    def pack_rows(self) -> Rows:
        """Return the number that each wanted row has in the pack."""
        sizes, skipped = _sizes_and_skipped(self.selection)
        numbers = np.arange(len(self.timestamp_ns)) + np.repeat(skipped, sizes)
        return self.rows.of_numbers(numbers)

    def column(self, name: str | None, kind: "pa.DataType" = _TEXT_TYPE) -> "pa.Array":
        """Return the wanted rows of a column; nulls for None."""
        if name is None:
            return pa.nulls(len(self.rows.stream), kind)
        values = self.rows.of_column(_whole(self.table[name]))
        return values if values.type == kind else values.cast(kind)

    def batch(self, columns: Columns) -> EntryBatch:
        footer = self.selection.footer
        metadata = {
            name: values
            for name, column in _metadata_columns(self.selection, columns).items()
            if (values := self._unless_null(column)) is not None
        }
        has_rest = footer.has_rest and columns.metadata != frozenset()
        return EntryBatch(
            self.selection.streams,
            self.rows.stream,
            self.rows.of_numbers(self.timestamp_ns),
            self.column("line") if columns.line else None,
            metadata,
            self._unless_null(REST) if has_rest else None,
        )

    def _unless_null(self, name: str) -> "pa.Array | None":
        if self.table[name].null_count == len(self.table):
            return None
        values = self.column(name, REST_TYPE if name == REST else _TEXT_TYPE)
        return None if values.null_count == len(values) else values


def _sizes_and_skipped(selection: PackSelection) -> tuple[Rows, Rows]:
    """Return by selected row group its rows, and the unselected ones' before it."""
    footer, groups = selection.footer, selection.row_groups
    ends = footer.row_ends[groups]
    sizes = ends - footer.row_starts[groups]
    return sizes, ends - np.cumsum(sizes)


def _decoded_read(
    selection: PackSelection, names: list[str], *, coded: Sequence[str] = ()
) -> PackRead[_Decoded]:
    footer, row_groups = selection.footer, selection.row_groups.tolist()
    ranges = joined_ranges(footer.column_chunks(row_groups, names))

    def decode(fetched: Fetched) -> _Decoded:
        for offset, length in ranges:
            footer.checksums.checked(fetched, offset, length)
        file = as_file(fetched, object_bytes=footer.object_bytes)
        try:
            parquet = pq.ParquetFile(
                file,
                metadata=footer.parquet,
                pre_buffer=False,
                read_dictionary=coded,
                # With large strings, pyarrow would ignore `read_dictionary`.
                binary_type=None if coded else pa.large_binary(),
            )
            table = parquet.read_row_groups(row_groups, names, use_threads=False)
        except (pa.ArrowException, OSError) as error:
            raise CorruptData(f"row groups {row_groups}: {error}") from error
        return _Decoded.of(selection, table)

    return PackRead(ranges, decode)


def _whole(column: "pa.ChunkedArray") -> "pa.Array":
    """Return the column as one array, without copying if it is one already."""
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()
