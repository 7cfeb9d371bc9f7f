"""Make JSON push bodies of limited size from entries. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

import msgspec

from loki_py.client.entries import Entry

PUSH = "/loki/api/v1/push"
JSON_HEADERS = {"Content-Type": "application/json"}
BODY_BYTES_MAX = 1 << 20
"""The maximum size of the lines in one push; a longer entry is pushed alone."""

Value: TypeAlias = tuple[str, str] | tuple[str, str, Mapping[str, str]]
Key: TypeAlias = tuple[tuple[str, str], ...]
Item: TypeAlias = tuple[Key, Value]

_ENTRY_BYTES = 64
_encoder = msgspec.json.Encoder()


def items_of(entries: Iterable[Entry]) -> Iterator[Item]:
    for entry in entries:
        timestamp = str(entry.timestamp_ns)
        value: Value = (timestamp, entry.line)
        if entry.metadata:
            value = (timestamp, entry.line, entry.metadata)
        yield key_of(entry.labels), value


def key_of(labels: Mapping[str, str]) -> Key:
    return tuple(sorted(labels.items()))


def column_items(
    labels: Mapping[str, str],
    lines: Sequence[str],
    timestamps_ns: Sequence[int],
    metadata: Mapping[str, Sequence[str | None]],
) -> Iterator[Item]:
    """Convert the columns of one stream into items to push, one per line.

    Raises: ValueError if the columns are not equally long.
    """
    key = key_of(labels)
    for name, column in metadata.items():
        if len(column) != len(lines):
            raise ValueError(f"{name} has {len(column)} rows, lines {len(lines)}")
    if len(timestamps_ns) != len(lines):
        raise ValueError(f"{len(timestamps_ns)} timestamps, {len(lines)} lines")
    return _items([key] * len(lines), map(str, timestamps_ns), lines, metadata)


def _items(
    keys: Iterable[Key],
    timestamp_strings: Iterable[str],
    lines: Iterable[str],
    metadata: Mapping[str, Sequence[str | None]],
) -> Iterator[Item]:
    items = zip(keys, zip(timestamp_strings, lines, strict=True), strict=True)
    if not metadata:
        yield from items
        return
    rows = zip(*metadata.values(), strict=True)
    for (key, (timestamp, line)), row in zip(items, rows, strict=True):
        pairs = zip(metadata, row, strict=True)
        present = {name: value for name, value in pairs if value is not None}
        yield key, (timestamp, line, present)


def bodies(
    items: Iterable[Item], *, bytes_max: int = BODY_BYTES_MAX
) -> Iterator[tuple[bytes, int]]:
    """Yield push bodies with the number of their entries.

    A body has at most `bytes_max` bytes of text, unless it has only one entry.
    """
    streams: dict[Key, list[Value]] = {}
    size = count = 0
    for key, value in items:
        cost = _ENTRY_BYTES + len(value[1])
        if count and size + cost > bytes_max:
            yield encode_push(streams), count
            streams = {}
            size = count = 0
        streams.setdefault(key, []).append(value)
        size += cost
        count += 1
    if count:
        yield encode_push(streams), count


def encode_push(streams: Mapping[Key, Sequence[Value]]) -> bytes:
    shown = [{"stream": dict(key), "values": values} for key, values in streams.items()]
    return _encoder.encode({"streams": shown})


LINE = "line"
TIMESTAMP = "timestamp"


def table_items(
    table: Any, *, labels: Sequence[str], metadata: Sequence[str] | None
) -> Iterator[Item]:
    """Return the rows of an Arrow table, or a polars or pandas frame.

    Raises: KeyError if a column is missing; ValueError if a line or timestamp is null.
    """
    from loki_py.client.arrow import pa  # noqa: PLC0415  # slow to import

    found = table if isinstance(table, pa.Table) else pa.table(table)
    special = {LINE, TIMESTAMP, *labels}
    if metadata is None:
        metadata = [name for name in found.column_names if name not in special]
    for name in (TIMESTAMP, LINE):
        if found[name].null_count:
            raise ValueError(f"{found[name].null_count} rows have no {name}")
    timestamps = found[TIMESTAMP]
    if pa.types.is_timestamp(timestamps.type):
        timestamps = timestamps.cast(pa.timestamp("ns", timestamps.type.tz))
    timestamp_strings = timestamps.cast(pa.int64()).cast(pa.string()).to_pylist()
    keys = _keys(
        len(timestamp_strings), {name: _strings(found[name]) for name in labels}
    )
    columns = {name: _strings(found[name]) for name in metadata}
    items = _items(keys, timestamp_strings, _strings(found[LINE]), columns)
    return ((key, v if v[-1] else v[:2]) for key, v in items) if metadata else items


def _strings(column: Any) -> list[Any]:
    from loki_py.client.arrow import pa  # noqa: PLC0415  # slow to import

    kind = column.type
    value_type = kind.value_type if pa.types.is_dictionary(kind) else kind
    if not (pa.types.is_string(value_type) or pa.types.is_string_view(value_type)):
        column = column.cast(pa.large_string())
    strings: list[Any] = column.to_pylist()
    return strings


def _keys(
    rows_count: int, columns: Mapping[str, Sequence[str | None]]
) -> Iterator[Key]:
    """Yield the labels of each row, omitting labels whose value is null."""
    names = sorted(columns)
    if not names:
        yield from ((),) * rows_count
        return
    known: dict[tuple[str | None, ...], Key] = {}
    for row in zip(*(columns[name] for name in names), strict=True):
        key = known.get(row)
        if key is None:
            pairs = zip(names, row, strict=True)
            key = tuple((name, value) for name, value in pairs if value is not None)
            known[row] = key
        yield key
