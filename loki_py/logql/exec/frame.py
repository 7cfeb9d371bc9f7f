"""Frames: the columnar form of a batch's rows while a pipeline processes them."""

from collections.abc import Collection, Iterator
from copy import copy
from itertools import chain

import numpy as np
import numpy.typing as npt
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.stages.label_cells import Cells
from loki_py.logql.template import bounds
from loki_py.model.batch import (
    EntryBatch,
    StreamIndex,
    Timestamps,
    has_empty,
    null_mask_of,
)

type Mask = npt.NDArray[np.bool_]
type Rows = npt.NDArray[np.int64]

ERROR = "__error__"
ERROR_DETAILS = "__error_details__"
LINE = "__line__"
DUPLICATE_SUFFIX = "_extracted"
_RECOUNT_BYTES_MIN = 1 << 16


class Frame:
    """Rows with labels in three categories: stream, metadata and parsed.

    Label columns are String with null for "has no such label". A parsed label hides a
    metadata label of the same name, and both hide a stream label. Errors are stored
    separately from these categories.

    Attributes:
        line: the current lines; None if nothing reads them.
        columns, sparse: the parsed labels. The names in `sparse` occur nowhere else in
            the frame. A sparse label moves to `columns` when it is accessed by name.
        metadata, sparse_metadata: the same for structured metadata.
        made: the bytes of template output for all rows, by target label; output for
            the line is under LINE.
        labels_bytes: an upper bound on the size of parsed labels: columns may share
            memory, or may have been replaced.
    """

    __slots__ = (
        "columns",
        "error",
        "error_details",
        "labels_bytes",
        "line",
        "made",
        "metadata",
        "preserved",
        "removed",
        "row",
        "sparse",
        "sparse_metadata",
        "stream",
        "table",
        "timestamp_ns",
    )

    def __init__(
        self,
        table: StreamTable,
        *,
        row: Rows,
        stream: StreamIndex,
        timestamp_ns: Timestamps,
        line: pl.Series | None,
    ) -> None:
        self.table = table
        self.row = row
        self.stream = stream
        self.timestamp_ns = timestamp_ns
        self.line = line
        self.metadata: dict[str, pl.Series] = {}
        self.columns: dict[str, pl.Series] = {}
        self.sparse: list[Cells] = []
        self.sparse_metadata: list[Cells] = []
        self.removed: dict[str, Mask] = {}
        self.error: pl.Series | None = None
        self.error_details: pl.Series | None = None
        self.preserved: Mask | None = None
        self.made: dict[str, int] = {}
        self.labels_bytes = 0

    def __len__(self) -> int:
        return len(self.timestamp_ns)

    @property
    def lines(self) -> pl.Series:
        """The current lines; the plan must have requested them."""
        assert self.line is not None
        return self.line

    def parsed_value(self, name: str) -> pl.Series | None:
        """Return the parsed label per row, null where missing; None if all lack it."""
        _make_dense(self.sparse, self.columns, (name,))
        return self.columns.get(name)

    def metadata_value(self, name: str) -> pl.Series | None:
        """Like `parsed_value`, for structured metadata."""
        _make_dense(self.sparse_metadata, self.metadata, (name,))
        return self.metadata.get(name)

    def make_dense(self, names: Collection[str]) -> None:
        """Prepare for access to many labels by name, which the query does not name.

        Raises: TemplatesTooLarge if they need too many columns for so many rows.
        """
        bounds.check_columns(len(names), lines=len(self))
        _make_dense(self.sparse, self.columns, names)
        _make_dense(self.sparse_metadata, self.metadata, names)

    def drop_labels(self) -> None:
        """Free all but the stream labels."""
        self.metadata, self.columns, self.sparse, self.sparse_metadata = {}, {}, [], []

    def value(self, name: str) -> pl.Series | None:
        """Return the label per row, null where missing; None if no row has it.

        This does not expose `__error_details__`; results read it separately.
        """
        return self.error if name == ERROR else self.labelled(name)

    def labelled(self, name: str) -> pl.Series | None:
        """Return the label per row like `value`, but ignore the `error` column."""
        found = _coalesced(self.parsed_value(name), self.metadata_value(name))
        return _coalesced(found, self.stream_value(name))

    def stream_value(self, name: str) -> pl.Series | None:
        """Return the stream label per row, null where missing or removed."""
        column = self.table.column(name)
        if column is None:
            return None
        values = column[pl.Series(self.stream)]
        removed = self.removed.get(name)
        return values if removed is None else with_nulls(values, removed)

    def visible_stream_value(self, name: str) -> pl.Series | None:
        """Return the stream label per row, null where another category hides it."""
        values = self.stream_value(name)
        for columns in (self.columns, self.metadata):
            if values is not None and name in columns:
                values = with_nulls(values, present_in(columns[name]))
        return values

    def stream_has(self, name: str) -> Mask | None:
        """Return a mask of the rows whose stream has the label, even if removed."""
        has = self.table.has(name)
        return None if has is None else has[self.stream]

    def names(self) -> list[str]:
        """Return every label name that some row may have, except error labels."""
        sparse = (cells.names for cells in (*self.sparse, *self.sparse_metadata))
        dense = self.table.names(), self.metadata, self.columns
        return list(dict.fromkeys(chain(*dense, *sparse)))

    def set_parsed(
        self, name: str, values: pl.Series, where: Mask | None = None
    ) -> None:
        """Set a parsed label on the rows in the mask `where` (default: all rows).

        A row whose new value is null is left unchanged.
        """
        if where is not None:
            values = with_nulls(values, ~where)
        old = self.parsed_value(name)
        below = self.metadata_value(name)
        if below is not None:
            self.metadata[name] = with_nulls(below, present_in(values))
        self.columns[name] = values = values if old is None else _over(values, old)
        self._add_labels_bytes(int(values.estimated_size()))

    def add_sparse(self, cells: Cells) -> None:
        """Add parsed labels whose names are not among `names()`."""
        self.sparse.append(cells)
        self._add_labels_bytes(cells.size_bytes)

    def _add_labels_bytes(self, size_bytes: int) -> None:
        self.labels_bytes += size_bytes
        if self.labels_bytes > bounds.LABELS_BYTES_MAX:
            bounds.check_labels(self.count_labels(), lines=len(self))

    def count_labels(self) -> int:
        """Return the size of the parsed labels in bytes.

        Up to _RECOUNT_BYTES_MIN, the upper bound `labels_bytes` is returned instead.
        """
        if self.labels_bytes > _RECOUNT_BYTES_MIN:
            sizes = (values.str.len_bytes().sum() for values in self.columns.values())
            sparse_bytes = sum(cells.size_bytes for cells in self.sparse)
            self.labels_bytes = sum(map(int, sizes)) + sparse_bytes
        return self.labels_bytes

    def remove(self, name: str, where: Mask | None = None) -> None:
        """Remove a label from the rows in the mask `where` (default: all rows).

        This applies to all categories, and to the error labels.
        """
        mask = np.ones(len(self), dtype=np.bool_) if where is None else where
        if name == ERROR and self.error is not None:
            self.error = with_nulls(self.error, mask)
        if name == ERROR_DETAILS and self.error_details is not None:
            self.error_details = with_nulls(self.error_details, mask)
        self.parsed_value(name)
        self.metadata_value(name)
        for columns in (self.columns, self.metadata):
            if name in columns:
                columns[name] = with_nulls(columns[name], mask)
        if self.table.column(name) is not None:
            old = self.removed.get(name)
            self.removed[name] = mask if old is None else old | mask

    def rename(self, source: str, target: str) -> None:
        """Give a label another name; it becomes a parsed label."""
        values = self.labelled(source)
        if values is None:
            return
        self.set_parsed(target, values)
        self.remove(source, present_in(values))
        if source in self.made:
            self.made[target] = self.made.pop(source)

    def output_bytes_except(self, name: str = "") -> int:
        """Return the bytes of template output, except for the label `name`."""
        return sum(self.made.values()) - self.made.get(name, 0)

    def copy(self) -> Frame:
        """Return an equal frame that can be changed independently."""
        clone = copy(self)
        for name in (
            "metadata",
            "columns",
            "sparse",
            "sparse_metadata",
            "removed",
            "made",
        ):
            setattr(clone, name, copy(getattr(self, name)))
        return clone

    def set_error(self, where: Mask, error: str, details: pl.Series) -> None:
        """Set the error of rows; older details stay if the new error has none."""
        if not where.any():
            return
        mask = pl.Series(where)
        old = NULL if self.error is None else self.error
        self.error = pl.Series([error]).zip_with(mask, old)
        old_details = NULL if self.error_details is None else self.error_details
        self.error_details = details.zip_with(
            pl.Series(where & present_in(details)), old_details
        )

    def has_error(self) -> Mask:
        if self.error is None:
            return np.zeros(len(self), dtype=np.bool_)
        return present_in(self.error)

    def filter(self, keep: Mask) -> None:
        if keep.all():
            return
        mask = pl.Series(keep)
        self.row = self.row[keep]
        self.stream = self.stream[keep]
        self.timestamp_ns = self.timestamp_ns[keep]
        if self.line is not None:
            self.line = self.line.filter(mask)
        self.sparse = [cells.filter(keep) for cells in self.sparse]
        self.sparse_metadata = [cells.filter(keep) for cells in self.sparse_metadata]
        for columns in (self.metadata, self.columns):
            for name, values in columns.items():
                columns[name] = values.filter(mask)
        self.removed = {name: old[keep] for name, old in self.removed.items()}
        if self.preserved is not None:
            self.preserved = self.preserved[keep]
        if self.error is not None:
            self.error = self.error.filter(mask)
        if self.error_details is not None:
            self.error_details = self.error_details.filter(mask)


