"""Read the selected rows of a pack: first what filters need, then the rest.

Each function returns a `PackRead`; the caller fetches its byte ranges. Pure.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import NamedTuple, TypeAlias, TypeVar

import pyarrow as pa

from loki_py.base.encoding.parquet_check import PARQUET_MAGIC
from loki_py.chunks.pack.byte_ranges import Fetched, PackRead, SparseFile
from loki_py.chunks.pack.decoding import (
    Decoded,
    column_names_of,
    decoded_read,
    metadata_names_of,
)
from loki_py.chunks.pack.footer import PackFooter, PromotedColumns
from loki_py.chunks.pack.selection import PackSelection
from loki_py.errors import BadMagic
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.runs import run_starts
from loki_py.scan.line_fields import WantedFields
from loki_py.scan.prefilter import RowFilter
from loki_py.scan.spec import Columns

T = TypeVar("T")

_TEXT_TYPE = pa.large_string()
_CODED_TYPE = pa.dictionary(pa.int32(), pa.string())

RangeReader: TypeAlias = Callable[[int, int], pa.Buffer]
"""Returns exactly the object's bytes at (offset, length); may raise LokiError."""


@dataclass(frozen=True, slots=True)
class Pack:
    """A footer with the object's bytes, for callers that fetch one range at a time.

    Attributes:
        source: the whole object, or a function that reads ranges of it.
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
    """Return a `PackRead` that keeps only the rows that pass a metadata filter.

    It reads neither lines nor timestamps. Returns None if there is no filter or no row.
    """
    if row_filter is None or not selection:
        return None
    columns = Columns(line=False, metadata=row_filter.metadata)
    read = decoded_read(selection, metadata_names_of([selection], columns))

    def decode(fetched: Fetched) -> PackSelection:
        decoded = read.decode(fetched)
        return decoded.selections_of(row_filter.matching(decoded.batch(columns)))[0]

    return PackRead(read.ranges, decode)


def row_read(
    selection: PackSelection, columns: Columns, *, fields: WantedFields | None = None
) -> PackRead[EntryBatch]:
    """Return a `PackRead` that decodes the selected rows, in file order.

    Args:
        fields: the fields that the query can use instead of lines. If some row groups
            have promoted them, the batch has dictionary-encoded `fields`, and `line` is
            null in each row whose fields were read instead.
    """
    if not selection:
        lines = pa.nulls(0, _TEXT_TYPE) if columns.line else None
        empty = EntryBatch(selection.streams, selection.stream, selection.rows, lines)
        return PackRead((), lambda _: empty)
    if layouts := field_columns_of(selection, fields):
        return _promoted_read(selection, columns, layouts)
    rows = decoded_read(selection, column_names_of([selection], columns))
    return PackRead(rows.ranges, lambda fetched: rows.decode(fetched).batch(columns))


class FieldColumns(NamedTuple):
    """The columns to read from a row group in order to get some fields of its lines.

    Attributes:
        fields: (field name, column name) pairs in file order; the column is None if the
            field has no column in this row group.
        line: the column with the lines that must still be parsed, if there is one.
    """

    fields: tuple[tuple[str, str | None], ...]
    line: str | None

    @property
    def is_promoted(self) -> bool:
        return self.line != "line"

    @property
    def coded(self) -> list[str]:
        return [*dict.fromkeys(column for _, column in self.fields if column)]

    def names(self, selections: Sequence[PackSelection], columns: Columns) -> list[str]:
        """Return the names of the Parquet columns that the `batch` method needs."""
        shared = column_names_of(selections, replace(columns, line=False))
        return [*shared, *self.coded, *([self.line] if self.line else [])]

    def batch(self, decoded: Decoded, columns: Columns) -> EntryBatch:
        fields = {n: decoded.column(column, _CODED_TYPE) for n, column in self.fields}
        batch = decoded.batch(replace(columns, line=False))
        return replace(batch, line=decoded.column(self.line), fields=fields)


def promoted_share(selection: PackSelection, fields: WantedFields | None) -> float:
    """Return the share of the row groups in which `row_read` finds these fields."""
    layouts = field_columns_of(selection, fields)
    return sum(each.is_promoted for each in layouts) / max(len(layouts), 1)


def field_columns_of(
    selection: PackSelection, fields: WantedFields | None
) -> list[FieldColumns]:
    """Return the columns to read for `fields` in each selected row group.

    The list is empty if no row group can use its promoted fields.
    """
    if fields is None or not selection:
        return []
    names = fields.needed_of(selection.streams, selection.stream)
    stored = [selection.footer.promoted[n] for n in selection.row_groups.tolist()]
    place = {name: at for at, name in enumerate(selection.footer.parquet.column_names)}

    def columns_of(layout: PromotedColumns) -> FieldColumns:
        # Sort the pairs in file order. Version 2 packs can differ in column order; they
        # then get unequal `FieldColumns`, and so are decoded separately.
        pairs = [(name, layout.column_of(fields, name)) for name in sorted(names)]
        pairs.sort(key=lambda pair: place.get(pair[1] or "", -1))
        return FieldColumns(tuple(pairs), layout.unparsed)

    served = {
        key: columns_of(each)
        for key, each in {id(each): each for each in stored}.items()
        if each and each.serves(fields, names)
    }
    lines = FieldColumns(tuple((name, None) for name in sorted(names)), "line")
    return [served.get(id(each), lines) for each in stored] if served else []


def _promoted_read(
    selection: PackSelection, columns: Columns, layouts: Sequence[FieldColumns]
) -> PackRead[EntryBatch]:
    """Return a `PackRead` of promoted fields, and of lines where there are none."""
    edges = [*run_starts(selection.row_group).tolist(), len(selection.rows)]
    parts = []
    at = 0
    for layout, same in groupby(layouts):
        end = at + len(list(same))
        part = selection.take(slice(edges[at], edges[end]))
        names = layout.names([selection], columns)
        parts.append((layout, decoded_read(part, names, coded=layout.coded)))
        at = end

    def decode(fetched: Fetched) -> EntryBatch:
        return concat(
            [each.batch(read.decode(fetched), columns) for each, read in parts]
        )

    return PackRead([each for _, read in parts for each in read.ranges], decode)
