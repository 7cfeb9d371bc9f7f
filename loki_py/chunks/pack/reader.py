"""Read the selected rows of a pack: first what filters need, then the rest.

Each function returns a `PackRead`; the caller fetches its byte ranges. Pure.
"""

from collections.abc import Callable
from dataclasses import dataclass

import pyarrow as pa

from loki_py.base.encoding.parquet_check import PARQUET_MAGIC
from loki_py.chunks.pack.byte_ranges import Fetched, PackRead, SparseFile
from loki_py.chunks.pack.decoding import (
    column_names_of,
    decoded_read,
    metadata_names_of,
)
from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.selection import PackSelection
from loki_py.errors import BadMagic
from loki_py.model.batch import EntryBatch
from loki_py.scan.prefilter import RowFilter
from loki_py.scan.spec import Columns

_TEXT_TYPE = pa.large_string()


type RangeReader = Callable[[int, int], pa.Buffer]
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
    def open(cls, buffer: pa.Buffer) -> Pack:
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

    def run[T](self, read: PackRead[T]) -> T:
        """Fetch and decode."""
        return read.decode(SparseFile([(r[0], self.read(*r)) for r in read.ranges]))


def filter_read(
    selection: PackSelection, row_filter: RowFilter
) -> PackRead[PackSelection]:
    """Return a `PackRead` that keeps only the rows that pass a metadata filter.

    It reads neither lines nor timestamps. The selection must not be empty.
    """
    columns = Columns(line=False, metadata=row_filter.metadata)
    read = decoded_read(selection, metadata_names_of([selection], columns))

    def decode(fetched: Fetched) -> PackSelection:
        decoded = read.decode(fetched)
        return decoded.selections_of(row_filter.matching(decoded.batch(columns)))[0]

    return PackRead(read.ranges, decode)


def row_read(selection: PackSelection, columns: Columns) -> PackRead[EntryBatch]:
    """Return a `PackRead` that decodes the selected rows, in file order."""
    if not selection:
        lines = pa.nulls(0, _TEXT_TYPE) if columns.line else None
        empty = EntryBatch(selection.streams, selection.stream, selection.rows, lines)
        return PackRead((), lambda _: empty)
    rows = decoded_read(selection, column_names_of([selection], columns))
    return PackRead(rows.ranges, lambda fetched: rows.decode(fetched).batch(columns))
