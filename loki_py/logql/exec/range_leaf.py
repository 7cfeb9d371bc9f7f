"""Evaluate range aggregations: reduce samples by series and bucket, then by window."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice, pairwise
from typing import NamedTuple

import numpy as np
import polars as pl

from loki_py.errors import LimitExceeded, QueryInvalid
from loki_py.logql.ast import (
    Grouping,
    RangeAggregation,
    RangeFunction,
)
from loki_py.logql.exec.distinct_rows import DistinctRows
from loki_py.logql.exec.frame import (
    LINE,
    Frame,
    Mask,
)
from loki_py.logql.exec.grid import Fields, Ints, Windows
from loki_py.logql.exec.label_keys import (
    Key,
    KeyedLabels,
    LabelPart,
    key_of,
    numbered,
    row_hashes,
)
from loki_py.logql.exec.portions import in_portions
from loki_py.logql.exec.series import (
    distinct_labels,
    label_hashes,
    series_names,
    series_of,
)
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.exec.summaries import SampleBlock, hash_field, summary_of
from loki_py.logql.exec.table import SlicedTable, StepTable, check_series
from loki_py.logql.exec.time_counts import counted
from loki_py.logql.stages.conversions import Converted
from loki_py.logql.stages.pipeline import Pipeline
from loki_py.logql.stages.registry import effects_of
from loki_py.logql.template.bounds import OutputBudget
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet, quote
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.results import Floats, Labels
from loki_py.model.rollups import Rollups
from loki_py.model.runs import TimeRuns
from loki_py.scan.evaluators import Shortcuts

_ORDERED = frozenset(
    {
        RangeFunction.FIRST_OVER_TIME,
        RangeFunction.LAST_OVER_TIME,
        RangeFunction.RATE_COUNTER,
    }
)
"""Functions that depend on the order of rows with equal timestamps.

That order would change if some samples came from shapes and others from lines.
"""

_SERIES_MAX = 1_000_000
"""The maximum number of distinct label sets in one range aggregation.

Series that differ only by hash (see `ProjectedRange`) count as one label set.
"""

CANDIDATES_MAX = 100_000
"""A truncated result is chosen among the first this many label sets of the scan."""

_SERIES_BYTES = 200
"""The approximate memory per label set, excluding the bytes of its key."""

_SAMPLE_BYTES = 48
"""The approximate memory per sample or state, until its window is computed."""

_LABEL_BYTES_MAX = 512 * 1024 * 1024
"""The maximum total size of the keys of a range's label sets."""

_WIDE_ROWS_MAX = 4096
"""The maximum rows per batch when parsers extract all labels.

A template that reads all labels creates a column for every name that occurs in any of
the rows.
"""


@dataclass(frozen=True, slots=True)
class ProjectedRange(RangeAggregation):
    """A range aggregation where the query reads only some labels of each series.

    Attributes:
        shown: the labels that are read.
        merges: whether series that agree in these labels may be merged. If not, a hash
            of all their labels distinguishes them.
    """

    shown: Grouping = Grouping(labels=())  # noqa: RUF009  it is frozen
    merges: bool = False

    def shows(self, name: str) -> bool:
        return (name in self.shown.labels) != self.shown.without


@dataclass(frozen=True, slots=True)
class RangePartial:
    """The samples of one batch.

    Attributes:
        labels: the label sets that `block.series` refers to.
        block: the input for `Summary.add`.
        matched: entries that survived the pipeline.
        failure: the error to raise, if a sample has one.
    """

    labels: Sequence[Labels]
    block: SampleBlock
    matched: int
    failure: QueryInvalid | None = None


class _Samples(NamedTuple):
    """The pipeline's output for one batch.

    Attributes:
        block: the samples with their timestamps; see `Summary.block_of`.
        ranks: each sample's stream hash, which orders samples with equal timestamps;
            meaningful only if `Summary.ranks` is set.
        rows, matched: the row of each sample, and the rows that survived the pipeline.
        budgeted_bytes: the bytes to charge to the budget for template output: the size
            of the label sets if a template set a label, else 0.
        failure: the error of the first sample that has one.
    """

    labels: Sequence[Labels]
    block: SampleBlock
    ranks: Floats
    rows: Rows
    matched: Rows
    budgeted_bytes: int
    failure: QueryInvalid | None


