"""Decode columns of the selected row groups of packs. Pure.

Only the wanted column chunks are touched, and each is verified before it is decoded.
Row groups of several packs can be decoded as one table. This helps because the fixed
cost per table exceeds the cost of decoding a small service's rows in one pack.
"""

from collections.abc import Collection, Hashable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.chunks.pack.byte_ranges import Fetched, PackRead
from loki_py.chunks.pack.pages import UnsupportedPages, coded_of
from loki_py.chunks.pack.parquet_footer import Excerpt
from loki_py.chunks.pack.row_selection import RowSelection, select_rows
from loki_py.chunks.pack.schema import NANOS_PER_TICK, REST
from loki_py.chunks.pack.selection import PackSelection
from loki_py.errors import Undecodable
from loki_py.model.batch import REST_TYPE, EntryBatch, Rows, Timestamps, joined_arrays
from loki_py.scan.spec import Columns

CHUNKS_MIN = 4
"""Below this many column chunks of metadata, pyarrow is faster than `coded_of`."""

_TEXT_TYPE = pa.large_string()


class FetchedRows(NamedTuple):
    """Rows of a pack, and the bytes of the columns that are to be decoded.

    Attributes:
        timestamp_ns: those of all rows of the runs, if known to be in the time range.
    """

    selection: PackSelection
    fetched: Fetched
    timestamp_ns: Timestamps | None = None


def layout_of(selection: PackSelection, columns: Columns) -> Hashable:
    """Return a key that is equal for selections that can be decoded as one table."""
    metadata = _metadata_columns([selection], columns)
    scan = id(selection.streams), selection.start_ns, selection.end_ns
    return scan, selection.footer.version, selection.footer.has_rest, *metadata.items()


def _metadata_columns(
    selections: Sequence[PackSelection], columns: Columns
) -> Mapping[str, str]:
    return {
        name: column
        for each in selections
        for name, column in each.metadata_columns.items()
        if columns.metadata is None or name in columns.metadata
    }


def column_names_of(selections: Sequence[PackSelection], columns: Columns) -> list[str]:
    """Return the Parquet columns that are needed for these columns of a batch."""
    has_nanos = selections[0].footer.version > 1
    names = ["timestamp", "nanos"] if has_nanos else ["timestamp"]
    names += ["line"] if columns.line else []
    return names + metadata_names_of(selections, columns)


def metadata_names_of(
    selections: Sequence[PackSelection], columns: Columns
) -> list[str]:
    """Return the Parquet columns that are needed for the wanted metadata."""
    names = list(_metadata_columns(selections, columns).values())
    if selections[0].footer.has_rest and columns.metadata != frozenset():
        names.append(REST)
    return names


@dataclass(frozen=True, slots=True)
class Decoded:
    """Decoded columns of the row groups of some selections, and the selected rows.

    Attributes:
        table: the decoded columns, including rows that are not selected.
        ends: for each selection, the table row at which its row groups end (exclusive).
    """

    selections: Sequence[PackSelection]
    table: Mapping[str, pa.Array]
    ends: Sequence[int]
    timestamp_ns: Timestamps
    rows: RowSelection

    @classmethod
    def of(
        cls, selections: Sequence[PackSelection], table: Mapping[str, pa.Array]
    ) -> Decoded:
        row_first, ends = [], [0]
        for each in selections:
            _, skipped = _sizes_and_skipped(each)
            group = each.row_groups.searchsorted(each.row_group)
            row_first.append(each.row_first - skipped[group] + ends[-1])
            ends.append(ends[-1] + each.rows_stored)
        first = selections[0]
        if "timestamp" not in table:
            times = np.full(ends[-1], first.min_ns)  # treat all rows as in range
        else:
            times = table["timestamp"].view(pa.int64()).to_numpy()
        if "nanos" in table:  # version 1 has ns in `timestamp`
            # The product may overflow int64, but the sum then wraps back into range.
            times = times * NANOS_PER_TICK
            times += table["nanos"].to_numpy()
        rows = select_rows(
            joined_arrays([each.stream for each in selections]),
            joined_arrays(row_first),
            joined_arrays([each.rows for each in selections]),
            times,
            start_ns=first.start_ns,
            end_ns=first.end_ns,
        )
        return cls(selections, table, ends[1:], times, rows)

    @property
    def edges(self) -> Rows:
        """Each selection's start index among the wanted rows, then the total count."""
        return self.rows.numbers.searchsorted([0, *self.ends])

    def selections_of(self, rows: Rows) -> list[PackSelection]:
        """Narrow each selection to `rows`, so that other columns can be read for them.

        `rows` are ascending indices into the wanted rows.
        """
        in_pack = joined_arrays([*map(_decoded_rows_of, self.selections)])
        numbers = self.rows.of_numbers(in_pack)[rows]
        spans = pairwise(rows.searchsorted(self.edges).tolist())
        return [
            each.of_rows(numbers[start:end])
            for each, (start, end) in zip(self.selections, spans, strict=True)
        ]

    def column(self, name: str, kind: pa.DataType = _TEXT_TYPE) -> pa.Array:
        """Return the wanted rows of a column."""
        values = self.rows.of_column(self.table[name])
        return values if values.type == kind else values.cast(kind)

    def batch(self, columns: Columns) -> EntryBatch:
        first = self.selections[0]
        metadata = {
            name: values
            for name, column in _metadata_columns(self.selections, columns).items()
            if (values := self._unless_null(column)) is not None
        }
        has_rest = first.footer.has_rest and columns.metadata != frozenset()
        return EntryBatch(
            first.streams,
            self.rows.stream,
            self.rows.of_numbers(self.timestamp_ns),
            self.column("line") if columns.line else None,
            metadata,
            self._unless_null(REST) if has_rest else None,
        )

    def _unless_null(self, name: str) -> pa.Array | None:
        if self.table[name].null_count == self.ends[-1]:
            return None
        values = self.column(name, REST_TYPE if name == REST else _TEXT_TYPE)
        return None if values.null_count == len(values) else values


