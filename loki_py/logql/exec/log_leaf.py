"""Log queries: the newest (or oldest) surviving entries, up to a limit."""

import functools
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.encoding import string_views as views
from loki_py.logql import ast
from loki_py.logql.exec.entry_ids import Page, ids_of
from loki_py.logql.exec.frame import Frame, Mask, Rows
from loki_py.logql.exec.label_keys import (
    Hashes,
    KeyedLabels,
    keys_of,
    numbered,
    ranks_of,
)
from loki_py.logql.exec.portions import in_portions, parsed_rows_of
from loki_py.logql.exec.series import (
    all_labels,
    metadata_labels,
    parsed_labels,
    stream_labels,
)
from loki_py.logql.exec.stream_table import StreamTable, StreamTables
from loki_py.logql.prefilter import prefilter_of
from loki_py.logql.shapes.query import CompiledShapes
from loki_py.logql.stages.pipeline import Pipeline, hints_of, split_line_filters
from loki_py.logql.stages.registry import effects_of
from loki_py.logql.stages.stage import Wants
from loki_py.logql.template.bounds import OutputBudget, check_labels
from loki_py.model.batch import (
    EntryBatch,
    StreamIndex,
    array_of,
    concat,
    joined,
    joined_arrays,
)
from loki_py.model.labels import LabelSet
from loki_py.model.results import Categories, Labels, Streams
from loki_py.model.stream_list import labels_at
from loki_py.scan.evaluators import Shortcuts
from loki_py.scan.fragments import no_rows
from loki_py.scan.prefilter import Prefilter
from loki_py.scan.spec import Columns

_SLACK = 8
"""The multiple of the query's limit above which buffered rows are trimmed."""

_STREAMS_UNUSED_MAX = 16
"""The stream count up to which removing unused streams costs more than it saves."""

_PARSED_COPIES = 6
"""With all their fields, returned lines take this many times their size."""

_FRAME_ROWS_MAX = 10_000
"""The maximum number of result rows that go through the whole pipeline at once."""

type LabelSets = tuple[Sequence[Labels], Rows]
"""Distinct label sets, and each row's index in them."""


@dataclass(frozen=True, slots=True)
class LogPartial:
    """The rows of one batch that passed the filters, as unmodified entries."""

    rows: EntryBatch
    matched: int


_NO_ROWS = no_rows((), Columns())


class CompiledLog(NamedTuple):
    """What a log query needs, whatever its times; for any number of queries."""

    filtering: Pipeline
    whole: Pipeline
    prefilter: Prefilter
    shapes: CompiledShapes


def compiled_log(query: ast.LogQuery) -> CompiledLog:
    _, stages = split_line_filters(query.stages)
    hints = hints_of(query.stages, grouping=None)
    # If no stages remain, the pipeline needs no lines: the result then takes them
    # directly from the batches.
    whole = Pipeline(stages, Wants(labels=None, line=bool(stages), hints=hints))
    prefilter = prefilter_of(query.stages)
    shapes = CompiledShapes(query.stages, hints)
    return CompiledLog(filtering(query.stages), whole, prefilter, shapes)


