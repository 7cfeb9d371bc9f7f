"""Reductions: how samples of one series and bucket fold into a state, then a value.

A reduction's state is a tuple of float64 arrays. The first array holds the sample
counts; where a count is 0, the values in the other arrays are ignored.
"""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from loki_py.base.time_units import NS_PER_S
from loki_py.logql.ast import RangeFunction, VectorFunction
from loki_py.logql.exec.grid import Fields, Ints
from loki_py.model.results import Floats

type Fold = Callable[[Ints, int, Fields], Fields]


@dataclass(frozen=True, slots=True)
class Reduction:
    """An associative summary of samples.

    Attributes:
        begin: maps (values, timestamps, ranks) to the states of single samples. A rank
            is a number that orders samples with equal timestamps.
        fold: maps (group of each state, number of groups, states in time order) to
            the state of each group.
        combine: merges earlier and later states, element by element.
        ranks: whether `begin` uses ranks.
    """

    begin: Callable[[Floats, Ints, Floats], Fields]
    fold: Fold
    combine: Callable[[Fields, Fields], Fields]
    ranks: bool = False

    def by_key(self, key: Ints, states: Fields) -> tuple[Ints, Fields]:
        """Return the distinct keys in order, and the folded state of each."""
        size = int(key.max(initial=-1)) + 1
        with np.errstate(all="ignore"):
            if size > 2 * len(key) + 4096:
                distinct, index = np.unique(key, return_inverse=True)
                return distinct, self.fold(index, len(distinct), states)
            folded = self.fold(key, size, states)
        used = np.flatnonzero(folded[0] > 0)
        return used, tuple(field[used] for field in folded)

    def of_runs(self, states: Fields, lows: Ints, highs: Ints) -> Fields:
        """Return the combination of each run [lows, highs) of states.

        Each span of 2, 4, 8, … states is combined from two spans of half its length. A
        run consists of one span for each set bit of its length. Unlike with prefix
        sums, an infinite or huge value does not affect other runs.
        """
        length, at = highs - lows, lows.copy()
        combined = tuple(np.zeros(len(lows)) for _ in states)
        with np.errstate(all="ignore"):
            for bit in range(int(length.max(initial=0)).bit_length()):
                size, half = 1 << bit, 1 << bit >> 1
                if half:
                    earlier = tuple(field[:-half] for field in states)
                    states = self.combine(earlier, tuple(f[half:] for f in states))
                runs = np.flatnonzero(length & size)
                span = tuple(field[at[runs]] for field in states)
                if half:
                    span = self.combine(tuple(field[runs] for field in combined), span)
                for field, values in zip(combined, span, strict=True):
                    field[runs] = values
                at[runs] += size
        return combined


def _ones(values: Floats) -> Floats:
    return np.broadcast_to(np.float64(1), len(values))


def _sum(group: Ints, count: int, weights: Floats) -> Floats:
    if len(weights) and weights.strides == (0,):
        # The weights are a broadcast constant, such as the count 1 of every entry.
        return np.bincount(group, minlength=count) * weights[:1]
    return np.bincount(group, weights=weights, minlength=count).astype(np.float64)


def _sums(group: Ints, count: int, fields: Fields) -> Fields:
    return tuple(_sum(group, count, field) for field in fields)


def _added(a: Fields, b: Fields) -> Fields:
    return tuple(x + y for x, y in zip(a, b, strict=True))


COUNT = Reduction(lambda values, _, __: (_ones(values),), _sums, _added)
SUM = Reduction(lambda values, _, __: (_ones(values), values), _sums, _added)


def _mean_fold(group: Ints, count: int, fields: Fields) -> Fields:
    common = np.zeros(count)
    common[group] = fields[2]
    common[group[common[group] != fields[2]]] = np.nan
    return *_sums(group, count, fields[:2]), common


def _mean_combined(a: Fields, b: Fields) -> Fields:
    both = np.where(a[2] == b[2], a[2], np.nan)
    common = np.where(a[0] == 0, b[2], np.where(b[0] == 0, a[2], both))
    return *_added(a[:2], b[:2]), common


def _mean_of(state: Fields, _range_s: float) -> Floats:
    count, total, common = state
    return np.where(np.isnan(common), total / count, common + 0.0)  # never -0


MEAN = Reduction(
    lambda values, _, __: (_ones(values), values, values), _mean_fold, _mean_combined
)
"""The count, the sum, and the value that all samples have, or else NaN.

The sum is rounded: a seventh of seven times 0.7 would be above 0.7.
"""


def _extreme(ufunc: np.ufunc) -> Reduction:
    """Return the reduction by np.fmin or np.fmax; NaN only if all values are NaN."""

    def fold(group: Ints, count: int, fields: Fields) -> Fields:
        best = np.full(count, np.nan)
        ufunc.at(best, group, fields[1])
        return _sum(group, count, fields[0]), best

    def combine(a: Fields, b: Fields) -> Fields:
        x, y = np.where(a[0] > 0, a[1], np.nan), np.where(b[0] > 0, b[1], np.nan)
        return a[0] + b[0], ufunc(x, y)

    return Reduction(SUM.begin, fold, combine)


MIN = _extreme(np.fmin)
MAX = _extreme(np.fmax)


