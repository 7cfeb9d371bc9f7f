"""Digests: copies of an entry have the same key, and different entries do not."""

from dataclasses import replace

import numpy as np
from fakes.ingesters import batch_of
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.model.batch import METADATA_COLUMNS_MAX, concat, with_names_in_rest
from loki_py.scan.digests import Digests, digests_of, keys_of

A = {"app": "a"}


def test_key_depends_on_stream_timestamp_line_and_metadata():
    rows = [(A, 1, "x"), (A, 2, "x"), ({"app": "b"}, 1, "x"), (A, 1, "y")]
    plain = keys_of(batch_of(rows))
    named = keys_of(batch_of(rows, metadata={"m": ["1", None, "1", "1"]}))

    assert len(np.unique(plain)) == 4
    assert (plain == named).tolist() == [False, True, False, False]
    assert keys_of(batch_of(rows)).tolist() == plain.tolist()


ROWS = [(A, n, f"line {n}") for n in range(4)]
CELL = st.sampled_from([None, "", "1", "2"])
TABLE = st.dictionaries(
    st.sampled_from("abcdef"), st.lists(CELL, min_size=4, max_size=4)
)


@settings(max_examples=60)
@given(TABLE, st.sets(st.sampled_from("abcdef")), st.integers(0, 3))
def test_key_does_not_depend_on_which_metadata_names_have_columns(
    table, column_names, start
):
    """A metadata name may be a column on one replica, in `metadata_rest` on another.

    The split depends on the order in which a replica saw the names.
    """
    batch = batch_of(ROWS, metadata=table)
    split = with_names_in_rest(batch, keep=sorted(column_names))

    assert keys_of(split).tolist() == keys_of(batch).tolist()
    assert keys_of(split.slice(start, 4)).tolist() == keys_of(batch)[start:].tolist()


@settings(max_examples=60)
@given(TABLE, TABLE)
def test_keys_are_equal_exactly_when_metadata_is_equal(first, second):
    """The key covers each name with its value; an empty value is not a missing one."""
    keys = [keys_of(batch_of(ROWS, metadata=table)) for table in (first, second)]
    pairs = [
        [
            {n: c[row] for n, c in table.items() if c[row] is not None}
            for row in range(4)
        ]
        for table in (first, second)
    ]

    equal = [mine == theirs for mine, theirs in zip(*pairs, strict=True)]
    assert (keys[0] == keys[1]).tolist() == equal


def test_keys_ignore_batch_order_if_metadata_names_exceed_the_column_limit():
    names = [f"n{n}" for n in range(METADATA_COLUMNS_MAX + 40)]
    batches = [batch_of([(A, 1, "x")], metadata={name: ["v"]}) for name in names]
    streams = batches[0].streams
    batches = [replace(batch, streams=streams) for batch in batches]
    forward = keys_of(concat(batches))
    backward = keys_of(concat(batches[::-1]))

    assert sorted(forward.tolist()) == sorted(backward.tolist())
    assert len(set(forward.tolist())) == len(names)


def test_keys_do_not_depend_on_row_order_or_unused_streams():
    rows = [({"app": str(n % 7)}, n, f"line {n}") for n in range(50)]
    batch = batch_of(rows)

    assert sorted(keys_of(batch)) == sorted(keys_of(batch_of(rows[::-1])))
    assert keys_of(batch)[40:].tolist() == keys_of(batch.slice(40, 50)).tolist()


def test_contained_in_marks_entries_that_the_other_digests_contain():
    mine = digests_of(batch_of([(A, 1, "x"), (A, 2, "x"), (A, 3, "x")]))
    theirs = digests_of(batch_of([(A, 3, "x"), (A, 2, "y"), (A, 1, "x")]))
    nothing = Digests(np.zeros(0, np.uint64), np.zeros(0, np.int64))

    assert mine.contained_in(theirs.take(theirs.keys.argsort())).tolist() == [
        True,
        False,
        True,
    ]
    assert mine.contained_in(nothing).tolist() == [False] * 3
    assert nothing.contained_in(mine).tolist() == []


def test_equal_keys_with_different_timestamps_are_different_entries():
    key = np.array([7], np.uint64)

    assert (
        not Digests(key, np.array([1])).contained_in(Digests(key, np.array([2]))).any()
    )