def _sizes_and_skipped(selection: PackSelection) -> tuple[Rows, Rows]:
    """Return each selected row group's row count, and the rows skipped before it."""
    footer, groups = selection.footer, selection.row_groups
    ends = footer.row_ends[groups]
    sizes = ends - footer.row_starts[groups]
    return sizes, ends - np.cumsum(sizes)


def _decoded_rows_of(selection: PackSelection) -> Rows:
    """Return all rows of the selected row groups, as row numbers in the pack."""
    sizes, skipped = _sizes_and_skipped(selection)
    return np.arange(selection.rows_stored) + np.repeat(skipped, sizes)


def decoded_read(selection: PackSelection, names: Collection[str]) -> PackRead[Decoded]:
    """Return a `PackRead` for some columns of one pack; see `decoded`."""
    return PackRead(
        selection.footer.checksums.covering(_excerpt_of(selection, names).ranges()),
        lambda fetched: decoded([FetchedRows(selection, fetched)], names),
    )


def decoded(parts: Sequence[FetchedRows], names: Collection[str]) -> Decoded:
    """Verify and decode the named columns of one or more packs as one table.

    Args:
        parts: non-empty selections that all have the same `layout_of`.

    Raises: CorruptData.
    """
    selections = [part.selection for part in parts]
    columns: dict[str, pa.Array] = {}
    texts = {*names}.intersection(selections[0].metadata_columns.values())
    if len(texts) * sum(len(each.row_groups) for each in selections) >= CHUNKS_MIN:
        with suppress(UnsupportedPages):
            columns = coded_of(*verified(parts, texts))
    if others := {*names} - columns.keys():
        columns |= columns_of(*verified(parts, others))
    return Decoded.of(selections, columns)


def _excerpt_of(selection: PackSelection, names: Collection[str]) -> Excerpt:
    return selection.footer.parquet.excerpt(selection.row_groups, names)


def verified(
    parts: Sequence[FetchedRows], names: Collection[str]
) -> tuple[Excerpt, list[pa.Buffer]]:
    """Return one excerpt with these columns of all `parts`, and its verified bytes."""
    excerpts, data = [], []
    for selection, fetched, _ in parts:
        excerpts.append(_excerpt_of(selection, names))
        data += selection.footer.checksums.checked(fetched, excerpts[-1].ranges())
    return Excerpt.joined(excerpts), data


def columns_of(excerpt: Excerpt, data: Sequence[pa.Buffer]) -> dict[str, pa.Array]:
    """Decode an excerpt with pyarrow."""
    try:
        parquet = pq.ParquetFile(
            excerpt.file_of(data), pre_buffer=False, binary_type=pa.large_binary()
        )
        table = parquet.read(use_threads=False)
    except (pa.ArrowException, OSError) as error:
        raise Undecodable(f"{excerpt}: {error}") from error
    return {
        name: column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()
        for name, column in zip(table.column_names, table.columns, strict=True)
    }
