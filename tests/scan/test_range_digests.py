"""RangeDigests: sums of entry hashes that show where replicas differ."""

import numpy as np
from fakes.ingesters import batch_of
from hypothesis import given
from hypothesis import strategies as st

from loki_py.scan.range_digests import (
    SHIFT_MAX,
    SHIFT_MIN,
    added,
    at_most,
    range_digests_of,
)

SLICE_NS = 1 << SHIFT_MIN
A, B = {"app": "a"}, {"app": "b"}
ROWS = [(A, 1, "one"), (B, 2, "two"), (A, 3, "three"), (A, SLICE_NS, "four")]


def rows_of(digests):
    columns = (digests.stream, digests.slice, digests.count, digests.total)
    return [tuple(map(int, row)) for row in zip(*columns, strict=True)]


def test_entries_are_counted_in_the_slice_of_their_timestamp():
    found = rows_of(range_digests_of(batch_of(ROWS)))

    assert [row[:3] for row in found] == [(0, 0, 2), (0, 1, 1), (1, 0, 1)]


def test_timestamps_before_1970_fall_into_negative_slices():
    found = rows_of(
        range_digests_of(batch_of([(A, -1, "a"), (A, -SLICE_NS, "b"), (A, 0, "c")]))
    )

    assert [row[1:3] for row in found] == [(-1, 2), (0, 1)]


def test_digests_do_not_depend_on_row_order_or_batching():
    """Replicas with the same entries have equal digests, however they received them."""
    whole = batch_of(ROWS)
    backwards = whole.take(np.arange(len(whole))[::-1].copy())
    parts = [range_digests_of(whole.slice(0, 1)), range_digests_of(whole.slice(1, 4))]

    assert rows_of(range_digests_of(backwards)) == rows_of(range_digests_of(whole))
    assert rows_of(added(parts)) == rows_of(range_digests_of(whole))


def test_any_change_to_an_entry_changes_the_digest():
    other_line = batch_of([(A, 1, "one"), (A, 3, "thrice")])
    other_time = batch_of([(A, 1, "one"), (A, 4, "three")])
    swapped = batch_of([(A, 1, "three"), (A, 3, "one")])
    twice = batch_of([(A, 1, "one"), (A, 3, "three"), (A, 3, "three")])
    with_metadata = batch_of(
        [(A, 1, "one"), (A, 3, "three")], metadata={"m": [None, ""]}
    )
    same = batch_of([(A, 1, "one"), (A, 3, "three")])

    others = [other_line, other_time, swapped, twice, with_metadata]
    totals = [int(range_digests_of(batch).total[0]) for batch in [same, *others]]
    assert len(set(totals)) == len(totals)


@given(st.lists(st.integers(-(2**40), 2**40), min_size=1, max_size=30))
def test_coarser_digest_is_the_sum_of_the_finer_ones(times):
    batch = batch_of([(A, ns * 4096, "x") for ns in times])
    fine = range_digests_of(batch)
    coarse = fine.coarser(SHIFT_MIN + 4)

    for slice_, total in zip(coarse.slice, coarse.total, strict=True):
        inside = fine.slice >> 4 == slice_
        assert fine.total[inside].sum(dtype=np.uint64) == total
    assert coarse.count.sum() == len(times)


def test_slices_are_widened_until_the_digest_count_fits():
    batch = batch_of([(A, n * SLICE_NS, "x") for n in range(64)])

    assert len(at_most(range_digests_of(batch), 4)) == 4
    assert at_most(range_digests_of(batch), 0).shift == SHIFT_MAX


def test_empty_input_has_no_digests():
    assert rows_of(range_digests_of(batch_of(ROWS).slice(0, 0))) == []
    assert rows_of(added([])) == []
