"""Encode a snapshot as the files of an Iceberg table, format version 2.

Imports pyiceberg, so only the merge process imports this module. Pure.
"""

import io
import json
import uuid
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Any, cast

from pyiceberg import manifest
from pyiceberg.conversions import to_bytes
from pyiceberg.io import OutputFile
from pyiceberg.partitioning import UNPARTITIONED_PARTITION_SPEC
from pyiceberg.schema import Schema
from pyiceberg.typedef import Record
from pyiceberg.types import (
    IntegerType,
    LongType,
    MapType,
    NestedField,
    StringType,
    TimestamptzType,
)

from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.chunks.pack.schema import (
    METADATA_IDS,
    NANOS_PER_TICK,
    REST,
    SERVICE,
    metadata_id_of,
)
from loki_py.lake.table import (
    DataFile,
    LakeTable,
    SnapshotPart,
    SnapshotState,
    digest_of,
)

COMPLETE_PROPERTY = "loki_py.complete-before"

_TIME_ID, _SERVICE_ID = 2, 4


class _Output(io.BytesIO):
    """An in-memory stand-in for pyiceberg's `OutputFile` and its stream."""

    def __init__(self, location: str) -> None:
        super().__init__()
        self.location = location

    def create(self, **_: object) -> _Output:
        return self

    def close(self) -> None:
        """Do nothing, so that the bytes stay readable."""

    def __len__(self) -> int:
        return self.tell()


def files_of(
    state: SnapshotState, url_of: Callable[[SnapshotPart], str], *, now_ns: int
) -> Iterator[tuple[SnapshotPart, bytes]]:
    """Yield the manifest, the manifest list and the table's metadata."""
    schema = _schema_of(state.table)
    snapshot_id = int(digest_of([url_of(SnapshotPart.METADATA)])[:15], 16)
    output = _Output(url_of(SnapshotPart.MANIFEST))
    manifests = []
    if files := state.table.files:
        with manifest.write_manifest(
            2,
            UNPARTITIONED_PARTITION_SPEC,
            schema,
            cast("OutputFile", output),
            snapshot_id,
            "deflate",
        ) as writer:
            for file in files:
                writer.add_entry(_entry_of(file, state, snapshot_id))
        manifests.append(writer.to_manifest_file())
        yield SnapshotPart.MANIFEST, output.getvalue()
    output = _Output(url_of(SnapshotPart.MANIFEST_LIST))
    with manifest.write_manifest_list(
        2, cast("OutputFile", output), snapshot_id, None, state.sequence, "deflate"
    ) as list_writer:
        list_writer.add_manifests(manifests)
    yield SnapshotPart.MANIFEST_LIST, output.getvalue()
    metadata = _metadata_of(state, schema, output.location, snapshot_id, now_ns)
    yield SnapshotPart.METADATA, json.dumps(metadata).encode()


def _schema_of(table: LakeTable) -> Schema:
    """Return the Iceberg schema, with the same field ids as `chunks.pack.schema`."""
    text = StringType()

    def map_of(key_id: int) -> MapType:
        return MapType(key_id, text, key_id + 1, text, value_required=False)

    return Schema(
        NestedField(_TIME_ID, "timestamp", TimestamptzType(), required=True),
        NestedField(3, "nanos", IntegerType(), required=True),
        NestedField(_SERVICE_ID, SERVICE, text),
        NestedField(5, "labels", map_of(6), required=True),
        NestedField(8, "line", text, required=True),
        NestedField(9, REST, map_of(10)),
        *(
            NestedField(metadata_id_of(name), column, text)
            for name, column in table.columns.items()
        ),
        schema_id=table.schema_id,
    )


def _entry_of(
    file: DataFile, state: SnapshotState, snapshot_id: int
) -> manifest.ManifestEntry:
    lower, upper = (
        {_TIME_ID: to_bytes(LongType(), at_ns // NANOS_PER_TICK)}
        for at_ns in (file.oldest_ns, file.newest_ns)
    )
    if file.services:
        lower[_SERVICE_ID], upper[_SERVICE_ID] = map(str.encode, file.services)
    return manifest.ManifestEntry.from_args(
        status=manifest.ManifestEntryStatus.ADDED,
        snapshot_id=snapshot_id,
        data_file=manifest.DataFile.from_args(
            content=manifest.DataFileContent.DATA,
            file_path=state.location + file.key,
            file_format=manifest.FileFormat.PARQUET,
            partition=Record(),
            record_count=file.rows,
            file_size_in_bytes=file.size_bytes,
            null_value_counts=dict.fromkeys(lower, 0),
            lower_bounds=lower,
            upper_bounds=upper,
        ),
    )


def _metadata_of(
    state: SnapshotState, schema: Schema, list_url: str, snapshot_id: int, now_ns: int
) -> dict[str, Any]:
    folder, files = list_url.rsplit("/", 2)[0], state.table.files
    stamp = {"snapshot-id": snapshot_id, "timestamp-ms": now_ns // NS_PER_MS}
    complete = datetime.fromtimestamp(state.complete_ns // NS_PER_S, UTC)
    summary = {
        "operation": "overwrite",
        "total-records": str(sum(file.rows for file in files)),
        "total-files-size": str(sum(file.size_bytes for file in files)),
        "total-data-files": str(len(files)),
        "total-delete-files": "0",
        "total-position-deletes": "0",
        "total-equality-deletes": "0",
    }
    snapshot = {
        **stamp,
        "sequence-number": state.sequence,
        "manifest-list": list_url,
        "schema-id": schema.schema_id,
        "summary": summary,
    }
    return {
        "format-version": 2,
        "table-uuid": str(uuid.uuid5(uuid.NAMESPACE_URL, folder)),
        "location": folder,
        "last-sequence-number": state.sequence,
        "last-updated-ms": stamp["timestamp-ms"],
        "last-column-id": METADATA_IDS.stop,
        "current-schema-id": schema.schema_id,
        "schemas": [json.loads(schema.model_dump_json())],
        "default-spec-id": 0,
        "partition-specs": [{"spec-id": 0, "fields": []}],
        "last-partition-id": 999,
        "default-sort-order-id": 0,
        "sort-orders": [{"order-id": 0, "fields": []}],
        "properties": {COMPLETE_PROPERTY: complete.isoformat(), **state.properties},
        "current-snapshot-id": snapshot_id,
        "refs": {"main": {"snapshot-id": snapshot_id, "type": "branch"}},
        "snapshots": [snapshot],
        "snapshot-log": [stamp],
        "metadata-log": [],
    }
