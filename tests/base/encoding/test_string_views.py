"""String views: columns that reference strings in a shared buffer."""

import numpy as np
import pyarrow as pa
import pytest

from loki_py.base.encoding import string_views as views
from loki_py.model.batch import EntryBatch, concat, value_bytes_of

STRINGS = [
    "",
    "a",
    "exactly twel",
    "thirteen byte",
    "x" * 400,
    "späte Zeile über alles",
]


def buffer_and_ranges(strings):
    """Return (buffer, starts, lengths); junk separates the strings in the buffer."""
    raw = b"\x00junk"
    start = []
    for text in strings:
        start.append(len(raw))
        raw += text.encode() + b"\xff"
    length = [len(text.encode()) for text in strings]
    return pa.py_buffer(raw + bytes(16)), np.array(start), np.array(length)


def column_of(strings):
    return views.viewed_in(*buffer_and_ranges(strings))


def batch_of(column):
    count = len(column)
    return EntryBatch(
        (), np.zeros(count, np.uint32), np.arange(count, dtype=np.int64), column
    )


def test_strings_of_every_length_are_readable_through_views():
    """Short strings are inlined in the view; long ones stay in the buffer."""
    column = column_of(STRINGS)

    column.validate(full=True)
    assert column.to_pylist() == STRINGS
    assert value_bytes_of(column).tolist() == [len(t.encode()) for t in STRINGS]


@pytest.mark.parametrize("rows", [[], [5], [4, 0, 4, 3]])
def test_take_shares_the_string_buffer_instead_of_copying(rows):
    """Rows are taken in the requested order, from a sliced column too."""
    batch = batch_of(column_of(["before", *STRINGS]).slice(1))

    taken = batch.take(np.array(rows, np.int64))

    assert taken.line.to_pylist() == [STRINGS[row] for row in rows]
    assert views.root_of(taken.line) is not None


def test_concatenating_columns_with_a_shared_buffer_keeps_that_buffer():
    """A shared buffer is referenced once; other columns keep their own buffers."""
    root, start, length = buffer_and_ranges(STRINGS)
    first = views.viewed_in(root, start[:3], length[:3])
    second = views.viewed_in(root, start[3:], length[3:])

    joined = concat([batch_of(first), batch_of(second)]).line
    other = views.joined([first, column_of(["of another buffer"])])
    mixed = views.joined([second, pa.array(["held by itself"], pa.large_string())])

    assert joined.to_pylist() == STRINGS
    assert views.root_of(joined).address == root.address
    assert other.to_pylist() == [*STRINGS[:3], "of another buffer"]
    assert mixed.to_pylist() == [*STRINGS[3:], "held by itself"]
