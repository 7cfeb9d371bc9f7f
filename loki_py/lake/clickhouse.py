"""Make a ClickHouse table equal to a tenant's current snapshot, a day at a time.

Each row carries a digest of the packs that its day was copied from, so the
ClickHouse table itself shows which days differ, and no cursor is needed. A day is
written to a staging table and then replaces its partition atomically.

If the user gives the table a TTL, a missing day may have expired. A second table then
records the copied days, so that they are not copied again and again.

A gateway may answer in ClickHouse's place. So every query must return a row, even if it
finds nothing, and every change is read back.

Blocking; runs in a child process.
"""

from collections.abc import Iterator, Mapping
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
from loki_py.storage.evidence import excerpt_of
from loki_py.storage.packs import open_pack

TABLE = "otel_logs"
COPIED = f"{TABLE}_copied"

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

# The result changes if the table is created anew or gets another TTL.
_DEFINITION_WITH_TTL = f"""
SELECT toString(uuid) || engine_full FROM system.tables
WHERE database = currentDatabase() AND name = '{TABLE}' AND match(engine_full, ' TTL ')
"""  # noqa: S608

_CREATE_COPIED = f"""
CREATE TABLE IF NOT EXISTS {COPIED} (Tenant String, Day String, Digest String)
ENGINE = ReplacingMergeTree ORDER BY (Tenant, Day)
"""
_READ_COPIED = f"SELECT Day, Digest FROM {COPIED} FINAL WHERE Tenant = %(tenant)s"  # noqa: S608
_WRITE_COPIED = f"INSERT INTO {COPIED} SELECT %(tenant)s, %(day)s, %(digest)s"

_DROP_LIMITS = "max_table_size_to_drop", "max_partition_size_to_drop"
"""By default, these refuse to drop or replace more than 50 GB."""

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
            return _TenantCopy(client, space, tenant).sync(days)
    except ClickHouseError as error:
        raise Unavailable(str(error)) from None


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


class _TenantCopy:
    """A tenant's partitions in ClickHouse."""

    def __init__(self, client: Any, space: Workspace, tenant: str) -> None:
        self._client, self._space, self._tenant = client, space, tenant
        # One for each tenant, so that a table that cannot be dropped stops no other.
        self._staging = f"{TABLE}_staging_{digest_of([space.writer, tenant])[:16]}"
        for name in _DROP_LIMITS:
            known = client.server_settings.get(name)
            if known is not None and not known.readonly:
                client.set_client_setting(name, 0)

    def sync(self, days: Mapping[str, TableDay]) -> int:
        """Replace or drop the days that differ; return how many."""
        self._run(_CREATE)
        self._run(f"DROP TABLE IF EXISTS {self._staging} SYNC")
        found, copied = dict(self._rows_of(_DIGESTS)), set()
        definition = "".join(row[0] for row in self._rows_of(_DEFINITION_WITH_TTL))
        if definition:
            self._run(_CREATE_COPIED)
            copied = {digest for _, digest in self._rows_of(_READ_COPIED)}
        changed = found.keys() - days.keys()
        for name in changed:
            if definition:  # the day returns unchanged if its removal is undone
                self._note_copied(name, "")
            self._run(f"ALTER TABLE {TABLE} DROP {_PARTITION}", day=name)
            self._check_day(name, None)
        for name in sorted(days, reverse=True):
            digest = digest_of([definition, _digest(days[name])])
            if name not in found and digest in copied:
                continue  # it has expired
            if found.get(name) != [_digest(days[name])]:
                self._replace(name, days[name], has_ttl=bool(definition))
                changed.add(name)
            if definition and digest not in copied:
                self._note_copied(name, digest)
        return len(changed)

    def _replace(self, name: str, day: TableDay, *, has_ttl: bool) -> None:
        staging, space = self._staging, self._space
        self._run(f"CREATE TABLE {staging} AS {TABLE}")
        constants = {
            "Tenant": self._tenant,
            "Day": date.fromisoformat(name),
            "Digest": _digest(day),
        }
        have_receipts = True
        for file in day.files:
            for batch in _batches_of(space.store, file):
                columns = {
                    key: pa.repeat(value, len(batch))
                    for key, value in constants.items()
                }
                receipt = self._client.insert_arrow(
                    staging, pa.table(_columns_of(batch) | columns)
                )
                have_receipts &= any(receipt.summary.values())
                space.at_step("rows inserted")
        # The count detects repeated inserts, and inserts load-balanced to another
        # server. The staging table has the TTL too, which may have removed rows.
        [(count,)] = self._rows_of(f"SELECT count() FROM {staging}")  # noqa: S608
        wanted = sum(file.rows for file in day.files)
        if count > wanted or (count < wanted and not (has_ttl and have_receipts)):
            raise Unavailable(f"{staging} has {count} rows of {name}, not {wanted}")
        change = (
            f"REPLACE {_PARTITION} FROM {staging}" if count else f"DROP {_PARTITION}"
        )
        self._run(f"ALTER TABLE {TABLE} {change}", day=name)
        self._check_day(name, _digest(day) if count else None)
        space.at_step("day replaced")
        self._run(f"DROP TABLE {staging} SYNC")

    def _check_day(self, name: str, digest: str | None) -> None:
        """Raise Unavailable unless the day has only rows with this digest, or none."""
        found = dict(self._rows_of(_DIGESTS)).get(name)
        if found != (digest and [digest]):
            raise Unavailable(
                f"the change of {name} was acknowledged, but {TABLE} lacks it"
            )

    def _note_copied(self, name: str, digest: str) -> None:
        self._run(_WRITE_COPIED, day=name, digest=digest)
        if dict(self._rows_of(_READ_COPIED)).get(name) != digest:
            raise Unavailable(
                f"a row of {name} was acknowledged, but {COPIED} lacks it"
            )

    def _run(self, command: str, **values: str) -> None:
        response = self._client.command(command, {"tenant": self._tenant, **values})
        if isinstance(response, str) and response.lstrip().startswith("<"):
            raise Unavailable(f"not ClickHouse's response: {excerpt_of(response)}")

    def _rows_of(self, query: str) -> list[Any]:
        in_one_row = f"SELECT groupArray(tuple(*)) FROM ({query})"  # noqa: S608
        rows = self._client.query(in_one_row, {"tenant": self._tenant}).result_rows
        if len(rows) != 1:
            raise Unavailable(
                f"not ClickHouse's response: {len(rows)} rows instead of 1"
            )
        # Some releases of ClickHouse name the parts of a tuple.
        return [
            (*each.values(),) if isinstance(each, dict) else each for each in rows[0][0]
        ]


def _digest(day: TableDay) -> str:
    return digest_of(file.key for file in day.files)


def _batches_of(store: ObjectStore, file: DataFile) -> Iterator[EntryBatch]:
    pack = open_pack(store, PackRef(file.key, file.size_bytes, file.footer_bytes, ""))
    for part in PackSelection.whole(pack.footer).split(INSERT_BYTES):
        yield pack.run(row_read(part, Columns()))


def _columns_of(batch: EntryBatch) -> dict[str, pa.Array]:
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
