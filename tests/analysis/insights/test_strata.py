"""Stratified samples cover small strata, and do not depend on the order of arrival."""

import numpy as np
import pytest

from loki_py.analysis.insights.strata import leading, weights_of


def rows_of(sizes):
    rng = np.random.default_rng(1)
    stratum = rng.permutation(np.repeat(np.arange(len(sizes)), sizes))
    return stratum, rng.integers(2**63, size=len(stratum), dtype=np.uint64)


def test_small_strata_are_sampled_whole_and_all_totals_are_exact():
    sizes = np.array([9_000.0, 900, 7, 1])
    stratum, key = rows_of(sizes.astype(int))

    chosen = stratum[leading(stratum, key, 100)[:100]]

    assert np.bincount(chosen)[2:].tolist() == [7, 1]
    assert np.bincount(chosen, weights_of(chosen, sizes)) == pytest.approx(sizes)


def test_more_strata_than_rows_keep_the_total_and_the_large_stratum():
    sizes = np.array([1_000.0, *[1] * 500])
    stratum, key = rows_of(sizes.astype(int))

    chosen = stratum[leading(stratum, key, 100)[:100]]

    weights = weights_of(chosen, sizes)
    assert (weights.sum(), weights[chosen == 0].sum()) == pytest.approx((1_500, 1_000))


def test_discarding_rows_early_does_not_change_the_sample():
    stratum, key = rows_of([3_000, 500, 40, 3])
    held = np.zeros(0, np.int64)

    for part in np.array_split(stratum.argsort(), 9):
        held = np.append(held, part)
        held = held[leading(stratum[held], key[held], 100)]

    assert held.tolist() == leading(stratum, key, 100).tolist()
