"""Search the lines of packs in their Parquet pages, and copy only the hits. Pure.

Copying lines costs as much as decompressing them. So pages are decompressed straight
into WebAssembly memory, a few at a time, and searched while the CPU has them cached.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.kernels.sandbox import DirectInput, Output, run
from loki_py.chunks.pack.pages import PLAIN, Pages, UnsupportedPages
from loki_py.chunks.pack.parquet_footer import Excerpt
from loki_py.model.batch import Rows
from loki_py.model.runs import run_starts
from loki_py.scan.line_search import Terms

SLICE_BYTES = 2 << 20
"""About this many bytes are decompressed and searched per call."""


class PageHits(NamedTuple):
    """The result of a search among some rows.

    Attributes:
        rows, lines: the positions and lines of the rows that may match.
        line_bytes: the line length of every searched row.
    """

    rows: Rows
    lines: pa.LargeStringArray
    line_bytes: Rows


def searched_pages(
    excerpt: Excerpt, data: Sequence[pa.Buffer], rows: Rows, terms: Terms
) -> PageHits | None:
    """Return which of the rows may match; None if the page format is not supported.

    Args:
        excerpt: an excerpt with a single string column.
        data: the bytes of the excerpt's ranges.
        rows: the rows to search, ascending, numbered across the excerpt's row groups.
    """
    is_wanted = np.zeros(sum(excerpt.rows), np.bool_)
    is_wanted[rows] = True
    try:
        parts = [*_searched(Pages(excerpt, data), is_wanted, terms, excerpt)]
    except UnsupportedPages:
        return None
    is_hit, sizes, text = (np.concatenate(each) for each in zip(*parts, strict=True))
    line_bytes = sizes.take(rows).astype(np.int64)
    hits = np.flatnonzero(is_hit.take(rows))
    offsets = np.append(0, line_bytes.take(hits).cumsum())
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(text)]
    lines = pa.Array.from_buffers(pa.large_string(), len(hits), buffers)
    return PageHits(hits, lines, line_bytes)


def _searched(
    pages: Pages, is_wanted: npt.NDArray[np.bool_], terms: Terms, excerpt: Excerpt
) -> Iterator[tuple[npt.NDArray[Any], ...]]:
    """Search a few pages at a time; yield a hit mask, line sizes and matching text."""
    kind, _, page_rows, page_bytes = pages.listed.T
    if (kind != PLAIN).any():
        raise UnsupportedPages
    rows_and_bytes = np.column_stack((page_rows, page_bytes))
    row_edges = [0, *page_rows.cumsum().tolist()]
    byte_edges = [0, *page_bytes.cumsum().tolist()]
    starts = run_starts(np.array(byte_edges[:-1]) // SLICE_BYTES).tolist()
    for first, end in pairwise([*starts, len(kind)]):
        rows_count = row_edges[end] - row_edges[first]
        size_bytes = byte_edges[end] - byte_edges[first]
        _offsets, is_hit, sizes, text, (is_valid, text_bytes) = run(
            "find_in_pages",
            DirectInput(size_bytes, pages.read_into),
            rows_and_bytes[first:end],
            end - first,
            excerpt.columns[0].is_nullable,
            *terms,
            is_wanted[row_edges[first] : row_edges[end]],
            Output(np.int64, rows_count + 1),
            Output(np.bool_, rows_count),
            Output(np.uint32, rows_count),
            Output(np.uint8, size_bytes),
            Output(np.uint32, 2),
        )
        if not is_valid:
            raise UnsupportedPages
        yield is_hit.copy(), sizes.copy(), text[:text_bytes].copy()
