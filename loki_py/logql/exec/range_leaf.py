"""Range aggregations: samples into (series, bucket) states, states into windows."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import TypeAlias

import numpy as np
import pyarrow as pa

from loki_py.errors import LimitExceeded, QueryInvalid
from loki_py.logql.ast import RangeAggregation, RangeFunction
from loki_py.logql.exec.frame import (
    DUPLICATE_SUFFIX,
    LINE,
    Frame,
    Mask,
    metadata_sources,
)
from loki_py.logql.exec.grid import Fields, Ints, Windows
from loki_py.logql.exec.portions import in_portions
from loki_py.logql.exec.series import combined, series_of
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.exec.summaries import Block, summary_of
from loki_py.logql.exec.table import SlicedTable, label_order
from loki_py.logql.exec.time_counts import counted
from loki_py.logql.stages.pipeline import Pipeline
from loki_py.logql.stages.promoted import AskedFields, TalliedField
from loki_py.logql.template.bounds import Held
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet, quote
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.results import Floats, Labels
from loki_py.model.runs import TimeRuns
from loki_py.model.tallies import LEVEL, Tallies

_SERIES_MAX = 1_000_000
"""Series that a range may have: about 0.5 GB of label sets."""

_SERIES_BYTES = 500
"""About what a series' label set takes in memory, besides long values."""

_SAMPLE_BYTES = 48
"""About what a sample or state takes, until its window has its value."""

_LABEL_BYTES_MAX = 512 * 1024 * 1024
"""What the values of their labels may take together."""

_WIDE_ROWS_MAX = 4096
"""Rows whose labels are all extracted at a time: each name that one of them has
is a column for all of them."""


@dataclass(frozen=True, slots=True)
class RangePartial:
    """The samples of one batch.

    Attributes:
        labels: the batch's series.
        block: what the summary takes.
        kept: entries that survived the pipeline.
        failure: an error to raise, where a sample has one.
        made: the bytes of the labels, where templates made some of them.
    """

    labels: Sequence[Labels]
    block: Block
    kept: int
    failure: QueryInvalid | None = None
    made: int = 0


def joined(partials: Sequence[RangePartial]) -> RangePartial:
    """Return one partial result with the effect of all, added in order."""
    ids: dict[Labels, int] = {}
    series = []
    for each in partials:
        places = [ids.setdefault(labels, len(ids)) for labels in each.labels]
        series.append(np.array(places, np.int64)[each.block.series])
    blocks = [each.block for each in partials]
    fields = zip(*(block.fields for block in blocks), strict=True)
    block = Block(
        np.concatenate(series),
        np.concatenate([block.when for block in blocks]),
        tuple(map(np.concatenate, fields)),
    )
    failures = (each.failure for each in partials if each.failure is not None)
    kept = sum(each.kept for each in partials)
    return RangePartial(list(ids), block, kept, next(failures, None))


Samples: TypeAlias = Callable[[Frame], Floats]
"""A value for each row of a frame; may drop rows and set errors."""


def entries(frame: Frame) -> Floats:
    """Count each row as one."""
    return np.broadcast_to(np.float64(1), len(frame))


def line_bytes(frame: Frame) -> Floats:
    """Return the bytes of each line, as the pipeline left it."""
    return frame.lines.str.len_bytes().to_numpy().astype(np.float64)


