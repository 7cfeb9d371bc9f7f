"""Write a pack: sorted batches in, one Parquet object out.

Pure but for the sink that is passed in. Memory is bounded by what one call of
`append` brings, one row group, the chunk table, and the content filters, which are a
tenth of what is written.
"""

import base64
import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from loki_py.chunks import pack_format
from loki_py.chunks.content_filters import GroupFilter, keys_of, shelves_of
from loki_py.chunks.pack_format import ROW_GROUP_BYTES
from loki_py.chunks.promoted_fields import (
    CODED_TYPE,
    SHAPE,
    encode_fields,
    field_columns,
)
from loki_py.chunks.sorting import file_order_of
from loki_py.chunks.tables import text_of_table
from loki_py.chunks.tallies import (
    BatchTallies,
    encode_tallies,
    tallies_of,
    text_field_of,
)
from loki_py.encoding.checksum import crc32c
from loki_py.encoding.parquet_check import KEY_TENANT, KEY_WRITER
from loki_py.model.batch import EntryBatch, bytes_of, with_names_in_rest
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.labels import LabelSet
from loki_py.model.pieces import next_piece


class ChunkList:
    """Rows that went by, as chunks: neighbouring rows of one stream."""

    def __init__(self) -> None:
        self._labels: list[LabelSet] = []
        self._rows: list[int] = []
        self._from: list[int] = []
        self._through: list[int] = []
        self._bytes: list[int] = []

    def append(self, batch: EntryBatch) -> None:
        """Note the batch's rows, one or more, in file order."""
        line_bytes = batch.line_bytes()
        changes = np.flatnonzero(batch.stream[1:] != batch.stream[:-1]) + 1
        starts = np.concatenate(([0], changes))
        ends = np.append(changes, len(batch))
        labels = [batch.streams[s] for s in batch.stream[starts].tolist()]
        rows = (ends - starts).tolist()
        oldest = batch.timestamp_ns[starts].tolist()
        newest = batch.timestamp_ns[ends - 1].tolist()
        sizes = np.add.reduceat(line_bytes, starts).tolist()
        if self._labels:
            last = self._labels[-1]
            assert file_order_of(last) <= file_order_of(labels[0])
            if labels[0] == last:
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
        """Return the chunk table of a pack with row groups of so many rows."""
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


METADATA_WEIGHT_RATIO = 4
"""A byte of metadata counts as this part of a byte of lines: few queries read it."""

ROW_GROUP_SLACK_RATIO = 4
"""A row group ends where a stream does, if that is at most its size divided by
this away."""

ROW_GROUP_ROWS_MAX = 1 << 16
"""Rows of a row group, however short its lines are."""

ZSTD_LEVEL = 1
"""Measured on logfmt lines: level 3 takes twice the time and saves nothing."""

_DATA_PAGE_BYTES = 8 << 20  # one page a column chunk, but for giant rows
_WRITE_BATCH_ROWS = 8192
_SAMPLE_ROWS = 1000
_TEXTS_OF_MAPS = (
    "labels.key_value.key",
    "labels.key_value.value",
    f"{pack_format.REST_NAME}.key_value.key",
)

_KEY_ARROW_SCHEMA = b"ARROW:schema"
_CODED_LABELS_TYPE = pa.map_(CODED_TYPE, CODED_TYPE)
"""Parquet need not look for texts that are the same. Readers find plain texts."""

_Ints = npt.NDArray[np.int64]


class ByteSink(Protocol):
    """Takes bytes in order; a file, or what uploads parts."""

    def write(self, data: Any, /) -> object: ...


