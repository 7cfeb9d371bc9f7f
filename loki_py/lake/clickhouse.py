"""Make a ClickHouse table equal to a tenant's current snapshot, a day at a time.

Each row carries a digest of the packs that its day was copied from, so the
ClickHouse table itself shows which days differ, and no cursor is needed. A day is
written to a staging table and then replaces its partition atomically.

Blocking; runs in a child process.
"""

from collections.abc import Iterator
from contextlib import closing
from datetime import date
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.chunks.pack.reader import row_read
from loki_py.chunks.pack.schema import SERVICE
from loki_py.chunks.pack.selection import PackSelection
from loki_py.compaction.workspace import Workspace
from loki_py.errors import Unavailable
from loki_py.index.files import PackRef
from loki_py.lake.snapshots import current_state
from loki_py.lake.table import DataFile, TableDay, digest_of
from loki_py.model.batch import EntryBatch, with_names_in_rest
from loki_py.model.label_maps import MAP_TYPE, map_of_labels
from loki_py.scan.spec import Columns
from loki_py.storage.abc import ObjectStore
from loki_py.storage.packs import open_pack

TABLE = "otel_logs"

INSERT_BYTES = 32 << 20
"""How many bytes of log lines are read and inserted in one batch."""

_CREATE = f"""
CREATE TABLE IF NOT EXISTS {TABLE} (
    Timestamp DateTime64(9, 'UTC') CODEC(Delta(8), ZSTD(1)),
    TimestampTime DateTime('UTC') DEFAULT toDateTime(Timestamp),
    TraceId String DEFAULT LogAttributes['trace_id'] CODEC(ZSTD(1)),
    SpanId String DEFAULT LogAttributes['span_id'] CODEC(ZSTD(1)),
    TraceFlags UInt8 DEFAULT toUInt8OrZero(LogAttributes['flags']),
    SeverityText LowCardinality(String) DEFAULT LogAttributes['detected_level'],
    SeverityNumber UInt8 DEFAULT toUInt8OrZero(LogAttributes['severity_number']),
    ServiceName LowCardinality(String),
    Body String CODEC(ZSTD(1)),
    ResourceSchemaUrl LowCardinality(String),
    ResourceAttributes Map(LowCardinality(String), String) CODEC(ZSTD(1)),
    ScopeSchemaUrl LowCardinality(String),
    ScopeName String DEFAULT LogAttributes['scope_name'] CODEC(ZSTD(1)),
    ScopeVersion LowCardinality(String) DEFAULT LogAttributes['scope_version'],
    ScopeAttributes Map(LowCardinality(String), String),
    LogAttributes Map(LowCardinality(String), String) CODEC(ZSTD(1)),
    Tenant LowCardinality(String),
    Day Date32,
    Digest LowCardinality(String),
    INDEX trace_ids TraceId TYPE bloom_filter(0.001) GRANULARITY 1
)
ENGINE = MergeTree
PARTITION BY (Tenant, Day)
ORDER BY (ServiceName, TimestampTime, Timestamp)
"""

# All rows of a MergeTree part have the same day and digest, so this query reads only
# the first row of each part.
_DIGESTS = f"""
SELECT toString(Day), groupUniqArray(Digest) FROM {TABLE}
WHERE Tenant = %(tenant)s AND _part_offset = 0 GROUP BY Day
"""  # noqa: S608  # only the constant TABLE is interpolated

_NO = frozenset({"false", "0", "no", "off"})
_PARTITION = "PARTITION (%(tenant)s, %(day)s)"


