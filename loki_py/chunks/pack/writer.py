"""Write a pack: sorted batches in, one Parquet object out.

Pure except for the sink that is passed in. Memory is bounded by one appended batch, the
lines that wait for their shapes, the chunk table, and the Bloom filters, rollups and
shapes, which are about a fifth of the output.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import numpy as np
import polars as pl
import pyarrow.parquet as pq

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.encoding.parquet_check import KEY_TENANT, KEY_WRITER
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.chunks.pack import format as pack_format
from loki_py.chunks.pack.bloom_filters import WINDOW, Bytes, filter_of, partitions_of
from loki_py.chunks.pack.columns import PackColumns
from loki_py.chunks.pack.digests import (
    PackDigests,
    encode_pack_digests,
    pack_digests_of,
)
from loki_py.chunks.pack.footer import RollupBlock, ShapeBlockRef
from loki_py.chunks.pack.order import ROW_GROUP_BYTES, RowGroupCutter
from loki_py.chunks.pack.rollup_writer import RollupWriter
from loki_py.chunks.pack.schema import SERVICE
from loki_py.chunks.pack.shape_writer import Shaper, ShapeWriter
from loki_py.chunks.tables import text_of_table
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.labels import LabelSet
from loki_py.model.runs import run_starts
from loki_py.shapes.encoding import VERSION as SHAPES_VERSION

METADATA_WEIGHT_RATIO = 4
"""When sizing row groups, this many bytes of metadata count as one byte of lines.

