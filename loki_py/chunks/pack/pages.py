"""List the Parquet pages of an excerpt, and decode columns of strings. Pure.

pyarrow has a fixed cost for each column chunk, and copies the string of every row.
Here all chunks share one dictionary, from which callers copy only the rows they want.

The kernels support only the pages that we write: version 1, zstd, plain or coded.
pyarrow decodes all others.
"""

from collections.abc import Sequence
from contextlib import suppress

import numpy as np
import pyarrow as pa
import zstandard

from loki_py.base.kernels.sandbox import DirectInput, Output, run
from loki_py.chunks.pack.parquet_footer import Excerpt
from loki_py.model.batch import Rows, indices_of, strings_of

PLAIN, DICTIONARY = 0, 256
"""Kinds of pages; see `enum kind`."""

CODED_BYTES_MAX = 64 << 20
"""Larger excerpts are left to pyarrow, because the kernel holds its input twice."""

_PAGE_BYTES_MIN, _STRING_BYTES_MIN = 8, 4


class UnsupportedPages(Exception):
    """The pages are not as we write them, or differ from their headers."""


class Pages:
    """The pages of an excerpt, given the bytes of its ranges.

    Attributes:
        listed: a `struct page` for each.

    Raises: UnsupportedPages.
    """

    def __init__(self, excerpt: Excerpt, data: Sequence[pa.Buffer]) -> None:
        lengths = [chunk[1] for chunks in excerpt.chunks for chunk in chunks]
        room = sum(lengths) // _PAGE_BYTES_MIN
        pages, frames, (is_valid, count, frames_bytes) = run(
            *("page_frames", [*data], len(lengths), np.array(lengths, np.int64), room),
            *(Output(np.uint32, 4 * room), Output(np.uint8, sum(lengths))),
            Output(np.uint32, 3),
        )
        self.listed: Rows = pages[: 4 * count].reshape(-1, 4).copy()
        kind, chunk, values, size = self.listed.T
        rows = np.bincount(chunk, values * (kind != DICTIONARY))
        is_whole = np.array_equal(rows, np.repeat(excerpt.rows, len(excerpt.columns)))
        if not (is_valid and is_whole and size.sum() <= excerpt.plain_bytes):
            raise UnsupportedPages
        self._reader = zstandard.ZstdDecompressor().stream_reader(
            frames[:frames_bytes].tobytes(), len(frames), read_across_frames=True
        )

    def read_into(self, room: memoryview) -> None:
        """Decompress the next bytes of the pages. Raises: UnsupportedPages."""
        with suppress(zstandard.ZstdError):
            while room and (size_bytes := self._reader.readinto(room)):
                room = room[size_bytes:]
        if room:
            raise UnsupportedPages


def coded_of(excerpt: Excerpt, data: Sequence[pa.Buffer]) -> dict[str, pa.Array]:
    """Return nullable columns of strings by name, dictionary-encoded.

    Raises: UnsupportedPages.
    """
    pages, rows, count = Pages(excerpt, data), sum(excerpt.rows), len(excerpt.columns)
    size_bytes = int(pages.listed[:, -1].sum())
    if size_bytes > CODED_BYTES_MAX or not all(c.is_nullable for c in excerpt.columns):
        raise UnsupportedPages
    numbers, _, offsets, text, (is_valid, strings_count) = run(
        *("page_strings", DirectInput(size_bytes, pages.read_into), pages.listed),
        *(len(pages.listed), count, np.arange(count, dtype=np.uint32) * rows),
        *(Output(np.int32, count * rows), Output(np.uint32, max(excerpt.rows))),
        Output(np.int64, size_bytes // _STRING_BYTES_MIN + 1),
        *(Output(np.uint8, size_bytes), Output(np.uint32, 2)),
    )
    if not is_valid:
        raise UnsupportedPages
    strings = strings_of(text, offsets[: strings_count + 1])
    coded = pa.DictionaryArray.from_arrays(
        indices_of(numbers.copy()), strings, safe=False
    )
    return {c.name: coded.slice(n * rows, rows) for n, c in enumerate(excerpt.columns)}
