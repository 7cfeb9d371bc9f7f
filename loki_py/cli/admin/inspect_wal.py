"""Describe the records and damaged byte ranges of a WAL segment as table rows. Pure."""

from collections.abc import Iterator
from datetime import UTC
from typing import Any

import pyarrow as pa

from loki_py.base.encoding.framing import DamagedRange, ValidFrame
from loki_py.cli.times import print_timestamp
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.ingester.wal.old_records import SeriesRecord
from loki_py.ingester.wal.segment import decode, decode_header, iter_records_or_damage
from loki_py.model.batch import Timestamps
from loki_py.model.group_batch import GroupBatch


def wal_rows(buffer: "pa.Buffer") -> Iterator[dict[str, Any]]:
    """Yield a row for the header, and a row for each record or damaged byte range.

    Raises: UnknownVersion, BadMagic, BadChecksum, TruncatedData if the file is not a
        segment, or this version cannot read it.
    """
    header = decode_header(buffer)
    detail = f"segment {header.number} of {header.ingester}"
    yield {"offset": 0, "kind": "header", "bytes": None, "detail": detail}
    for found in iter_records_or_damage(buffer):
        if isinstance(found, DamagedRange):
            kind = "torn" if found.torn else "damaged"
            yield _row(found.offset, kind, found.end, found.reason)
        else:
            yield _row(found.offset, *_described(found))


def _row(offset: int, kind: str, end: int, detail: str) -> dict[str, Any]:
    return {"offset": offset, "kind": kind, "bytes": end - offset, "detail": detail}


def _described(frame: ValidFrame) -> tuple[str, int, str]:
    try:
        record = decode(frame)
    except (CorruptData, UnknownVersion) as error:
        return "unreadable", frame.end, str(error)
    if isinstance(record, SeriesRecord):
        pairs = zip(record.ref.tolist(), record.labels, strict=True)
        series = ", ".join(f"{ref}={labels}" for ref, labels in pairs)
        return "series", frame.end, f"{record.tenant} {series}"
    if not isinstance(record, GroupBatch):
        return "entries", frame.end, _entries(record.tenant, record.timestamp_ns)
    times, streams = record.rows.timestamp_ns, record.rows.streams
    parts = (
        " ".join([_entries(tenant, times[start:end]), *map(str, streams[first:last])])
        for (tenant, start, end), (_, first, last) in zip(
            record.row_spans(), record.stream_spans(), strict=True
        )
    )
    return "entries", frame.end, "; ".join(parts)


def _entries(tenant: str, times: Timestamps) -> str:
    detail = f"{tenant} {len(times)} entries"
    if len(times):
        first = print_timestamp(int(times.min()), UTC, digits=True)
        last = print_timestamp(int(times.max()), UTC, digits=True)
        detail += f" {first} to {last}"
    return detail
