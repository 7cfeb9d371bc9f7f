"""Read rows of a pack for a query: search their lines, then decode the rest. Pure."""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from loki_py.chunks.byte_ranges import Fetched, PackRead
from loki_py.chunks.pack_decoding import (
    column_names_of,
    decoded_read,
    metadata_names_of,
)
from loki_py.chunks.pack_reader import promoted_share, row_read
from loki_py.chunks.pack_selection import PackSelection
from loki_py.model.batch import EntryBatch, offsets_of
from loki_py.model.line_fields import WantedFields
from loki_py.model.line_search import SEARCHED_ROWS_MIN, Needle
from loki_py.model.scan import Columns


class Scanned(NamedTuple):
    """The rows that may pass, and the rows and line bytes that were decoded."""

    batch: EntryBatch
    rows: int
    line_bytes: int

    @classmethod
    def of(cls, batch: EntryBatch) -> "Scanned":
        line_bytes = 0 if batch.line is None else batch.total_line_bytes()
        return cls(batch, len(batch), line_bytes)


def scan_read(
    selection: PackSelection, columns: Columns, *, fields: WantedFields | None = None
) -> PackRead[Scanned]:
    """Return `row_read` without the rows that the search rules out."""
    whole = row_read(selection, columns, fields=fields)

    def decode(fetched: Fetched) -> Scanned:
        needle = _needle_of(selection, columns)
        if needle is None or promoted_share(selection, fields):
            return Scanned.of(whole.decode(fetched))
        return _searched(selection, columns, needle, fetched)

    return PackRead(whole.ranges, decode)


def _needle_of(selection: PackSelection, columns: Columns) -> Needle | None:
    if not (columns.search and columns.line) or selection.rows_max < SEARCHED_ROWS_MIN:
        return None
    names = None if selection.footer.has_rest else selection.metadata_columns
    return columns.search.needle_for(selection.streams, names)


def _searched(
    selection: PackSelection, columns: Columns, needle: Needle, fetched: Fetched
) -> Scanned:
    """Search the lines; decode metadata only in the row groups with a hit."""
    plain = Columns(metadata=frozenset())
    decoded = decoded_read(selection, column_names_of(selection, plain)).decode(fetched)
    batch = decoded.batch(plain)
    scanned, rows, lines = Scanned.of(batch), np.arange(len(batch)), batch.line
    assert lines is not None
    spans = [(0, offsets_of(lines))]
    if scanned.line_bytes and (hits := needle.hits_in(lines.buffers()[2], spans)):
        rows, batch = hits.rows, replace(batch.take(hits.rows), found=hits.found)
    if len(rows) and metadata_names_of(selection, columns):
        matching, wanted = decoded.selection_of(rows), replace(columns, line=False)
        read = decoded_read(matching, metadata_names_of(matching, wanted))
        late = read.decode(fetched).batch(wanted)
        batch = replace(batch, metadata=late.metadata, metadata_rest=late.metadata_rest)
    return scanned._replace(batch=batch)
