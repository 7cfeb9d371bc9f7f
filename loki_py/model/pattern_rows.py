"""Rows of patterns: how many lines of a stream had which pattern, and when.

A row counts the lines of one stream and level that had one pattern in one span
of time. The same stream, level, pattern and span may occur in several rows; the code
that merges rows decides how to combine them.
"""

from collections.abc import Mapping
from typing import TypeAlias

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.time_units import NS_PER_S
from loki_py.errors import CorruptData
from loki_py.model.labels import LabelSet, labels_of_canonical
from loki_py.model.matchers import Conditions, selects
from loki_py.model.runs import StreamRuns
from loki_py.model.tombstones import StreamTombstones, Tombstones

SPAN_NS = 10 * NS_PER_S
"""The length of a row's time span; a row's `time` is a multiple of this length."""

PatternRows: TypeAlias = "pa.Table"

TEXTS = pa.dictionary(pa.int32(), pa.string())
TIMESTAMP = pa.timestamp("ns", tz="UTC")
SCHEMA = pa.schema(
    [
        pa.field("stream", TEXTS, nullable=False),
        pa.field("level", TEXTS, nullable=False),
        pa.field("pattern", TEXTS, nullable=False),
        pa.field("time", TIMESTAMP, nullable=False),
        pa.field("lines", pa.float64(), nullable=False),
    ]
)
NO_ROWS: PatternRows = SCHEMA.empty_table()


class RowsBuilder:
    """Collects rows, storing each distinct string once."""

    def __init__(self) -> None:
        self._numbers: tuple[dict[str, int], ...] = ({}, {}, {})
        self._codes: tuple[list[int], ...] = ([], [], [])
        self._counts: list[int] = []
        self._spans: list[int] = []
        self._lines: list[float] = []

    def add(
        self, labels: LabelSet, level: str, pattern: str, samples: Mapping[int, float]
    ) -> None:
        """Add a pattern's line counts, keyed by span number."""
        for numbers, codes, text in zip(
            self._numbers, self._codes, (labels.text, level, pattern), strict=True
        ):
            codes.append(numbers.setdefault(text, len(numbers)))
        self._counts.append(len(samples))
        self._spans += samples
        self._lines += samples.values()

    def rows(self) -> PatternRows:
        counts = np.array(self._counts, np.int64)
        columns = [
            pa.DictionaryArray.from_arrays(
                np.repeat(np.array(codes, np.int32), counts),
                pa.array(list(numbers), pa.string()),
            )
            for codes, numbers in zip(self._codes, self._numbers, strict=True)
        ]
        times = np.array(self._spans, np.int64) * SPAN_NS
        columns.append(pa.array(times).cast(TIMESTAMP))
        columns.append(pa.array(np.array(self._lines, np.float64)))
        return pa.Table.from_arrays(columns, schema=SCHEMA)


def check_rows(rows: "pa.Table") -> PatternRows:
    """Validate rows that come from another process or from a file.

    Raises: CorruptData if they are invalid.
    """
    if rows.schema.remove_metadata() != SCHEMA:
        raise CorruptData(f"rows of patterns have the columns {rows.schema.names}")
    try:
        rows.validate(full=True)
    except pa.ArrowInvalid as error:
        raise CorruptData(f"rows of patterns: {error}") from error
    if any(column.null_count for column in rows.columns):
        raise CorruptData("rows of patterns have nulls")
    return rows.replace_schema_metadata(None)


def selected_rows(
    rows: PatternRows, matchers: Conditions, *, start_ns: int, end_ns: int
) -> PatternRows:
    """Return the rows of matching streams whose spans begin in [start, end).

    Raises: CorruptData if a stream is not a valid label set.
    """
    if not len(rows):
        return rows
    times = rows["time"].cast(pa.int64())
    chosen = pc.and_(pc.greater_equal(times, start_ns), pc.less(times, end_ns))
    streams = rows["stream"].cast(pa.string())
    wanted = [
        text
        for text in streams.unique().to_pylist()
        if selects(matchers, labels_of_canonical(text))
    ]
    chosen = pc.and_(chosen, pc.is_in(streams, pa.array(wanted, pa.string())))
    return rows.filter(chosen)


def live_rows(rows: PatternRows, tombstones: Tombstones) -> PatternRows:
    """Drop the rows whose lines are all deleted or expired.

    Lines deleted by a request with a filter are still counted.
    """
    if not len(rows) or not tombstones:
        return rows
    by_stream, runs = _as_runs(rows, tombstones)
    return rows.filter(pa.array(~by_stream.gone(runs)))


def untouched_rows(rows: PatternRows, tombstones: Tombstones) -> PatternRows:
    """Return the rows that cannot include a deleted or expired line.

    Strings used only by dropped rows are removed from the dictionaries too.
    """
    if not len(rows):
        return rows
    by_stream, runs = _as_runs(rows, tombstones)
    return compacted(rows.filter(pa.array(~by_stream.touched(runs))))


def compacted(rows: PatternRows) -> PatternRows:
    """Return the rows with unused strings removed from their dictionaries."""
    columns = [
        column.cast(pa.string()).combine_chunks().dictionary_encode()
        if column.type == TEXTS
        else column
        for column in rows.columns
    ]
    return pa.Table.from_arrays(columns, schema=SCHEMA)


def texts_count(rows: PatternRows) -> int:
    """Return how many strings the dictionaries hold, whether a row uses them or not."""
    columns = [column for column in rows.columns if column.type == TEXTS]
    return sum(len(column.combine_chunks().dictionary) for column in columns)


def _as_runs(
    rows: PatternRows, tombstones: Tombstones
) -> tuple[StreamTombstones, StreamRuns]:
    texts = rows["stream"].cast(pa.string()).combine_chunks().dictionary_encode()
    streams = [labels_of_canonical(text) for text in texts.dictionary.to_pylist()]
    stream = texts.indices.to_numpy().astype(np.uint32)
    times_ns = rows["time"].cast(pa.int64()).to_numpy()
    return tombstones.over(streams), StreamRuns(
        stream, times_ns, times_ns + SPAN_NS - 1
    )
