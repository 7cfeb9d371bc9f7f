"""The columns of packs: names, types and Iceberg field ids (docs/formats/pack.md).

A field id has the same meaning in every pack, so that all packs can form one Iceberg
table. Pure.
"""

from collections.abc import Iterable, Mapping

import pyarrow as pa

from loki_py.base.encoding.checksum import crc32c
from loki_py.model.batch import METADATA_COLUMNS_MAX
from loki_py.model.rollups import ROLLUP_NAMES

SERVICE = "service_name"
"""The label by which streams are sorted, and its column."""

REST = "metadata"
"""The map column for the metadata names that have no column of their own."""

TIMESTAMP_TYPE = pa.timestamp("us", tz="UTC")
NANOS_PER_TICK = 1_000
"""Nanoseconds per unit (µs) of the `timestamp` column; `nanos` has the remainder."""

METADATA_IDS = range(1_000, 2_000_000_000)
"""Field ids of metadata columns; lower ones belong to the fixed columns."""

_RETIRED = ("_loki_unparsed", *(f"_loki_field_{number}" for number in range(8)))
"""Private columns in merged packs of earlier releases, with field ids 100 to 108."""

_FIXED = ("stream", "timestamp", "nanos", SERVICE, "labels", "line", REST)


def metadata_id_of(name: str) -> int:
    """Return a metadata name's field id: a hash, so writers need not coordinate."""
    return METADATA_IDS[crc32c(name.encode()) % len(METADATA_IDS)]


def metadata_columns_of(names: Iterable[str]) -> dict[str, str]:
    """Map each metadata name that gets its own column to that column's name.

    A column is named after its metadata name, with `_` appended until the name is
    unique. Names are compared ignoring case, as some query engines do. A name whose
    field id is already taken gets no column.
    """
    taken = {"", *_FIXED, *_RETIRED}
    ids = set()
    columns: dict[str, str] = {}
    for name in sorted(names, key=lambda name: name not in ROLLUP_NAMES):
        if len(columns) == METADATA_COLUMNS_MAX:
            break
        if metadata_id_of(name) not in ids:
            column = name
            while column.lower() in taken:
                column += "_"
            taken.add(column.lower())
            ids.add(metadata_id_of(name))
            columns[name] = column
    return columns


def pack_schema(metadata: Mapping[str, str], *, has_rest: bool) -> pa.Schema:
    """Return the schema that a pack is written with.

    Labels are dictionary-encoded already, which saves hashing them for each row.

    Args:
        metadata: maps each metadata name to its column's name.
    """
    text, repeated = pa.large_string(), pa.dictionary(pa.int32(), pa.string())
    columns = [
        _column("stream", pa.int64(), 1, nullable=False),
        _column("timestamp", TIMESTAMP_TYPE, 2, nullable=False),
        _column("nanos", pa.int32(), 3, nullable=False),
        _column(SERVICE, repeated, 4),
        _column("labels", _map_of(repeated, 6), 5, nullable=False),
        _column("line", text, 8, nullable=False),
        *(_column(name, text, metadata_id_of(of)) for of, name in metadata.items()),
    ]
    if has_rest:
        columns.append(_column(REST, _map_of(text, 10), 9))
    return pa.schema(columns)


def _column(
    name: str, kind: pa.DataType, field_id: int, *, nullable: bool = True
) -> pa.Field:
    return pa.field(name, kind, nullable, {"PARQUET:field_id": str(field_id)})


def _map_of(kind: pa.DataType, key_id: int) -> pa.DataType:
    key = _column("key", kind, key_id, nullable=False)
    return pa.map_(key, _column("value", kind, key_id + 1))
