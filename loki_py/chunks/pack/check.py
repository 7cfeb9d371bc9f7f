"""Verify a pack by decoding all of it in every way that queries do. Pure."""

from collections import Counter

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.chunks.pack.decoding import (
    FetchedRows,
    column_names_of,
    columns_of,
    decoded,
    verified,
)
from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.page_search import searched_pages
from loki_py.chunks.pack.rollups import decoded_blocks
from loki_py.chunks.pack.selection import PackSelection
from loki_py.chunks.pack.shape_reader import shape_block_of
from loki_py.errors import Undecodable
from loki_py.model.batch import value_bytes_of
from loki_py.scan.line_search import Terms
from loki_py.scan.spec import Columns

PART_BYTES = 4 << 20
"""The approximate number of line bytes that are decoded at once."""

_SPACE: Terms = (b"\x01 ", 2, 0, False)
"""Search terms that match a space character, which most lines contain."""


def check_decoding(data: pa.Buffer, *, footer_bytes: int) -> None:
    """Decode the footer, the rows, the shapes and the rollups of a pack.

    Args:
        footer_bytes: the size of the pack's tail that readers fetch, from the index.

    Raises: CorruptData.
    """
    tail = data.slice(max(len(data) - footer_bytes, 0))
    try:
        footer = PackFooter.decode(tail, object_bytes=len(data))
        _ = footer.digests
        whole = PackSelection.whole(footer)
        for part in whole.split(PART_BYTES):
            _check_rows(FetchedRows(part, data))
        for ref in footer.shapes:
            shape_block_of(footer, data, ref).values_of(np.arange(0))
        counts = Counter[int]()
        for block, table in decoded_blocks(footer, data, footer.rollups):
            counts[block.interval_ns] += int(table.columns.entries.sum())
    except (pa.ArrowException, OSError, LookupError, ValueError) as error:
        raise Undecodable(f"{type(error).__name__}: {error}") from error
    # The rollups of each interval must count every entry. Version 2 rollups (interval
    # 0) are exempt, because they may leave out streams with few entries.
    for interval_ns, count in counts.items():
        if interval_ns and count != footer.rows:
            raise Undecodable(f"its rollups count {count} of {footer.rows} entries")


def _check_rows(part: FetchedRows) -> None:
    """Decode the rows, and compare what pyarrow and our kernels find in them."""
    selection = part.selection
    rows = decoded([part], column_names_of([selection], Columns()))
    if len(rows.batch(Columns())) != selection.rows_stored:
        raise Undecodable(
            f"row group {selection.row_groups[0]} has rows that belong to no chunk"
        )
    if names := {*selection.metadata_columns.values()}:
        for name, stored in columns_of(*verified([part], names)).items():
            if not rows.column(name).equals(stored.cast(pa.large_string())):
                raise Undecodable(f"column {name}: two decoders find different values")
    excerpt, data = verified([part], ["line"])
    hits = searched_pages(excerpt, data, rows.rows.numbers, _SPACE)
    if hits is not None:
        lines = rows.column("line")
        expected = lines.filter(pc.match_substring(lines, " "))
        are_sizes_equal = np.array_equal(hits.line_bytes, value_bytes_of(lines))
        if not (are_sizes_equal and hits.lines.equals(expected)):
            raise Undecodable(f"{excerpt}: two decoders find different lines")
