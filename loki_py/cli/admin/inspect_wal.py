"""Describe the records of a WAL segment, or its entries, as table rows. Pure."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC
from typing import Any

import numpy as np
import pyarrow as pa

from loki_py.base.encoding.framing import DamagedRange, ValidFrame
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.ingester.wal.old_records import EntriesRecord, SeriesRecord
from loki_py.ingester.wal.segment import (
    Decoded,
    decode,
    decode_header,
    iter_records_or_damage,
)
from loki_py.model.batch import EntryBatch, Timestamps
from loki_py.model.group_batch import GroupBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Conditions, selects


def wal_rows(buffer: pa.Buffer) -> Iterator[dict[str, Any]]:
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
        first = print_time(int(times.min()), UTC, fraction=True)
        last = print_time(int(times.max()), UTC, fraction=True)
        detail += f" {first} to {last}"
    return detail


def entry_rows(
    buffer: pa.Buffer,
    matchers: Conditions,
    only_tenant: str | None,
    on_damage: Callable[[DamagedRange], None],
) -> Iterator[dict[str, Any]]:
    """Yield a row for each entry of the matching streams, in the order of the log.

    Args:
        on_damage: gets each part that cannot be read.

    Raises: UnknownVersion.
    """
    for tenant, batch in _batches_of(_records_of(buffer, on_damage)):
        if only_tenant in (None, tenant):
            matches = [selects(matchers, labels) for labels in batch.streams]
            if any(matches):
                is_wanted = np.array(matches).take(batch.stream)
                yield from _rows_of(tenant, batch.filter(is_wanted))


def _records_of(
    buffer: pa.Buffer, on_damage: Callable[[DamagedRange], None]
) -> Iterator[Decoded]:
    for found in iter_records_or_damage(buffer):
        if isinstance(found, ValidFrame):
            try:
                yield decode(found)
            except (CorruptData, UnknownVersion) as error:
                on_damage(DamagedRange(found.offset, found.end, str(error), torn=False))
        else:
            on_damage(found)


def _batches_of(records: Iterator[Decoded]) -> Iterator[tuple[str, EntryBatch]]:
    """Yield each tenant's part of each record of one segment."""
    series = defaultdict[str, dict[int, str]](dict)
    for record in records:
        if isinstance(record, GroupBatch):
            for part, tenant in enumerate(record.tenants):
                yield tenant, record.batch_of(part)
        elif isinstance(record, SeriesRecord):
            series[record.tenant] |= zip(
                record.ref.tolist(), record.labels, strict=True
            )
        else:
            yield record.tenant, _old_batch_of(record, series[record.tenant])


def _old_batch_of(record: EntriesRecord, series: Mapping[int, str]) -> EntryBatch:
    """Streams whose series record is damaged have no labels."""
    refs, stream = np.unique(record.ref, return_inverse=True)
    return EntryBatch(
        [LabelSet.of_text(series.get(ref, "{}")) for ref in refs.tolist()],
        stream.astype(np.uint32),
        record.timestamp_ns,
        record.line,
        record.metadata,
        record.metadata_rest,
    )


def _rows_of(tenant: str, batch: EntryBatch) -> Iterator[dict[str, Any]]:
    assert batch.line is not None
    columns = {name: values.to_pylist() for name, values in batch.metadata.items()}
    for row, line in enumerate(batch.line.to_pylist()):
        metadata = {name: each[row] for name, each in columns.items() if each[row]}
        if batch.metadata_rest is not None:
            metadata.update(batch.metadata_rest[row].as_py() or ())
        yield {
            "tenant": tenant,
            "labels": batch.streams[batch.stream[row]].text,
            "timestamp_ns": int(batch.timestamp_ns[row]),
            "metadata": metadata,
            "line": line,
        }
