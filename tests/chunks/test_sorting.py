"""Sorting into file order is stable and keeps only the first of equal entries."""

import pytest
from fakes.entry_batches import batch_of, entry_rows, file_order, rows_of
from hypothesis import given

from loki_py.chunks.sorting import sort_and_deduplicate

A, B = {"app": "a"}, {"app": "b"}


def first_of_equals(rows):
    unique = []
    for row in rows:
        if row not in unique:
            unique.append(row)
    return unique


@given(entry_rows)
def test_sorting_any_batch_equals_a_stable_sort_of_its_distinct_entries(rows):
    """The columnar code is compared with Python's `sorted` and `in`."""
    batch, dropped = sort_and_deduplicate(batch_of(rows))
    expected = first_of_equals(sorted(rows_of(batch_of(rows)), key=file_order))

    assert rows_of(batch) == expected
    assert dropped == len(rows) - len(expected)


def test_batch_in_order_without_ties_is_returned_as_it_is():
    batch = batch_of([(A, 1, "x"), (A, 2, "x")])

    assert sort_and_deduplicate(batch)[0] is batch


def test_duplicate_is_dropped_even_if_another_entry_lies_between_the_copies():
    """Equal entries need not be neighbours."""
    batch, dropped = sort_and_deduplicate(
        batch_of([(A, 1, "one"), (A, 1, "two"), (A, 1, "one")])
    )

    assert [row[2] for row in rows_of(batch)] == ["one", "two"]
    assert dropped == 1


def test_entries_with_equal_timestamps_keep_their_arrival_order():
    lines = ["z", "a", "m", "b"]
    batch, _ = sort_and_deduplicate(batch_of([(A, 1, line) for line in lines]))

    assert batch.line.to_pylist() == lines


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ({"trace": "1"}, {"trace": "2"}),
        ({"trace": ""}, {}),
        ({"trace": "1"}, {"span": "1"}),
    ],
)
def test_entries_that_differ_only_in_metadata_are_both_kept(one, other):
    _, dropped = sort_and_deduplicate(batch_of([(A, 1, "x", one), (A, 1, "x", other)]))

    assert dropped == 0


def test_metadata_maps_are_compared_regardless_of_key_order():
    rows = [
        (A, 1, "x", {}, {"r1": "1", "r2": "2"}),
        (A, 1, "x", {}, {"r2": "2", "r1": "1"}),
        (A, 1, "x", {}, {"r1": "1"}),
        (A, 1, "x", {}, {}),
    ]

    batch, dropped = sort_and_deduplicate(batch_of(rows))

    assert dropped == 1
    assert len(batch) == 3


def test_keys_wider_than_64_bits_sort_too():
    """Timestamps that span all of int64, plus the stream, exceed 64 bits."""
    rows = [(B, 2**63 - 1, "x"), (A, 2**63 - 1, "x"), (A, -(2**63), "x"), (B, 0, "x")]

    batch, _ = sort_and_deduplicate(batch_of(rows))

    assert rows_of(batch) == sorted(rows_of(batch_of(rows)), key=file_order)
