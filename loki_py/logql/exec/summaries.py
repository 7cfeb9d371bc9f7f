"""Summaries: collect samples by series, and compute the windows' values at the end."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import pairwise
from typing import NamedTuple

import numpy as np
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import LimitExceeded
from loki_py.logql import ast
from loki_py.logql.ast import RangeFunction
from loki_py.logql.exec.grid import Fields, Ints, Windows
from loki_py.logql.exec.label_keys import Hashes, Key, ranks_of
from loki_py.logql.exec.reductions import (
    COUNT,
    FUNCTIONS,
    RATE_OF_ENTRIES,
    SampleFunction,
)
from loki_py.logql.exec.table import SlicedTable, StepTable, expanded
from loki_py.logql.exec.whole_windows import counter_rates, distinct_counts, quantiles
from loki_py.model.results import Floats

SLICE_CELLS = 250_000
"""The target number of non-empty buckets in one slice of the result table.

A series is never split between slices.
"""

_HELD_STATES_MAX = 1_000_000
"""The number of buffered states above which they are merged by series and bucket.

The number must also have doubled since the last merge.
"""

_SAMPLES_MAX = 30_000_000
"""The maximum number of distinct states in one range aggregation, about 1.4 GB.

For functions that need every sample, it limits the samples instead.
"""


@dataclass(frozen=True, slots=True)
class SampleBlock:
    """Samples or states, as columns.

    Attributes:
        series: for each row, the index of its label set.
        when: each row's timestamp or bucket.
        fields: each row's sample or state. If series are hashed, the last field
            distinguishes series with the same label set: see `hash_field`.
    """

    series: Ints
    when: Ints
    fields: Fields

    @classmethod
    def joined(cls, blocks: Sequence[SampleBlock]) -> SampleBlock:
        """Concatenate one or more blocks that use the same series numbers."""
        if len(blocks) == 1:
            return blocks[0]
        columns = ((block.series, block.when, *block.fields) for block in blocks)
        series, when, *fields = map(np.concatenate, zip(*columns, strict=True))
        return cls(series, when, tuple(fields))


def hash_field(hashes: Hashes) -> Floats:
    """Return 62 bits of each hash as a finite float, so that it can be a field."""
    return (hashes >> np.uint64(2)).view(np.float64)


class WindowRuns(NamedTuple):
    """Runs of consecutive steps whose windows hold the same samples or states.

    Each array has one element per run. A run has `length` steps from `start` on, and
    its samples or states are those at the positions [lows, highs).
    """

    series: Ints
    start: Ints
    length: Ints
    lows: Ints
    highs: Ints


Valued = Callable[[WindowRuns], tuple[WindowRuns, Floats]]
"""A function that evaluates runs of steps, and returns the runs and their values.

