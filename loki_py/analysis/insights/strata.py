"""Stratified sampling: which rows to choose, and how many lines each represents.

Pure. Each row has a random key, and belongs to a *stratum*, such as its service. Rows
are chosen from two orders in turn. The order of keys gives a stratum rows in proportion
to its size; a round-robin order over the strata gives a small stratum all its rows.
Either way a stratum contributes its lowest keys, which are a uniform sample of it.
"""

import numpy as np
import numpy.typing as npt

from loki_py.logql.exec.frame import Rows
from loki_py.model.results import Floats

Keys = npt.NDArray[np.uint64]


def leading(stratum: Rows, key: Keys, size: int) -> Rows:
    """Return the first `size` rows of both orders, in the order in which to take them.

    More rows can only move a row back in either order. So a row that is not returned
    can be discarded, and the final sample does not depend on the order of arrival.
    """
    by_key = key.argsort()
    by_stratum = stratum[by_key].argsort(stable=True)
    ordered = stratum[by_key][by_stratum]
    place = np.arange(len(key))
    rank = np.empty_like(place)
    rank[by_stratum] = place - np.searchsorted(ordered, ordered)
    turn = np.empty_like(place)
    turn[rank.argsort(stable=True)] = place
    priority = np.minimum(place, turn)
    chosen = np.flatnonzero(priority < size)
    return by_key[chosen[priority[chosen].argsort(stable=True)]]


def weights_of(stratum: Rows, totals: Floats) -> Floats:
    """Return how many lines each chosen row represents, given each stratum's lines.

    If there are more strata than rows, the smallest strata also represent those that
    have no row.
    """
    counts = np.bincount(stratum, minlength=len(totals))
    weights = totals[stratum] / counts[stratum]
    is_small = counts[stratum] == counts[stratum].min()
    weights[is_small] += totals[counts == 0].sum() / is_small.sum()
    return weights
