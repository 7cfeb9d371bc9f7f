"""Exports: all entries that survive the pipeline, as Arrow batches in any order."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.logql import ast
from loki_py.logql.exec.frame import ERROR, ERROR_DETAILS, Frame
from loki_py.logql.exec.portions import in_portions, parsed_rows_of
from loki_py.logql.exec.series import stream_labels
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.prefilter import prefilter_of
from loki_py.logql.shapes.query import CompiledShapes, LeafShapes
from loki_py.logql.stages.pipeline import Pipeline, hints_of
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch
from loki_py.model.export_columns import (
    LABELS,
    LINE,
    METADATA,
    TEXT_TYPE,
    TIME_TYPE,
    TIMESTAMP,
    VALUE,
    Column,
    schema_of,
)
from loki_py.model.label_maps import (
    Pairs,
    map_of_labels,
    map_of_pairs,
    pairs_of_columns,
)
from loki_py.model.results import Matrix
from loki_py.scan.evaluators import Shortcuts
from loki_py.scan.spec import Scan

BATCH_ROWS_MAX = 65_536
BATCH_CELLS_MAX = 1 << 19

UNPARSED_RATIO = 4
"""A batch has this many times the lines whose fields could all be extracted at once."""


def batch_rows_of(columns: Sequence[Column]) -> int:
    """Return the maximum number of rows of a batch with these columns."""
    return min(BATCH_CELLS_MAX // len(columns), BATCH_ROWS_MAX)


class ExportEvaluator:
    """Streams the entries of a log query as they are found, without buffering.

    Args:
        send: called with each batch, on one thread; may block.
    """

    held_bytes = 0

    def __init__(
        self,
        query: ast.LogQuery,
        columns: Sequence[Column],
        send: Callable[[pa.RecordBatch], None],
    ) -> None:
        self._query, self._columns, self._send = query, columns, send
        self._schema = schema_of(columns)
        self._tables = StreamTables()
        self._own = {name for name, label in columns if label is None}
        labels = frozenset(label for _, label in columns if label is not None)
        wants = Wants(
            labels=labels if self._own.isdisjoint({LABELS, METADATA}) else None,
            line=LINE in self._own,
            hints=hints_of(query.stages, grouping=None),
        )
        self._pipeline = Pipeline(query.stages, wants)
        self.by_line = self._pipeline.by_line
        self.shortcuts: Shortcuts[list[pa.RecordBatch]] = Shortcuts()

    def scan_of(self, *, start_ns: int, end_ns: int) -> Scan:
        """Return what the export reads; shapes replace the lines that it omits."""
        pipeline, stages = self._pipeline, self._query.stages
        shapes = LeafShapes(
            CompiledShapes(stages, pipeline.hints, pipeline),
            takes_seconds=TIMESTAMP not in self._own,
            is_ordered=False,
        )
        return Scan(
            self._query.matchers,
            start_ns,
            end_ns,
            replace(pipeline.columns, in_place=LINE not in self._own),
            prefilter=prefilter_of(stages),
            shapes=shapes if stages else None,
        )

    def map(self, batch: EntryBatch) -> list[pa.RecordBatch]:
        """Return the rows that survive; thread-safe."""
        table = self._tables.of(batch.streams)
        rows_max = batch_rows_of(self._columns)
        if self._pipeline.extracts_all:
            rows_max = min(rows_max, parsed_rows_of(batch))
        elif not self._own.isdisjoint({LINE, METADATA}) and batch.line is not None:
            rows_max = min(rows_max, UNPARSED_RATIO * parsed_rows_of(batch))
        frames = in_portions(
            batch, lambda part: self._pipeline.run(part, table), rows_max=rows_max
        )
        return [self._batch_of(frame) for _, frame in frames if len(frame)]

    def add(self, partial: list[pa.RecordBatch]) -> None:
        for batch in partial:
            self._send(batch)

    def bytes_of(self, partial: list[pa.RecordBatch]) -> int:
        return sum(batch.nbytes for batch in partial)

    def _batch_of(self, frame: Frame) -> pa.RecordBatch:
        arrays = [
            _OF_ENTRIES[name](frame) if label is None else _label_of(frame, label)
            for name, label in self._columns
        ]
        return pa.record_batch(arrays, self._schema)


def samples_of(matrix: Matrix, columns: Sequence[Column]) -> Iterator[pa.RecordBatch]:
    """Yield the result of a metric query, ordered by series."""
    series = np.arange(len(matrix.labels)).repeat(np.diff(matrix.offsets))
    own = {
        TIMESTAMP: pa.array(matrix.timestamp_ns[matrix.step], TIME_TYPE),
        VALUE: pa.array(matrix.value),
    }
    label_sets = [*map(dict, matrix.labels)]
    by_series = {
        name: pa.array([labels.get(label) for labels in label_sets], TEXT_TYPE)
        for name, label in columns
        if label is not None
    }
    if Column(LABELS) in columns:
        by_series[LABELS] = map_of_labels(matrix.labels, np.arange(len(label_sets)))
    rows_max = batch_rows_of(columns)
    for start in range(0, len(series), rows_max):
        rows = slice(start, start + rows_max)
        arrays = [
            by_series[name].take(series[rows]) if name in by_series else own[name][rows]
            for name, _ in columns
        ]
        yield pa.record_batch(arrays, schema_of(columns))


def _label_of(frame: Frame, name: str) -> pa.LargeStringArray:
    values = frame.error_details if name == ERROR_DETAILS else frame.value(name)
    return pa.nulls(len(frame), TEXT_TYPE) if values is None else _texts_of(values)


def _other_labels_of(frame: Frame) -> pa.MapArray:
    """Return structured metadata, parsed labels and errors."""
    errors = {ERROR: frame.error, ERROR_DETAILS: frame.error_details}
    parts = []
    for columns in (frame.metadata, frame.columns, errors):
        texts = {n: _texts_of(each) for n, each in columns.items() if each is not None}
        parts += pairs_of_columns(texts)
    for cells in (*frame.sparse_metadata, *frame.sparse):
        names = pa.array(cells.names, TEXT_TYPE).take(pa.array(cells.name))
        parts.append(Pairs(cells.row.astype(np.int64), names, _texts_of(cells.values)))
    return map_of_pairs(parts, len(frame))


def _texts_of(values: pl.Series) -> pa.LargeStringArray:
    return values.cast(pl.String).to_arrow(compat_level=pl.CompatLevel.oldest())


_OF_ENTRIES: Mapping[str, Callable[[Frame], pa.Array]] = {
    TIMESTAMP: lambda frame: pa.array(frame.timestamp_ns, TIME_TYPE),
    LINE: lambda frame: _texts_of(frame.lines),
    LABELS: lambda frame: map_of_labels(*stream_labels(frame)),
    METADATA: _other_labels_of,
}