Metadata counts less because few queries read it.
"""

LATE_FILTERS_BYTES_MAX = 128 << 10
"""Bloom filters up to this size follow the shapes; see `storage.ranges.TAIL_BYTES`."""

# The first bytes of Parquet page headers. Page bodies start with zstd's magic instead.
_DATA_HEADER, _DICTIONARY_HEADER = b"\x15\x00", b"\x15\x04"


class ByteSink(Protocol):
    """Receives bytes in order: a file or a multipart upload."""

    def write(self, data: Any, /) -> object: ...


@dataclass(frozen=True, slots=True)
class PackSummary:
    """What was written, as the index needs it.

    Attributes:
        chunks: one row per chunk with the columns of
            `model.chunk_refs.CHUNK_COLUMNS`.
        object_bytes: size of the object.
        sha256: hex digest of the whole object.
        footer_bytes: how many bytes at the object's end a reader needs for the footer.
        rows: entries written.
        line_bytes: bytes of their lines.
    """

    chunks: pl.DataFrame
    object_bytes: int
    sha256: str
    footer_bytes: int
    rows: int
    line_bytes: int


class PackWriter:
    """Writes one pack of one tenant.

    Args:
        sink: where the bytes go, in order.
        writer: the instance that writes, recorded for debugging.
        metadata_names: every metadata name that will occur as a column. If there are
            too many, the first ones get the pack's columns.
        has_rest: whether any batch has `metadata_rest`.
        is_merged: whether the compactor writes the pack.
        has_digests: whether to store range digests, by which replicas are compared.
        shaper: makes the shapes of lines; None for a pack without shapes.
        row_group_bytes: the target size of a row group; smaller in tests.
    """

    def __init__(
        self,
        sink: ByteSink,
        *,
        tenant: str,
        writer: str,
        metadata_names: Sequence[str],
        has_rest: bool = False,
        is_merged: bool = False,
        has_digests: bool = True,
        shaper: Shaper | None = None,
        row_group_bytes: int = ROW_GROUP_BYTES,
    ) -> None:
        assert row_group_bytes > 0
        self._tenant, self._writer, self._is_merged = tenant, writer, is_merged
        self._columns = PackColumns(metadata_names, has_rest=has_rest)
        self._sink = _CheckedSink(sink)
        self._parquet = self._columns.parquet_writer(self._sink)
        self._sink.drain()
        self._cutter = RowGroupCutter(row_group_bytes, len(self._columns))
        self._segment: tuple[str, int] | None = None
        self._open: list[EntryBatch] = []
        self._row_groups: list[dict[str, int]] = []
        self._metadata_used: list[str] = []
        self._filters: list[Bytes] = []
        self._id_keys: list[int] = []
        self._has_escapes = False
        self._digests: list[PackDigests] | None = [] if has_digests else None
        self._chunks = _ChunkList()
        self._rollups = RollupWriter()
        self._shapes = ShapeWriter(shaper, is_merged=is_merged) if shaper else None

    @property
    def column_chunks_count(self) -> int:
        """About how many column chunks were written; the footer grows with them."""
        return len(self._row_groups) * len(self._columns)

    def append(self, batch: EntryBatch, slices: Rows | None = None) -> None:
        """Write rows that follow all earlier ones in the order of `pack_order_of`.

        Args:
            batch: has all or none of a stream's rows with one timestamp.
            slices: each row's time slice number; None if there is only one slice.
        """
        if len(batch) == 0:
            return
        checkpoint()
        batch = self._columns.normalized(batch)
        line_bytes, metadata_bytes = batch.line_bytes(), batch.metadata_bytes()
        self._chunks.append(batch, line_bytes)
        self._rollups.append(batch, line_bytes, metadata_bytes)
        segments = self._segment_starts(batch, slices)
        if self._digests is not None:
            self._digests.append(pack_digests_of(batch))
        weights = line_bytes + metadata_bytes // METADATA_WEIGHT_RATIO
        start = 0
        for cut in self._cutter.cuts(batch, weights, segments):
            if cut > start:
                self._open.append(batch.slice(start, cut))
            self._write_row_group()
            start = cut
        self._open.append(batch.slice(start, len(batch)))

    def close(self) -> PackSummary:
        """Write the footer and return what was written; the sink stays open."""
        if self._open:
            self._write_row_group()
        chunks = self._chunks.chunks([g["rows"] for g in self._row_groups])
        groups = pl.DataFrame(self._row_groups, schema=pack_format.ROW_GROUP_COLUMNS)
        self._parquet.add_key_value_metadata(
            {
                pack_format.KEY_VERSION: str(pack_format.FORMAT_VERSION),
                pack_format.KEY_METADATA: json.dumps(self._columns.metadata),
                KEY_TENANT: self._tenant,
                KEY_WRITER: self._writer,
            }
        )
        properties = {
            **self._write_sections(),
            pack_format.KEY_METADATA_USED: json.dumps(self._metadata_used),
            pack_format.KEY_MERGED: json.dumps(self._is_merged),
            pack_format.KEY_CHUNKS: text_of_table(chunks),
            pack_format.KEY_ROW_GROUPS: text_of_table(groups),
        }
        if self._digests is not None:
            properties[pack_format.KEY_DIGESTS] = encode_pack_digests(self._digests)
        footer_bytes = self._sink.write_end(self._parquet, properties)
        return PackSummary(
            chunks,
            self._sink.written,
            self._sink.sha256.hexdigest(),
            footer_bytes,
            int(chunks["rows"].sum()),
            int(chunks["bytes"].sum()),
        )

    def _segment_starts(self, batch: EntryBatch, slices: Rows | None) -> Rows:
        """Return the rows whose service or time slice differs from the previous row."""
        if slices is None:
            slices = np.zeros(len(batch), np.int64)
        rows = np.union1d(run_starts(batch.stream), run_starts(slices))
        runs = rows.tolist(), batch.stream[rows].tolist(), slices[rows].tolist()
        starts = []
        for row, stream, number in zip(*runs, strict=True):
            segment = batch.streams[stream].get(SERVICE), number
            if segment != self._segment:
                starts.append(row)
                self._segment = segment
        return np.array(starts, np.int64)

    def _write_row_group(self) -> None:
        checkpoint()
        parts, self._open = self._open, []
        table = self._columns.table_of(parts)
        start = self._sink.written
        checkpoint()
        self._parquet.write_table(table, row_group_size=len(table))
        self._sink.drain()
        checkpoint()
        stored_bytes = self._sink.written - start
        if self._shapes:
            self._shapes.append(parts, stored_bytes=stored_bytes)
        bits, id_keys, has_escapes = filter_of(parts, stored_bytes=stored_bytes)
        self._filters.append(bits)
        self._id_keys.append(id_keys)
        self._has_escapes |= has_escapes
        columns = enumerate(self._columns.metadata.values())
        used = (1 << at for at, name in columns if table[name].null_count < len(table))
        self._metadata_used.append(f"{sum(used):x}")
        self._row_groups.append(
            {
                "rows": len(table),
                "line_bytes": sum(part.total_line_bytes() for part in parts),
                "min_ns": min(int(part.timestamp_ns.min()) for part in parts),
                "max_ns": max(int(part.timestamp_ns.max()) for part in parts),
            }
        )

    def _write_sections(self) -> dict[str, str]:
        """Write what follows the row groups; return its properties for the footer.

        Readers get the end of a pack with the footer, so small sections come last.
        """
        sections = [
            (pack_format.KEY_FILTERS, self._write_filters),
            (pack_format.KEY_SHAPES, self._write_shapes),
        ]
        if sum(each.nbytes for each in self._filters) <= LATE_FILTERS_BYTES_MAX:
            sections.reverse()
        sections.append((pack_format.KEY_ROLLUPS, self._write_rollups))
        return {key: write() for key, write in sections}

    def _write_filters(self) -> str:
        """Write the Bloom filters; return their location as JSON for the footer."""
        start = self._sink.written
        self._sink.write_ranges(partitions_of(self._filters))
        sizes = [each.shape[1] for each in self._filters]
        layout = {"start": start, "partition_bytes": sizes, "window": WINDOW}
        layout |= {"id_keys": self._id_keys, "has_escapes": self._has_escapes}
        return json.dumps(layout)

    def _write_rollups(self) -> str:
        """Write the rollups; return their location as JSON for the footer."""
        return json.dumps(self._write_blocks(self._rollups.close()))

    def _write_shapes(self) -> str:
        """Write the shapes; return their location as JSON for the footer."""
        if self._shapes is None:
            return "{}"
        blocks = self._write_blocks(self._shapes.close())
        details = self._shapes.details
        return json.dumps(
            {"version": SHAPES_VERSION, "blocks": blocks, "details": details}
        )

    def _write_blocks(
        self, blocks: Iterable[tuple[RollupBlock | ShapeBlockRef, bytes]]
    ) -> list[RollupBlock | ShapeBlockRef]:
        placed = []
        for block, data in blocks:
            placed.append(block._replace(offset=self._sink.written))
            self._sink.write_ranges([data])
        return placed


class _ChunkList:
    """Collects the chunk table; a chunk is consecutive rows of one stream."""

    def __init__(self) -> None:
        self._labels: list[LabelSet] = []
        self._rows: list[int] = []
        self._from: list[int] = []
        self._through: list[int] = []
        self._bytes: list[int] = []

    def append(self, batch: EntryBatch, line_bytes: Rows) -> None:
        """Add the batch's rows, one or more, in file order."""
        starts = run_starts(batch.stream)
        ends = np.append(starts[1:], len(batch))
        labels = [batch.streams[s] for s in batch.stream[starts].tolist()]
        rows = (ends - starts).tolist()
        oldest = batch.timestamp_ns[starts].tolist()
        newest = batch.timestamp_ns[ends - 1].tolist()
        sizes = np.add.reduceat(line_bytes, starts).tolist()
        if self._labels[-1:] == labels[:1]:  # the batch continues the last chunk
            assert self._through[-1] <= oldest[0]
            self._rows[-1] += rows.pop(0)
            self._bytes[-1] += sizes.pop(0)
            self._through[-1] = newest.pop(0)
            del labels[0], oldest[0]
        self._labels += labels
        self._rows += rows
        self._from += oldest
        self._through += newest
        self._bytes += sizes

    def chunks(self, row_group_rows: Sequence[int]) -> pl.DataFrame:
        """Return the chunk table of a pack whose row groups have these row counts."""
        rows = np.array(self._rows, dtype=np.int64)
        ends = np.cumsum(rows)
        row_group_ends = np.cumsum(np.array(row_group_rows, dtype=np.int64))
        first = np.searchsorted(row_group_ends, ends - rows, side="right")
        last = np.searchsorted(row_group_ends, ends)
        return pl.DataFrame(
            {
                "fingerprint": [labels.fingerprint for labels in self._labels],
                "labels": [labels.text for labels in self._labels],
                "from": self._from,
                "through": self._through,
                "entries": rows,
                "bytes": self._bytes,
                "row_group_first": first,
                "row_groups": last - first + 1,
                "row_first": ends - rows,
                "rows": rows,
            },
            schema=CHUNK_COLUMNS,
        )


