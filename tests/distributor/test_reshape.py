"""Metadata names and values are normalised before a push is stored."""

from fakes.entry_batches import batch_of, rows_of

from loki_py.distributor.preparation import with_plain_names, without_empty_metadata

A = {"app": "a"}


def test_metadata_without_a_value_is_not_stored():
    """Empty values are dropped from columns and the overflow map; other values stay."""
    batch = batch_of(
        [
            (A, 1, "x", {"e": "", "f": "1"}, {"r1": "", "r2": "2"}),
            (A, 2, "y", {"f": ""}, {"r1": ""}),
            (A, 3, "z", {"f": "3"}, {}),
        ]
    )

    stored = with_plain_names(without_empty_metadata(batch))

    assert rows_of(stored) == [
        (A, 1, "x", {"f": "1"}, {"r2": "2"}),
        (A, 2, "y", {}, {}),
        (A, 3, "z", {"f": "3"}, {}),
    ]
    assert list(stored.metadata) == ["f"]


def test_nonempty_value_wins_when_two_names_normalise_to_the_same():
    """An empty value under one name does not hide the value under the other."""
    batch = batch_of([(A, 1, "x", {"a.b": "", "a_b": "1"})])

    assert rows_of(with_plain_names(without_empty_metadata(batch))) == [
        (A, 1, "x", {"a_b": "1"}, {})
    ]
