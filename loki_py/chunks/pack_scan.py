"""Decode rows of packs for a query: search their lines, then decode the rest. Pure."""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby, pairwise
from typing import NamedTuple

import numpy as np

from loki_py.chunks.pack_decoding import (
    FetchedRows,
    column_names_of,
    decoded,
    layout_of,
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


def scanned(
    parts: Sequence[FetchedRows],
    columns: Columns,
    *,
    fields: WantedFields | None = None,
) -> Iterator[Scanned]:
    """Yield `row_read` of each part, without the rows that the search rules out.

    Neighbours that store the columns alike are decoded and searched together.

    Raises: CorruptData.
    """

    def layout(part: FetchedRows) -> Hashable:
        is_plain = part.selection and not promoted_share(part.selection, fields)
        return layout_of(part.selection, columns) if is_plain else None

    for shared, group in groupby(parts, layout):
        alike = list(group)
        selections = [part.selection for part in alike]
        if shared is None:
            for selection, fetched in alike:
                read = row_read(selection, columns, fields=fields)
                yield Scanned.of(read.decode(fetched))
        elif needle := _needle_of(selections, columns):
            yield from _searched(alike, columns, needle)
        else:
            names = column_names_of(selections, columns)
            rows = decoded(alike, names, as_views=columns.is_transient)
            batch = rows.batch(columns)
            for span in pairwise(rows.edges.tolist()):
                yield Scanned.of(batch.slice(*span))


def _needle_of(selections: Sequence[PackSelection], columns: Columns) -> Needle | None:
    rows_count = sum(each.rows_max for each in selections)
    if not (columns.search and columns.line) or rows_count < SEARCHED_ROWS_MIN:
        return None
    names = {name for each in selections for name in each.metadata_columns}
    has_rest = selections[0].footer.has_rest
    return columns.search.needle_for(selections[0].streams, None if has_rest else names)


def _searched(
    parts: Sequence[FetchedRows], columns: Columns, needle: Needle
) -> Iterator[Scanned]:
    """Search the lines; decode metadata only in the row groups with a hit."""
    plain, selections = Columns(metadata=frozenset()), [p.selection for p in parts]
    searched = decoded(parts, column_names_of(selections, plain))
    batch, edges = searched.batch(plain), searched.edges
    rows, lines = np.arange(len(batch)), batch.line
    assert lines is not None
    offsets = offsets_of(lines)
    line_bytes = np.diff(offsets[edges]).tolist()
    if any(line_bytes) and (hits := needle.hits_in(lines.buffers()[2], [(0, offsets)])):
        rows, batch = hits.rows, replace(batch.take(hits.rows), found=hits.found)
    if len(rows) and metadata_names_of(selections, columns):
        pairs = zip(searched.selections_of(rows), parts, strict=True)
        matching = [FetchedRows(some, part.fetched) for some, part in pairs if some]
        wanted = replace(columns, line=False)
        names = metadata_names_of([part.selection for part in matching], wanted)
        late = decoded(matching, names).batch(wanted)
        batch = replace(batch, metadata=late.metadata, metadata_rest=late.metadata_rest)
    spans = pairwise(rows.searchsorted(edges).tolist())
    for span, *read in zip(spans, np.diff(edges).tolist(), line_bytes, strict=True):
        yield Scanned(batch.slice(*span), *read)
