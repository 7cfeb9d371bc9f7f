"""The footer of a pack: where its columns, Bloom filters and rollups lie.

Differences between the format's versions end here, as far as possible. Pure.
"""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, reduce
from operator import or_
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.chunks import pack_format
from loki_py.chunks.byte_ranges import ByteRange
from loki_py.chunks.pack_schema import FIELD_COLUMNS, REST, UNPARSED
from loki_py.chunks.tables import table_of_text
from loki_py.encoding.parquet_check import KEY_TENANT, KEY_WRITER, PARQUET_MAGIC
from loki_py.errors import TruncatedData, UnknownVersion
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.line_fields import WantedFields
from loki_py.model.pack_digests import PackDigests, decode_pack_digests

COLUMN_CHUNK_BYTES = 1_000
"""Memory for one column of one row group in a parsed footer."""


@dataclass(frozen=True, slots=True)
class FilterLayout:
    """Where the Bloom filters of a pack lie.

    Attributes:
        start: offset of the first partition.
        partition_bytes: each row group's share of a partition; empty without filters.
        in_grid: whether n-grams were chosen by position, as flushes of version 2 did.
        has_metadata: whether they cover metadata values.
    """

    start: int
    partition_bytes: npt.NDArray[np.int64]
    in_grid: bool = False
    has_metadata: bool = True


class RollupBlock(NamedTuple):
    """The rollups of some consecutive rows, and where they lie.

    Attributes:
        interval_ns: their resolution; 0 in version 2, where it differs by stream.
    """

    interval_ns: int
    row_first: int
    rows: int
    offset: int
    length: int
    unpacked_bytes: int


@dataclass(frozen=True, slots=True)
class PromotedColumns:
    """The promoted fields of a row group.

    Attributes:
        parser: the parser that finds them.
        columns: the column of each field.
        others: all other fields that it may find in these lines; None if unknown.
        foreign: the fields that the other parser may find in them; None if unknown.
        unparsed: the column with the lines that the fields do not describe, if any.
    """

    parser: str
    columns: Mapping[str, str]
    others: frozenset[str] | None = None
    foreign: frozenset[str] | None = None
    unparsed: str | None = None

    def serves(self, query: WantedFields, names: Collection[str]) -> bool:
        """Return whether each of the fields has a column, or is in no line."""
        is_alone = self.foreign is not None and self.foreign.isdisjoint(names)
        if self.parser not in query.parsers or (query.runs_both and not is_alone):
            return False
        return all(
            name in self.columns or not (self.others is None or name in self.others)
            for name in names
        )


