"""Score how far a feature's count departs from what the baseline predicts.

Lines are not independent: traffic comes in bursts, and one request writes many lines.
So each count is divided by the feature's *burst*, the variance of its counts over the
baseline's time slices divided by their mean. What is left are independent events, which
a G test compares (docs/decisions/0023-changes-are-judged-by-the-baseline.md).

Some lines follow the traffic and others the clock. The baseline predicts a count in
both ways, and a change has to depart from both.
"""

from dataclasses import dataclass, replace

import numpy as np
import polars as pl

from loki_py.analysis.insights.features import Features
from loki_py.analysis.insights.sample import Sample
from loki_py.logql.exec.frame import Mask, Rows, true_in
from loki_py.model.results import Floats
from loki_py.querier.plan.sampling import INTERVALS

MERGED_SLICES = (1, 2, 4)
"""Variance is also measured over merged slices, because a burst can span several."""

GROWTH_MIN = 1.5
STOPPED_MAX = 0.1
"""A feature has stopped if at most this fraction of its predicted lines is left."""

ERROR_SHARE_MIN = 0.9
"""A feature counts as errors if this share of its lines in the selection are."""

SELECTION, BASELINE = 0, 1


@dataclass(frozen=True, slots=True)
class Counts:
    """The counts of all features; each array is indexed by feature first.

    Attributes:
        slices: lines by side (selection or baseline) and time slice.
        weight: by side, how many lines a sampled line of the feature represents.
        healthy_ratio: how the traffic of its services has changed, without errors.
    """

    slices: Floats
    weight: Floats
    is_error: Mask
    healthy_ratio: Floats

    @property
    def lines(self) -> Floats:
        """The lines on each side."""
        return np.asarray(self.slices.sum(axis=2))


@dataclass(frozen=True, slots=True)
class Scores:
    """The G statistic of each feature; 0 if it did not change in the tested direction.

    Attributes:
        ratio: the lines predicted for the selection, per line of the baseline.
        independent: for errors, the score if their lines were independent.
    """

    score: Floats
    ratio: Floats
    counts: Counts
    independent: Floats | float = 0


