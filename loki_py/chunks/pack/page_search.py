"""Search the lines of packs in their Parquet pages, and copy only the hits. Pure.

Copying lines costs as much as decompressing them. So pages are decompressed straight
into WebAssembly memory, a few at a time, and searched while the CPU has them cached.

The kernels support only the pages that we write: version 1, zstd, plain, without nulls.
pyarrow decodes all others.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import zstandard

from loki_py.base.kernels.sandbox import DirectInput, Output, run
from loki_py.chunks.pack.parquet_footer import Excerpt
from loki_py.model.batch import Rows
from loki_py.model.runs import run_starts
from loki_py.scan.line_search import Terms

SLICE_BYTES = 2 << 20
"""About this many bytes are decompressed and searched per call."""

_PAGE_BYTES_MIN = 8


class PageHits(NamedTuple):
    """The result of a search among some rows.

    Attributes:
        rows, lines: the positions and lines of the rows that may match.
        line_bytes: the line length of every searched row.
    """

    rows: Rows
    lines: "pa.LargeStringArray"
    line_bytes: Rows


def searched_pages(
    excerpt: Excerpt, data: Sequence["pa.Buffer"], rows: Rows, terms: Terms
) -> PageHits | None:
    """Return which of the rows may match; None if the page format is not supported.

    Args:
        excerpt: an excerpt with a single string column.
        data: the bytes of the excerpt's ranges.
        rows: the rows to search, ascending, numbered across the excerpt's row groups.
    """
    if (found := _pages_of(excerpt, data)) is None:
        return None
    pages, frames = found[0], found[1].tobytes()
    _, chunk, values, _ = pages.T
    if np.bincount(chunk, values).tolist() != excerpt.rows:
        return None
    is_wanted = np.zeros(sum(excerpt.rows), np.bool_)
    is_wanted[rows] = True
    try:
        parts = [*_searched(pages, frames, is_wanted, terms, excerpt)]
    except (zstandard.ZstdError, _UnsupportedPages):
        return None
    is_hit, sizes, text = (np.concatenate(each) for each in zip(*parts, strict=True))
    line_bytes = sizes.take(rows).astype(np.int64)
    hits = np.flatnonzero(is_hit.take(rows))
    offsets = np.append(0, line_bytes.take(hits).cumsum())
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(text)]
    lines = pa.Array.from_buffers(pa.large_string(), len(hits), buffers)
    return PageHits(hits, lines, line_bytes)


def _pages_of(
    excerpt: Excerpt, data: Sequence["pa.Buffer"]
) -> tuple[Rows, npt.NDArray[np.uint8]] | None:
    """Return a `struct page` for each page, and their compressed bytes.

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


class _UnsupportedPages(Exception):
    """The pages contain nulls, or their sizes differ from those in their headers."""


def _searched(
    pages: Rows,
    frames: bytes,
    is_wanted: npt.NDArray[np.bool_],
    terms: Terms,
    excerpt: Excerpt,
) -> Iterator[tuple[npt.NDArray[Any], ...]]:
    """Search a few pages at a time; yield a hit mask, line sizes and matching text."""
    reader = zstandard.ZstdDecompressor().stream_reader(
        frames, read_size=len(frames), read_across_frames=True
    )
    counts = np.ascontiguousarray(pages[:, 2:])
    before = np.cumsum(np.vstack([[0, 0], counts]), axis=0)
    starts = run_starts(before[:-1, 1] // SLICE_BYTES).tolist()
    for first, end in pairwise([*starts, len(pages)]):
        (row, start), (row_end, stop) = before[first].tolist(), before[end].tolist()
        count, size_bytes = row_end - row, stop - start
        _, is_hit, sizes, text, (is_valid, text_bytes) = run(
            *("find_in_pages", DirectInput(size_bytes, partial(_read_into, reader))),
            *(counts[first:end], end - first, excerpt.columns[0].is_nullable),
            *(*terms, is_wanted[row:row_end], Output(np.int64, count + 1)),
            *(Output(np.bool_, count), Output(np.uint32, count)),
            *(Output(np.uint8, size_bytes), Output(np.uint32, 2)),
        )
        if not is_valid:
            raise _UnsupportedPages
        yield is_hit.copy(), sizes.copy(), text[:text_bytes].copy()


def _read_into(reader: "zstandard.ZstdDecompressionReader", room: memoryview) -> None:
    while room:
        size_bytes = reader.readinto(room)
        if not size_bytes:
            raise _UnsupportedPages
        room = room[size_bytes:]
