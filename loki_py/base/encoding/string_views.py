"""Arrow string views: string columns that point into existing buffers.

A view is sixteen bytes: a length, then the string itself if it has at most
INLINE_BYTES bytes, else its first four bytes, a buffer index and an offset in that
buffer. Rows of a file can thus be selected without copying their lines.
"""

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.words import MASKS, words_of

INLINE_BYTES = 12
ROOT_BYTES_MAX = 2**31 - 1
"""The largest buffer that views can point into, since an offset has 31 bits."""

type Views = npt.NDArray[np.uint32]
type Rows = npt.NDArray[np.int64]

_VIEWS = pa.string_view()
_VIEW_WORDS = 4
_ONE_BUFFER = 3


def is_viewed(values: pa.Array) -> bool:
    return isinstance(values, pa.StringViewArray)


def as_views(values: pa.LargeStringArray) -> pa.StringViewArray:
    return values.cast(_VIEWS)


def views_of(values: pa.StringViewArray) -> Views:
    """Return the views of a column, uint32[n, 4], without copying."""
    views: Views = np.frombuffer(values.buffers()[1], "<u4").reshape(-1, _VIEW_WORDS)
    return views[values.offset : values.offset + len(values)]


def lengths_of(values: pa.StringViewArray) -> Rows:
    """Return the byte length of each string in a column without nulls, int64[n]."""
    return views_of(values)[:, 0].astype(np.int64)


def viewed(views: Views, root: pa.Buffer) -> pa.StringViewArray:
    """Build a string column from views that all point into the buffer `root`."""
    return pa.Array.from_buffers(_VIEWS, len(views), [None, pa.py_buffer(views), root])


def root_of(values: pa.StringViewArray) -> pa.Buffer | None:
    """Return the column's only data buffer; None if it has 0 or several, or nulls."""
    buffers = values.buffers()
    return (
        buffers[-1] if len(buffers) == _ONE_BUFFER and not values.null_count else None
    )


def viewed_in(root: pa.Buffer, start: Rows, length: Rows) -> pa.StringViewArray:
    """Return the column of the strings `root[start:start + length]`.

    Args:
        root: at most ROOT_BYTES_MAX bytes; no string may extend into the last
            INLINE_BYTES.
    """
    raw = np.frombuffer(root, np.uint8)
    heads: Views = np.ndarray(
        (len(raw) - 3,), dtype="<u4", buffer=raw.data, strides=(1,)
    )
    views: Views = np.empty((len(start), _VIEW_WORDS), "<u4")
    views[:, 0] = length
    views[:, 1] = heads[start]
    views[:, 2] = 0
    views[:, 3] = start
    short = np.flatnonzero(length <= INLINE_BYTES)
    if len(short):
        at, size = start[short], length[short]
        words = words_of(raw)
        low = words[at] & MASKS[np.minimum(size, 8)]
        high = heads[at + 8] & MASKS[np.clip(size - 8, 0, 4)]
        views[short, 1] = low & MASKS[4]
        views[short, 2] = low >> np.uint64(32)
        views[short, 3] = high
    return viewed(views, root)


def taken(values: pa.StringViewArray, rows: Rows) -> pa.StringViewArray:
    """Return the given rows of a column without nulls; strings are not copied."""
    views = views_of(values).take(rows, axis=0)
    return pa.Array.from_buffers(
        _VIEWS,
        len(views),
        [None, pa.py_buffer(views), *values.buffers()[2:]],
    )


def joined(columns: Sequence[pa.Array]) -> pa.Array:
    """Concatenate columns; the result has views only if all of them do.

    If all columns share one data buffer, the result lists it only once.
    """
    if len(columns) == 1:
        return columns[0]
    if not all(map(is_viewed, columns)):
        return pa.concat_arrays(
            [
                each.cast(pa.large_string()) if is_viewed(each) else each
                for each in columns
            ]
        )
    roots = [root_of(column) for column in columns]
    places = {None if root is None else (root.address, root.size) for root in roots}
    if len(places) > 1 or None in places:
        return pa.concat_arrays(columns)
    return viewed(np.concatenate([views_of(column) for column in columns]), roots[0])
