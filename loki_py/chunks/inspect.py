"""Describe the contents of a pack or a block file as rows of tables.

A row whose keys differ from the previous row's starts a new table. Footers and
directories are read, log data is not decoded; with `check`, its checksums are verified.
Times are in nanoseconds, and ranges are inclusive. Pure.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa

from loki_py.chunks.block.reader import BlockFile
from loki_py.chunks.pack.bloom_filters import PARTITIONS
from loki_py.chunks.pack.byte_ranges import ByteRange
from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.format import FORMAT_VERSION
from loki_py.errors import CorruptData
from loki_py.shapes.masked import Detail

type Row = Mapping[str, Any]

OK = "ok"
NOT_CHECKED = "not checked"


def is_damaged(row: Row) -> bool:
    return row.get("state", OK) not in {OK, NOT_CHECKED}


def pack_rows(buffer: pa.Buffer, *, check: bool = True) -> Iterator[Row]:
    """Yield rows that describe the pack, its sections, row groups and chunks.

    Raises: CorruptData if the buffer has no valid pack footer.
    """
    footer = PackFooter.decode(buffer, object_bytes=len(buffer))
    chunks = footer.chunks
    yield {
        "tenant": footer.tenant,
        "writer": footer.writer,
        "version": footer.version,
        "merged": footer.is_merged,
        "bytes": footer.object_bytes,
        "rows": footer.rows,
        "line_bytes": int(footer.row_groups["line_bytes"].sum()),
        "row_groups": len(footer.row_groups),
        "chunks": len(chunks),
        "metadata": ", ".join(footer.metadata_columns),
    }
    parquet = footer.parquet
    for name, ranges in _sections_of(footer).items():
        state = _ranges_state(buffer, footer, ranges) if check else NOT_CHECKED
        size_bytes = sum(length for _, length in ranges)
        yield {"section": name, "bytes": size_bytes, "state": state}
    for number, group in enumerate(footer.row_groups.iter_rows(named=True)):
        ranges = parquet.excerpt(np.array([number]), parquet.column_names).ranges()
        state = _ranges_state(buffer, footer, ranges) if check else NOT_CHECKED
        detail = Detail(footer.shape_details[number] if footer.shapes else 0)
        shapes = detail.name.lower() if detail else ""
        yield {"row_group": number, **group, "shapes": shapes, "state": state}
    yield from chunks.iter_rows(named=True)


def block_file_rows(buffer: pa.Buffer, *, check: bool = True) -> Iterator[Row]:
    """Yield rows that describe the file, its tenants, blocks and streams.

    Raises: CorruptData if the header, footer or trailer is invalid.
    """
    file = BlockFile(buffer)
    yield {
        "ingester": file.header.ingester_id,
        "generation": file.header.generation,
        "id": file.id,
        "segment_max": file.header.segment_max,
        "bytes": file.file_bytes,
        "tenants": len(file.tenants),
    }
    for tenant in file.tenants:
        extent = file.extent(tenant)
        yield {
            "tenant": tenant,
            "blocks": extent.blocks,
            "streams": extent.streams,
            "rows": extent.rows,
            "line_bytes": extent.line_bytes,
            "metadata_bytes": extent.metadata_bytes,
            "min_ns": extent.min_ns,
            "max_ns": extent.max_ns,
        }
    for block in file.directory_rows():
        state = _block_state(file, block["block"]) if check else NOT_CHECKED
        yield {**block, "state": state}
    for tenant in file.tenants:
        yield from _stream_rows(file, tenant)


def _sections_of(footer: PackFooter) -> dict[str, list[ByteRange]]:
    """Return the byte ranges of each column, and of what follows the row groups."""
    groups = np.arange(len(footer.row_groups))
    sections = {
        f"column {name}": footer.parquet.excerpt(groups, [name]).ranges()
        for name in footer.parquet.column_names
    }
    filters_bytes = PARTITIONS * int(footer.filters.partition_bytes.sum())
    if filters_bytes:
        sections["Bloom filters"] = [(footer.filters.start, filters_bytes)]
    if footer.rollups:
        sections["rollups"] = [(each.offset, each.length) for each in footer.rollups]
    if footer.shapes:
        sections["shapes"] = [(each.offset, each.length) for each in footer.shapes]
    if footer.version == FORMAT_VERSION:
        start, end = footer.checksums.ends[-2:].tolist()
        sections["Parquet footer"] = [(start, end - start)]
    return sections


def _ranges_state(
    buffer: pa.Buffer, footer: PackFooter, ranges: Sequence[ByteRange]
) -> str:
    try:
        footer.checksums.checked(buffer, ranges)
    except CorruptData as error:
        return str(error)
    return OK


def _block_state(file: BlockFile, block: int) -> str:
    try:
        file.check(block)
    except CorruptData as error:
        return str(error)
    return OK


def _stream_rows(file: BlockFile, tenant: str) -> Iterator[Row]:
    runs = file.stream_runs(tenant)
    order = np.argsort(runs.stream, kind="stable")
    edges = np.searchsorted(
        runs.stream[order], np.arange(len(file.streams(tenant)) + 1)
    )
    for labels, (start, end) in zip(
        file.streams(tenant), pairwise(edges.tolist()), strict=True
    ):
        mine = order[start:end]
        yield {
            "tenant": tenant,
            "labels": labels.text,
            "runs": len(mine),
            "min_ns": int(runs.min_ns[mine].min()),
            "max_ns": int(runs.max_ns[mine].max()),
        }
