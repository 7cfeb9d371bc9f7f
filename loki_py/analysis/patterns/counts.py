"""Count the masked messages of a scan by service, level and time step.

Rows that have a shape are all counted, without their lines. Of the others, a sample is
masked. Pure.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.analysis.patterns.messages import framed_messages_of, unframed
from loki_py.chunks.pack.rollups import dense_ids
from loki_py.chunks.pack.schema import SERVICE
from loki_py.logql import ast
from loki_py.logql.exec.log_leaf import filtering, surviving
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.prefilter import prefilter_of
from loki_py.logql.shapes.query import CompiledShapes, LeafShapes
from loki_py.logql.stages.pipeline import Pipeline
from loki_py.logql.stages.registry import effects_of
from loki_py.logql.stages.stage import union
from loki_py.model.batch import EntryBatch, Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.levels import DETECTED_LEVEL
from loki_py.model.results import Floats
from loki_py.querier.plan.sampling import INTERVALS, Extent
from loki_py.scan.evaluators import Shortcuts
from loki_py.scan.shape_query import Decided
from loki_py.scan.spec import Scan
from loki_py.shapes.masked import starts_of
from loki_py.shapes.texts import Shapes

SHAPED_BYTES_MAX = 16 << 30
"""With more bytes of lines, even their shapes take too long, and a sample is read."""

MASKED_LINES = 50_000
"""About this many lines without shapes are masked."""

STRATUM_LINES_MIN = 64
"""Of each service and level in a batch, about this many lines are masked at least."""

MESSAGES_MAX = 10_000
"""With more distinct messages, a sample of the rare ones represents them all."""

ADDED_ROWS_MAX = 200_000
"""Counts are summed whenever they have grown by this many rows."""

_FIELD = "message"
_KEY = {"id": pl.UInt64, "service": pl.String, "level": pl.String, "step": pl.Int64}
_GOLDEN_RATIO = 0.618034
_WEIGHT_UNITS = 1 << 20


class Steps(NamedTuple):
    """Step n begins at `first_ns + n * step_ns`."""

    first_ns: int
    step_ns: int


class Counts(NamedTuple):
    """How many lines have each masked message.

    Attributes:
        messages: `id` and `text`, a result of `framed_messages_of`.
        lines: `id`, `service`, `level`, `step` and `weight`, a number of lines.
            Several rows may differ only in their weights.
    """

    messages: pl.DataFrame
    lines: pl.DataFrame

    @property
    def unframed(self) -> pl.DataFrame:
        """The `id`, `frame` and `masked` text of each message."""
        return unframed(self.messages["text"]).with_columns(self.messages["id"])


NO_COUNTS = Counts(
    pl.DataFrame(schema={"id": pl.UInt64, "text": pl.String}),
    pl.DataFrame(schema={**_KEY, "weight": pl.Float64}),
)


def whole_counts(weights: npt.NDArray[np.number], step: Rows | int = 0) -> Rows:
    """Round the weights of ascending steps, so that each step retains its sum.

    Each remainder is carried to the next weight: 1.4 three times gives 1, 2 and 1. The
    first remainder differs by step, so that no position is always rounded down.
    """
    exact = np.round(weights * _WEIGHT_UNITS).astype(np.int64)
    carried = (0.5 + step * _GOLDEN_RATIO) % 1 * _WEIGHT_UNITS
    ends = exact.cumsum() + np.int64(carried)
    counts: Rows = ends // _WEIGHT_UNITS - (ends - exact) // _WEIGHT_UNITS
    return counts


def is_countable(query: ast.LogQuery) -> bool:
    """Return whether shapes can show which lines a query returns, and their text."""
    if any(effects_of(stage).changes_line for stage in query.stages):
        return False
    pipeline = filtering(query.stages)
    shapes = CompiledShapes(query.stages, pipeline.hints, pipeline)
    return not pipeline.columns.line or shapes.whole is not None


def counting(
    query: ast.LogQuery, extent: Extent, steps: Steps
) -> tuple[Scan, "Callable[[float], MessageCounter]"]:
    """Return the scan of a countable query, and what makes a counter for a share."""
    pipeline = filtering(query.stages)
    names = union(pipeline.columns.metadata, frozenset({DETECTED_LEVEL}))
    compiled = CompiledShapes(query.stages, pipeline.hints, pipeline)
    shapes = _MaskedShapes(compiled, is_ordered=False)
    scan = Scan(
        query.matchers,
        extent.start_ns,
        extent.end_ns,
        replace(pipeline.columns, line=True, metadata=names),
        prefilter=prefilter_of(query.stages),
        shapes=shapes if extent.line_bytes <= SHAPED_BYTES_MAX else None,
    )
    return scan, partial(MessageCounter, pipeline, extent, steps)


@dataclass(frozen=True)
class _MaskedShapes(LeafShapes):
    """Adds each row's masked message to its fields."""

    @property
    def replaces_lines(self) -> bool:
        return True

    @property
    def searches(self) -> bool:
        return True

    def parses(self, *, replaces_lines: bool) -> bool:  # noqa: ARG002
        return False  # as for a search, shapes must show all words

    def decided(
        self, shapes: Shapes, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> Decided:
        found = Decided(shapes.row, {}, shapes.row[:0])
        if self.compiled.whole:
            found = super().decided(shapes, streams, stream)
        passing = shapes.take(found.rows)
        texts = framed_messages_of(passing.texts).dictionary_encode()
        return found._replace(fields={**found.fields, _FIELD: texts.take(passing.code)})


class _Partial(NamedTuple):
    """The counts of some rows; the `id` of `lines` is a position in `texts`."""

    texts: "pa.LargeStringArray"
    lines: "pa.Table"
    rows: int


def _joined(parts: Sequence[_Partial]) -> Counts:
    texts, tables, _ = zip(*parts, strict=True)
    messages = pl.DataFrame({"text": pa.concat_arrays(texts)})
    messages = messages.select(id=pl.col("text").hash(), text="text")
    lines = pl.DataFrame(pa.concat_tables(tables)).fill_null("")
    first = starts_of([*map(len, texts)]).repeat([*map(len, tables)])
    ids = messages["id"].gather(lines["id"].to_numpy() + first)
    return Counts(messages, lines.with_columns(ids))


class MessageCounter:
    """A `scans.Collector`; `counts` is complete after `collected`."""

    def __init__(
        self, pipeline: Pipeline, extent: Extent, steps: Steps, share: float
    ) -> None:
        self._pipeline = pipeline
        self._extent = extent
        self._steps = steps
        self._share = share
        self._tables = StreamTables()
        self._added: list[_Partial] = []
        self._added_rows = 0
        self.counts = NO_COUNTS
        self.held_bytes = self.rows_matched = 0
        self.by_line = pipeline.by_line
        self.shortcuts: Shortcuts[_Partial | None] = Shortcuts()

    def map(self, batch: EntryBatch) -> _Partial | None:
        table = self._tables.of(batch.streams)
        rows_read = len(batch)
        if not self._pipeline.is_empty:
            batch = batch.take(surviving(self._pipeline, batch, table))
        if not len(batch):
            return None
        services, service = table.groups((SERVICE,), batch.stream)
        levels, level = _levels_of(batch)
        strata, stratum = dense_ids(service * len(levels) + level)
        step = self._steps_of(batch)
        step_min = step.min()
        steps_count = step.max() - step_min + 1
        cell = stratum * steps_count + (step - step_min)
        if batch.fields is None:
            wanted = MASKED_LINES * rows_read / max(self._extent.rows * self._share, 1)
            rows, weight = _thinned(stratum, cell, wanted / len(batch))
            texts = framed_messages_of(batch.take(rows).line).dictionary_encode()
            key = cell.take(rows) * len(texts.dictionary) + texts.indices.to_numpy()
            keys, key = dense_ids(key)
            weight = np.bincount(key, weight) / self._share
        else:
            texts = batch.fields[_FIELD]
            key = cell * len(texts.dictionary) + texts.indices.to_numpy()
            keys, counts = np.unique(key, return_counts=True)
            weight = counts.astype(np.float64)
        shape = len(strata), steps_count, len(texts.dictionary)
        stratum, step, text = np.unravel_index(keys, shape)
        used, text = dense_ids(text)
        names = [dict(services[n]).get(SERVICE, "") for n in strata // len(levels)]
        lines = {
            "id": text,
            "service": pa.array(names).take(stratum),
            "level": levels.take(strata[stratum] % len(levels)),
            "step": step + step_min,
            "weight": weight,
        }
        return _Partial(texts.dictionary.take(used), pa.table(lines), len(batch))

    def bytes_of(self, partial: _Partial | None) -> int:
        return (
            sum(each.get_total_buffer_size() for each in partial[:2]) if partial else 0
        )

    def add(self, partial: _Partial | None) -> None:
        if partial is None:
            return
        self._added.append(partial)
        self._added_rows += len(partial.lines)
        self.rows_matched += partial.rows
        self.held_bytes += self.bytes_of(partial)
        if self._added_rows > ADDED_ROWS_MAX:
            self.collected()

    def collected(self) -> None:
        if not self._added:
            return
        added = _joined(self._added)
        messages = pl.concat([self.counts.messages, added.messages]).unique("id")
        lines = pl.concat([self.counts.lines, added.lines])
        if len(lines) > ADDED_ROWS_MAX:
            lines = lines.group_by(*_KEY).agg(pl.sum("weight"))
        if len(messages) > MESSAGES_MAX:
            lines = _of_fewer_messages(Counts(messages, lines), seed=self.rows_matched)
            messages = messages.join(lines, "id", "semi")
        self.counts = Counts(messages, lines)
        self._added.clear()
        self._added_rows = 0
        self.held_bytes = int(messages.estimated_size() + lines.estimated_size())

    def _steps_of(self, batch: EntryBatch) -> Rows:
        """Return each row's step. A share's rows are spread over their intervals."""
        times = batch.timestamp_ns
        if self._share < 1 and batch.fields is None:
            _, _, start_ns, end_ns, _ = self._extent
            width_ns = -((start_ns - end_ns) // INTERVALS)
            offsets = (_spread(len(batch)) * width_ns).astype(np.int64)
            times = times - (times - start_ns) % width_ns + offsets
            times = times.clip(max=end_ns - 1)
        return (times - self._steps.first_ns) // self._steps.step_ns


def _levels_of(batch: EntryBatch) -> "tuple[pa.Array, Rows]":
    """Return the distinct levels, and each row's position among them."""
    column = batch.metadata.get(DETECTED_LEVEL, pa.nulls(len(batch), pa.large_string()))
    coded = column.dictionary_encode(null_encoding="encode")
    return coded.dictionary, coded.indices.to_numpy()


def _spread(count: int) -> Floats:
    """Return numbers in [0, 1) that are evenly spread, and follow no cycle of lines."""
    return np.arange(count, dtype=np.float64) * _GOLDEN_RATIO % 1


def _thinned(stratum: Rows, cell: Rows, rate: float) -> tuple[Rows, Floats]:
    """Choose a share of the rows; the weights of each cell add up to all its rows."""
    rates = np.maximum(STRATUM_LINES_MIN / np.bincount(stratum), rate)
    cells, cell = dense_ids(cell)
    key = _spread(len(cell))
    lowest = np.ones(len(cells))
    np.minimum.at(lowest, cell, key)
    rows = np.flatnonzero((key < rates.take(stratum)) | (key == lowest.take(cell)))
    chosen = cell.take(rows)
    return rows, (np.bincount(cell) / np.bincount(chosen)).take(chosen)


def _of_fewer_messages(counts: Counts, *, seed: int) -> pl.DataFrame:
    """Return the lines with MESSAGES_MAX messages; the most frequent half stay exact.

    Of the others, the first of each kind and a weighted sample stay. The rest give
    their lines to a neighbour in sorted order, so no sum of a step changes.
    """
    half = MESSAGES_MAX // 2
    masked = pl.col("masked").str
    kind = pl.struct("frame", words=masked.count_matches(" "), first=masked.head(1))
    chance = pl.col("weight") / pl.col("id").hash(seed)
    priority = pl.when(kind.is_first_distinct()).then(np.inf).otherwise(chance)
    stays = priority.rank("ordinal", descending=True) <= half
    totals = counts.lines.group_by("id").agg(pl.sum("weight"))
    rare = totals.sort("weight", "id").head(-half).join(counts.unframed, "id")
    heir = pl.when(stays).then("id").forward_fill().backward_fill()
    heirs = rare.sort(kind, "masked").select("id", heir=heir)
    lines = counts.lines.join(heirs, "id", "left")
    lines = lines.with_columns(id=pl.coalesce("heir", "id"))
    return lines.group_by(*_KEY).agg(pl.sum("weight"))