class _CheckedSink:
    """Forwards bytes to a sink, and records their size, hash and checksums.

    Parquet writes one page or page header at a time, which is buffered until `drain`.
    So a Parquet writer that closes itself after an error writes nothing to the sink.
    """

    closed = False

    def __init__(self, sink: ByteSink) -> None:
        self._sink = sink
        self._pending: list[bytes] = []
        self._lengths: list[int] = []
        self._crcs: list[int] = []
        self.write = self._pending.append
        self.sha256 = hashlib.sha256()
        self.written = 0

    def flush(self) -> None:
        """Do nothing; called by Parquet."""

    def drain(self) -> None:
        """Forward the buffered bytes, with a checksum for each data page.

        Headers and dictionaries share their page's checksum, to keep the footer small.
        Pages are recognized by their headers' first bytes. A mistake there is harmless:
        readers just fetch more than they need.
        """
        ranges: list[bytes] = []
        parts: list[bytes] = []
        for data in self._pending:
            is_header = data[:2] in {_DATA_HEADER, _DICTIONARY_HEADER}
            is_dictionary = bool(parts) and parts[-1][:2] == _DICTIONARY_HEADER
            parts.append(data)
            if not (is_header or is_dictionary):
                ranges.append(b"".join(parts))
                parts = []
        self._pending.clear()
        self.write_ranges([*ranges, b"".join(parts)])

    def write_ranges(self, ranges: Iterable[bytes]) -> None:
        """Forward byte ranges that each get a checksum."""
        for data in filter(None, ranges):
            self._lengths.append(len(data))
            self._crcs.append(crc32c(data))
            self._pass_on(data)

    def write_end(
        self, parquet: pq.ParquetWriter, properties: Mapping[str, str]
    ) -> int:
        """Write Parquet's footer; return how many bytes at the end readers need."""
        parquet.close()
        end, footer_bytes = pack_format.encode_end(
            b"".join(self._pending), properties, self._lengths, self._crcs
        )
        self._pass_on(end)
        return footer_bytes

    def _pass_on(self, data: bytes) -> None:
        self.sha256.update(data)
        self._sink.write(data)
        self.written += len(data)