class _LabelSets:
    """Numbers the label sets of partial results, in order of arrival."""

    def __init__(self) -> None:
        self.keys: dict[Key, int] = {}
        self._tuples: dict[Labels, int] = {}

    def renumbered(self, partial: RangePartial) -> SampleBlock:
        """Return the partial result's block, with series numbered by `self.keys`.

        A label set that has no sample is not given a number.
        """
        labels, block = partial.labels, partial.block
        used = np.bincount(block.series, minlength=len(labels)).nonzero()[0].tolist()
        numbers = np.zeros(len(labels), np.int64)
        if isinstance(labels, KeyedLabels):
            numbers[used] = numbered([labels.keys[i] for i in used], self.keys)
        else:
            numbers[used] = [self._number_of(labels[i]) for i in used]
        return replace(block, series=numbers[block.series])

    def truncate(self, count: int, block: SampleBlock) -> SampleBlock:
        """Forget all but the first `count` label sets; return their samples."""
        while len(self.keys) > count:
            self.keys.popitem()
        rows = np.flatnonzero(block.series < count)
        fields = tuple(each[rows] for each in block.fields)
        return SampleBlock(block.series[rows], block.when[rows], fields)

    def _number_of(self, labels: Labels) -> int:
        number = self._tuples.get(labels)
        if number is None:
            number = self.keys.setdefault(key_of(labels), len(self.keys))
            self._tuples[labels] = number
        return number


def joined(partials: Sequence[RangePartial]) -> RangePartial:
    """Merge partial results into one that is equivalent to adding them in order."""
    label_sets = _LabelSets()
    block = SampleBlock.joined([label_sets.renumbered(each) for each in partials])
    failures = (each.failure for each in partials if each.failure is not None)
    matched = sum(each.matched for each in partials)
    labels = KeyedLabels(list(label_sets.keys))
    return RangePartial(labels, block, matched, next(failures, None))


type Samples = Callable[[Frame], Floats]
"""A function that returns each row's sample value; may drop rows and set errors."""


def entries(frame: Frame) -> Floats:
    """Count each row as one."""
    return np.broadcast_to(np.float64(1), len(frame))


def line_bytes(frame: Frame) -> Floats:
    """Return the size in bytes of each line after the pipeline has run."""
    return frame.lines.str.len_bytes().to_numpy().astype(np.float64)


def value_hashes(values: pl.Series) -> Converted:
    """Return a sample for each string that differs from those of other strings."""
    hashes = row_hashes(len(values), [LabelPart.of_columns([""], values)])
    return Converted(hash_field(hashes), np.zeros(len(values), np.bool_), None)