class LogEvaluator:
    """Collect the entries of a log query.

    Each batch is filtered with only the labels that the filters read. The whole
    pipeline runs at the end, on the returned rows only, and without the line filters
    that the stored lines have already passed.

    Attributes:
        rows_skipped: how many rows preceded the page that was last finished.
        tied_ns: the last timestamp of that page, if it is full and a stream has several
            rows at that time.
    """

    def __init__(
        self,
        compiled: CompiledLog,
        *,
        limit: int,
        forward: bool,
        interval_ns: int,
        categorize: bool,
    ) -> None:
        self.limit = limit
        self._forward = forward
        self._interval_ns = interval_ns
        self._categorize = categorize
        self._tables = StreamTables()
        self._filtering, self._whole = compiled.filtering, compiled.whole
        self.columns = self._whole.columns.whole()  # an id needs all metadata
        self._held: list[EntryBatch] = []
        self._rows = _NO_ROWS
        self._held_rows = 0
        self._held_bytes = self._line_bytes = 0
        self._cutoff_ns: int | None = None
        self.rows_matched = self.rows_skipped = 0
        self.tied_ns: int | None = None
        self.keeps_all = self._filtering.is_empty
        self.by_line = self._filtering.by_line
        self.shortcuts: Shortcuts[LogPartial] = Shortcuts()

    def map(self, batch: EntryBatch) -> LogPartial:
        """Return the rows that survive and may be among the result; thread-safe."""
        batch = self._within_cutoff(batch)
        rows: Rows = np.arange(len(batch))
        if len(batch) and not self.keeps_all:
            table = self._tables.of(batch.streams)
            rows = surviving(self._filtering, batch, table)
        matched = len(rows)
        if not matched:
            return LogPartial(_NO_ROWS, 0)
        if matched > self.limit:
            rows = rows[self._best(batch.timestamp_ns[rows])]
        return LogPartial(
            batch if len(rows) == len(batch) else batch.take(rows), matched
        )

    def add(self, partial: LogPartial) -> None:
        """Add a partial result; must be called from one thread, in scan order."""
        self.rows_matched += partial.matched
        if len(partial.rows) == 0:
            return
        self._held.append(partial.rows)
        self._held_rows += len(partial.rows)
        self._held_bytes += partial.rows.held_bytes
        self._line_bytes += partial.rows.total_line_bytes()
        if self._held_rows > self.limit * _SLACK:
            self._trim_to_limit()

    @property
    def held_bytes(self) -> int:
        """The bytes of the buffered rows, and of the result that they will give."""
        copies = _PARSED_COPIES if self._whole.extracts_all else 1
        returned = min(self.limit / (self._held_rows or 1), 1)
        return int(2 * self._held_bytes + copies * returned * self._line_bytes)

    def bytes_of(self, partial: LogPartial) -> int:
        """Return the memory size of a partial result, in bytes."""
        return partial.rows.held_bytes

    def enough(self, bound_ns: int) -> bool:
        """Return whether no unread fragment can contribute.

        Args:
            bound_ns: the newest time of all unread fragments, or the oldest time if the
                query runs forward.
        """
        if self._held_rows < self.limit:
            return False
        if self._forward:
            final = (b.timestamp_ns < bound_ns for b in self._held)
        else:
            final = (b.timestamp_ns > bound_ns for b in self._held)
        return sum(int(np.count_nonzero(mask)) for mask in final) >= self.limit

    def collected(self) -> list[LogPartial]:
        """Return the added rows that may be in the result, merged into few partials.

        Adding them to another evaluator gives the same result.
        """
        if self._held_rows > self.limit:
            self._trim_to_limit()
        # For a backward query the batches are reversed again after joining, because the
        # receiving evaluator also reverses them.
        held = self._held if self._forward else self._held[::-1]
        batches = _joined_batches(held)
        if not self._forward:
            batches.reverse()
        matched = [self.rows_matched, *[0] * len(batches)]
        return [LogPartial(*each) for each in zip(batches, matched, strict=False)]

    def rows(self) -> EntryBatch:
        """Return the first `limit` added rows and their ties, in order of arrival."""
        if self._held_rows > self.limit:
            self._trim_to_limit()
        if any(batch is not self._rows for batch in self._held):
            # Arrival order breaks timestamp ties. A backward query read the newest
            # fragment first, so its batches are reversed to restore that order.
            held = self._held if self._forward else self._held[::-1]
            self._rows = joined([*map(with_used_streams, _joined_batches(held))])
            self._held = [self._rows]
        return self._rows

    def replace_rows_at(self, timestamp_ns: int, rows: EntryBatch) -> None:
        held = self.rows()
        self._held = [
            *filter(len, [held.filter(held.timestamp_ns != timestamp_ns), rows])
        ]
        self._held_rows = sum(map(len, self._held))

    def finish(self, page: Page | None = None) -> Streams:
        # One batch, because each pipeline run has a fixed cost.
        if not len(batch := self.rows()):
            none = _NO_ROWS.timestamp_ns
            categories = categories_of((), none) if self._categorize else None
            found = Streams([], np.zeros(1, np.int64), none, _NO_ROWS.line, categories)
            return _named(found, page, batch, none, none) if page else found
        table = StreamTable(batch.streams)
        table.names()  # the result needs them, and no absent label is then looked up
        frames, label_sets, categorized = [], [], []
        budget = OutputBudget(len(batch))
        labels_bytes = 0
        distinct = stream_labels if self._categorize else all_labels
        run = functools.partial(self._whole.run, table=table)
        rows_max = _FRAME_ROWS_MAX
        if self._whole.extracts_all:
            rows_max = min(rows_max, parsed_rows_of(batch))
        for start, frame in in_portions(batch, run, rows_max=rows_max):
            frame.row = frame.row + start
            budget.add(frame.output_bytes_except())
            labels_bytes += frame.count_labels()
            check_labels(labels_bytes, lines=budget.lines)
            label_sets.append(distinct(frame))
            if self._categorize:
                categorized.append(categorized_labels(frame))
            frame.drop_labels()
            frames.append(frame)
        return self._streams_of(frames, label_sets, categorized, batch, page)

    def _streams_of(
        self,
        frames: Sequence[Frame],
        label_sets: Sequence[LabelSets],
        categorized: Sequence[tuple[LabelSets, LabelSets]],
        batch: EntryBatch,
        page: Page | None,
    ) -> Streams:
        labels, index = _merged(label_sets)
        times = joined_arrays([frame.timestamp_ns for frame in frames])
        stored = joined_arrays([frame.row for frame in frames])
        order = self._query_order(frames, times, labels, index, is_total=bool(page))
        if page:
            self.rows_skipped = page.skipped_count(batch, stored[order])
        order = unspaced = order[self.rows_skipped :][: (page or self).limit]
        if self._interval_ns:
            order = _spaced(order, times, self._interval_ns)
        rank = index[order]
        # NumPy uses a radix sort for small integer types.
        grouped = order[
            rank.astype(np.min_scalar_type(len(labels))).argsort(kind="stable")
        ]
        counts = np.bincount(rank)
        used = counts.nonzero()[0]
        found = Streams(
            labels=labels.take(used),
            offsets=np.concatenate(([0], counts[used].cumsum())),
            timestamp_ns=times[grouped],
            line=_lines_of(frames, batch, grouped),
            categories=categories_of(categorized, grouped)
            if self._categorize
            else None,
        )
        if page is None:
            return found
        if len(unspaced) == page.limit:
            last_ns = int(times[unspaced[-1]])
            streams = batch.stream[batch.timestamp_ns == last_ns]
            kinds = np.unique(frames[0].table.fingerprints(streams))
            self.tied_ns = last_ns if len(kinds) < len(streams) else None
        return _named(found, page, batch, stored[grouped], stored[unspaced])

    def _query_order(
        self,
        frames: Sequence[Frame],
        times: Rows,
        labels: Sequence[Labels],
        index: Rows,
        *,
        is_total: bool,
    ) -> Rows:
        """Return the rows in Loki's order.

        Rows are sorted by time, then by ascending stream hash (in both query
        directions), then by the text of the labels, then by arrival (latest first in a
        backward query). Rows with equal timestamps may be ordered differently if that
        makes no difference to the response, unless the order `is_total`.

        Args:
            times: the timestamps of all rows of the frames.
            labels: distinct label sets of the result.
            index: for each row, the index of its label set in `labels`.
        """
        limit = self.limit
        when = times if self._forward else -times
        order = when.argsort(kind="stable")
        ordered = when[order]
        same_time = ordered[1:] == ordered[:-1]
        if not same_time.any():
            return order
        arrival = np.arange(len(times)) * (1 if self._forward else -1)
        order = np.lexsort((arrival, index, when))
        tied = np.full(len(times), is_total)
        # Rows of one stream with the same labels are ordered by arrival alone.
        stream = joined_arrays([frame.stream for frame in frames])
        kind = stream.astype(np.int64) * len(labels) + index
        # The order of rows with equal timestamps shows in the response if they are in
        # the same result stream, or if an interval is set.
        visible = same_time & (
            self._interval_ns > 0 or index[order[1:]] == index[order[:-1]]
        )
        if (kind[order[1:]] != kind[order[:-1]])[visible].any():
            tied[order[1:][visible]] = tied[order[:-1][visible]] = True
        if 0 < limit < len(order) and same_time[limit - 1]:
            at_limit = times == times[order[limit]]
            if np.ptp(kind[at_limit]):
                tied |= at_limit
        if tied.any():
            streams, texts = _tie_breakers(frames[0].table, stream, labels, index, tied)
            order = np.lexsort((arrival, texts, streams, when))
        return order

    def _within_cutoff(self, batch: EntryBatch) -> EntryBatch:
        cutoff_ns = self._cutoff_ns
        if cutoff_ns is None:
            return batch
        times = batch.timestamp_ns
        return batch.filter(times <= cutoff_ns if self._forward else times >= cutoff_ns)

    def _best(self, timestamp_ns: npt.NDArray[np.int64]) -> Rows:
        """Return the first `limit` rows in query order, plus ties, sorted by row."""
        edge = self._edge_of(timestamp_ns)
        self._update_cutoff(edge)
        keep = timestamp_ns <= edge if self._forward else timestamp_ns >= edge
        return np.flatnonzero(keep)

    def _update_cutoff(self, edge_ns: int) -> None:
        """Record that at least `limit` rows sort at or before the time `edge_ns`.

        Threads may race here: whichever edge is stored last is a valid cutoff.
        """
        known_ns = self._cutoff_ns
        choose = min if self._forward else max
        self._cutoff_ns = edge_ns if known_ns is None else choose(edge_ns, known_ns)

    def _edge_of(self, timestamp_ns: npt.NDArray[np.int64]) -> int:
        at = self.limit - 1 if self._forward else len(timestamp_ns) - self.limit
        return int(np.partition(timestamp_ns, at)[at])

    def _trim_to_limit(self) -> None:
        times = np.concatenate([batch.timestamp_ns for batch in self._held])
        edge = self._edge_of(times)
        self._update_cutoff(edge)
        cut = [self._within_cutoff(batch) for batch in self._held]
        self._held = [batch for batch in cut if len(batch)]
        self._held_rows = sum(map(len, self._held))
        self._held_bytes = sum(batch.held_bytes for batch in self._held)
        self._line_bytes = sum(batch.total_line_bytes() for batch in self._held)