class RangeEvaluator:
    """Evaluate one range aggregation over all windows of a grid.

    Args:
        pipeline: the aggregation's stages.

    Attributes:
        fields: what suffices of lines; None where they are needed.
        counts_times: whether the runs of a unit suffice, see `map_times`.
        takes_tallies: whether `map_tallies` can do what `map` does, see `sums`.
    """

    def __init__(
        self,
        aggregation: RangeAggregation,
        windows: Windows,
        pipeline: Pipeline,
        samples: Samples,
    ) -> None:
        self.columns = pipeline.columns
        self.rows_kept = 0
        self.by_line = pipeline.by_line
        self._pipeline = pipeline
        self._samples = samples
        self._windows = windows
        self._summary = summary_of(aggregation, windows)
        self._aggregation = aggregation
        self._grouping = grouping = aggregation.grouping
        self._tables = StreamTables()
        self.fields = None
        if pipeline.promoted is not None:
            self.fields = AskedFields(pipeline.promoted, self._tables)
        self._ids: dict[Labels, int] = {}
        self._label_bytes = 0
        # Tallies by a field may have what the stages need of lines.
        stages = aggregation.range.query.stages
        self._tallied = (
            None if pipeline.is_empty else TalliedField.of(stages, pipeline.promoted)
        )
        by_labels = grouping is not None and not grouping.without
        can_sum = by_labels and windows.edges_ns is not None
        counts = samples is entries and self._summary.counts
        self.counts_times = can_sum and counts and pipeline.is_empty
        self.takes_tallies = can_sum and (
            (pipeline.is_empty and (counts or samples is line_bytes))
            or (self._tallied is not None and counts)
        )

    def map(self, batch: EntryBatch) -> tuple[RangePartial, ...]:
        """Return the samples of a batch; thread-safe."""
        rows = _WIDE_ROWS_MAX if self._pipeline.extracts_all else max(len(batch), 1)
        partials = []
        held = Held(len(batch))
        for at in range(0, len(batch), rows):
            part = batch.slice(at, min(at + rows, len(batch)))
            for _, partial in in_portions(part, self._mapped):
                held.add(partial.made)
                partials.append(partial)
        return tuple(partials)

    def map_times(self, pieces: Sequence[TimeRuns]) -> tuple[RangePartial, ...]:
        """Return the counts of runs, as `map` would; where `counts_times`."""
        assert self._grouping is not None
        names = tuple(dict.fromkeys(self._grouping.labels))
        partials = []
        for runs in pieces:
            if len(runs.stream):
                table = self._tables.of(runs.streams)
                labels, block = counted(runs, table, names, self._windows)
                kept = int(block.fields[0].sum())
                partials.append(RangePartial(labels, block, kept))
        return tuple(partials)

    def sums(
        self,
        streams: Sequence[LabelSet],
        metadata_names: Sequence[str],
        *,
        has_rest: bool,
    ) -> bool:
        """Return whether the streams' tallies have all labels that are grouped by."""
        assert self._grouping is not None
        names = frozenset(self._grouping.labels)
        stored = metadata_sources(names).intersection(metadata_names)
        if self._tallied is not None:
            wanted = self.columns.metadata
            return wanted is not None and not (
                wanted and (has_rest or wanted.intersection(metadata_names))
            )
        if not stored:
            return not (has_rest and names)
        is_by_level = stored == {LEVEL} and names.isdisjoint({LEVEL + DUPLICATE_SUFFIX})
        return (
            is_by_level and not has_rest and self._tables.of(streams).has(LEVEL) is None
        )

    def chosen(self, streams: Sequence[LabelSet], tallies: Tallies) -> Tallies | None:
        """Return the tallies that answer the query; None if there are none."""
        if self._tallied is None:
            return tallies
        shape, text = self._tallied.shape, self._tallied.text
        if text:
            return tallies.of_field(text, shape, as_text=True)
        names = list(self._fields_needed(streams))
        # Any field tells how many lines there are that the parser reads.
        names = names or [name for name, own in tallies.fields if own == shape][:1]
        if len(names) != 1:
            return None
        return tallies.of_field(names[0], shape, as_text=False)

    def _fields_needed(self, streams: Sequence[LabelSet]) -> frozenset[str]:
        assert self.fields is not None
        return self.fields.needed_of(streams, np.arange(len(streams), dtype=np.uint32))

    def are_alike(self, min_ns: Ints, max_ns: Ints) -> Mask:
        """Return which spans of time lie within a single bucket."""
        alike: Mask = self._windows.bucket_of(min_ns) == self._windows.bucket_of(max_ns)
        return alike

    def map_tallies(
        self, streams: Sequence[LabelSet], tallies: Tallies
    ) -> tuple[RangePartial, ...]:
        """Return the same as `map` would for the tallied entries."""
        assert self._grouping is not None
        if self._tallied is not None:
            return self._map_values(streams, tallies)
        names = tuple(dict.fromkeys(self._grouping.labels))
        groups, code = self._tables.of(streams).groups(names, tallies.stream)
        levels = [((LEVEL, level),) if level else () for level in tallies.levels]
        if LEVEL not in names:
            levels, level = [()], np.zeros_like(tallies.level)
        else:
            level = tallies.level
        codes = [(code, len(groups)), (level, len(levels))]
        first, series = combined(codes, len(tallies))
        pairs = zip(code[first].tolist(), level[first].tolist(), strict=True)
        labels = [tuple(sorted((*groups[a], *levels[b]))) for a, b in pairs]
        fields: Fields = (tallies.entries.astype(np.float64),)
        if self._samples is line_bytes:
            fields = (*fields, tallies.line_bytes.astype(np.float64))
        bucket = self._windows.bucket_of(tallies.min_ns)
        kept = int(tallies.entries.sum())
        return (RangePartial(labels, Block(series, bucket, fields), kept),)

    def _map_values(
        self, streams: Sequence[LabelSet], tallies: Tallies
    ) -> tuple[RangePartial, ...]:
        """Do the same for tallies by a field: the pipeline runs once for each value."""
        sizes = len(streams), len(tallies.levels)
        codes = tallies.stream.astype(np.int64), tallies.level
        first, at = combined(list(zip(codes, sizes, strict=True)), len(tallies))
        values = [tallies.levels[code] for code in codes[1][first].tolist()]
        assert self._tallied is not None
        lines = fields = None
        if text := self._tallied.text:
            pairs = [value and f"{text}={value}" for value in values]
            lines = pa.array(pairs, pa.large_string())
        else:
            column = pa.array([value or None for value in values], pa.large_string())
            fields = dict.fromkeys(self._fields_needed(streams), column)
        times = tallies.min_ns[first]
        batch = EntryBatch(streams, tallies.stream[first], times, lines, fields=fields)
        frame = self._pipeline.run(batch, self._tables.of(streams))
        labels, series = series_of(frame, self._grouping)
        series_at = np.full(len(first), -1)
        series_at[frame.row] = series
        series = series_at[at]
        kept = series >= 0
        entries = tallies.entries[kept]
        bucket = self._windows.bucket_of(tallies.min_ns[kept])
        block = Block(series[kept], bucket, (entries.astype(np.float64),))
        failure = pipeline_failure(frame)
        return (RangePartial(labels, block, int(entries.sum()), failure),)

    def _mapped(self, batch: EntryBatch) -> RangePartial:
        frame = self._pipeline.run(batch, self._tables.of(batch.streams))
        values = self._samples(frame)
        kept = len(frame)
        if self._windows.has_gaps:
            inside = self._windows.bucket_of(frame.timestamp_ns) >= 0
            frame.filter(inside)
            values = values[inside]
        failure = pipeline_failure(frame)
        unwrap = self._aggregation.range.unwrap
        without = None if unwrap is None else unwrap.label
        labels, series = series_of(frame, self._grouping, without_label=without)
        ranks = values
        if self._summary.ranks:
            ranks = frame.table.hashes(frame.stream).astype(np.float64)
        block = self._summary.block_of(series, frame.timestamp_ns, values, ranks)
        made = value_bytes(labels) if frame.made.keys() - {LINE} else 0
        return RangePartial(labels, block, kept, failure, made)

    def add(self, partials: Sequence[RangePartial]) -> None:
        """Take the partial results of a batch; one thread, in unit order.

        Raises: QueryInvalid where a sample in a window has an error.
        """
        for partial in partials:
            self._add(partial)

    def enough(self, _bound_ns: int) -> bool:
        return False

    def _add(self, partial: RangePartial) -> None:
        if partial.failure is not None:
            raise partial.failure
        self.rows_kept += partial.kept
        if not len(partial.block.series):
            return
        ids = self._ids
        known = len(ids)
        places = [ids.setdefault(one, len(ids)) for one in partial.labels]
        if len(ids) > _SERIES_MAX:
            raise LimitExceeded(
                f"a range of the query has more than {_SERIES_MAX} series; consider "
                "more specific stream selectors, a shorter time range, or fewer "
                "labels to group by",
                status=400,
            )
        self._label_bytes += value_bytes(islice(reversed(ids), len(ids) - known))
        if self._label_bytes > _LABEL_BYTES_MAX:
            raise LimitExceeded(
                f"the labels of a range's series have {self._label_bytes} or more "
                f"bytes, which is more than {_LABEL_BYTES_MAX}; consider shorter "
                "labels, or fewer to group by",
                status=400,
            )
        series = np.array(places, dtype=np.int64)[partial.block.series]
        self._summary.add(series, partial.block)

    @property
    def held_bytes(self) -> int:
        """About what the series and their samples take in memory."""
        labels = len(self._ids) * _SERIES_BYTES + self._label_bytes
        return labels + self._summary.held * _SAMPLE_BYTES

    def bytes_of(self, partial: Sequence[RangePartial]) -> int:
        """Return about what a partial result takes in memory."""
        series = sum(len(each.labels) for each in partial)
        samples = sum(len(each.block.series) for each in partial)
        made = sum(each.made for each in partial)
        return series * _SERIES_BYTES + samples * _SAMPLE_BYTES + made

    def finish(self) -> SlicedTable:
        """Return the series with a value wherever a window has samples."""
        width = max(self._windows.buckets, self._windows.grid.count)
        labels = list(self._ids)
        order = label_order(labels)
        place = np.empty_like(order)
        place[order] = np.arange(len(order))
        valued = self._summary.finish(place)
        table = SlicedTable([labels[i] for i in order.tolist()], width, valued)
        if self._aggregation.function is RangeFunction.ABSENT_OVER_TIME:
            return _absence(table, self._aggregation.range.query.matchers)
        return table