class RangeEvaluator:
    """Evaluate one range aggregation over all windows of a grid.

    Args:
        pipeline: the aggregation's stages.
        series_max: the maximum number of label sets, enforced by `add`; 0 for no limit.
        truncates: drop the samples of label sets beyond CANDIDATES_MAX, instead of
            enforcing `series_max`.

    Attributes:
        rollup_metadata: see `model.rollups.RollupQuery`.
    """

    def __init__(
        self,
        aggregation: RangeAggregation,
        windows: Windows,
        pipeline: Pipeline,
        samples: Samples,
        *,
        series_max: int = 0,
        truncates: bool = False,
    ) -> None:
        self.columns = pipeline.columns
        self.rows_matched = 0
        self.by_line = pipeline.by_line
        self._pipeline = pipeline
        self._samples = samples
        self._windows = windows
        self._series_max, self._truncates = series_max, truncates
        self._hashed = (
            isinstance(aggregation, ProjectedRange) and not aggregation.merges
        )
        self._summary = summary_of(aggregation, windows, hashed=self._hashed)
        self._aggregation = aggregation
        self._grouping = grouping = aggregation.grouping
        self._tables = StreamTables()
        self.is_ordered = aggregation.function in _ORDERED
        self._label_sets = _LabelSets()
        self._label_bytes = 0
        by_labels = grouping is not None and not grouping.without
        can_sum = by_labels and windows.edges_ns is not None
        counts = samples is entries and self._summary.counts
        self._counts_times = can_sum and counts and pipeline.is_empty
        stages = aggregation.range.query.stages
        self.rollup_metadata = pipeline.columns.metadata
        self._takes_rollups = (
            by_labels
            and not windows.has_gaps
            and (counts or samples is line_bytes)
            and all(effects_of(stage).needs_only_labels for stage in stages)
        )

    @property
    def shortcuts(self) -> Shortcuts[tuple[RangePartial, ...]]:
        return Shortcuts(
            from_times=self.map_times if self._counts_times else None,
            from_rollups=self if self._takes_rollups else None,
            of_parts=self.map_parts,
        )

    def map(self, batch: EntryBatch) -> tuple[RangePartial, ...]:
        """Return the samples of a batch, or only its first failure; thread-safe."""
        return self.map_parts(batch, np.array([len(batch)]))[0]

    def map_parts(
        self, batch: EntryBatch, ends: Rows
    ) -> list[tuple[RangePartial, ...]]:
        """Return the result of `map` for each consecutive row range (part) of a batch.

        If a sample has an error, the result of every part is that failure.

        Args:
            ends: the exclusive end row of each part.
        """
        size = _WIDE_ROWS_MAX if self._pipeline.extracts_all else max(len(batch), 1)
        by_part: list[list[RangePartial]] = [[] for _ in ends]
        budget = OutputBudget(len(batch))
        for at in range(0, len(batch), size):
            some = batch.slice(at, min(at + size, len(batch)))
            for start, samples in in_portions(some, self._samples_of):
                budget.add(samples.budgeted_bytes)
                for part, partial in self._partials_of(samples, ends - at - start):
                    if partial.failure is not None:
                        return [(partial,)] * len(ends)
                    by_part[part].append(partial)
        return [*map(tuple, by_part)]

    def _partials_of(
        self, samples: _Samples, ends: Rows
    ) -> Iterator[tuple[int, RangePartial]]:
        """Yield (part index, partial result) for each part that has a matching row."""
        labels, whole = samples.labels, samples.block
        matched = np.diff(samples.matched.searchsorted(ends), prepend=0).tolist()
        edges = pairwise([0, *samples.rows.searchsorted(ends).tolist()])
        for part, own in enumerate(slice(*each) for each in edges):
            if matched[part]:
                fields = tuple(each[own] for each in whole.fields)
                block = SampleBlock(whole.series[own], whole.when[own], fields)
                block = self._summary.block_of(block, samples.ranks[own])
                yield part, RangePartial(labels, block, matched[part], samples.failure)

    def map_times(self, all_runs: Sequence[TimeRuns]) -> tuple[RangePartial, ...]:
        """Return what `map` would, by counting the runs' timestamps."""
        assert self._grouping is not None
        names = tuple(dict.fromkeys(self._grouping.labels))
        partials = []
        for runs in all_runs:
            if len(runs.stream):
                table = self._tables.of(runs.streams)
                labels, block = counted(runs, table, names, self._windows)
                matched = int(block.fields[0].sum())
                partials.append(RangePartial(labels, block, matched))
        return tuple(partials)

    def are_in_one_bucket(self, min_ns: Ints, max_ns: Ints) -> Mask:
        """Return a mask of the time ranges that lie within a single bucket."""
        alike: Mask = self._windows.bucket_of(min_ns) == self._windows.bucket_of(max_ns)
        return alike

    def map_rollups(
        self, streams: Sequence[LabelSet], rollups: Rollups
    ) -> tuple[RangePartial, ...]:
        """Return what `map` would for the entries that the rollups count.

        The pipeline runs once for each distinct stream and level.
        """
        distinct = DistinctRows.of_rollups(streams, rollups)
        frame = self._pipeline.run(distinct.batch, self._tables.of(streams))
        labels, series = series_of(frame, self._grouping)
        passed, at = distinct.expanded(frame.row)
        sums = [rollups.entries]
        if self._samples is line_bytes:
            sums.append(rollups.line_bytes)
        fields: Fields = tuple(each[passed].astype(np.float64) for each in sums)
        bucket = self._windows.bucket_of(rollups.min_ns[passed])
        block = SampleBlock(series[at], bucket, fields)
        matched = int(fields[0].sum())
        return (RangePartial(labels, block, matched, pipeline_failure(frame)),)

    def _samples_of(self, batch: EntryBatch) -> _Samples:
        distinct = None
        if batch.fields is not None:
            has_gaps, times = self._windows.has_gaps, batch.timestamp_ns
            in_gap = self._windows.bucket_of(times) < 0 if has_gaps else None
            distinct = DistinctRows.of(batch, apart=in_gap)
        evaluated = batch if distinct is None else distinct.batch
        frame = self._pipeline.run(evaluated, self._tables.of(batch.streams))
        values = self._samples(frame)
        matched = frame.row if distinct is None else distinct.rows_of(frame.row)
        if self._windows.has_gaps:
            inside = self._windows.bucket_of(frame.timestamp_ns) >= 0
            frame.filter(inside)
            values = values[inside]
        failure = pipeline_failure(frame)
        aggregation, unwrap = self._aggregation, self._aggregation.range.unwrap
        unwrapped = None if unwrap is None else unwrap.label
        names = series_names(frame, self._grouping, unwrapped=unwrapped)
        fields: Fields = (values,)
        if self._hashed:
            fields = (values, hash_field(label_hashes(frame, names)))
        if isinstance(aggregation, ProjectedRange):
            names = list(filter(aggregation.shows, names))
        labels, series = distinct_labels(frame, names)
        ranks = values
        if self._summary.ranks:
            ranks = frame.table.hashes(frame.stream).astype(np.float64)
        rows, block = frame.row, SampleBlock(series, frame.timestamp_ns, fields)
        if distinct is not None:
            rows, at = distinct.expanded(frame.row)
            fields, ranks = tuple(each[at] for each in fields), ranks[at]
            block = SampleBlock(series[at], batch.timestamp_ns[rows], fields)
        size = _key_bytes(labels) if frame.made.keys() - {LINE} else 0
        return _Samples(labels, block, ranks, rows, matched, size, failure)

    def add(self, partial: Sequence[RangePartial]) -> None:
        """Add a batch's partial results; must be called from one thread, in scan order.

        Raises: QueryInvalid if a sample in a window has an error.
        """
        for each in partial:
            self._add(each)

    def _add(self, partial: RangePartial) -> None:
        if partial.failure is not None:
            raise partial.failure
        self.rows_matched += partial.matched
        if not len(partial.block.series):
            return
        keys = self._label_sets.keys
        known = len(keys)
        block = self._label_sets.renumbered(partial)
        if self._truncates and self._series_max:
            # More than `series_max` must remain, so that the result gets its warning.
            count = max(CANDIDATES_MAX, self._series_max + 1)
            block = self._label_sets.truncate(count, block)
        else:
            check_series(len(keys), self._series_max)
        if len(keys) > _SERIES_MAX:
            raise LimitExceeded(
                f"a range of the query has more than {_SERIES_MAX} series; consider "
                "more specific stream selectors, a shorter time range, or fewer "
                "labels to group by",
                status=400,
            )
        self._label_bytes += sum(map(len, islice(reversed(keys), len(keys) - known)))
        if self._label_bytes > _LABEL_BYTES_MAX:
            raise LimitExceeded(
                f"the labels of a range's series have {self._label_bytes} or more "
                f"bytes, which is more than {_LABEL_BYTES_MAX}; consider shorter "
                "labels, or fewer to group by",
                status=400,
            )
        self._summary.add(block)

    @property
    def held_bytes(self) -> int:
        """The approximate memory size of the series and their samples."""
        labels = len(self._label_sets.keys) * _SERIES_BYTES + self._label_bytes
        return labels + self._summary.held * _SAMPLE_BYTES

    def bytes_of(self, partial: Sequence[RangePartial]) -> int:
        """Return the approximate memory size of a partial result."""
        series = sum(len(each.labels) for each in partial)
        samples = sum(len(each.block.series) for each in partial)
        keys = sum(_key_bytes(each.labels) for each in partial)
        return series * _SERIES_BYTES + samples * _SAMPLE_BYTES + keys

    def finish(self) -> SlicedTable:
        """Return the series with a value wherever a window has samples."""
        table = self._summary.finish(list(self._label_sets.keys))
        if self._aggregation.function is RangeFunction.ABSENT_OVER_TIME:
            return _absence(table, self._aggregation.range.query.matchers)
        return table


