"""Decode rows of packs for a query: search their lines, then decode the rest. Pure."""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby, pairwise
from typing import NamedTuple

import numpy as np

from loki_py.chunks.pack.decoding import (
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
from loki_py.model.batch import EntryBatch, Timestamps, joined_arrays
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
    def of(cls, batch: EntryBatch) -> Scanned:
        line_bytes = 0 if batch.line is None else batch.total_line_bytes()
        return cls(batch, len(batch), line_bytes)


def scanned(parts: Sequence[FetchedRows], columns: Columns) -> Iterator[Scanned]:
    """Decode each part as `row_read` does, minus rows that the search rules out.

    Adjacent parts with the same column layout are decoded and searched together.
    `columns.limit` applies to all parts together, so they must have no common entry.

    Raises: CorruptData.
    """
    if 0 < columns.limit < sum(part.selection.rows_max for part in parts):
        parts = _leading(parts, columns)
    for alike in _by_layout(parts, columns):
        selections = [part.selection for part in alike]
        if not selections[0]:
            for part in alike:
                yield Scanned.of(row_read(part.selection, columns).decode(part.fetched))
        elif found := _searched(alike, columns):
            yield from found
        else:
            rows = decoded(alike, column_names_of(selections, columns))
            batch = rows.batch(columns)
            for span in pairwise(rows.edges.tolist()):
                yield Scanned.of(batch.slice(*span))


def _by_layout(
    parts: Sequence[FetchedRows], columns: Columns
) -> list[list[FetchedRows]]:
    def layout(part: FetchedRows) -> Hashable:
        return layout_of(part.selection, columns) if part.selection else None

    return [[*group] for _, group in groupby(parts, layout)]


def _leading(parts: Sequence[FetchedRows], columns: Columns) -> Sequence[FetchedRows]:
    """Return the rows that can be within `columns.limit`, with their timestamps."""
    located = [
        decoded(alike, column_names_of([alike[0].selection], TIMES_ONLY))
        for alike in _by_layout(parts, TIMES_ONLY)
    ]
    times = [layout.rows.of_numbers(layout.timestamp_ns) for layout in located]
    if len(all_times := joined_arrays(times)) <= columns.limit:
        return parts
    # The edge is the timestamp of the last row within the limit; its equals stay.
    at = -columns.limit if columns.newest_first else columns.limit - 1
    edge_ns = np.partition(all_times, at)[at]
    leading: list[tuple[PackSelection, Timestamps]] = []
    for layout, part_times in zip(located, times, strict=True):
        rows = np.flatnonzero(
            part_times >= edge_ns if columns.newest_first else part_times <= edge_ns
        )
        by_part = np.split(part_times.take(rows), rows.searchsorted(layout.edges[1:-1]))
        leading += zip(layout.selections_of(rows), by_part, strict=True)
    return [
        FetchedRows(selection, part.fetched, timestamp_ns)
        for part, (selection, timestamp_ns) in zip(parts, leading, strict=True)
    ]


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
    known = [part.timestamp_ns for part in parts if part.timestamp_ns is not None]
    is_in_time = bool(known) or all(each.is_in_time for each in selections)
    located = decoded(
        parts, [] if is_in_time else column_names_of(selections, TIMES_ONLY)
    )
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
    times = joined_arrays(known).take(rows) if known else batch.timestamp_ns
    lacks_times = is_in_time and not known
    names_of = column_names_of if lacks_times else metadata_names_of
    wanted = replace(columns, line=False)
    if len(rows) and names_of(selections, wanted):
        if len(rows) < edges[-1] or not is_in_time:
            pairs = zip(located.selections_of(rows), parts, strict=True)
            parts = [FetchedRows(some, part.fetched) for some, part in pairs if some]
        names = names_of([part.selection for part in parts], wanted)
        batch = decoded(parts, names).batch(wanted)
        times = batch.timestamp_ns if lacks_times else times
    batch = replace(
        batch, timestamp_ns=times, line=hits.lines, found=needle.found if needle else ""
    )
    line_bytes = np.diff(np.append(0, hits.line_bytes.cumsum())[edges]).tolist()
    spans = pairwise(rows.searchsorted(edges).tolist())
    return [
        Scanned(batch.slice(*span), *read)
        for span, *read in zip(spans, np.diff(edges).tolist(), line_bytes, strict=True)
    ]
