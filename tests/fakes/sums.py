"""Helpers for rollup tests: an inline executor, and comparable matrix points."""

import numpy as np


class Threads:
    """An executor that calls each function inline, without threads."""

    async def call(self, function):
        return function()


def points_of(matrix):
    """Return the values of each series, and the indices of their steps."""
    return {
        labels: (values[present].tolist(), np.flatnonzero(present).tolist())
        for labels, values, present in zip(
            matrix.labels, matrix.values, matrix.present, strict=True
        )
    }
