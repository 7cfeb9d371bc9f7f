"""What pushes undergo before they are stored: names and values of their metadata."""

from fakes.entry_batches import batch_of, rows_of

from loki_py.distributor.preparation import with_plain_names

A = {"app": "a"}


def test_metadata_without_a_value_is_not_stored():
    """Neither in columns nor among the names beyond them; other values stay."""
    batch = batch_of(
        [
            (A, 1, "x", {"e": "", "f": "1"}, {"r1": "", "r2": "2"}),
            (A, 2, "y", {"f": ""}, {"r1": ""}),
            (A, 3, "z", {"f": "3"}, {}),
        ]
    )

    stored = with_plain_names(batch)

    assert rows_of(stored) == [
        (A, 1, "x", {"f": "1"}, {"r2": "2"}),
        (A, 2, "y", {}, {}),
        (A, 3, "z", {"f": "3"}, {}),
    ]
    assert list(stored.metadata) == ["f"]


def test_value_under_either_of_two_names_that_become_one_is_kept():
    """An empty value does not stand in the way of the other name's."""
    batch = batch_of([(A, 1, "x", {"a.b": "", "a_b": "1"})])

    assert rows_of(with_plain_names(batch)) == [(A, 1, "x", {"a_b": "1"}, {})]
