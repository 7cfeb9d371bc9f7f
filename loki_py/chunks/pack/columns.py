"""Convert batches to a pack's Parquet columns, and choose their encodings. Pure."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.base.encoding.writer_options import PARQUET_OPTIONS
from loki_py.chunks.pack.schema import (
    NANOS_PER_TICK,
    REST,
    SERVICE,
    metadata_columns_of,
    pack_schema,
)
from loki_py.model.batch import (
    EntryBatch,
    Rows,
    array_of,
    with_names_as_columns,
    with_names_in_rest,
)
from loki_py.model.labels import LabelSet
from loki_py.model.rollups import ROLLUP_NAMES
from loki_py.model.runs import run_starts

ZSTD_LEVEL = 1
"""The compression level; on logfmt lines, level 3 is twice as slow and no smaller."""

DICTIONARY_BYTES_MAX = 32 << 10
"""The maximum size of a column chunk's dictionary.

Once the dictionary is full, as happens with ids, the remaining values are stored
PLAIN.
"""

_DATA_PAGE_BYTES = 8 << 20  # one page per column chunk, except for huge rows
_WRITE_BATCH_ROWS = 1024  # how often the size of a dictionary is checked
_ENCODINGS = {
    "timestamp": "DELTA_BINARY_PACKED",
    "nanos": "DELTA_BINARY_PACKED",
    "line": "PLAIN",
}


class PackColumns:
    """The columns of one pack.

    Attributes:
        metadata: maps each metadata name that has its own column to the column's name.
    """

    def __init__(self, metadata_names: Sequence[str], *, has_rest: bool) -> None:
        # Rollups need ROLLUP_NAMES as columns, even if they are in `metadata_rest`.
        if has_rest:
            metadata_names = [*dict.fromkeys((*metadata_names, *ROLLUP_NAMES))]
        self.metadata = metadata_columns_of(metadata_names)
        self._has_rest = has_rest or len(metadata_names) > len(self.metadata)
        self._schema = pack_schema(self.metadata, has_rest=self._has_rest)

    def __len__(self) -> int:
        return len(self._schema)

    def normalized(self, batch: EntryBatch) -> EntryBatch:
        """Move each metadata name to where the pack stores it: a column or the map.

        Equal entries then have equal columns, wherever they came from.
        """
        batch = with_names_as_columns(batch, self.metadata)
        batch = with_names_in_rest(batch, keep=tuple(self.metadata))
        assert self._has_rest or batch.metadata_rest is None
        columns = batch.metadata.items()
        used = {name: each for name, each in columns if each.null_count < len(each)}
        return replace(batch, metadata=used)

    def parquet_writer(self, sink: Any) -> pq.ParquetWriter:
        coded = [name for name in self._schema.names if name not in _ENCODINGS]
        for name in ("labels", REST):
            coded += [f"{name}.key_value.key", f"{name}.key_value.value"]
        return pq.ParquetWriter(
            sink,
            self._schema,
            compression_level=ZSTD_LEVEL,
            use_dictionary=coded,
            dictionary_pagesize_limit=DICTIONARY_BYTES_MAX,
            column_encoding=_ENCODINGS,
            write_statistics=["stream", "timestamp", SERVICE],
            # With the Arrow schema stored, readers would get dictionary-typed labels.
            store_schema=False,
            data_page_size=_DATA_PAGE_BYTES,
            write_batch_size=_WRITE_BATCH_ROWS,
            **PARQUET_OPTIONS,
        )

    def table_of(self, parts: Sequence[EntryBatch]) -> pa.Table:
        """Build a row group's table from normalized batches."""
        streams, counts = _runs_of(parts)
        run = np.repeat(np.arange(len(streams)), counts)
        fingerprints = np.array([labels.fingerprint for labels in streams], np.uint64)
        timestamp_ns = np.concatenate([part.timestamp_ns for part in parts])
        ticks, nanos = np.divmod(timestamp_ns, NANOS_PER_TICK)
        columns = {
            "stream": fingerprints.view(np.int64)[run],
            "timestamp": ticks,
            "nanos": nanos.astype(np.int32),
            SERVICE: _coded([dict(each.pairs).get(SERVICE) for each in streams], run),
            "labels": _label_maps(streams, counts),
        }
        chunked = {
            "line": [part.line for part in parts],
            REST: [part.metadata_rest for part in parts],
        }
        for name, column in self.metadata.items():
            chunked[column] = [part.metadata.get(name) for part in parts]
        for field in self._schema:
            if field.name not in columns:
                arrays = chunked.get(field.name, [None] * len(parts))
                columns[field.name] = pa.chunked_array(
                    pa.nulls(len(part), field.type) if array is None else array
                    for part, array in zip(parts, arrays, strict=True)
                )
        return pa.table([columns[name] for name in self._schema.names], self._schema)


def _runs_of(parts: Sequence[EntryBatch]) -> tuple[list[LabelSet], Rows]:
    """Return each run's label set and each run's length, across all batches."""
    streams: list[LabelSet] = []
    counts: list[Rows] = []
    for part in parts:
        starts = run_starts(part.stream)
        streams += [part.streams[s] for s in part.stream[starts].tolist()]
        counts.append(np.diff(starts, append=len(part)))
    return streams, np.concatenate(counts)


def _label_maps(streams: Sequence[LabelSet], counts: Rows) -> pa.MapArray:
    """Return each row's labels, dictionary-encoded; `counts` are the run lengths."""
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


def _coded(texts: Sequence[str | None], taken: Rows) -> pa.DictionaryArray:
    codes = pa.array(texts, pa.string()).dictionary_encode()
    if codes.null_count:
        return codes.take(pa.array(taken))
    indices = array_of(pa.int32(), codes.indices.to_numpy()[taken])
    return pa.DictionaryArray.from_arrays(indices, codes.dictionary, safe=False)