class Evidence:
    """Counts and scores the features of a selection and a baseline that has lines."""

    def __init__(self, features: Features, selection: Sample, baseline: Sample) -> None:
        self._features = features
        lines = features.lines
        # The time before a store's first line would look like variance.
        first_ns = int(baseline.lines["timestamp_ns"].to_numpy().min())
        now = _intervals_of(selection.lines, selection.start_ns, selection.end_ns)
        before = _intervals_of(baseline.lines, first_ns, baseline.end_ns)
        self._slice = np.concatenate([now, before + INTERVALS])
        selection_ns = selection.end_ns - selection.start_ns
        self._time_ratio = selection_ns / (baseline.end_ns - baseline.start_ns)
        self._weight = lines["weight"].to_numpy()
        self._is_error = true_in(lines["is_error"])
        self._is_fault = self._is_error | true_in(lines["is_fault"])
        self._weights = [
            _weights_in(lines, sample, is_baseline=sample is baseline)
            for sample in (selection, baseline)
        ]
        self._traffic = _sums(self._slice, self._weight, 2, INTERVALS)
        self._service = lines["service"].rank("dense").to_numpy().astype(np.int64)
        self._healthy_ratio = self._healthy_ratios()[self._service]

    def _healthy_ratios(self) -> Floats:
        """Return by service how the traffic that could explain its errors has changed.

        A flood of errors is no such traffic, and nor is a surge of other services.
        """
        cell = 2 * self._service + self._slice // INTERVALS
        count = int(self._service.max()) + 1
        now, before = _sums(cell, self._weight * ~self._is_fault, count, 2).T
        overall = _divided(now.sum(), before.sum())
        return np.where(before > 0, _divided(now, before).clip(max=overall), overall)

    def counts(self, mask: Mask | None = None) -> Counts:
        """Count the features of the masked lines."""
        feature, row = self._features.feature, self._features.row
        if mask is not None:
            feature, row = feature[mask[row]], row[mask[row]]
        count, weight = len(self._features), self._weight[row]
        # The flat index of [feature, side, interval]; `_slice` includes the side.
        cell = feature * 2 * INTERVALS + self._slice[row]
        slices = _sums(cell, weight, count, 2, INTERVALS)
        errors = _sums(cell // INTERVALS, weight * self._is_fault[row], count, 2)
        lines = slices.sum(axis=2)
        squares = [_sums(feature, weight * side[row], count) for side in self._weights]
        ratios = _sums(feature, weight * self._healthy_ratio[row], count)
        return Counts(
            slices,
            _divided(np.stack(squares), lines.sum(axis=1)).T.clip(min=1),
            errors[:, SELECTION] > ERROR_SHARE_MIN * lines[:, SELECTION],
            _divided(ratios, lines.sum(axis=1)),
        )

    def usual_lines(self, mask: Mask, eligible: Mask) -> Floats:
        """Return the masked lines that each feature should have in the selection.

        This follows from its other eligible lines, and the odds that their services had
        in the baseline. A new pod has no baseline, but inherits its service's errors.
        """
        service, weight = self._service, self._weight
        is_baseline, others = self._slice >= INTERVALS, eligible & ~mask
        before = (
            _sums(service, weight * (each & is_baseline), int(service.max()) + 1)
            for each in (mask, others)
        )
        usual = _divided(*before)[service] * weight * (others & ~is_baseline)
        features = self._features
        return _sums(features.feature, usual[features.row], len(features))

    def growth(self, counts: Counts, usual: Floats | float = 0) -> Scores:
        """Score the features that have more lines than predicted, and than `usual`."""
        now, before = counts.lines.T
        by_traffic = np.where(
            counts.is_error,
            counts.healthy_ratio,
            _divided(*self._traffic.sum(axis=1)),
        )
        ratio = np.maximum(by_traffic, self._time_ratio)
        before = np.maximum(before, usual / ratio)
        burst = self._burst_before(counts)
        burst = np.maximum(burst, self._burst_now(counts) * ~counts.is_error)
        score = _g_of(now, before, ratio, burst[:, None] + counts.weight - 1)
        independent = _g_of(now, before, ratio, counts.weight) * counts.is_error
        has_grown = now >= GROWTH_MIN * ratio * before
        return Scores(score * has_grown, ratio, counts, independent * has_grown)

    def stop(self, counts: Counts) -> Scores:
        """Score the features that the selection, or its last quarters, lack."""
        before, others = counts.lines[:, BASELINE], self._traffic - counts.slices
        event_lines = self._burst_before(counts)[:, None] + counts.weight - 1
        others_before = others[:, BASELINE].sum(axis=1)
        # Without other lines to compare with, only the clock is left.
        is_alone = (others.sum(axis=2) == 0).any(axis=1)
        by_onset = []  # for a stop in the first, second, third and last quarter
        for first in range(0, INTERVALS, INTERVALS // 4):
            now = counts.slices[:, SELECTION, first:].sum(axis=1)
            by_time = self._time_ratio * (1 - first / INTERVALS)
            others_now = others[:, SELECTION, first:].sum(axis=1)
            by_traffic = _divided(others_now, others_before)
            ratio = np.where(is_alone, by_time, np.minimum(by_traffic, by_time))
            has_stopped = now <= STOPPED_MAX * ratio * before
            score = _g_of(now, before, ratio, event_lines) * has_stopped
            by_onset.append(Scores(score, ratio, counts))
        best = np.max([scores.score for scores in by_onset], axis=0)
        return replace(by_onset[0], score=best)

    def _burst_before(self, counts: Counts) -> Floats:
        """Return the burst in the baseline, under the prediction that fits better."""
        slices, traffic = counts.slices[:, BASELINE], self._traffic[BASELINE]
        by_time = _dispersion(slices, np.ones(INTERVALS))
        rest = 1 - slices.sum(axis=1) / traffic.sum()
        by_traffic = _divided(_dispersion(slices, traffic), rest)
        dispersion = np.where(rest > 0, np.minimum(by_time, by_traffic), by_time)
        # Sampling adds variance of its own, which differs between the sides.
        return np.asarray((dispersion - counts.weight[:, BASELINE] + 1).clip(min=1))

    def _burst_now(self, counts: Counts) -> Floats:
        """Return the burst in the selection; the baseline knows little of rare lines.

        It is measured between adjacent slices, so that the onset of an incident hardly
        counts, and is no larger than the burst of the baseline's whole traffic.
        """
        squares = (np.diff(counts.slices[:, SELECTION]) ** 2).sum(axis=1)
        dispersion = _divided(squares / 2, counts.lines[:, SELECTION])
        largest = _dispersion(self._traffic[None, BASELINE], np.ones(INTERVALS))
        return np.minimum(dispersion - counts.weight[:, SELECTION] + 1, largest)


def _weights_in(lines: pl.DataFrame, sample: Sample, *, is_baseline: bool) -> Floats:
    """Return the weight that each line has, or would have, in one of the samples."""
    is_own, stratum = pl.col("is_baseline") == is_baseline, ("service", "is_error")
    others_share, errors_share = sample.shares
    weight = pl.coalesce(
        pl.when(is_own).then("weight").mean().over(*stratum, "template", "error"),
        pl.when(is_own).then("pool_weight").max().over(stratum),
        pl.when("is_error").then(1 / errors_share).otherwise(1 / others_share),
    )
    return lines.select(weight).to_series().to_numpy()


def _dispersion(slices: Floats, exposure: Floats) -> Floats:
    """Return variance divided by mean, for counts that should follow `exposure`."""
    found = []
    for size in MERGED_SLICES:
        starts = np.arange(0, INTERVALS, size)
        seen = np.add.reduceat(slices, starts, axis=1)
        shares = np.add.reduceat(exposure, starts) / exposure.sum()
        expected = seen.sum(axis=1, keepdims=True) * shares
        squares = _divided((seen - expected) ** 2, expected).sum(axis=1)
        found.append(squares / max(int(np.count_nonzero(shares)) - 1, 1))
    return np.asarray(np.max(found, axis=0))


def _g_of(now: Floats, before: Floats, ratio: Floats, event_lines: Floats) -> Floats:
    """Return the G statistic for `now == ratio * before`.

    Args:
        event_lines: by feature and side, the lines that count as one event.
    """
    events = np.stack([now, before]) / event_lines.T
    exposure = np.stack([ratio, np.ones_like(ratio)]) / event_lines.T
    expected = events.sum(axis=0) * exposure / exposure.sum(axis=0)
    excess = _divided(events, expected)
    return np.asarray(2 * (events * np.log(np.where(excess, excess, 1))).sum(axis=0))


def _sums(cell: Rows, weight: Floats, *shape: int) -> Floats:
    sums = np.bincount(cell, weight, int(np.prod(shape)))
    return sums.astype(np.float64, copy=False).reshape(shape)


def _divided(dividend: Floats, divisor: Floats) -> Floats:
    """Divide; the result is 0 where the divisor is."""
    return np.asarray(dividend / np.where(divisor > 0, divisor, np.inf))


def _intervals_of(lines: pl.DataFrame, start_ns: int, end_ns: int) -> Rows:
    """Return in which of a range's `INTERVALS` each line is."""
    after_ns = lines["timestamp_ns"].to_numpy().astype(np.float64) - start_ns
    interval = after_ns * INTERVALS / max(end_ns - start_ns, 1)
    return np.asarray(interval, np.int64).clip(0, INTERVALS - 1)