def _key_bytes(labels: Sequence[Labels]) -> int:
    """Return the total size of the label sets' keys, in bytes.

    Label sets stored as tuples count as 0, because they share the streams' strings.
    """
    return sum(map(len, labels.keys)) if isinstance(labels, KeyedLabels) else 0


def _absence(table: SlicedTable, matchers: Sequence[Matcher]) -> SlicedTable:
    """Return the result of `absent_over_time`: 1 at each step without a point.

    `table` has at most one series. The result has the labels that a missing stream
    would have, taken from the equality matchers.
    """
    counts = Counter(matcher.name for matcher in matchers)
    labels = sorted(
        (matcher.name, matcher.value)
        for matcher in matchers
        if matcher.type is MatchType.EQUAL and counts[matcher.name] == 1
    )

    def slices() -> Iterator[StepTable]:
        (found,) = table.slices()
        steps = np.setdiff1d(np.arange(found.steps_count), found.points().start)
        keys = [key_of(tuple(labels))]
        yield StepTable.of_points(keys, found.steps_count, steps, np.ones(len(steps)))

    return SlicedTable(slices)


def _failed_in(frame: Frame) -> Mask:
    failed = frame.has_error()
    return failed if frame.preserved is None else failed & ~frame.preserved


def pipeline_failure(frame: Frame) -> QueryInvalid | None:
    """Return the error that fails a metric query if a sample has an error label."""
    failed = _failed_in(frame)
    if not failed.any():
        return None
    frame = frame.copy()
    frame.filter(np.arange(len(frame)) == failed.argmax())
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