def _moments_fold(group: Ints, count: int, fields: Fields) -> Fields:
    number, mean, spread = fields
    total = _sum(group, count, number)
    # Means are computed relative to one member of the group, so that equal values
    # have zero variance and large values lose no precision.
    reference = np.zeros(count)
    nonempty = number > 0
    reference[group[nonempty]] = mean[nonempty]
    with np.errstate(all="ignore"):
        group_mean = (
            reference + _sum(group, count, number * (mean - reference[group])) / total
        )
        squared = np.square(mean - group_mean[group])
        rest = _sum(group, count, spread + number * squared)
    return total, group_mean, rest


def _moments_combined(a: Fields, b: Fields) -> Fields:
    total = a[0] + b[0]
    with np.errstate(all="ignore"):
        delta = b[1] - a[1]
        mean = a[1] + delta * b[0] / total
        spread = a[2] + b[2] + np.square(delta) * a[0] * b[0] / total
    return (
        total,
        np.where(a[0] == 0, b[1], np.where(b[0] == 0, a[1], mean)),
        np.where(a[0] == 0, b[2], np.where(b[0] == 0, a[2], spread)),
    )


MOMENTS = Reduction(
    lambda values, _, __: (_ones(values), values, np.zeros(len(values))),
    _moments_fold,
    _moments_combined,
)


def _edge(*, last: bool) -> Reduction:
    """Return the reduction to the first or last sample by time, rank and arrival.

    Timestamps are stored as two floats, seconds and nanoseconds, because one
    float64 does not hold 2**60 ns exactly.
    """

    def begin(values: Floats, timestamp_ns: Ints, ranks: Floats) -> Fields:
        seconds, nanos = np.divmod(timestamp_ns, NS_PER_S)
        times = seconds.astype(np.float64), nanos.astype(np.float64)
        return _ones(values), *times, ranks, values

    def fold(group: Ints, count: int, fields: Fields) -> Fields:
        order = np.lexsort((fields[3], fields[2], fields[1], group))
        ordered = group[order]
        edges = np.searchsorted(
            ordered, np.arange(count), side="right" if last else "left"
        )
        chosen = order[np.clip(edges - 1 if last else edges, 0, len(order) - 1)]
        total = _sum(group, count, fields[0])
        return total, *(field[chosen] for field in fields[1:])

    def combine(a: Fields, b: Fields) -> Fields:
        b_is_later = np.ones(a[0].shape, dtype=np.bool_)
        for x, y in zip(a[3:0:-1], b[3:0:-1], strict=True):
            b_is_later = (y > x) | ((y == x) & b_is_later)
        takes_b = (b[0] > 0) & ((a[0] == 0) | (b_is_later == last))
        chosen = (np.where(takes_b, y, x) for x, y in zip(a[1:], b[1:], strict=True))
        return a[0] + b[0], *chosen

    return Reduction(begin, fold, combine, ranks=True)


FIRST = _edge(last=False)
LAST = _edge(last=True)


@dataclass(frozen=True, slots=True)
class SampleFunction:
    """A function of samples: a reduction, and how its state becomes a value.

    Attributes:
        value: maps (state, range in seconds) to the value; valid if there are samples.
    """

    reduction: Reduction
    value: Callable[[Fields, float], Floats]


_COUNT = SampleFunction(COUNT, lambda state, _: state[0])
_TOTAL = SampleFunction(SUM, lambda state, _: state[1])
_PER_SECOND = SampleFunction(SUM, lambda state, seconds: state[1] / seconds)
_MEAN = SampleFunction(MEAN, _mean_of)
_LEAST = SampleFunction(MIN, lambda state, _: state[1])
_GREATEST = SampleFunction(MAX, lambda state, _: state[1])
_VARIANCE = SampleFunction(MOMENTS, lambda state, _: state[2] / state[0])
_DEVIATION = SampleFunction(MOMENTS, lambda state, _: np.sqrt(state[2] / state[0]))

FUNCTIONS = {
    RangeFunction.COUNT_OVER_TIME: _COUNT,
    RangeFunction.RATE: _PER_SECOND,
    RangeFunction.BYTES_OVER_TIME: _TOTAL,
    RangeFunction.BYTES_RATE: _PER_SECOND,
    RangeFunction.SUM_OVER_TIME: _TOTAL,
    RangeFunction.AVG_OVER_TIME: _MEAN,
    RangeFunction.MIN_OVER_TIME: _LEAST,
    RangeFunction.MAX_OVER_TIME: _GREATEST,
    RangeFunction.STDVAR_OVER_TIME: _VARIANCE,
    RangeFunction.STDDEV_OVER_TIME: _DEVIATION,
    RangeFunction.FIRST_OVER_TIME: SampleFunction(FIRST, lambda state, _: state[4]),
    RangeFunction.LAST_OVER_TIME: SampleFunction(LAST, lambda state, _: state[4]),
}
"""Functions of the samples of a series in a window."""

RATE_OF_ENTRIES = SampleFunction(COUNT, lambda state, seconds: state[0] / seconds)


def _group_variance(state: Fields) -> Floats:
    """As in Loki, a group of one series has variance 0, even if it is Inf or NaN."""
    return np.where(state[0] == 1, 0.0, state[2] / state[0])


AGGREGATIONS = {
    VectorFunction.SUM: _TOTAL,
    VectorFunction.AVG: _MEAN,
    VectorFunction.COUNT: _COUNT,
    VectorFunction.MIN: _LEAST,
    VectorFunction.MAX: _GREATEST,
    VectorFunction.STDDEV: SampleFunction(
        MOMENTS, lambda s, _: np.sqrt(_group_variance(s))
    ),
    VectorFunction.STDVAR: SampleFunction(
        MOMENTS, lambda state, _: _group_variance(state)
    ),
}
"""Functions of the values that the series of a group have at one time."""