def filtering(stages: Sequence[ast.Stage]) -> Pipeline:
    """Return the pipeline that decides which lines survive the stages."""
    hints = hints_of(stages, grouping=None)
    wants = Wants(labels=frozenset(), line=False, hints=hints)
    return Pipeline(_filtering_stages(stages), wants)


def surviving(pipeline: Pipeline, batch: EntryBatch, table: StreamTable) -> Rows:
    """Return the rows of the batch that pass the pipeline."""
    found = in_portions(batch, lambda part: pipeline.run(part, table).row)
    rows = [row + start if start else row for start, row in found]
    return rows[0] if len(rows) == 1 else np.concatenate(rows)


def _named(
    found: Streams, page: Page, batch: EntryBatch, shown: Rows, ordered: Rows
) -> Streams:
    """Add ids, given the result's rows of the batch as shown and in query order."""
    last = ids_of(batch.take(ordered[-1:])) if len(ordered) == page.limit else [""]
    ids = ids_of(batch.take(shown)) if page.names_all else None
    return replace(found, ids=ids, next_id=last[0])


def _lines_of(
    frames: Sequence[Frame], batch: EntryBatch, rows: Rows
) -> pa.LargeStringArray:
    """Return the lines of `rows`; take them from `batch` if frames have no lines."""
    if frames[0].line is None:
        stored = batch.line
        if views.is_viewed(stored):
            return views.taken(stored, rows).cast(pa.large_string())
        return pc.call_function("array_take", [stored, array_of(pa.int64(), rows)])
    lines, *more = (frame.lines for frame in frames)
    lines = pl.concat([lines, *more]) if more else lines
    taken = lines[pl.Series(rows.astype(np.uint32))]
    return taken.to_arrow(compat_level=pl.CompatLevel.oldest())