class PackFooter:
    """Everything about a pack but its rows; immutable, meant to be cached.

    Attributes:
        version, tenant, writer: as written.
        is_merged: whether the compactor wrote it.
        object_bytes, rows: size of the object, and its entries.
        row_groups: one row per row group, `pack_format.ROW_GROUP_COLUMNS`.
        row_starts, row_ends, line_bytes, min_ns, max_ns: by row group.
        column_names: all columns of the file.
        metadata_columns: the column of each metadata name that has one.
        has_rest: whether there is a map column for other names.
        promoted: by row group, its promoted fields if it has any.
    """

    def __init__(self, summary: pack_format.Summary, *, object_bytes: int) -> None:
        """See `decode`."""
        self.checksums = summary.checksums
        self.object_bytes = object_bytes
        self.parquet = _parquet_metadata_of(summary.footer)
        stored = self.parquet.metadata or {}
        values = {key.decode(): value.decode() for key, value in stored.items()}
        values |= summary.properties
        self.version = _version_of(values)
        self.tenant = values[KEY_TENANT.decode()]
        self.writer = values[KEY_WRITER.decode()]
        self.rows = int(self.parquet.num_rows)
        self._chunks = values[pack_format.KEY_CHUNKS]
        self._digests = values.get(pack_format.KEY_DIGESTS, "")
        self.row_groups = table_of_text(
            values[pack_format.KEY_ROW_GROUPS], pack_format.ROW_GROUP_COLUMNS
        )
        rows, self.line_bytes, self.min_ns, self.max_ns = (
            column.to_numpy() for column in self.row_groups
        )
        self.row_ends = np.cumsum(rows)
        self.row_starts = self.row_ends - rows
        # Its attribute `schema` would make a cycle that keeps megabytes alive.
        schema = pq.ParquetSchema(self.parquet)
        self._leaf_paths = [schema.column(i).path for i in range(len(schema))]
        self.column_names: list[str] = schema.to_arrow_schema().names
        self.metadata_columns = _metadata_columns_of(values, self.column_names)
        self.has_rest = REST in self.column_names
        used = json.loads(values.get(pack_format.KEY_METADATA_USED, "[]"))
        self._metadata_used = [int(bits, 16) for bits in used]
        if self.version == pack_format.FORMAT_VERSION:
            self._read_layout(values)
        else:
            self._read_old_layout(values)

    @classmethod
    def decode(cls, tail: pa.Buffer, *, object_bytes: int) -> "PackFooter":
        """Return the footer at the end of the object.

        Args:
            tail: the last bytes of the object: the index's `footer_bytes` or more.

        Raises:
            CorruptData: TruncatedData, BadMagic, BadChecksum, UnknownVersion.
        """
        summary = pack_format.decode_end(tail, object_bytes=object_bytes)
        return cls(summary, object_bytes=object_bytes)

    def _read_layout(self, values: Mapping[str, str]) -> None:
        self.is_merged: bool = json.loads(values[pack_format.KEY_MERGED])
        filters = json.loads(values[pack_format.KEY_FILTERS])
        sizes = np.array(filters["partition_bytes"], np.int64)
        self.filters = FilterLayout(filters["start"], sizes)
        blocks = json.loads(values[pack_format.KEY_ROLLUPS])
        self.rollups = [RollupBlock(*block) for block in blocks]
        fields = json.loads(values[pack_format.KEY_FIELDS])
        layouts = [
            PromotedColumns(
                each["parser"],
                dict(zip(each["fields"], FIELD_COLUMNS, strict=False)),
                _set_of(each["others"]),
                _set_of(each.get("foreign")),
                UNPARSED,
            )
            for each in fields["layouts"]
        ]
        self.promoted: Sequence[PromotedColumns | None] = [
            None if number is None else layouts[number]
            for number in fields["row_groups"]
        ]

    def _read_old_layout(self, values: Mapping[str, str]) -> None:
        """Read the properties of versions 1 and 2, each of which may be missing."""
        filters, rollups, fields = (
            json.loads(values.get(f"loki_py.{key}") or "{}")
            for key in ("text_filters", "tallies", "fields")
        )
        self.is_merged = not filters.get("in_grid")
        self.filters = FilterLayout(
            filters.get("start", 0),
            np.array(filters.get("shelf_bytes", ()), np.int64),
            in_grid=not self.is_merged,
            has_metadata=False,
        )
        self.rollups = []
        if rollups.get("bytes"):
            place = rollups["start"], rollups["bytes"], rollups["unpacked"]
            self.rollups = [RollupBlock(0, 0, self.rows, *place)]
        parsers = fields.get("shapes", [""] * len(self.row_groups))
        layouts = {p: PromotedColumns(p, fields["columns"]) for p in {*parsers} if p}
        self.promoted = [layouts.get(parser) for parser in parsers]

    @property
    def memory_bytes(self) -> int:
        """About what the footer takes in memory."""
        column_chunks = len(self.row_groups) * len(self._leaf_paths)
        tables_bytes = len(self._chunks) + 3 * len(self._digests)
        return COLUMN_CHUNK_BYTES * column_chunks + tables_bytes

    @property
    def chunks(self) -> pl.DataFrame:
        """The chunk table, `model.chunk_refs.CHUNK_COLUMNS`; decoded at each use."""
        return table_of_text(self._chunks, CHUNK_COLUMNS)

    @cached_property
    def digests(self) -> PackDigests | None:
        """The range digests, which only replicated flushes of version 3 have."""
        return decode_pack_digests(self._digests.encode())

    @cached_property
    def metadata_names(self) -> frozenset[str]:
        """The metadata names that have a column."""
        return frozenset(self.metadata_columns)

    def metadata_columns_in(self, row_groups: Iterable[int]) -> Mapping[str, str]:
        """Return `metadata_columns` without those known to be null in these groups."""
        if not self._metadata_used:
            return self.metadata_columns
        bits = reduce(or_, map(self._metadata_used.__getitem__, row_groups), 0)
        columns = enumerate(self.metadata_columns.items())
        return dict(pair for at, pair in columns if bits >> at & 1)

    def may_have_metadata(self, name: str) -> bool:
        return self.has_rest or name in self.metadata_columns

    def column_chunks(
        self, row_groups: Iterable[int], names: Sequence[str]
    ) -> list[ByteRange]:
        """Return the byte ranges that Parquet reads for these columns, in order.

        Parquet takes names as prefixes of paths: a column `a` brings a column `a.b`.
        """
        prefixes = tuple(name + "." for name in names)
        leaves = [
            leaf
            for leaf, path in enumerate(self._leaf_paths)
            if (path + ".").startswith(prefixes)
        ]
        found = []
        for number in row_groups:
            group = self.parquet.row_group(number)
            for leaf in leaves:
                column = group.column(leaf)
                start = column.dictionary_page_offset or column.data_page_offset
                found.append((start, column.total_compressed_size))
        return found


def _set_of(names: Iterable[str] | None) -> frozenset[str] | None:
    return None if names is None else frozenset(names)


def _version_of(values: Mapping[str, str]) -> int:
    version = values.get(pack_format.KEY_VERSION, "none")
    newest = pack_format.FORMAT_VERSION
    if version not in map(str, range(1, newest + 1)):
        raise UnknownVersion(f"pack has version {version}; known are 1 to {newest}")
    return int(version)


def _metadata_columns_of(
    values: Mapping[str, str], column_names: Sequence[str]
) -> dict[str, str]:
    if pack_format.KEY_METADATA in values:
        return dict(json.loads(values[pack_format.KEY_METADATA]))
    prefixed = (name for name in column_names if name.startswith("md:"))  # version 1
    return {name.removeprefix("md:"): name for name in prefixed}


def _parquet_metadata_of(footer: "pa.Buffer") -> "pq.FileMetaData":
    sink = pa.BufferOutputStream()
    sink.write(PARQUET_MAGIC)
    sink.write(footer)
    try:
        return pq.read_metadata(pa.BufferReader(sink.getvalue()))
    except (pa.ArrowException, OSError) as error:
        raise TruncatedData(f"footer of pack: {error}") from error