It splits a run whose value differs from step to step.
"""


class Summary(ABC):
    """Accumulates samples or their states until the scan is complete.

    Attributes:
        ranks: whether `block_of` needs ranks to order samples with equal timestamps.
        counts: whether only the number of samples matters; a block may then hold
            counts by bucket as its one field.
        held: how many samples or states are retained.
    """

    ranks = False
    counts = False
    _steps_per_cell = 1
    """An estimate of how many runs in the result one non-empty bucket can produce."""

    def __init__(self, windows: Windows, *, hashed: bool) -> None:
        self.held = 0
        self._windows = windows
        self._hashed = hashed
        self._blocks: list[SampleBlock] = []

    @abstractmethod
    def block_of(self, samples: SampleBlock, ranks: Floats) -> SampleBlock:
        """Convert timestamped samples into a block for `add`; thread-safe."""

    @abstractmethod
    def _by_cell(self, block: SampleBlock) -> tuple[Ints, Valued]:
        """Return the non-empty cells in order, and a function that evaluates runs.

        A cell is series * buckets + bucket; the `lows` and `highs` of the runs index
        the returned cells.
        """

    def add(self, block: SampleBlock) -> None:
        """Add a block whose series are numbered for the whole query."""
        self._blocks.append(block)
        self.held += len(block.series)
        self._compact()

    def _compact(self) -> None:
        if self.held > _SAMPLES_MAX:
            raise LimitExceeded(
                f"a range of the query has more than {_SAMPLES_MAX} samples by series "
                "and time; consider fewer streams, a shorter time range, or fewer "
                "labels to group by",
                status=400,
            )

    def finish(self, keys: Sequence[Key]) -> SlicedTable:
        """Return the series, ordered by labels or by hash.

        `keys` holds the label sets, indexed by series number.
        """
        if not self._blocks:
            none = np.zeros(0, np.int64)
            empty = StepTable(
                [], self._windows.grid.count, none, none, none, np.zeros(0)
            )
            return SlicedTable(lambda: iter([empty]))
        block = SampleBlock.joined(self._blocks)
        self._blocks = [block]
        if self._hashed:
            block, labels, _ = _by_hash(block)
        else:
            rank = ranks_of(keys)
            block, labels = replace(block, series=rank[block.series]), rank.argsort()
        series_keys = np.array(keys, object)[labels].tolist()
        return SlicedTable(partial(self._slices, series_keys, *self._by_cell(block)))

    def _slices(
        self, keys: list[Key], cell: Ints, valued: Valued
    ) -> Iterator[StepTable]:
        buckets, steps_count = self._windows.buckets, self._windows.grid.count
        counts = np.bincount(cell // buckets, minlength=len(keys))
        weights = (counts * self._steps_per_cell).clip(max=counts.clip(steps_count))
        slice_of = (weights.cumsum() - weights) // SLICE_CELLS
        cuts = [0, *(np.diff(slice_of).nonzero()[0] + 1).tolist(), len(keys)]
        for first, end in pairwise(cuts):
            checkpoint()
            low, high = cell.searchsorted((first * buckets, end * buckets))
            runs = _runs_of(self._windows, cell[low:high] - first * buckets)
            runs = runs._replace(lows=runs.lows + low, highs=runs.highs + low)
            with np.errstate(all="ignore"):
                runs, values = valued(runs)
            columns = runs.series, runs.start, runs.length, values
            yield StepTable(
                keys[first:end], steps_count, *columns
            ).without_empty_series()


def _by_hash(block: SampleBlock) -> tuple[SampleBlock, Ints, Floats]:
    """Renumber a block's series in hash order.

    Return the block, and the label set index and the hash of each series.
    """
    hashes, series = np.unique(block.fields[-1].view(np.int64), return_inverse=True)
    labels = np.empty(len(hashes), np.int64)
    labels[series] = block.series
    return (
        SampleBlock(series, block.when, block.fields[:-1]),
        labels,
        hashes.view(np.float64),
    )


def _runs_of(windows: Windows, cell: Ints) -> WindowRuns:
    """Return the runs of steps whose windows contain the same cells.

    `cell` must be sorted. A run ends where a cell enters or leaves the window.
    """
    series, bucket = np.divmod(cell, windows.buckets)
    if windows.are_disjoint:
        each = np.arange(len(cell))
        return WindowRuns(series, bucket, np.ones_like(each), each, each + 1)
    width = windows.grid.count + 1
    events = np.concatenate([series * width + s for s in windows.steps_of(bucket)])
    order = events.argsort(kind="stable")
    events, highs = events[order], np.cumsum(order < len(cell), dtype=np.int64)
    lows, length = np.arange(1, len(order) + 1) - highs, np.diff(events)
    at = np.flatnonzero((length > 0) & (highs > lows)[:-1])
    series, start = np.divmod(events[at], width)
    return WindowRuns(series, start, length[at], lows[at], highs[at])


def summary_of(
    aggregation: ast.RangeAggregation, windows: Windows, *, hashed: bool = False
) -> Summary:
    """Return an empty summary; `hashed` says that blocks end with a `hash_field`."""
    match aggregation.function:
        case RangeFunction.QUANTILE_OVER_TIME:
            assert aggregation.parameter is not None
            return QuantileSummary(windows, aggregation.parameter, hashed=hashed)
        case RangeFunction.RATE_COUNTER:
            return SampleSummary(windows, hashed=hashed)
        case RangeFunction.APPROX_COUNT_DISTINCT:
            return DistinctSummary(windows, hashed=hashed)
        case RangeFunction.ABSENT_OVER_TIME:
            function = FUNCTIONS[RangeFunction.COUNT_OVER_TIME]
        case RangeFunction.RATE if aggregation.range.unwrap is None:
            function = RATE_OF_ENTRIES
        case other:
            function = FUNCTIONS[other]
    return StateSummary(windows, function, hashed=hashed)


class FoldingSummary(Summary):
    """A summary that saves memory by merging the rows of a series and bucket."""

    _folded_count = 0

    @abstractmethod
    def _states_of(self, block: SampleBlock) -> tuple[Ints, Fields]:
        """Return the merged rows: their cells in order, and their fields."""

    def _compact(self) -> None:
        if self.held > max(2 * self._folded_count, _HELD_STATES_MAX):
            self._blocks = [self._folded(SampleBlock.joined(self._blocks))]
            self.held = self._folded_count = len(self._blocks[0].series)
            super()._compact()

    def _folded(self, block: SampleBlock) -> SampleBlock:
        if self._hashed:
            block, labels, hashes = _by_hash(block)
        cell, states = self._states_of(block)
        series, bucket = np.divmod(cell, self._windows.buckets)
        if self._hashed:
            return SampleBlock(labels[series], bucket, (*states, hashes[series]))
        return SampleBlock(series, bucket, states)


class StateSummary(FoldingSummary):
    """The states of a reduction, by series and bucket."""

    def __init__(
        self, windows: Windows, function: SampleFunction, *, hashed: bool
    ) -> None:
        super().__init__(windows, hashed=hashed)
        self.ranks = function.reduction.ranks
        self.counts = function.reduction is COUNT
        self._function = function

    def block_of(self, samples: SampleBlock, ranks: Floats) -> SampleBlock:
        values, *hashes = samples.fields
        states = self._function.reduction.begin(values, samples.when, ranks)
        bucket = self._windows.bucket_of(samples.when)
        return self._folded(SampleBlock(samples.series, bucket, (*states, *hashes)))

    def _states_of(self, block: SampleBlock) -> tuple[Ints, Fields]:
        cell = block.series * self._windows.buckets + block.when
        return self._function.reduction.by_key(cell, block.fields)

    def _by_cell(self, block: SampleBlock) -> tuple[Ints, Valued]:
        cell, states = self._states_of(block)
        function, range_s = self._function, self._windows.range_ns / NS_PER_S

        def valued(runs: WindowRuns) -> tuple[WindowRuns, Floats]:
            own, lows, highs = _sliced(states, runs.lows, runs.highs)
            combined = function.reduction.of_runs(own, lows, highs)
            return runs, function.value(combined, range_s)

        return cell, valued


class DistinctSummary(FoldingSummary):
    """The distinct samples of each series and bucket, for `approx_count_distinct`."""

    def block_of(self, samples: SampleBlock, ranks: Floats) -> SampleBlock:  # noqa: ARG002
        return self._folded(
            replace(samples, when=self._windows.bucket_of(samples.when))
        )

    def _states_of(self, block: SampleBlock) -> tuple[Ints, Fields]:
        cell = block.series * self._windows.buckets + block.when
        rows = pl.DataFrame({"cell": cell, "hash": block.fields[0].view(np.int64)})
        rows = rows.unique(maintain_order=True).sort("cell", maintain_order=True)
        return rows["cell"].to_numpy(), (rows["hash"].to_numpy().view(np.float64),)

    def _by_cell(self, block: SampleBlock) -> tuple[Ints, Valued]:
        cell, hashes = self._states_of(block)
        cell, offsets = _distinct_cells(cell)

        def valued(runs: WindowRuns) -> tuple[WindowRuns, Floats]:
            (own,), *bounds = _sliced(hashes, offsets[runs.lows], offsets[runs.highs])
            return runs, distinct_counts(own.view(np.int64), *bounds)

        return cell, valued


class QuantileSummary(Summary):
    """Keeps every sample with its bucket, for `quantile_over_time`."""

    def __init__(self, windows: Windows, quantile: float, *, hashed: bool) -> None:
        super().__init__(windows, hashed=hashed)
        self._quantile = quantile

    def block_of(self, samples: SampleBlock, ranks: Floats) -> SampleBlock:  # noqa: ARG002
        return replace(samples, when=self._windows.bucket_of(samples.when))

    def _by_cell(self, block: SampleBlock) -> tuple[Ints, Valued]:
        cell = block.series * self._windows.buckets + block.when
        if cell.max(initial=0) < 1 << 16:
            order = cell.astype(np.uint16).argsort(kind="stable")  # a radix sort
        else:
            order = cell.argsort()
        samples = block.fields[0][order]
        cell, offsets = _distinct_cells(cell[order])

        def valued(runs: WindowRuns) -> tuple[WindowRuns, Floats]:
            (own,), *bounds = _sliced(
                (samples,), offsets[runs.lows], offsets[runs.highs]
            )
            return runs, quantiles(self._quantile, own, *bounds)

        return cell, valued


class SampleSummary(Summary):
    """Keeps every sample with its timestamp, for `rate_counter`."""

    def __init__(self, windows: Windows, *, hashed: bool) -> None:
        super().__init__(windows, hashed=hashed)
        self._steps_per_cell = windows.overlap_max

    def block_of(self, samples: SampleBlock, ranks: Floats) -> SampleBlock:  # noqa: ARG002
        return samples

    def _by_cell(self, block: SampleBlock) -> tuple[Ints, Valued]:
        windows = self._windows
        order = np.lexsort((block.when, block.series))
        samples = block.when[order], block.fields[0][order]
        cell = block.series[order] * windows.buckets + windows.bucket_of(samples[0])
        cell, offsets = _distinct_cells(cell)

        def valued(runs: WindowRuns) -> tuple[WindowRuns, Floats]:
            # The rate depends on the window's edges, unless it has a single sample.
            varies = offsets[runs.highs] - offsets[runs.lows] > 1
            run, within = expanded(np.where(varies, runs.length, 1))
            runs = runs._replace(length=np.where(varies, 1, runs.length))
            runs = WindowRuns(*(column[run] for column in runs))
            runs = runs._replace(start=runs.start + within)
            own, lows, highs = _sliced(samples, offsets[runs.lows], offsets[runs.highs])
            ends_ns = windows.grid.times_ns[runs.start] - windows.offset_ns
            return runs, counter_rates(
                own[0],
                own[1],
                (lows, highs),
                ends_ns=ends_ns,
                range_ns=windows.range_ns,
            )

        return cell, valued


def _distinct_cells(cell: Ints) -> tuple[Ints, Ints]:
    """Return the distinct values of sorted cells, and the offsets of their samples."""
    starts = np.flatnonzero(np.diff(cell, prepend=-1))
    return cell[starts], np.append(starts, len(cell))


def _sliced(
    columns: Sequence[np.ndarray], lows: Ints, highs: Ints
) -> tuple[tuple[np.ndarray, ...], Ints, Ints]:
    """Slice the columns to what the sorted runs cover; shift the runs to match."""
    low, high = (lows[0], highs[-1]) if len(lows) else (0, 0)
    return tuple(column[low:high] for column in columns), lows - low, highs - low
