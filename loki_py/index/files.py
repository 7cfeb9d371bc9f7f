"""Index files: one row per chunk, as Parquet.

Format (docs/formats/index.md, version 1): Parquet, with the checksum of
`base.encoding.parquet_check` before its footer. Index files are read whole, so one
checksum is enough.

Pure: bytes in, bytes out.
"""

import hashlib
import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

import msgspec
import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.base.encoding.parquet_check import (
    KEY_TENANT,
    KEY_WRITER,
    verify,
    with_check,
)
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.encoding.ulid import created_ns_of
from loki_py.base.encoding.writer_options import PARQUET_OPTIONS
from loki_py.errors import Undecodable, UnknownVersion
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.losses import Span
from loki_py.model.object_keys import parts_of_key
from loki_py.model.tombstones import Retention

FORMAT_VERSION = 1
CHECK_MAGIC = b"lokiidx1"
WHAT = "index file"

KEY_VERSION = b"loki_py.index.version"
KEY_REPLACES = b"loki_py.replaces"
KEY_DELETES_APPLIED = b"loki_py.deletes_applied"
KEY_MERGE = b"loki_py.merge"
KEY_FLUSHED = b"loki_py.flushed_ns"

REPAIR_WRITER = "repair"
"""The writer name of index files whose packs may have entries in common. `index
rebuild` of earlier releases wrote such files, and queriers make them in memory."""

ZSTD_LEVEL = 3
DICTIONARY_BYTES_MAX = 256 << 20
"""Large enough that Parquet never falls back from dictionaries to plain encoding."""

_TEXTS = pa.dictionary(pa.int32(), pa.string())
_TIMESTAMP = pa.timestamp("ns", tz="UTC")
SCHEMA = pa.schema(
    [
        pa.field("fingerprint", pa.uint64(), nullable=False),
        pa.field("labels", _TEXTS, nullable=False),
        pa.field("from", _TIMESTAMP, nullable=False),
        pa.field("through", _TIMESTAMP, nullable=False),
        pa.field("entries", pa.int64(), nullable=False),
        pa.field("bytes", pa.int64(), nullable=False),
        pa.field("pack", _TEXTS, nullable=False),
        pa.field("row_group_first", pa.int64(), nullable=False),
        pa.field("row_groups", pa.int64(), nullable=False),
        pa.field("row_first", pa.int64(), nullable=False),
        pa.field("rows", pa.int64(), nullable=False),
        pa.field("pack_bytes", pa.int64(), nullable=False),
        pa.field("pack_footer_bytes", pa.int64(), nullable=False),
        pa.field("pack_sha256", _TEXTS, nullable=False),
    ]
)
_NUMBERS = [
    "from", "through", "entries", "bytes",
    "row_group_first", "row_groups", "row_first", "rows",
]  # fmt: skip


@dataclass(frozen=True, slots=True)
class PackRef:
    """The location of a pack, and the values needed to verify it.

    Attributes:
        key: object key of the pack.
        object_bytes: size of the object.
        footer_bytes: size of everything after the row groups.
        sha256: hex digest of the whole object.
        flushed_ns: when the pack's first entries were flushed, before any merge. This
            gives the arrival order of entries with the same stream and timestamp.
        family: packs of the same family have no entry in common. It is a hash of the
            keys of all packs in the index file, or "" if they may have.
    """

    key: str
    object_bytes: int
    footer_bytes: int
    sha256: str
    flushed_ns: int = field(default=0, compare=False)
    family: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class PackEntry:
    """The fields of `PackRef`, and the pack's chunks as rows of `CHUNK_COLUMNS`."""

    key: str
    object_bytes: int
    footer_bytes: int
    sha256: str
    chunks: pl.DataFrame

    @property
    def newest_ns(self) -> int:
        return int(self.chunks["through"].to_numpy().max())

    @property
    def span(self) -> Span:
        return Span(int(self.chunks["from"].to_numpy().min()), self.newest_ns + 1)


class MergeRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a merge replaced and why, so that the merge can be verified later.

    Attributes:
        packs: keys of the replaced packs.
        siblings: the other index files of the merge, written before this one.
        requests: ids of delete requests whose entries were dropped.
        late_requests: like `requests`, but for delete requests that had already been
            processed before this merge.
        retention, now_ns: entries expired under these rules at `now_ns` were dropped.
        size_limit: the name of the storage size limit for which all entries of the
            packs were dropped; "" if that was not the reason.
    """

    packs: tuple[str, ...] = ()
    siblings: tuple[str, ...] = ()
    requests: tuple[str, ...] = ()
    late_requests: tuple[str, ...] = ()
    retention: Retention | None = None
    now_ns: int = 0
    size_limit: str = ""

    @property
    def drops_entries(self) -> bool:
        reasons = self.requests, self.late_requests, self.retention, self.size_limit
        return any(reasons)


@dataclass(frozen=True, slots=True)
class IndexLinks:
    """The keys that an index file refers to."""

    replaces: tuple[str, ...]
    siblings: tuple[str, ...]
    packs: tuple[str, ...]
    replaced_packs: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class IndexFile:
    """A decoded index file.

    Attributes:
        replaces: keys of the index files that this one replaces.
        labels: the distinct canonical label strings, as an Arrow column.
        fingerprints: the `LabelSet.fingerprint` of each of `labels`.
        packs: the packs that contain the chunks.
        chunks: one row per chunk: `series` (u32, position in `labels`), `pack`
            (u32, position in `packs`), and the numbers of
            `model.chunk_refs.CHUNK_COLUMNS`, times in ns.
        deletes_applied: ids of delete requests that match no entry of the packs.
        merge: why the files in `replaces` were replaced.
        is_merged: whether a merge wrote the file, rather than a flush.
    """

    tenant: str
    writer: str
    replaces: tuple[str, ...]
    labels: pa.StringArray
    fingerprints: np.typing.NDArray[np.uint64]
    packs: tuple[PackRef, ...]
    chunks: pl.DataFrame
    deletes_applied: frozenset[str] = frozenset()
    merge: MergeRecord | None = None
    is_merged: bool = False

    @property
    def flushed_ns(self) -> int:
        return min((pack.flushed_ns for pack in self.packs), default=0)

    @property
    def links(self) -> IndexLinks:
        merge, packs = self.merge or MergeRecord(), tuple(p.key for p in self.packs)
        return IndexLinks(self.replaces, merge.siblings, packs, merge.packs)


def encode_index_file(
    packs: Sequence[PackEntry],
    *,
    tenant: str,
    writer: str,
    replaces: Sequence[str] = (),
    deletes_applied: Collection[str] = (),
    merge: MergeRecord | None = None,
    flushed_ns: int = 0,
) -> bytes:
    """Return the bytes of one index file, chunks in the order given.

    Args:
        flushed_ns: see `PackRef`; 0 to derive it from the keys of the packs.
    """
    tables = [_table_of(pack) for pack in packs] or [SCHEMA.empty_table()]
    table = pa.concat_tables(tables).unify_dictionaries()
    values = {
        KEY_VERSION: str(FORMAT_VERSION),
        KEY_TENANT: tenant,
        KEY_WRITER: writer,
        KEY_REPLACES: json.dumps(list(replaces)),
    }
    if deletes_applied:
        values[KEY_DELETES_APPLIED] = json.dumps(sorted(deletes_applied))
    if merge is not None:
        values[KEY_MERGE] = msgspec.json.encode(merge).decode()
    if flushed_ns:
        values[KEY_FLUSHED] = str(flushed_ns)
    sink = pa.BufferOutputStream()
    pq.write_table(
        table.replace_schema_metadata(values),
        sink,
        row_group_size=max(len(table), 1),
        compression_level=ZSTD_LEVEL,
        use_dictionary=["labels", "pack", "pack_sha256"],
        column_encoding={
            "from": "DELTA_BINARY_PACKED",
            "through": "DELTA_BINARY_PACKED",
        },
        dictionary_pagesize_limit=DICTIONARY_BYTES_MAX,
        store_schema=True,  # keeps the key-value metadata and the dictionary types
        **PARQUET_OPTIONS,
    )
    return with_check(sink.getvalue(), magic=CHECK_MAGIC, what=WHAT)


def decode_index_file(data: pa.Buffer | bytes) -> IndexFile:
    """Verify the checksum of an index file, and decode it.

    Raises:
        CorruptData: TruncatedData, BadMagic, BadChecksum, UnknownVersion.
    """
    values, merge, table = _decoded(data)
    labels, series = _coded(table["labels"])
    fingerprints = np.zeros(len(labels), np.uint64)
    fingerprints[series] = table["fingerprint"].to_numpy()
    packs, pack = _packs_of(table, values)
    numbers = {name: table[name].to_numpy().astype(np.int64) for name in _NUMBERS}
    return IndexFile(
        values[KEY_TENANT].decode(),
        values[KEY_WRITER].decode(),
        tuple(json.loads(values[KEY_REPLACES])),
        labels,
        fingerprints,
        packs,
        pl.DataFrame({"series": series, "pack": pack, **numbers}),
        frozenset(json.loads(values.get(KEY_DELETES_APPLIED, "[]"))),
        merge,
        KEY_FLUSHED in values,
    )


def decode_index_links(data: pa.Buffer | bytes) -> IndexLinks:
    """Return `decode_index_file(data).links`, without decoding the chunks."""
    values, merge, table = _decoded(data, ["pack"])
    keys, pack = _coded(table["pack"])
    return IndexLinks(
        tuple(json.loads(values[KEY_REPLACES])),
        merge.siblings if merge else (),
        tuple(keys[number].as_py() for number in np.unique(pack).tolist()),
        merge.packs if merge else (),
    )


def _decoded(
    data: pa.Buffer | bytes, columns: Sequence[str] | None = None
) -> tuple[dict[bytes, bytes], MergeRecord | None, pa.Table]:
    """Return the key-value metadata, the merge record, and `columns` (default: all)."""
    buffer = pa.py_buffer(data)
    verify(buffer, magic=CHECK_MAGIC, what=WHAT)
    try:
        parquet = pq.ParquetFile(pa.BufferReader(buffer), pre_buffer=False)
        values = parquet.schema_arrow.metadata or {}
        _check_version(values)
        table = parquet.read(columns, use_threads=False)
        record = values.get(KEY_MERGE)
        merge = decoder_of(MergeRecord).decode(record) if record else None
        return values, merge, table.unify_dictionaries().combine_chunks()
    except (pa.ArrowException, OSError, msgspec.MsgspecError) as error:
        raise Undecodable(str(error)) from error


def _table_of(pack: PackEntry) -> pa.Table:
    assert dict(pack.chunks.schema) == CHUNK_COLUMNS
    rows = len(pack.chunks)
    labels = pack.chunks["labels"].to_arrow(compat_level=pl.CompatLevel.oldest())
    first_text = np.zeros(rows, np.int32)
    columns = {
        **{name: pack.chunks[name].to_numpy() for name in ("fingerprint", *_NUMBERS)},
        "labels": labels.cast(pa.string()).dictionary_encode(),
        "pack": pa.DictionaryArray.from_arrays(first_text, [pack.key]),
        "pack_bytes": np.full(rows, pack.object_bytes),
        "pack_footer_bytes": np.full(rows, pack.footer_bytes),
        "pack_sha256": pa.DictionaryArray.from_arrays(first_text, [pack.sha256]),
    }
    return pa.table(columns, schema=SCHEMA)


def _packs_of(
    table: pa.Table, values: dict[bytes, bytes]
) -> tuple[tuple[PackRef, ...], np.typing.NDArray[np.uint32]]:
    keys, pack = _coded(table["pack"])
    used, first = np.unique(pack, return_index=True)
    rows = table.select(["pack_bytes", "pack_footer_bytes", "pack_sha256"]).take(first)
    names = [keys[number].as_py() for number in used.tolist()]
    flushed_ns = int(values.get(KEY_FLUSHED, 0))
    is_repair = values[KEY_WRITER].decode() == REPAIR_WRITER
    family = "" if is_repair else hashlib.sha256(" ".join(names).encode()).hexdigest()
    refs = tuple(
        PackRef(key, size, footer, sha256, flushed_ns or _written_ns_of(key), family)
        for key, size, footer, sha256 in zip(
            names, *rows.to_pydict().values(), strict=True
        )
    )
    return refs, np.searchsorted(used, pack).astype(np.uint32)


def _written_ns_of(key: str) -> int:
    parts = parts_of_key(key)
    return created_ns_of(parts.ulid) if parts else 0


def _coded(
    column: pa.ChunkedArray,
) -> tuple[pa.StringArray, np.typing.NDArray[np.uint32]]:
    """Return the distinct strings of a dictionary column and each row's index."""
    if column.num_chunks == 0:
        return pa.array([], pa.string()), np.zeros(0, dtype=np.uint32)
    [array] = column.chunks
    return array.dictionary, array.indices.to_numpy().astype(np.uint32)


def _check_version(values: dict[bytes, bytes]) -> None:
    version = values.get(KEY_VERSION, b"none").decode()
    if version != str(FORMAT_VERSION):
        raise UnknownVersion(
            f"index file has version {version}; supported is {FORMAT_VERSION}"
        )