def _joined_batches(held: Sequence[EntryBatch]) -> list[EntryBatch]:
    """Concatenate batches that share a stream list, in order of first arrival."""
    by_source: dict[int, list[EntryBatch]] = {}
    for batch in held:
        by_source.setdefault(id(batch.streams), []).append(batch)
    return [concat(batches) for batches in by_source.values()]


def with_used_streams(batch: EntryBatch) -> EntryBatch:
    """Return the batch without its unused streams, unless its stream list is short."""
    if len(batch.streams) <= _STREAMS_UNUSED_MAX:
        return batch
    used, stream = np.unique(batch.stream, return_inverse=True)
    streams = labels_at(batch.streams, used)
    return replace(batch, streams=streams, stream=stream.astype(np.uint32))


def copied(batch: EntryBatch, rows: Rows) -> EntryBatch:
    """Return a copy of the rows that does not pin the batch's line buffers."""
    taken = with_used_streams(batch.take(rows))
    assert taken.line is not None
    return replace(taken, line=taken.line.cast(pa.large_string()))


def _filtering_stages(stages: Sequence[ast.Stage]) -> Sequence[ast.Stage]:
    """Return the leading stages that decide which lines survive."""
    # A parser tests the labels that it extracts against the query's label filters,
    # wherever those are in the pipeline. With such a filter, parsers drop rows too.
    parsers_filter = any(isinstance(s, ast.LabelFilterStage) for s in stages)
    places = [
        place
        for place, effects in enumerate(map(effects_of, stages), 1)
        if effects.drops_rows or (parsers_filter and effects.is_parser)
    ]
    return stages[: max(places, default=0)]


