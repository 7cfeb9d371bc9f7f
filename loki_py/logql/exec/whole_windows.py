"""Functions of all samples of a window: quantiles, distinct counts, counter rates.

These are pure NumPy functions; a window is a contiguous slice of the sorted samples.
"""

import numpy as np

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.base.time_units import NS_PER_S
from loki_py.logql.exec.grid import Ints
from loki_py.logql.exec.reductions import COUNT
from loki_py.model.results import Floats

_EXPANDED_MAX = 1_000_000
"""The maximum samples sorted at once; a sample counts once for each of its windows."""

_PADDED_MAX = 1 << 15
"""Small windows are sorted together, whatever their sizes, in a matrix this large."""

_OVERLAP_MAX = 16
"""Each window is sorted separately if a sample is in at most this many, on average.

If windows overlap more, `_by_rank` is used, which sorts all samples once.
"""

_EXTRAPOLATION = 1.1
"""The maximum distance for extrapolating to a window's edge, in mean sample gaps."""


def quantiles(quantile: float, values: Floats, lows: Ints, highs: Ints) -> Floats:
    """Return the quantile of each window [lows, highs); NaN is the smallest value."""
    if np.isnan(quantile):
        return np.full(len(lows), np.nan)
    if quantile < 0 or quantile > 1:
        return np.full(len(lows), -np.inf if quantile < 0 else np.inf)
    counts = highs - lows
    rank = quantile * (counts - 1)
    lower = rank.astype(np.int64)
    places = np.array([lower, np.minimum(lower + 1, counts - 1)])
    overlap_much = counts.sum() > _OVERLAP_MAX * (len(values) + len(lows))
    at_places = _by_rank if overlap_much else _by_sorting
    (below, above), weight = at_places(values, lows, counts, places), rank - lower
    with np.errstate(invalid="ignore"):  # Inf times a weight of 0 would warn
        result: Floats = below * (1 - weight) + above * weight
    # Rounding must not move the quantile of equal values.
    return np.where((below == above) & np.isfinite(below), below, result)


def _by_sorting(values: Floats, lows: Ints, counts: Ints, places: Ints) -> Floats:
    """Return the values at some places in the sorted order of each window.

    Windows of similar sizes are sorted together, as the rows of a matrix.

    Args:
        places: has a column for each window, as the result has.
    """
    found = np.empty(places.shape)
    size_class = np.frexp(np.maximum(counts, _PADDED_MAX // (len(lows) + 1)))[1]
    for each in np.bincount(size_class).nonzero()[0].tolist():
        [similar] = (size_class == each).nonzero()
        at_once = max(_EXPANDED_MAX >> each, 1)
        for start in range(0, len(similar), at_once):
            checkpoint()
            some = similar[start : start + at_once]
            columns = np.arange(counts[some].max())
            table = values.take(lows[some, None] + columns, mode="clip")
            table[columns >= counts[some, None]] = np.inf
            nans = np.isnan(table).sum(axis=1)
            table.sort()
            # NaN must rank lowest but was sorted last; negative indices wrap to it.
            found[:, some] = table[np.arange(len(some)), places[:, some] - nans]
    return found


def _by_rank(values: Floats, lows: Ints, counts: Ints, places: Ints) -> Floats:
    """Like `_by_sorting`, but fast also if windows overlap a lot."""
    # NaN sorts first.
    order = np.roll(np.argsort(values, kind="stable"), np.isnan(values).sum())
    rank = np.empty(len(values), np.int64)
    rank[order] = np.arange(len(values))
    found: Floats = values[order[_chosen(rank, lows, lows + counts, places)]]
    return found


def _chosen(rank: Ints, lows: Ints, highs: Ints, places: Ints) -> Ints:
    """Return the k-th smallest rank of each run, for each k in its column of `places`.

    A rank is a sample's position in sorted order; a run is `rank[low:high]`.
    This is a wavelet matrix: ranks are partitioned by one bit at a time, highest
    first, for all runs at once. It takes O((samples + runs) log samples).
    """
    chosen = np.zeros(places.shape, np.int64)
    for bit in range(max(len(rank) - 1, 1).bit_length() - 1, -1, -1):
        is_set = (rank >> bit & 1).astype(np.bool_)
        before = np.concatenate(([0], np.cumsum(~is_set)))
        low, high = before[lows], before[highs]
        is_high = places >= high - low
        places = np.where(is_high, places - (high - low), places)
        lows = np.where(is_high, before[-1] + lows - low, low)
        highs = np.where(is_high, before[-1] + highs - high, high)
        chosen |= is_high.astype(np.int64) << bit
        rank = np.concatenate((rank[~is_set], rank[is_set]))
    return chosen


def distinct_counts(values: Ints, lows: Ints, highs: Ints) -> Floats:
    """Return the number of distinct values in each window [lows, highs).

    Both bounds must be ascending. A value counts in the windows that contain it, but
    not its previous occurrence. These are consecutive, so overlap costs nothing.
    """
    at, order = np.arange(len(values)), values.argsort(kind="stable")
    repeats = np.flatnonzero(np.diff(values[order]) == 0)
    previous = np.full(len(values), -1)
    previous[order[repeats + 1]] = order[repeats]
    first = np.maximum(
        lows.searchsorted(previous, "right"), highs.searchsorted(at, "right")
    )
    end, size = lows.searchsorted(at, "right"), len(lows) + 1
    steps = np.bincount(first, minlength=size) - np.bincount(end, minlength=size)
    return steps[:-1].cumsum(dtype=np.float64)


def counter_rates(
    times_ns: Ints,
    values: Floats,
    runs: tuple[Ints, Ints],
    *,
    ends_ns: Ints,
    range_ns: int,
) -> Floats:
    """Return the per-second increase of a counter in each window.

    A decrease is a reset: the counter is assumed to have restarted at zero. The
    increase between the first and the last sample is extrapolated towards both ends of
    the window. It is extrapolated to the edge if the edge is near, relative to the
    samples' spacing, and otherwise by half that spacing. It is never extrapolated to a
    time at which the counter would have been below zero.

    Args:
        times_ns, values: the samples, sorted by series and time.
        runs: each window's samples [lows, highs), never empty.
        ends_ns: each window's last timestamp.
    """
    lows, last = runs[0], runs[1] - 1
    falls = np.where(values[1:] < values[:-1], values[:-1], 0.0)
    increase = values[last] - values[lows] + COUNT.of_runs((falls,), lows, last)[0]
    sampled = (times_ns[last] - times_ns[lows]) / NS_PER_S
    gap = sampled / np.maximum(last - lows, 1)
    to_start = (times_ns[lows] - (ends_ns - range_ns)) / NS_PER_S
    to_end = (ends_ns - times_ns[last]) / NS_PER_S
    near = gap * _EXTRAPOLATION
    to_start = np.where(to_start < near, to_start, gap / 2)
    to_end = np.where(to_end < near, to_end, gap / 2)
    to_zero = sampled * (values[lows] / increase)
    grows = (increase > 0) & (values[lows] >= 0)
    to_start = np.where(grows & (to_zero < to_start), to_zero, to_start)
    reach = sampled + to_start + to_end
    rate = increase * (reach / sampled) / (range_ns / NS_PER_S)
    return np.where(last > lows, rate, 0.0)
