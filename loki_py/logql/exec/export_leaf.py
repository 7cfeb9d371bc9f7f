"""Exports: all entries that survive the pipeline, as Arrow batches in any order."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.logql import ast
from loki_py.logql.exec.frame import ERROR, ERROR_DETAILS, Frame
from loki_py.logql.exec.portions import in_portions
from loki_py.logql.exec.series import stream_labels
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.stages.pipeline import Pipeline, hints_of
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch
from loki_py.model.label_maps import (
    MAP_TYPE,
    Pairs,
    map_of_labels,
    map_of_pairs,
    pairs_of_columns,
)
from loki_py.model.results import Matrix
from loki_py.scan.evaluators import Shortcuts

BATCH_ROWS_MAX = 16_384

_TIME = pa.timestamp("ns", "UTC")
_TEXT = pa.large_string()


def schema_of(columns: Sequence[str] | None, *, is_metric: bool) -> "pa.Schema":
    """Return the schema of an export.

    Args:
        columns: the labels that get a column each; None puts all labels into maps.
    """
    value = ("value", pa.float64()) if is_metric else ("line", _TEXT)
    if columns is None:
        maps = ["labels"] if is_metric else ["labels", "metadata"]
        labels = [(name, MAP_TYPE) for name in maps]
    else:
        taken = {"timestamp", "line", "value"}
        labels = [(f"{n}_label" if n in taken else n, _TEXT) for n in columns]
    return pa.schema([("timestamp", _TIME), value, *labels])


class ExportEvaluator:
    """Streams the entries of a log query as they are found, without buffering.

    Args:
        labels: see `schema_of`.
        send: called with each batch, on one thread; may block.
    """

    held_bytes = 0

    def __init__(
        self,
        query: ast.LogQuery,
        labels: Sequence[str] | None,
        send: "Callable[[pa.RecordBatch], None]",
    ) -> None:
        self._labels, self._send = labels, send
        self._schema = schema_of(labels, is_metric=False)
        self._tables = StreamTables()
        wants = Wants(
            labels=None if labels is None else frozenset(labels),
            line=True,
            hints=hints_of(query.stages, grouping=None),
        )
        self._pipeline = Pipeline(query.stages, wants)
        self.columns = replace(self._pipeline.columns, in_place=False)
        self.by_line = self._pipeline.by_line
        self.shortcuts: Shortcuts[list[pa.RecordBatch]] = Shortcuts()

    def map(self, batch: EntryBatch) -> "list[pa.RecordBatch]":
        """Return the rows that survive; thread-safe."""
        table = self._tables.of(batch.streams)
        frames = in_portions(
            batch, lambda part: self._pipeline.run(part, table), rows_max=BATCH_ROWS_MAX
        )
        return [self._batch_of(frame) for _, frame in frames if len(frame)]

    def add(self, partial: "list[pa.RecordBatch]") -> None:
        for batch in partial:
            self._send(batch)

    def bytes_of(self, partial: "list[pa.RecordBatch]") -> int:
        return sum(batch.nbytes for batch in partial)

    def _batch_of(self, frame: Frame) -> "pa.RecordBatch":
        if self._labels is None:
            labels = [map_of_labels(*stream_labels(frame)), _other_labels_of(frame)]
        else:
            labels = [
                pa.nulls(len(frame), _TEXT) if values is None else _texts_of(values)
                for values in map(frame.value, self._labels)
            ]
        times = pa.array(frame.timestamp_ns, _TIME)
        return pa.record_batch([times, _texts_of(frame.lines), *labels], self._schema)


def samples_of(matrix: Matrix, columns: Sequence[str] | None) -> "pa.RecordBatch":
    """Return the result of a metric query as one Arrow batch, ordered by series."""
    series = np.arange(len(matrix.labels)).repeat(np.diff(matrix.offsets))
    if columns is None:
        labels = [map_of_labels(matrix.labels, series)]
    else:
        each = list(map(dict, matrix.labels))
        values = (pa.array([one.get(name) for one in each], _TEXT) for name in columns)
        labels = [column.take(pa.array(series)) for column in values]
    times = pa.array(matrix.timestamp_ns[matrix.step], _TIME)
    schema = schema_of(columns, is_metric=True)
    return pa.record_batch([times, pa.array(matrix.value), *labels], schema)


def _other_labels_of(frame: Frame) -> "pa.MapArray":
    """Return structured metadata, parsed labels and errors."""
    errors = {ERROR: frame.error, ERROR_DETAILS: frame.error_details}
    parts = []
    for columns in (frame.metadata, frame.columns, errors):
        texts = {n: _texts_of(each) for n, each in columns.items() if each is not None}
        parts += pairs_of_columns(texts)
    for cells in (*frame.sparse_metadata, *frame.sparse):
        names = pa.array(cells.names, _TEXT).take(pa.array(cells.name))
        parts.append(Pairs(cells.row.astype(np.int64), names, _texts_of(cells.values)))
    return map_of_pairs(parts, len(frame))


def _texts_of(values: pl.Series) -> "pa.LargeStringArray":
    return values.cast(pl.String).to_arrow(compat_level=pl.CompatLevel.oldest())
