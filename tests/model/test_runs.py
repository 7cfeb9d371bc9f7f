"""Runs of equal keys, and the positions of concatenated parts."""

import numpy as np

from loki_py.model.runs import first_indexes, run_starts


def test_run_begins_where_any_key_changes():
    stream, slices = np.array([7, 7, 7, 9]), np.array([1, 1, 2, 2])

    assert run_starts(stream).tolist() == [0, 3]
    assert run_starts(stream, slices).tolist() == [0, 2, 3]
    assert run_starts(stream[:0], slices[:0]).tolist() == []


def test_each_part_begins_where_the_earlier_ones_end():
    assert first_indexes(np.array([2, 0, 3, 1])).tolist() == [0, 2, 2, 5]
