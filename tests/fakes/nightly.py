"""Leave the further cases of a slow test to the nightly run."""

import pytest


def nightly_except(values, *kept):
    """Return these values as parameters; all but the `kept` ones are nightly."""
    values = list(values)
    assert all(value in values for value in kept)
    return [
        value if value in kept else pytest.param(value, marks=pytest.mark.nightly)
        for value in values
    ]


def nightly_rows_after(count, rows):
    """Return these tuples as parameters; all but the first `count` are nightly."""
    rows = list(rows)
    later = (pytest.param(*row, marks=pytest.mark.nightly) for row in rows[count:])
    return [*rows[:count], *later]