def value_bytes(series: Iterable[Labels]) -> int:
    """Return how long the values of all labels are together."""
    return sum(len(value) for labels in series for _, value in labels)


def _absence(table: SlicedTable, matchers: Sequence[Matcher]) -> SlicedTable:
    """Return the one series that is 1 wherever none of the table has a point.

    It has the labels that a missing stream would have.
    """
    counts = Counter(matcher.name for matcher in matchers)
    labels = sorted(
        (matcher.name, matcher.value)
        for matcher in matchers
        if matcher.type is MatchType.EQUAL and counts[matcher.name] == 1
    )

    def valued(start: int, end: int) -> tuple[Floats, Mask]:
        slices = (each.present.any(axis=0) for each in table.slices())
        nowhere: Mask = ~np.logical_or.reduce(list(slices)).reshape(1, -1)
        return np.ones(nowhere.shape)[start:end], nowhere[start:end]

    return SlicedTable([tuple(labels)], table.width, valued)


def pipeline_failure(frame: Frame) -> QueryInvalid | None:
    """Return the error that a metric query ends with where a sample has one."""
    failed = frame.has_error()
    if frame.preserved is not None:
        failed = failed & ~frame.preserved
    if not failed.any():
        return None
    frame = frame.copy()
    frame.filter(failed)
    labels, index = series_of(frame, None)
    pairs = labels[int(index[0])]
    kind = dict(pairs).get("__error__", "")
    text = "{" + ", ".join(f"{name}={quote(value)}" for name, value in pairs) + "}"
    return QueryInvalid(
        f"pipeline error: '{kind}' for series: '{text}'.\n"
        "Use a label filter to intentionally skip this error. "
        f'(e.g | __error__!="{kind}").\n'
        "To skip all potential errors you can match empty errors."
        '(e.g __error__="")\n'
        "The label filter can also be specified after unwrap. "
        '(e.g | unwrap latency | __error__="" )\n'
    )
