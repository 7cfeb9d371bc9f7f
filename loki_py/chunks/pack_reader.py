"""Read the selected rows of a pack: first what filters need, then the rest.

Each function returns a `PackRead`; the caller fetches its byte ranges. Pure.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import TypeAlias, TypeVar

import pyarrow as pa

from loki_py.chunks.byte_ranges import Fetched, PackRead, SparseFile
from loki_py.chunks.pack_decoding import (
    column_names_of,
    decoded_read,
    metadata_names_of,
)
from loki_py.chunks.pack_footer import PackFooter, PromotedColumns
from loki_py.chunks.pack_selection import PackSelection
from loki_py.encoding.parquet_check import PARQUET_MAGIC
from loki_py.errors import BadMagic
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.line_fields import WantedFields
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
    read = decoded_read(selection, metadata_names_of([selection], columns))

    def decode(fetched: Fetched) -> PackSelection:
        decoded = read.decode(fetched)
        return decoded.selections_of(row_filter.matching(decoded.batch(columns)))[0]

    return PackRead(read.ranges, decode)


def row_read(
    selection: PackSelection, columns: Columns, *, fields: WantedFields | None = None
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
        needed, layouts = _promoted_in(selection, fields)
        if any(layouts):
            return _promoted_read(selection, columns, needed, layouts)
    rows = decoded_read(selection, column_names_of([selection], columns))
    return PackRead(rows.ranges, lambda fetched: rows.decode(fetched).batch(columns))


def promoted_share(selection: PackSelection, fields: WantedFields | None) -> float:
    """Return the share of the row groups in which `row_read` finds these fields."""
    layouts = _promoted_in(selection, fields)[1] if fields else []
    return sum(map(bool, layouts)) / max(len(layouts), 1)


def _promoted_in(
    selection: PackSelection, fields: WantedFields
) -> tuple[frozenset[str], list[PromotedColumns | None]]:
    """Return the needed fields, and by selected row group the layout that has them."""
    names = fields.needed_of(selection.streams, selection.stream)
    stored = map(selection.footer.promoted.__getitem__, selection.row_groups.tolist())
    return names, [
        each if each and each.serves(fields, names) else None for each in stored
    ]


def _promoted_read(
    selection: PackSelection,
    columns: Columns,
    names: Collection[str],
    layouts: Sequence[PromotedColumns | None],
) -> PackRead[EntryBatch]:
    """Return the read of fields, and of lines in the row groups without a layout."""
    edges = [*run_starts(selection.row_group).tolist(), len(selection.rows)]
    shared = column_names_of([selection], replace(columns, line=False))
    parts = []
    at = 0
    for layout, same in groupby(layouts):
        end = at + len(list(same))
        line = "line" if layout is None else layout.unparsed
        stored = {name: layout.columns.get(name) if layout else None for name in names}
        coded = [column for column in stored.values() if column]
        wanted = [*shared, *coded, *([line] if line else [])]
        part = selection.take(slice(edges[at], edges[end]))
        read = decoded_read(part, wanted, coded=coded)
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