@dataclass(frozen=True, slots=True)
class PackSummary:
    """What was written, as the index needs it.

    Attributes:
        chunks: one row per chunk with the columns of
            `model.chunk_refs.CHUNK_COLUMNS`.
        object_bytes: size of the object.
        sha256: hex digest of the whole object.
        footer_bytes: bytes from the end that hold everything but row groups.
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

    Fields of lines that the first batch has get columns; then all batches have them,
    as `promoted_fields.CODED_TYPE`.

    Args:
        sink: where the bytes go, in order.
        writer: the instance that writes, for people who look into the file.
        metadata_names: every metadata name that will occur as a column; see
            `pack_format.columns_of_names` for those that are one of the pack.
        has_rest: whether any batch has `metadata_rest`.
        is_merged: whether the pack stays, and so is worth better content filters.
        text_field: see `StoredFields`, where that is known.
        row_group_bytes: where to cut; smaller in tests.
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
        text_field: str = "",
        row_group_bytes: int = ROW_GROUP_BYTES,
    ) -> None:
        assert row_group_bytes > 0
        self._columns = pack_format.columns_of_names(metadata_names)
        has_rest = has_rest or len(metadata_names) > len(self._columns)
        self._has_rest = has_rest
        self._in_grid = not is_merged
        self._text_field = text_field
        self._fields: dict[str, str] = {}
        self._shapes: list[str] = []
        self._tenant, self._writer = tenant, writer
        self._row_group_bytes = row_group_bytes
        self._slack_bytes = row_group_bytes // ROW_GROUP_SLACK_RATIO
        self._sink = _CheckedSink(sink)
        self._parquet: pq.ParquetWriter | None = None
        self._open: list[EntryBatch] = []
        self._open_bytes = 0
        self._row_groups: list[dict[str, int]] = []
        self._filters: list[GroupFilter] = []
        self._tallies: list[BatchTallies] = []
        self._rows = 0
        self._chunks = ChunkList()

    def append(self, batch: EntryBatch) -> None:
        """Write the batch's rows, which must follow all earlier ones.

        Order is that of `sort_and_deduplicate`, also between calls.
        """
        if len(batch) == 0:
            return
        batch = with_names_in_rest(batch, keep=tuple(self._columns))
        assert self._has_rest or batch.metadata_rest is None
        if not self._rows and batch.fields is not None:
            self._fields = field_columns(batch.fields, self._columns.values())
        next_piece()
        self._chunks.append(batch)
        self._tallies.append(tallies_of(batch, self._rows, text_field=self._text_field))
        self._rows += len(batch)
        weights = batch.line_bytes() + batch.metadata_bytes() // METADATA_WEIGHT_RATIO
        ends = np.cumsum(weights)
        stream_ends = np.flatnonzero(batch.stream[1:] != batch.stream[:-1]) + 1
        start = 0
        while start < len(batch):
            end = self._row_group_end(ends, stream_ends, start)
            before = int(ends[start - 1]) if start else 0
            piece = batch.slice(start, min(end, len(batch)))
            self._open.append(piece)
            self._open_bytes += int(ends[start + len(piece) - 1]) - before
            if end <= len(batch):
                self._write_row_group()
            start = end

    def close(self) -> PackSummary:
        """Write the footer and return what was written; the sink stays open."""
        if self._open:
            self._write_row_group()
        parquet = self._parquet or self._new_parquet_writer(None)
        schema = base64.b64encode(self._schema().serialize().to_pybytes())
        chunks = self._chunks.chunks([g["rows"] for g in self._row_groups])
        row_groups = pl.DataFrame(
            self._row_groups, schema=pack_format.ROW_GROUP_COLUMNS
        )
        parquet.add_key_value_metadata(
            {
                pack_format.KEY_FILTERS: self._write_filters(),
                pack_format.KEY_TALLIES: self._write_tallies(),
                pack_format.KEY_FIELDS: encode_fields(
                    self._fields, self._shapes, text_field_of(self._tallies)
                ),
                pack_format.KEY_VERSION: str(pack_format.FORMAT_VERSION),
                pack_format.KEY_METADATA: json.dumps(self._columns),
                KEY_TENANT: self._tenant,
                KEY_WRITER: self._writer,
                pack_format.KEY_CHUNKS: text_of_table(chunks),
                pack_format.KEY_ROW_GROUPS: text_of_table(row_groups),
                _KEY_ARROW_SCHEMA: schema,
            }
        )
        footer_bytes = self._sink.write_end(parquet)
        return PackSummary(
            chunks,
            self._sink.written,
            self._sink.sha256.hexdigest(),
            footer_bytes,
            int(chunks["rows"].sum()),
            int(chunks["bytes"].sum()),
        )

    def _schema(self) -> "pa.Schema":
        """Return what readers find, once the first rows have come."""
        return pack_format.pack_schema(
            self._columns.values(),
            has_rest=self._has_rest,
            fields=self._fields.values(),
        )

    def _write_filters(self) -> str:
        """Write the content filters; return where they are."""
        start = self._sink.written
        with self._sink:
            for shelf in shelves_of(self._filters):
                self._sink.write(shelf)
        sizes = [each.shelves.shape[1] for each in self._filters]
        return json.dumps(
            {"start": start, "shelf_bytes": sizes, "in_grid": self._in_grid}
        )

    def _write_tallies(self) -> str:
        """Write the tallies, if there are any; return where they are."""
        start = self._sink.written
        data, size_bytes = encode_tallies(self._tallies)
        with self._sink:
            self._sink.write(data)
        return json.dumps({"start": start, "bytes": len(data), "unpacked": size_bytes})

    def _row_group_end(self, ends: _Ints, stream_ends: _Ints, start: int) -> int:
        """Return where the open row group ends; beyond the rows if they fit."""
        before = int(ends[start - 1]) if start else 0
        wanted = before + self._row_group_bytes - self._open_bytes
        end = max(int(np.searchsorted(ends, wanted)) + 1, start + 1)
        near = np.searchsorted(stream_ends, end)
        for stream_end in stream_ends[max(near - 1, 0) : near + 1].tolist():
            distance = abs(int(ends[stream_end - 1]) - wanted)
            if stream_end > start and distance <= self._slack_bytes:
                end = stream_end
                break
        return min(end, start + ROW_GROUP_ROWS_MAX - sum(map(len, self._open)))

    def _write_row_group(self) -> None:
        next_piece()
        pieces, self._open, self._open_bytes = self._open, [], 0
        table = _table_of(pieces, self._columns, self._fields, self._schema())
        if self._fields:
            shapes = pc.unique(table[self._fields[SHAPE]]).to_pylist()
            self._shapes.append(shapes[0] or "" if len(shapes) == 1 else "")
        if self._parquet is None:
            self._parquet = self._new_parquet_writer(table)
        with self._sink:
            self._parquet.write_table(table, row_group_size=len(table))
        next_piece()
        texts = (bytes_of(piece.line) for piece in pieces)
        self._filters.append(GroupFilter.of(keys_of(texts, in_grid=self._in_grid)))
        self._row_groups.append(
            {
                "rows": len(table),
                "line_bytes": sum(int(p.line_bytes().sum()) for p in pieces),
                "min_ns": min(int(p.timestamp_ns.min()) for p in pieces),
                "max_ns": max(int(p.timestamp_ns.max()) for p in pieces),
            }
        )

    def _new_parquet_writer(self, sample: "pa.Table | None") -> "pq.ParquetWriter":
        names = list(self._columns.values())
        repeating = [n for n in names if sample is None or _repeats(sample[n])]
        encodings = dict.fromkeys(set(names) - set(repeating), "PLAIN")
        encodings |= {
            "stream": "PLAIN",
            "timestamp": "DELTA_BINARY_PACKED",
            "nanos": "DELTA_BINARY_PACKED",
            "line": "PLAIN",
        }
        with self._sink:
            return pq.ParquetWriter(
                self._sink,
                self._schema() if sample is None else sample.schema,
                compression="zstd",
                compression_level=ZSTD_LEVEL,
                use_dictionary=[*_TEXTS_OF_MAPS, *repeating, *self._fields.values()],
                column_encoding=encodings,
                write_statistics=["stream", "timestamp"],
                store_schema=False,  # that of `close`, without codes
                write_page_checksum=True,
                data_page_size=_DATA_PAGE_BYTES,
                write_batch_size=_WRITE_BATCH_ROWS,
            )


class _CheckedSink:
    """Passes on what Parquet writes, and notes size, hash and checksum of it.

    Takes bytes only inside `with`, so that a Parquet writer that is thrown away
    after an error, and closes itself, does not write to what is gone.
    """

    closed = False

    def __init__(self, sink: ByteSink) -> None:
        self._sink = sink
        self._is_used = False
        self._end: list[bytes] | None = None
        self._lengths: list[int] = []
        self._crcs: list[int] = []
        self.sha256 = hashlib.sha256()
        self.written = 0

    def __enter__(self) -> None:
        self._is_used = True

    def __exit__(self, *_: object) -> None:
        self._is_used = False

    def write(self, data: Any) -> int:
        """Take the next bytes; called by Parquet."""
        length = len(data)
        if not self._is_used or not length:
            return length
        if self._end is not None:
            self._end.append(bytes(data))
            return length
        self._lengths.append(length)
        self._crcs.append(crc32c(data))
        self._pass_on(data)
        return length

    def flush(self) -> None:
        """Do nothing; called by Parquet."""

    def write_end(self, parquet: "pq.ParquetWriter") -> int:
        """Let Parquet write its footer, and the checks before it.

        Returns how many bytes from the end hold both.
        """
        self._end = []
        with self:
            parquet.close()
        end = b"".join(self._end)
        assert pack_format.is_footer(end)
        checks = pack_format.encode_checks(self._lengths, self._crcs, end)
        self._pass_on(checks)
        self._pass_on(end)
        return len(checks) + len(end)

    def _pass_on(self, data: Any) -> None:
        self.sha256.update(data)
        self._sink.write(data)
        self.written += len(data)


def _table_of(
    pieces: Sequence[EntryBatch],
    metadata_columns: Mapping[str, str],
    field_columns: Mapping[str, str],
    schema: "pa.Schema",
) -> "pa.Table":
    """Return the rows of all pieces; labels are coded."""
    streams, counts = _runs_of(pieces)
    fingerprints = np.array([labels.fingerprint for labels in streams], np.uint64)
    timestamp_ns = np.concatenate([piece.timestamp_ns for piece in pieces])
    ticks, nanos = np.divmod(timestamp_ns, pack_format.NANOS_PER_TICK)
    columns = {
        "stream": np.repeat(fingerprints.view(np.int64), counts),
        "timestamp": pa.array(ticks).cast(pack_format.TIMESTAMP_TYPE),
        "nanos": nanos.astype(np.int32),
        "labels": _label_maps(streams, counts),
    }
    parts = {
        "line": [piece.line for piece in pieces],
        pack_format.REST_NAME: [piece.metadata_rest for piece in pieces],
    }
    for name, column in metadata_columns.items():
        parts[column] = [piece.metadata.get(name) for piece in pieces]
    for name, column in field_columns.items():
        found = [(piece.fields or {})[name] for piece in pieces]
        columns[column] = pa.concat_arrays(found)  # one set of codes
        schema = _with_type(schema, column, CODED_TYPE)
    for name, values in parts.items():
        if name in schema.names:
            kind = schema.field(name).type
            columns[name] = pa.chunked_array(
                [
                    pa.nulls(len(piece), kind) if found is None else found
                    for piece, found in zip(pieces, values, strict=True)
                ]
            )
    schema = _with_type(schema, "labels", _CODED_LABELS_TYPE)
    return pa.table([columns[name] for name in schema.names], schema=schema)


def _with_type(schema: "pa.Schema", name: str, kind: "pa.DataType") -> "pa.Schema":
    at = schema.get_field_index(name)
    return schema.set(at, schema.field(at).with_type(kind))


def _runs_of(pieces: Sequence[EntryBatch]) -> tuple[list[LabelSet], _Ints]:
    """Return the stream of each run of rows of one stream, and how many they are."""
    streams: list[LabelSet] = []
    counts: list[_Ints] = []
    for piece in pieces:
        changes = np.flatnonzero(piece.stream[1:] != piece.stream[:-1]) + 1
        starts = np.append(0, changes)
        streams += [piece.streams[s] for s in piece.stream[starts].tolist()]
        counts.append(np.diff(starts, append=len(piece)))
    return streams, np.concatenate(counts)


def _label_maps(streams: Sequence[LabelSet], counts: _Ints) -> "pa.MapArray":
    """Return the labels of each row, coded, of runs of so many rows."""
    pairs = [pair for labels in streams for pair in labels.pairs]
    sizes = np.array([len(labels.pairs) for labels in streams])
    first = np.cumsum(sizes) - sizes
    size = np.repeat(sizes, counts)
    starts = np.append(0, np.cumsum(size))
    taken = np.arange(starts[-1]) + np.repeat(
        np.repeat(first, counts) - starts[:-1], size
    )
    names, values = (_coded([pair[part] for pair in pairs], taken) for part in (0, 1))
    return pa.MapArray.from_arrays(pa.array(starts, pa.int32()), names, values)


def _coded(texts: Sequence[str], taken: _Ints) -> "pa.DictionaryArray":
    codes = pa.array(texts, pa.string()).dictionary_encode()
    indices = codes.indices.to_numpy()[taken]
    return pa.DictionaryArray.from_arrays(pa.array(indices), codes.dictionary)


def _repeats(values: "pa.ChunkedArray") -> bool:
    """Return whether values occur often enough for a dictionary to be worth it."""
    sample = values.slice(0, _SAMPLE_ROWS).drop_null()
    return bool(pc.count_distinct(sample).as_py() * 2 <= len(sample))