def _make_dense(
    sparse: list[Cells], columns: dict[str, pl.Series], names: Collection[str]
) -> None:
    for index, cells in enumerate(sparse):
        if found := [name for name in names if name in cells.numbers]:
            for name in found:
                checkpoint()
                columns[name] = cells.column(name)
            sparse[index] = cells.without({*found})


NULL = pl.Series([None], dtype=pl.String)
EMPTY = pl.Series([""])
AS_VIEWS = pl.CompatLevel.newest()  # Arrow gets strings without a copy


def present_in(values: pl.Series) -> Mask:
    if not values.null_count():
        return np.ones(len(values), np.bool_)
    # Six times as fast as Polars' `is_not_null`, which builds a query plan per call.
    return ~null_mask_of(values.to_arrow(compat_level=AS_VIEWS))


def true_in(results: pl.Series) -> Mask:
    """Return the results of a comparison, with False for null."""
    if not results.null_count():
        return results.to_numpy()
    flags = results.to_arrow()
    bits = np.unpackbits(np.frombuffer(flags.buffers()[1], np.uint8), bitorder="little")
    return bits.view(np.bool_)[flags.offset :][: len(flags)] & ~null_mask_of(flags)


def or_empty(values: pl.Series) -> pl.Series:
    """Return the values with "" for null, several times as fast as `fill_null`."""
    return _over(values, EMPTY) if values.null_count() else values


