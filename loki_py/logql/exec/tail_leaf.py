"""Tail queries: filter each batch with the pipeline and sort its entries by time."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.logql import ast
from loki_py.logql.exec.log_leaf import (
    categories_of,
    categorized_labels,
    filtering,
    surviving,
)
from loki_py.logql.exec.series import all_labels, stream_labels
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.stages.pipeline import Pipeline, hints_of
from loki_py.logql.stages.registry import effects_of
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch, StreamIndex, array_of, value_bytes_of
from loki_py.model.results import Categories, Indices, Labels

FILTERED_ROWS_MIN = 500
"""A larger batch is filtered first, with only the labels that the filters read."""


@dataclass(frozen=True, slots=True)
class TailEntries:
    """n entries, oldest first.

    Attributes:
        labels: the label sets that rows refer to.
        labels_index: int64[n], each row's position in `labels`.
        timestamp_ns: int64[n].
        line: large_string[n].
        categories: set if labels are categorized; `labels` then holds only stream
            labels.
    """

    labels: Sequence[Labels]
    labels_index: Indices
    timestamp_ns: Indices
    line: pa.LargeStringArray
    categories: Categories | None = None

    def __len__(self) -> int:
        return len(self.timestamp_ns)

    def line_bytes(self) -> npt.NDArray[np.int64]:
        return value_bytes_of(self.line)

    def take(self, rows: Indices) -> TailEntries:
        categories = self.categories
        if categories is not None:
            categories = Categories(
                categories.structured_metadata,
                categories.structured_metadata_index[rows],
                categories.parsed,
                categories.parsed_index[rows],
            )
        return TailEntries(
            self.labels,
            self.labels_index[rows],
            self.timestamp_ns[rows],
            pc.call_function("array_take", [self.line, array_of(pa.int64(), rows)]),
            categories,
        )


class TailEvaluator:
    """Runs a query's pipeline on batches as they come.

    Attributes:
        is_slow: whether a stage may take long for each line.
    """

    def __init__(self, query: ast.LogQuery, *, categorized: bool) -> None:
        self._categorized = categorized
        self.is_slow = any(effects_of(stage).is_slow for stage in query.stages)
        self._filtering = filtering(query.stages)
        hints = hints_of(query.stages, grouping=None)
        self._whole = Pipeline(query.stages, Wants(labels=None, line=True, hints=hints))

    def entries_of(self, batch: EntryBatch) -> tuple[TailEntries, StreamIndex]:
        """Return the batch's surviving entries, oldest first, and their streams.

        Entries with equal timestamps are ordered as in queries: by the hash of their
        stream, then by arrival.

        Raises: TemplatesTooLarge.
        """
        table = StreamTable(batch.streams)
        if self.is_slow or len(batch) > FILTERED_ROWS_MIN:
            rows = surviving(self._filtering, batch, table)
            batch = batch.take(rows) if len(rows) < len(batch) else batch
        frame = self._whole.run(batch, table)
        times = frame.timestamp_ns
        order = np.argsort(times, kind="stable")
        if not np.diff(times[order]).all():
            order = np.lexsort((table.hashes(frame.stream), times))
        labels, index = (stream_labels if self._categorized else all_labels)(frame)
        entries = TailEntries(
            labels,
            index[order],
            times[order],
            frame.lines.to_arrow().cast(pa.large_string()).take(pa.array(order)),
            categories_of([categorized_labels(frame)], order)
            if self._categorized
            else None,
        )
        return entries, frame.stream[order]
