"""Decode columns of the selected row groups of a pack. Pure.

Only the wanted column chunks are touched, and each is verified before it is decoded.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.chunks.byte_ranges import Fetched, PackRead
from loki_py.chunks.pack_schema import NANOS_PER_TICK, REST
from loki_py.chunks.pack_selection import PackSelection
from loki_py.chunks.parquet_footer import Excerpt
from loki_py.chunks.parquet_pages import PLAIN_BYTES_MAX, texts_of, viewed_texts
from loki_py.chunks.row_selection import RowSelection, select_rows
from loki_py.errors import CorruptData
from loki_py.model.batch import REST_TYPE, EntryBatch, Rows, Timestamps
from loki_py.model.runs import run_starts
from loki_py.model.scan import Columns

SPARSE_SHARE, SKIPPED_VALUES_MIN = 1 / 4, 16_384
"""Texts are taken out of their pages if at most this share of the rows is selected, and
so many values are skipped. Else that takes more memory or time than pyarrow does."""

_TEXT_TYPE = pa.large_string()
_NOT_TEXTS = frozenset({"timestamp", "nanos", REST})


def _metadata_columns(selection: PackSelection, columns: Columns) -> Mapping[str, str]:
    wanted = columns.metadata
    stored = selection.metadata_columns.items()
    return {name: column for name, column in stored if wanted is None or name in wanted}


def column_names_of(selection: PackSelection, columns: Columns) -> list[str]:
    """Return the columns of the file that hold these columns of a batch."""
    names = ["timestamp", "nanos"] if selection.footer.version > 1 else ["timestamp"]
    names += ["line"] if columns.line else []
    return names + metadata_names_of(selection, columns)


def metadata_names_of(selection: PackSelection, columns: Columns) -> list[str]:
    """Return those of them that hold metadata."""
    names = list(_metadata_columns(selection, columns).values())
    if selection.footer.has_rest and columns.metadata != frozenset():
        names.append(REST)
    return names


@dataclass(frozen=True, slots=True)
class Decoded:
    """Columns of the row groups of a selection, and which of their rows it wants.

    Attributes:
        table: columns with all rows.
        taken: columns with only the wanted ones.
    """

    selection: PackSelection
    table: "pa.Table"
    timestamp_ns: Timestamps
    rows: RowSelection
    taken: Mapping[str, "pa.Array"] = field(default_factory=dict)

    @classmethod
    def of(cls, selection: PackSelection, table: "pa.Table") -> "Decoded":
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

    def selection_of(self, rows: Rows) -> PackSelection:
        """Return some of the wanted rows, ascending, to read their other columns."""
        sizes, skipped = _sizes_and_skipped(self.selection)
        numbers = np.arange(len(self.timestamp_ns)) + np.repeat(skipped, sizes)
        numbers = self.rows.of_numbers(numbers)[rows]
        starts = run_starts(numbers - np.arange(len(numbers)))
        lengths = np.diff(starts, append=len(numbers))
        return self.selection.within(numbers[starts], numbers[starts] + lengths)

    def column(self, name: str | None, kind: "pa.DataType" = _TEXT_TYPE) -> "pa.Array":
        """Return the wanted rows of a column; nulls for None."""
        if name is None:
            return pa.nulls(len(self.rows.stream), kind)
        if name in self.taken:
            return self.taken[name]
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
        if name not in self.taken and self.table[name].null_count == len(self.table):
            return None
        values = self.column(name, REST_TYPE if name == REST else _TEXT_TYPE)
        return None if values.null_count == len(values) else values


def _sizes_and_skipped(selection: PackSelection) -> tuple[Rows, Rows]:
    """Return by selected row group its rows, and the unselected ones' before it."""
    footer, groups = selection.footer, selection.row_groups
    ends = footer.row_ends[groups]
    sizes = ends - footer.row_starts[groups]
    return sizes, ends - np.cumsum(sizes)


def decoded_read(
    selection: PackSelection,
    names: list[str],
    *,
    coded: Sequence[str] = (),
    as_views: bool = False,
) -> PackRead[Decoded]:
    """Return the read of some columns of the file.

    Args:
        coded: those that stay dictionary-encoded.
        as_views: whether lines may be string views, which saves copies of them.
    """
    footer, row_groups = selection.footer, selection.row_groups
    excerpt_of = partial(footer.parquet.excerpt, row_groups)
    excerpt = excerpt_of(names)

    def decode(fetched: Fetched) -> Decoded:
        def bytes_of(some: Excerpt) -> "list[pa.Buffer]":
            return footer.checksums.checked(fetched, some.ranges())

        texts = {*names}.difference(_NOT_TEXTS, coded)
        stored, wanted = sum(excerpt.rows), selection.rows_max
        is_sparse = (
            wanted <= stored * SPARSE_SHARE
            and (stored - wanted) * len(texts) >= SKIPPED_VALUES_MIN
        )
        if not is_sparse:
            texts &= {"line"} if as_views else set()
        if not texts or excerpt.plain_bytes > PLAIN_BYTES_MAX:
            return Decoded.of(selection, _table_of(excerpt, bytes_of(excerpt), coded))
        others, paged = excerpt_of({*names} - texts), excerpt_of(texts)
        decoded = Decoded.of(selection, _table_of(others, bytes_of(others), coded))
        data, rows = bytes_of(paged), decoded.rows.numbers
        if is_sparse:
            return replace(decoded, taken=texts_of(paged, data, rows))
        return replace(decoded, taken={"line": viewed_texts(paged, data, rows)})

    return PackRead(excerpt.ranges(), decode)


def _table_of(
    excerpt: Excerpt, data: Sequence["pa.Buffer"], coded: Sequence[str]
) -> "pa.Table":
    try:
        parquet = pq.ParquetFile(
            excerpt.file_of(data),
            pre_buffer=False,
            read_dictionary=coded,
            # With large strings, pyarrow would ignore `read_dictionary`.
            binary_type=None if coded else pa.large_binary(),
        )
        return parquet.read(use_threads=False)
    except (pa.ArrowException, OSError) as error:
        raise CorruptData(f"{excerpt}: {error}") from error


def _whole(column: "pa.ChunkedArray") -> "pa.Array":
    """Return the column as one array, without copying if it is one already."""
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()
