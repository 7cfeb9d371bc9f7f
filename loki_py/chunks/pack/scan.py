"""Decode rows of packs for a query: search their lines, then decode the rest. Pure."""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby, pairwise
from typing import NamedTuple

import numpy as np

from loki_py.chunks.pack.decoding import (
    Decoded,
    FetchedRows,
    column_names_of,
    decoded,
    layout_of,
    metadata_names_of,
    verified,
)
from loki_py.chunks.pack.page_search import searched_pages
from loki_py.chunks.pack.reader import row_read
from loki_py.chunks.pack.selection import PackSelection
from loki_py.model.batch import EntryBatch
from loki_py.scan.line_search import EVERY_LINE, SEARCHED_ROWS_MIN, Needle
from loki_py.scan.spec import TIMES_ONLY, Columns

SPARSE_SHARE = 0.75
"""If at most this share of the row groups' lines is wanted, only those are copied."""


class Scanned(NamedTuple):
    """The rows that may match, and how many rows and line bytes were decoded."""

    batch: EntryBatch
    rows: int
    line_bytes: int

    @classmethod
    def of(cls, batch: EntryBatch) -> "Scanned":
        line_bytes = 0 if batch.line is None else batch.total_line_bytes()
        return cls(batch, len(batch), line_bytes)


def scanned(parts: Sequence[FetchedRows], columns: Columns) -> Iterator[Scanned]:
    """Decode each part as `row_read` does, minus rows that the search rules out.

    Adjacent parts with the same column layout are decoded and searched together.

    Raises: CorruptData.
    """

    def layout(part: FetchedRows) -> Hashable:
        return layout_of(part.selection, columns) if part.selection else None

    if columns.limit:
        parts = [_leading(part, columns) for part in parts]
    for shared, group in groupby(parts, layout):
        alike = list(group)
        selections = [part.selection for part in alike]
        if shared is None:
            for selection, fetched in alike:
                yield Scanned.of(row_read(selection, columns).decode(fetched))
        elif found := _searched(alike, columns):
            yield from found
        else:
            names = column_names_of(selections, columns)
            rows = decoded(alike, names)
            yield from _by_part(rows.batch(columns), rows)


def _leading(part: FetchedRows, columns: Columns) -> FetchedRows:
    """Return the rows that can be within `columns.limit`, by their timestamps."""
    if part.selection.rows_max <= columns.limit:
        return part
    located = decoded([part], column_names_of([part.selection], TIMES_ONLY))
    times = located.rows.of_numbers(located.timestamp_ns)
    if len(times) <= columns.limit:
        return part
    at = -columns.limit if columns.newest_first else columns.limit - 1
    edge_ns = np.partition(times, at)[at]
    is_leading = times >= edge_ns if columns.newest_first else times <= edge_ns
    [leading] = located.selections_of(is_leading.nonzero()[0])
    return FetchedRows(leading, part.fetched)


def _by_part(batch: EntryBatch, rows: Decoded) -> Iterator[Scanned]:
    return (Scanned.of(batch.slice(*span)) for span in pairwise(rows.edges.tolist()))


def _needle_of(selections: Sequence[PackSelection], columns: Columns) -> Needle | None:
    rows_count = sum(each.rows_max for each in selections)
    if not (columns.search and columns.line) or rows_count < SEARCHED_ROWS_MIN:
        return None
    names = {name for each in selections for name in each.metadata_columns}
    has_rest = selections[0].footer.has_rest
    return columns.search.needle_for(selections[0].streams, None if has_rest else names)


def _are_sparse(selections: Sequence[PackSelection]) -> bool:
    stored_count = sum(each.rows_stored for each in selections)
    wanted_count = sum(each.rows_max for each in selections)
    return (
        stored_count >= SEARCHED_ROWS_MIN
        and wanted_count <= SPARSE_SHARE * stored_count
    )


def _searched(parts: Sequence[FetchedRows], columns: Columns) -> list[Scanned] | None:
    """Search the lines, or pick a few; decode other columns only where there are hits.

    Returns None if decoding all rows is as cheap.
    """
    selections = [part.selection for part in parts]
    needle = _needle_of(selections, columns)
    if needle is None and not (columns.line and _are_sparse(selections)):
        return None
    is_in_time = all(each.is_in_time for each in selections)
    times = [] if is_in_time else column_names_of(selections, TIMES_ONLY)
    located = decoded(parts, times)
    hits = searched_pages(
        *verified(parts, ["line"]),
        located.rows.numbers,
        needle.terms if needle else EVERY_LINE,
    )
    if hits is None:
        return None
    rows, edges = hits.rows, located.edges
    if needle:
        needle.note_hits(len(rows), len(hits.line_bytes))
    batch = located.batch(TIMES_ONLY).take(rows)
    wanted = replace(columns, line=False)
    if len(rows) and (is_in_time or metadata_names_of(selections, wanted)):
        pairs = zip(located.selections_of(rows), parts, strict=True)
        matching = [FetchedRows(some, part.fetched) for some, part in pairs if some]
        names = column_names_of([part.selection for part in matching], wanted)
        batch = decoded(matching, names).batch(wanted)
    batch = replace(batch, line=hits.lines, found=needle.found if needle else "")
    line_bytes = np.diff(np.append(0, hits.line_bytes.cumsum())[edges]).tolist()
    spans = pairwise(rows.searchsorted(edges).tolist())
    return [
        Scanned(batch.slice(*span), *read)
        for span, *read in zip(spans, np.diff(edges).tolist(), line_bytes, strict=True)
    ]