def sync_tenant(space: Workspace, dsn: str, tenant: str) -> int:
    """Replace or drop the days that differ from the snapshot; return how many.

    Raises: Unavailable, also for ClickHouse errors; CorruptData, ObjectNotFound.
    """
    import clickhouse_connect  # noqa: PLC0415  # not in the server's process
    from clickhouse_connect.driver.exceptions import ClickHouseError  # noqa: PLC0415

    current = current_state(space.store, tenant)
    if current is None:
        raise Unavailable(f"tenant {tenant!r} has no readable snapshot")
    days = {name: day for name, day in current[1].table.days.items() if day.files}
    try:
        with closing(clickhouse_connect.get_client(**options_of(dsn))) as client:
            client.command(_CREATE)
            rows = client.query(_DIGESTS, {"tenant": tenant}).result_rows
            found = {row[0]: row[1] for row in rows}
            gone = found.keys() - days.keys()
            for name in gone:
                where = {"tenant": tenant, "day": name}
                client.command(f"ALTER TABLE {TABLE} DROP {_PARTITION}", where)
            changed = [n for n, day in days.items() if found.get(n) != [_digest(day)]]
            for name in sorted(changed, reverse=True):
                _replace(client, space, tenant, name, days[name])
    except ClickHouseError as error:
        raise Unavailable(str(error)) from None
    return len(gone) + len(changed)


def options_of(dsn: str) -> dict[str, Any]:
    """Return the driver's arguments for a DSN.

    `secure` is passed explicitly, because the driver ignores the DSN's scheme and its
    `secure` parameter, and would choose TLS by the port.
    """
    parts = urlsplit(dsn)
    if parts.scheme == "chdb":
        return {"dsn": dsn}
    pairs = parse_qsl(parts.query)
    secure_flags = (text.lower() not in _NO for name, text in pairs if name == "secure")
    query = urlencode([pair for pair in pairs if pair[0] != "secure"])
    return {
        "dsn": parts._replace(query=query).geturl(),
        "secure": parts.scheme == "https" or any(secure_flags),
    }


def _replace(
    client: Any, space: Workspace, tenant: str, name: str, day: TableDay
) -> None:
    staging = f"{TABLE}_staging_{digest_of([space.writer])[:16]}"
    client.command(f"DROP TABLE IF EXISTS {staging} SYNC")
    client.command(f"CREATE TABLE {staging} AS {TABLE}")
    constants = {
        "Tenant": tenant,
        "Day": date.fromisoformat(name),
        "Digest": _digest(day),
    }
    for file in day.files:
        for batch in _batches_of(space.store, file):
            columns = {
                key: pa.repeat(value, len(batch)) for key, value in constants.items()
            }
            client.insert_arrow(staging, pa.table(_columns_of(batch) | columns))
            space.at_step("rows inserted")
    # The count detects repeated inserts, and inserts load-balanced to another server.
    count = int(client.command(f"SELECT count() FROM {staging}"))  # noqa: S608
    if count != (wanted := sum(file.rows for file in day.files)):
        raise Unavailable(f"{staging} has {count} rows of {name}, not {wanted}")
    client.command(
        f"ALTER TABLE {TABLE} REPLACE {_PARTITION} FROM {staging}",
        {"tenant": tenant, "day": name},
    )
    space.at_step("day replaced")
    client.command(f"DROP TABLE {staging} SYNC")


def _digest(day: TableDay) -> str:
    return digest_of(file.key for file in day.files)


def _batches_of(store: ObjectStore, file: DataFile) -> Iterator[EntryBatch]:
    pack = open_pack(store, PackRef(file.key, file.size_bytes, file.footer_bytes, ""))
    for part in PackSelection.whole(pack.footer).split(INSERT_BYTES):
        yield pack.run(row_read(part, Columns()))


def _columns_of(batch: EntryBatch) -> "dict[str, pa.Array]":
    pairs = [labels.pairs for labels in batch.streams]
    labels = map_of_labels(pairs, batch.stream.astype(np.int64))
    service = pc.map_lookup(labels, pa.scalar(SERVICE, pa.large_string()), "first")
    metadata = with_names_in_rest(batch, keep=()).metadata_rest
    if metadata is None:
        metadata = pa.array([[]], MAP_TYPE).take(np.zeros(len(batch), np.int64))
    return {
        "Timestamp": pa.array(batch.timestamp_ns, pa.timestamp("ns", "UTC")),
        "ServiceName": service.fill_null(""),
        "Body": batch.line,
        "ResourceAttributes": labels,
        "LogAttributes": metadata,
    }
