"""Range functions at time T use the samples in (T - offset - range, T - offset].

The windows of consecutive steps may overlap or leave gaps.
"""

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from logql.engine import batch, points, run_query

from loki_py.logql.exec.grid import Windows, range_grid
from loki_py.logql.exec.reductions import COUNT
from loki_py.logql.exec.whole_windows import _OVERLAP_MAX, quantiles

A = {"app": "a"}


@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.integers(-50, 250), min_size=1, max_size=30),
    st.integers(1, 70),
    st.integers(1, 25),
    st.integers(-20, 20),
)
def test_counts_equal_a_naive_count_of_each_window(times, window, step, offset):
    """Every point counts the entries of its window, also with gaps or overlaps."""
    rows = batch([(A, time, "x") for time in sorted(times)])
    query = f'sum(count_over_time({{app="a"}}[{window}s] offset {offset}s))'

    got = points(run_query(query, rows, start=0, end=200, step=step)).get((), {})

    last = -(-200 // step) * step
    for when in range(0, last + 1, step):
        low, high = when - offset - window, when - offset
        count = sum(low < time <= high for time in times)
        assert got.get(when, 0) == count, when


@pytest.mark.parametrize("step", [1, 3, 10, 20])
@pytest.mark.parametrize(
    ("function", "naive"),
    [
        ("sum_over_time", np.sum),
        ("avg_over_time", np.mean),
        ("min_over_time", np.min),
        ("max_over_time", np.max),
        ("stddev_over_time", np.std),
        ("stdvar_over_time", np.var),
        ("first_over_time", lambda v: v[0]),
        ("last_over_time", lambda v: v[-1]),
    ],
)
def test_unwrapped_functions_equal_numpy_on_each_window(function, naive, step):
    values = [3.5, -1, 7, 7, 0.25, 100, 42, -8, 1e6, 2]
    rows = [batch([(A, 5 * i, f"v={v}")]) for i, v in enumerate(values)]
    query = f'{function}({{app="a"}} | logfmt | unwrap v [10s])'

    got = points(run_query(query, *rows, start=0, end=60, step=step))[(("app", "a"),)]

    for when in range(0, 61, step):
        inside = [v for i, v in enumerate(values) if when - 10 < 5 * i <= when]
        assert (when in got) == bool(inside)
        if inside:
            assert got[when] == pytest.approx(naive(inside))


@pytest.mark.parametrize("step", [4, 10, 15])
@pytest.mark.parametrize("quantile", [0, 0.3, 0.5, 0.99, 1])
def test_quantiles_are_interpolated(quantile, step):
    """Results equal numpy's linear quantiles, for disjoint and overlapping windows."""
    values = [9, 1, 5, 3, 3, 8, 2.5, 7]
    rows = batch([(A, 2 * i, f"v={v}") for i, v in enumerate(values)])
    query = f'quantile_over_time({quantile}, {{app="a"}} | logfmt | unwrap v [10s])'

    found = points(run_query(query + " by (app)", rows, start=0, end=30, step=step))

    for when, value in found[(("app", "a"),)].items():
        inside = [v for i, v in enumerate(values) if when - 10 < 2 * i <= when]
        assert value == pytest.approx(np.quantile(inside, quantile))


SAMPLES = st.one_of(
    st.integers(-3, 3).map(float), st.sampled_from([np.nan, np.inf, -np.inf])
)


@settings(max_examples=40)
@given(st.lists(SAMPLES, min_size=90, max_size=99), st.floats(0, 1))
def test_quantiles_of_overlapping_windows_equal_sorting_each_window(samples, quantile):
    """This covers the algorithm that avoids sorting heavily overlapping windows."""
    values = np.array(samples)
    lows, highs = np.array(
        [(i, j) for i in range(9) for j in range(i + 40, len(values) + 1, 3)]
    ).T
    assert (highs - lows).sum() > _OVERLAP_MAX * (len(values) + len(lows))

    with np.errstate(invalid="ignore"):
        got = quantiles(quantile, values, lows, highs)
        for low, high, value in zip(lows[::7], highs[::7], got[::7], strict=True):
            inside = np.sort(values[low:high])
            inside = np.roll(inside, np.isnan(inside).sum())
            rank = quantile * (len(inside) - 1)
            lower, weight = int(rank), rank - int(rank)
            upper = min(lower + 1, len(inside) - 1)
            want = inside[lower] * (1 - weight) + inside[upper] * weight
            assert value == pytest.approx(want, nan_ok=True)


@settings(max_examples=40)
@given(
    st.lists(st.floats(allow_nan=False), min_size=80, max_size=90),
    st.floats(0, 1),
    st.booleans(),
)
@example([0.9] * 80, 0.3, False)
@example([0.9] * 80, 0.3, True)
def test_quantiles_are_exact_with_few_or_many_windows(samples, quantile, many):
    """Few and many windows use different algorithms; both match a plain sort.

    The results are equal to the last digit, even next to infinite samples.
    """
    values = np.array(samples)
    steps = range(9) if many else (0, 40)
    lows, highs = np.array(
        [(i, j) for i in steps for j in range(i + 40, len(values) + 1, 3)]
    ).T

    with np.errstate(all="ignore"):
        got = quantiles(quantile, values, lows, highs)
        for low, high, value in zip(lows, highs, got, strict=True):
            inside = np.sort(values[low:high])
            inside = np.roll(inside, np.isnan(inside).sum())
            rank = quantile * (len(inside) - 1)
            lower, weight = int(rank), rank - int(rank)
            upper = min(lower + 1, len(inside) - 1)
            want = inside[lower] * (1 - weight) + inside[upper] * weight
            if inside[lower] == inside[upper] and np.isfinite(inside[lower]):
                want = inside[lower]  # not moved by rounding
            assert value == want or (np.isnan(value) and np.isnan(want))


@pytest.mark.parametrize("longest", [3, 60])
def test_sum_of_an_array_slice_is_not_affected_by_values_outside_the_slice(longest):
    """A huge or infinite value affects only the sums of the slices that contain it."""
    rng = np.random.default_rng(7)
    values = rng.integers(0, 100, 300).astype(float)
    values[[20, 150]] = 1e17, np.inf
    lows = np.arange(300)
    highs = np.minimum(lows + rng.integers(0, longest + 1), 300)

    found = COUNT.of_runs((values,), lows, highs)[0]

    for low, high, got in zip(lows, highs, found, strict=True):
        assert got == pytest.approx(values[low:high].sum(), rel=1e-15), low


def test_quantiles_of_long_windows_with_short_steps_are_correct():
    """Windows of an hour at steps of 10 s give the same as sorting each window."""
    rng = np.random.default_rng(5)
    when = np.sort(rng.integers(0, 7200, 3000))
    values = rng.integers(0, 100, 3000)
    rows = batch([(A, int(t), f"v={v}") for t, v in zip(when, values, strict=True)])
    query = 'quantile_over_time(0.9, {app="a"} | logfmt | unwrap v [1h]) by (app)'

    found = points(run_query(query, rows, start=3600, end=7200, step=10))

    for at, value in found[(("app", "a"),)].items():
        inside = values[(when > at - 3600) & (when <= at)]
        assert value == pytest.approx(np.quantile(inside, 0.9))


def test_range_query_points_lie_on_multiples_of_the_step():
    """The start is rounded down and the end up to a multiple of the step."""
    grid = range_grid(7, 25, 10)

    assert grid.times_ns.tolist() == [0, 10, 20, 30]


def test_scan_covers_the_windows_and_nothing_else():
    """The scan starts at the first nanosecond of the first window."""
    windows = Windows(range_grid(100, 200, 10), range_ns=30, offset_ns=5)

    assert (windows.start_ns, windows.end_ns) == (66, 196)


def test_absent_over_time_is_one_for_empty_windows():
    """The result has each label that the selector names exactly once, and with `=`."""
    rows = batch([(A, 10, "x")])

    got = points(run_query('absent_over_time({app="a"}[5s])', rows, end=20, step=5))

    assert got == {(("app", "a"),): {0: 1, 5: 1, 15: 1, 20: 1}}
