"""Take some rows out of Parquet's columns of texts, without decoding the others. Pure.

pyarrow decodes whole row groups, for 10 to 20 ns a value even where all are null or
equal. A stream may have a fortieth of the rows in its row groups, and a search hits
fewer, while entries can have dozens of metadata columns. `parquet_pages.c` skips whole
runs of values instead. It also leaves lines where they were decompressed, for queries
that only look at them.

The kernel knows the pages that we write: version 1, zstd, plain or dictionary-encoded.
For anything else these functions return None, and the caller has pyarrow decode it.
"""

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.kernels.sandbox import Output, run
from loki_py.chunks.pack.parquet_footer import Excerpt
from loki_py.model.batch import Rows

PLAIN_BYTES_MAX = 24 << 20
"""Uncompressed pages of one call, so that the kernel's memory can be used again."""

_PAGE_BYTES_MIN = 8
DICTIONARY, TEXTS = 1, 2
"""Kinds of pages, as the kernel numbers them."""


def texts_of(
    excerpt: Excerpt, data: Sequence["pa.Buffer"], rows: Rows
) -> "dict[str, pa.LargeStringArray] | None":
    """Return copies of some rows of each column; see `viewed_texts`."""
    views = viewed_texts(excerpt, data, rows)
    if views is None:
        return None
    texts = views.cast(pa.large_string())
    return {
        column.name: texts.slice(number * len(rows), len(rows))
        for number, column in enumerate(excerpt.columns)
    }


def viewed_texts(
    excerpt: Excerpt, data: Sequence["pa.Buffer"], rows: Rows
) -> "pa.StringViewArray | None":
    """Return some rows of one column after the other, as views into their pages.

    Args:
        excerpt: of flat columns of texts.
        data: the bytes of its ranges.
        rows: ascending, counted through its row groups.
    """
    decompressed = _decompressed(excerpt, data)
    if decompressed is None:
        return None
    pages, plain = decompressed
    kind, _, values, _ = pages.T
    count = len(excerpt.columns) * len(rows)
    entries_max = min(int(values[kind == DICTIONARY].max(initial=0)), len(plain))
    _, views, is_present, (is_valid,) = run(
        *("page_texts", plain, pages, len(pages)),
        *(len(excerpt.rows), len(excerpt.columns), np.array(excerpt.rows, np.int64)),
        bytes(column.is_nullable for column in excerpt.columns),
        *(rows, len(rows), Output(np.uint64, entries_max + 1)),
        *(Output(np.uint32, 4 * count), Output(np.bool_, count), Output(np.uint32, 1)),
    )
    if not is_valid:
        return None
    bits = None if is_present.all() else np.packbits(is_present, bitorder="little")
    validity = None if bits is None else pa.py_buffer(bits)
    buffers = [validity, pa.py_buffer(views.copy()), plain]
    return pa.Array.from_buffers(pa.string_view(), count, buffers)


def pages_of(
    excerpt: Excerpt, data: Sequence["pa.Buffer"]
) -> tuple[Rows, npt.NDArray[np.uint8]] | None:
    """Return by page its kind, chunk, values and size; and their compressed bytes.

    The thread's next kernel call overwrites the bytes.
    """
    lengths = [chunk[1] for chunks in excerpt.chunks for chunk in chunks]
    room = sum(lengths) // _PAGE_BYTES_MIN
    pages, frames, found = run(
        *("page_frames", list(data), len(lengths), np.array(lengths, np.int64), room),
        *(Output(np.uint32, 4 * room), Output(np.uint8, sum(lengths))),
        Output(np.uint32, 3),
    )
    is_valid, pages_count, frames_bytes = found.tolist()
    listed = pages[: 4 * pages_count].reshape(-1, 4).copy()
    if not is_valid or listed[:, -1].sum() > excerpt.plain_bytes:
        return None
    return listed, frames[:frames_bytes]


def _decompressed(
    excerpt: Excerpt, data: Sequence["pa.Buffer"]
) -> tuple[Rows, "pa.Buffer"] | None:
    """Return `pages_of` with the bytes decompressed."""
    if (found := pages_of(excerpt, data)) is None:
        return None
    pages, frames = found
    try:
        return pages, pa.decompress(frames, int(pages[:, -1].sum()), codec="zstd")
    except (pa.ArrowException, OSError):
        return None
