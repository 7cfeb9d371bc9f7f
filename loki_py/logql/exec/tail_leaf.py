"""Tail queries: filter each batch with the pipeline and sort its entries by time."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.logql import ast
from loki_py.logql.exec.log_leaf import categories_of, filtering, surviving
from loki_py.logql.exec.series import all_labels, stream_labels
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.stages.pipeline import Pipeline, hints_of
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch, value_bytes_of
from loki_py.model.results import Categories, Indices, Labels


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
    line: "pa.LargeStringArray"
    categories: Categories | None = None

    def __len__(self) -> int:
        return len(self.timestamp_ns)

    def line_bytes(self) -> npt.NDArray[np.int64]:
        return value_bytes_of(self.line)

    def take(self, rows: Indices) -> "TailEntries":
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
            self.line.take(pa.array(rows)),
            categories,
        )


class TailEvaluator:
    """Runs a query's pipeline on batches as they come.

    The stream table of each stream list is cached for the next batch.
    """

    def __init__(self, query: ast.LogQuery, *, categorized: bool) -> None:
        self._categorized = categorized
        self._tables = StreamTables()
        self._filtering = filtering(query.stages)
        hints = hints_of(query.stages, grouping=None)
        self._whole = Pipeline(query.stages, Wants(labels=None, line=True, hints=hints))

    def entries_of(self, batch: EntryBatch) -> TailEntries:
        """Return the entries of the batch that survive, oldest first.

        Entries with equal timestamps are ordered as in queries: by the hash of their
        stream, then by arrival.

        Raises: TemplatesTooLarge.
        """
        table = self._tables.of(batch.streams)
        rows = surviving(self._filtering, batch, table)
        if len(rows) < len(batch):
            batch = batch.take(rows)
        frame = self._whole.run(batch, table)
        times = frame.timestamp_ns
        order = np.argsort(times, kind="stable")
        if not np.diff(times[order]).all():
            order = np.lexsort((table.hashes(frame.stream), times))
        labels, index = (stream_labels if self._categorized else all_labels)(frame)
        return TailEntries(
            labels,
            index[order],
            times[order],
            frame.lines.to_arrow().cast(pa.large_string()).take(pa.array(order)),
            categories_of([frame], order) if self._categorized else None,
        )