def _over(upper: pl.Series, lower: pl.Series) -> pl.Series:
    return upper.zip_with(pl.Series(present_in(upper)), lower)


def _coalesced(upper: pl.Series | None, lower: pl.Series | None) -> pl.Series | None:
    if upper is None or lower is None:
        return lower if upper is None else upper
    return _over(upper, lower)


def with_nulls(values: pl.Series, where: Mask) -> pl.Series:
    return values.zip_with(pl.Series(~where), NULL) if where.any() else values


def constant(value: str | None, count: int) -> pl.Series:
    return pl.repeat(value, count, dtype=pl.String, eager=True)


def frame_of(
    batch: EntryBatch,
    table: StreamTable,
    *,
    metadata_wanted: frozenset[str] | None,
    rows: Rows | None,
    lines: pl.Series | None,
) -> Frame:
    """Return the frame of a batch's rows, with the metadata labels that are wanted.

    A metadata name that the row's stream has as a label is exposed as
    `<name>_extracted`; `metadata_wanted` holds the exposed names, or None for all.

    Args:
        rows: which rows; None for all.
        lines: the lines of the selected rows; None if nothing reads them.
    """
    frame = Frame(
        table,
        row=np.arange(len(batch)) if rows is None else rows,
        stream=batch.stream if rows is None else batch.stream[rows],
        timestamp_ns=batch.timestamp_ns if rows is None else batch.timestamp_ns[rows],
        line=lines,
    )
    for name, values in _metadata_columns(batch, frame, metadata_wanted):
        taken = frame.stream_has(name)
        if taken is None or not taken.any():
            _add_metadata(frame, name, values, metadata_wanted)
            continue
        _add_metadata(frame, name, with_nulls(values, taken), metadata_wanted)
        moved = with_nulls(values, ~taken)
        _add_metadata(frame, name + DUPLICATE_SUFFIX, moved, metadata_wanted)
    return frame


def _add_metadata(
    frame: Frame, name: str, values: pl.Series, wanted: frozenset[str] | None
) -> None:
    if (wanted is not None and name not in wanted) or values.null_count() == len(
        values
    ):
        return
    old = frame.metadata.get(name)
    if old is not None:
        values = _over(old, values)
    frame.metadata[name] = values


def metadata_sources(exposed: frozenset[str]) -> frozenset[str]:
    """Return the names under which the metadata of these labels may be stored."""
    stems = {name.removesuffix(DUPLICATE_SUFFIX) for name in exposed}
    return exposed | stems


def _metadata_columns(
    batch: EntryBatch, frame: Frame, wanted: frozenset[str] | None
) -> Iterator[tuple[str, pl.Series]]:
    """Yield the frame's rows of the wanted metadata; some may stay in it as cells."""
    sources = None if wanted is None else metadata_sources(wanted)
    is_whole = len(frame) == len(batch)
    at = None if is_whole else pl.Series(frame.row.astype(np.uint32))
    for name, column in batch.metadata.items():
        if sources is None or name in sources:
            values = pl.Series(column) if at is None else pl.Series(column)[at]
            is_empty = true_in(values == EMPTY) if has_empty(column) else None
            yield name, values if is_empty is None else with_nulls(values, is_empty)
    if (rest := batch.metadata_rest) is None or sources == frozenset():
        return
    cells = Cells.of_map(rest if is_whole else rest.take(frame.row))
    if sources is None:
        taken = {*frame.table.names(), *batch.metadata, ERROR, ERROR_DETAILS}
        dense = [n for n in cells.names if n in taken or n.endswith(DUPLICATE_SUFFIX)]
        bounds.check_columns(len(dense), lines=len(frame))
        frame.sparse_metadata = [cells.without({*dense})]
    else:
        dense = [name for name in cells.names if name in sources]
    for name in sorted(dense):
        yield name, cells.column(name)
