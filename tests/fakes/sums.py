"""Convert a matrix to values that rollup tests can compare."""

import numpy as np


def points_of(matrix):
    """Return the values of each series, and the indices of their steps."""
    return {
        labels: (values[present].tolist(), np.flatnonzero(present).tolist())
        for labels, values, present in zip(
            matrix.labels, matrix.values, matrix.present, strict=True
        )
    }