def categorized_labels(frame: Frame) -> tuple[LabelSets, LabelSets]:
    return metadata_labels(frame), parsed_labels(frame)


def categories_of(
    frames: Sequence[tuple[LabelSets, LabelSets]], rows: Rows
) -> Categories:
    """Return the categories of some rows, from each frame's `categorized_labels`."""
    metadata, metadata_index = _merged([each[0] for each in frames])
    parsed, parsed_index = _merged([each[1] for each in frames])
    return Categories(metadata, metadata_index[rows], parsed, parsed_index[rows])


def _merged(parts: Sequence[LabelSets]) -> tuple[KeyedLabels, Rows]:
    """Return the sorted distinct label sets of `parts`, and each row's index."""
    keys = [keys_of(labels) for labels, _ in parts]
    every = sorted(set().union(*keys))
    place_of = {key: place for place, key in enumerate(every)}
    indices = [
        numbered(own, place_of)[index]
        for own, (_, index) in zip(keys, parts, strict=True)
    ]
    return KeyedLabels(every), joined_arrays(indices or [np.zeros(0, np.int64)])


def _tie_breakers(
    table: StreamTable,
    stream: StreamIndex,
    labels: Sequence[Labels],
    index: Rows,
    tied: Mask,
) -> tuple[Hashes, Rows]:
    """Return, for each row, its stream's hash and the rank of its printed labels.

    Both are 0 for rows that are not in the mask `tied`.
    """
    streams = np.zeros(len(tied), np.uint64)
    streams[tied] = table.hashes(stream[tied])
    used, place = np.unique(index[tied], return_inverse=True)
    texts = np.zeros(len(tied), np.int64)
    texts[tied] = ranks_of([LabelSet(labels[i]).text for i in used.tolist()])[place]
    return streams, texts


def _spaced(order: Rows, times: Rows, interval_ns: int) -> Rows:
    """Thin out the rows so that they are at least `interval_ns` apart."""
    distance = np.abs(times[order] - times[order[:1]])
    chosen = []
    at = 0
    while at < len(order):
        chosen.append(at)
        at = int(np.searchsorted(distance, distance[at] + interval_ns))
    return order[np.array(chosen, dtype=np.int64)]
