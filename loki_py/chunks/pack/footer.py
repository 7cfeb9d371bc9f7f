"""The footer of a pack: the locations of its columns and its other sections.

This module hides the differences between format versions, as far as possible. Pure.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, reduce
from operator import or_
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.base.encoding.parquet_check import KEY_TENANT, KEY_WRITER
from loki_py.chunks.pack import format as pack_format
from loki_py.chunks.pack.digests import PackDigests, decode_pack_digests
from loki_py.chunks.pack.parquet_footer import ParquetFooter
from loki_py.chunks.pack.schema import REST
from loki_py.chunks.tables import table_of_text
from loki_py.errors import UnknownVersion
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.shapes.encoding import VERSION as SHAPES_VERSION

UNNAMED_WINDOW = 11
"""The Bloom filter window of packs whose footer does not specify one."""


@dataclass(frozen=True, slots=True)
class FilterLayout:
    """The location and parameters of a pack's Bloom filters.

    Attributes:
        start: offset of the first partition.
        partition_bytes: each row group's share of a partition; empty without filters.
        window: at least one of this many consecutive n-grams is indexed.
        in_grid: whether n-grams were chosen by position, as in flushed version 2 packs.
        has_metadata: whether the filters cover metadata values.
        id_keys: how many keys an id has in each row group; None before release 0.5.0.
        has_escapes: whether any row group may have the key `ESCAPED`.
    """

    start: int
    partition_bytes: npt.NDArray[np.int64]
    window: int = UNNAMED_WINDOW
    in_grid: bool = False
    has_metadata: bool = True
    id_keys: npt.NDArray[np.int64] | None = None
    has_escapes: bool = True


class RollupBlock(NamedTuple):
    """The rollups of some consecutive rows, and their location in the pack.

    Attributes:
        interval_ns: the rollups' time resolution; 0 in version 2, in which each stream
            has its own resolution.
    """

    interval_ns: int
    row_first: int
    rows: int
    offset: int
    length: int
    unpacked_bytes: int


class ShapeBlockRef(NamedTuple):
    """The rows of a block of shapes, which are whole row groups, and its location."""

    row_first: int
    rows: int
    offset: int
    length: int
    unpacked_bytes: int


class PackFooter:
    """Everything about a pack but its rows; immutable, meant to be cached.

    Attributes:
        version, tenant, writer: the format version, tenant and writing instance.
        is_merged: whether the compactor wrote the pack.
        object_bytes, rows: size of the object, and number of entries.
        parquet: the Parquet footer, with the columns and column chunk locations.
        row_groups: one row per row group, `pack_format.ROW_GROUP_COLUMNS`.
        row_starts, row_ends, line_bytes, min_ns, max_ns: arrays indexed by row group.
        metadata_columns: maps metadata names to the names of their own columns.
        has_rest: whether there is a map column for the remaining metadata names.
        shapes, shape_details: the blocks of shapes, and each row group's `Detail`.
        knows_shapes: whether the writer has made shapes wherever they pay.
    """

    def __init__(self, summary: pack_format.PackTrailer, *, object_bytes: int) -> None:
        """See `decode`."""
        self.checksums = summary.checksums
        self.object_bytes = object_bytes
        self.parquet = ParquetFooter(summary.footer)
        values = {**self.parquet.values, **summary.properties}
        self.version = _version_of(values)
        self.tenant = values[KEY_TENANT.decode()]
        self.writer = values[KEY_WRITER.decode()]
        self.rows = int(self.parquet.rows.sum())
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
        names = self.parquet.column_names
        self.metadata_columns = _metadata_columns_of(values, names)
        self.has_rest = REST in names
        used = json.loads(values.get(pack_format.KEY_METADATA_USED, "[]"))
        self._metadata_used = [int(bits, 16) for bits in used]
        self._read_shapes(values)
        if self.version == pack_format.FORMAT_VERSION:
            self._read_layout(values)
        else:
            self._read_old_layout(values)

    @classmethod
    def decode(cls, tail: pa.Buffer, *, object_bytes: int) -> PackFooter:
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
        window = filters.get("window", UNNAMED_WINDOW)
        id_keys = np.array(filters["id_keys"]) if "id_keys" in filters else None
        has_escapes = filters.get("has_escapes", True)
        self.filters = FilterLayout(
            filters["start"], sizes, window, id_keys=id_keys, has_escapes=has_escapes
        )
        blocks = json.loads(values[pack_format.KEY_ROLLUPS])
        self.rollups = [RollupBlock(*block) for block in blocks]

    def _read_shapes(self, values: Mapping[str, str]) -> None:
        """Shapes of another version are ignored, since the lines can replace them."""
        shapes = json.loads(values.get(pack_format.KEY_SHAPES, "{}"))
        self.knows_shapes: bool = shapes.get("version") == SHAPES_VERSION
        known = shapes if self.knows_shapes else {}
        self.shapes = [ShapeBlockRef(*block) for block in known.get("blocks", ())]
        self.shape_details = np.array(known.get("details", ()), np.uint8)

    def _read_old_layout(self, values: Mapping[str, str]) -> None:
        """Read the properties of versions 1 and 2, each of which may be missing."""
        filters, rollups = (
            json.loads(values.get(f"loki_py.{key}") or "{}")
            for key in ("text_filters", "tallies")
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

    @property
    def memory_bytes(self) -> int:
        """The approximate size of the footer in memory."""
        tables_bytes = len(self._chunks) + 2 * len(self._digests)  # digests are decoded
        checksums_bytes = self.checksums.ends.nbytes + self.checksums.crcs.nbytes
        return self.parquet.memory_bytes + tables_bytes + checksums_bytes

    @property
    def chunks(self) -> pl.DataFrame:
        """The chunk table, `model.chunk_refs.CHUNK_COLUMNS`; decoded at each use."""
        return table_of_text(self._chunks, CHUNK_COLUMNS)

    def drop_chunks(self) -> None:
        """Free the chunk table, before the footer is shared. Queries use the index."""
        self._chunks = ""

    @cached_property
    def digests(self) -> PackDigests | None:
        """The range digests; only replicated, flushed version 3 packs have them."""
        return decode_pack_digests(self._digests.encode())

    @cached_property
    def metadata_names(self) -> frozenset[str]:
        """The metadata names that have a column."""
        return frozenset(self.metadata_columns)

    def metadata_columns_in(self, row_groups: Iterable[int]) -> Mapping[str, str]:
        """Return `metadata_columns`, without columns known to be null in the groups."""
        if not self._metadata_used:
            return self.metadata_columns
        bits = reduce(or_, map(self._metadata_used.__getitem__, row_groups), 0)
        columns = enumerate(self.metadata_columns.items())
        return dict(pair for at, pair in columns if bits >> at & 1)

    def may_have_metadata(self, name: str) -> bool:
        return self.has_rest or name in self.metadata_columns


def _version_of(values: Mapping[str, str]) -> int:
    version = values.get(pack_format.KEY_VERSION, "none")
    newest = pack_format.FORMAT_VERSION
    if version not in map(str, range(1, newest + 1)):
        raise UnknownVersion(f"pack has version {version}; supported are 1 to {newest}")
    return int(version)


def _metadata_columns_of(
    values: Mapping[str, str], column_names: Sequence[str]
) -> dict[str, str]:
    if pack_format.KEY_METADATA in values:
        return dict(json.loads(values[pack_format.KEY_METADATA]))
    prefixed = (name for name in column_names if name.startswith("md:"))  # version 1
    return {name.removeprefix("md:"): name for name in prefixed}
