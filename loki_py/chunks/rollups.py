"""Rollups of a pack: counts by stream, interval and level, so that no row is read.

Every entry is counted twice: by the minute and by the hour. Entries at the very start
of an interval have a *slot* of their own, because an hour is [10:00, 11:00) in one
query and (10:00, 11:00] in another. The rows of one stream and slot adjoin; they are a
*span*.

A block holds the rollups of some consecutive rows as a zstd-compressed Arrow IPC stream
(docs/formats/pack.md). Pure.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.chunks.byte_ranges import Fetched, PackRead
from loki_py.chunks.pack_footer import RollupBlock
from loki_py.chunks.pack_selection import PackSelection
from loki_py.encoding.writer_options import ipc_options
from loki_py.errors import CorruptData
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.rollups import ROLLUP_NAMES, RollupQuery, Rollups
from loki_py.model.runs import StreamRuns

MINUTE_NS = 60_000_000_000
HOUR_NS = 60 * MINUTE_NS

BLOCK_ROLLUPS = 8_192
"""A block is closed once it has this many. A query reads the blocks of its streams."""

SAMPLED_SLOTS = 128
"""Slots that are compared with a query's steps to choose the resolution."""

_SUMS = ("entries", "line_bytes", "metadata_bytes")
_FIRST_NS, _LAST_NS = -(1 << 63), (1 << 63) - 1

_Mask: TypeAlias = npt.NDArray[np.bool_]
_Kinds: TypeAlias = dict[tuple[str | None, ...], int]
"""Numbers the combinations of values of ROLLUP_NAMES."""


class _Groups(NamedTuple):
    """Entries or rollups in file order.

    Attributes:
        is_first: whether it begins a span.
        sums: by the names in _SUMS.
    """

    is_first: _Mask
    slot: Rows
    kind: Rows
    sums: Sequence[Rows]


def _slots_of(times: Rows, interval: int) -> Rows:
    """Return 2 * n for the start of interval n, and 2 * n + 1 for the rest of it."""
    number = times // interval
    slots: Rows = 2 * number + (times != number * interval)
    return slots


def _bounds_of(slots: Rows, interval_ns: int) -> tuple[Rows, Rows]:
    """Return the first and the last time of slots."""
    number, is_rest = slots >> 1, slots & 1
    first, last = number * interval_ns + is_rest, (number + is_rest) * interval_ns
    # The intervals at the two ends of int64 are cut off.
    first[number < -(-_FIRST_NS // interval_ns)] = _FIRST_NS
    last -= is_rest
    last[number + is_rest > _LAST_NS // interval_ns] = _LAST_NS
    return first, last


def _dense_ids(keys: Rows) -> tuple[Rows, Rows]:
    """Return the distinct keys (none is negative), and the position of each key."""
    if keys.max(initial=0) > 8 * len(keys):
        return np.unique(keys, return_inverse=True)
    is_used = np.bincount(keys) > 0
    return np.flatnonzero(is_used), (np.cumsum(is_used) - 1)[keys]


def _summed(
    starts_run: _Mask, slot: Rows, kind: Rows, sums: Sequence[Rows]
) -> tuple[_Groups, _Mask]:
    """Return the sums by run, slot and kind, and which of them begin a run."""
    is_first = starts_run.copy()
    is_first[1:] |= slot[1:] != slot[:-1]
    kinds = int(kind.max()) + 1
    keys, group = _dense_ids((np.cumsum(is_first) - 1) * kinds + kind)
    span, kind = np.divmod(keys, kinds)
    source = np.flatnonzero(is_first)[span]
    begins = np.diff(span, prepend=-1) > 0
    totals = [np.bincount(group, each).astype(np.int64) for each in sums]
    return _Groups(begins, slot[source], kind, totals), begins & starts_run[source]


@dataclass(slots=True)
class _OpenBlock:
    """The rollups of one resolution that are not encoded yet."""

    interval_ns: int
    row_first: int = 0
    groups: list[_Groups] = field(default_factory=list)
    kinds: _Kinds = field(default_factory=dict)

    def add(self, groups: _Groups, kinds: Sequence[tuple[str | None, ...]]) -> None:
        numbers = [self.kinds.setdefault(each, len(self.kinds)) for each in kinds]
        self.groups.append(groups._replace(kind=np.array(numbers)[groups.kind]))

    def encode(self) -> tuple[RollupBlock, bytes]:
        """Return the block, without its offset, and begin the next one."""
        is_first, slot, kind, sums = (
            np.concatenate(column, axis=-1) for column in zip(*self.groups, strict=True)
        )
        columns = {
            "is_first": is_first,
            "slot": _narrowed(np.diff(slot, prepend=slot[0])),
            "kind": _narrowed(kind),
            **dict(zip(_SUMS, map(_narrowed, sums), strict=True)),
        }
        kinds = dict(zip(ROLLUP_NAMES, zip(*self.kinds, strict=True), strict=True))
        header = {"first_slot": str(slot[0]), "kinds": json.dumps(kinds)}
        table = pa.table(columns, metadata=header)
        sink = pa.BufferOutputStream()
        with pa.ipc.new_stream(sink, table.schema, options=ipc_options()) as writer:
            writer.write_table(table)
        plain = sink.getvalue()
        data = pa.compress(plain, codec="zstd", asbytes=True)
        place = self.row_first, int(sums[0].sum())
        self.row_first, self.groups, self.kinds = sum(place), [], {}
        return RollupBlock(self.interval_ns, *place, 0, len(data), len(plain)), data


def _narrowed(numbers: Rows) -> npt.NDArray[Any]:
    """Return the numbers in the smallest signed type that holds them."""
    widest = max(int(numbers.max()), -int(numbers.min()))
    return numbers.astype(np.min_scalar_type(-widest - 1))


class RollupWriter:
    """Makes the rollups of a pack from its rows, in file order."""

    def __init__(self) -> None:
        self._open = [_OpenBlock(MINUTE_NS), _OpenBlock(HOUR_NS)]
        self._blocks: list[tuple[RollupBlock, bytes]] = []

    def append(self, batch: EntryBatch, line_bytes: Rows, metadata_bytes: Rows) -> None:
        """Count one or more rows, which have ROLLUP_NAMES as columns if at all."""
        kinds, kind = _kinds_of(batch)
        starts_run = np.append(True, batch.stream[1:] != batch.stream[:-1])
        slot = _slots_of(batch.timestamp_ns, MINUTE_NS)
        sums = [np.ones(len(batch), np.int64), line_bytes, metadata_bytes]
        minutes, starts_run = _summed(starts_run, slot, kind, sums)
        slot = _slots_of(minutes.slot, 2 * HOUR_NS // MINUTE_NS)
        hours, _ = _summed(starts_run, slot, minutes.kind, minutes.sums)
        for block, groups in zip(self._open, (minutes, hours), strict=True):
            block.add(groups, kinds)
            if sum(len(each.slot) for each in block.groups) >= BLOCK_ROLLUPS:
                self._blocks.append(block.encode())

    def close(self) -> list[tuple[RollupBlock, bytes]]:
        """Return all blocks by resolution and row; their offsets are not set."""
        self._blocks += [block.encode() for block in self._open if block.groups]
        return sorted(self._blocks)


def _kinds_of(batch: EntryBatch) -> tuple[list[tuple[str | None, ...]], Rows]:
    """Return the combinations of values that occur, and which one each row has."""
    kinds: list[tuple[str | None, ...]] = [()]
    kind = np.zeros(len(batch), np.int64)
    for name in ROLLUP_NAMES:
        column = batch.metadata.get(name)
        if column is None or column.null_count == len(column):
            kinds = [(*each, None) for each in kinds]
            continue
        coded = column.dictionary_encode(null_encoding="encode")
        values = coded.dictionary.to_pylist()
        keys, kind = _dense_ids(kind * len(values) + coded.indices.to_numpy())
        pairs = (divmod(key, len(values)) for key in keys.tolist())
        kinds = [(*kinds[before], values[own]) for before, own in pairs]
    return kinds, kind


def rollup_read(
    selection: PackSelection,
    query: RollupQuery,
    *,
    exclude: Callable[[StreamRuns], _Mask] | None = None,
) -> PackRead[tuple[Rollups, PackSelection]] | None:
    """Return the read of the rollups that count, and of the rows that they leave.

    None if the pack's rollups cannot answer the query. Damaged ones count nothing.

    Args:
        exclude: marks the spans that must be read anyway.
    """
    footer = selection.footer
    if not selection or not _have_metadata(selection, query.rollup_metadata):
        return None
    interval_ns = _interval_for(selection, query) if footer.version > 2 else 0
    ends = selection.row_first + selection.rows
    blocks = [
        block
        for block in footer.rollups
        if block.interval_ns == interval_ns
        and ends.searchsorted(block.row_first, side="right")
        < selection.row_first.searchsorted(block.row_first + block.rows)
    ]
    if not blocks:
        return None

    def decode(fetched: Fetched) -> tuple[Rollups, PackSelection]:
        kinds: _Kinds = {}
        tables = [np.zeros((len(_Stored._fields), 0), np.int64)]
        tables += _decoded(selection, fetched, blocks, kinds)
        stored = _Stored(*np.concatenate(tables, axis=1))
        return _counted(stored, kinds, selection, query, exclude)

    return PackRead([(block.offset, block.length) for block in blocks], decode)


def entries_by_interval(whole: PackSelection, fetched: Fetched) -> Counter[int]:
    """Decode all intact rollups of a pack; return the entries that they count."""
    entries: Counter[int] = Counter()
    for block in whole.footer.rollups:
        for columns in _decoded(whole, fetched, [block], {}):
            entries[block.interval_ns] += int(_Stored(*columns).entries.sum())
    return entries


def _have_metadata(selection: PackSelection, wanted: frozenset[str] | None) -> bool:
    """Return whether rollups are split by all metadata that may be a wanted label."""
    footer = selection.footer
    split_by: Sequence[str] = ROLLUP_NAMES
    if footer.version == 2:
        split_by = () if footer.has_rest else ROLLUP_NAMES[:1]
    if wanted is None:
        return not footer.has_rest and {*selection.metadata_columns} <= {*split_by}
    names = wanted.difference(split_by)
    if not footer.has_rest:
        names = names.intersection(selection.metadata_columns)
    used = np.unique(selection.stream).tolist() if names else []
    # Metadata that is named like a label of its stream becomes `<name>_extracted`.
    return all(
        f"{name}_extracted" not in wanted
        and all(selection.streams[stream].get(name) for stream in used)
        for name in names
    )


def _interval_for(selection: PackSelection, query: RollupQuery) -> int | None:
    """Return hours if all of them fit the query, else minutes if most do."""
    times = np.array([selection.min_ns, selection.max_ns])
    for interval_ns, share in ((HOUR_NS, 1), (MINUTE_NS, 0.5)):
        first, last = _slots_of(times, interval_ns).tolist()
        slots = np.unique(np.linspace(first, last, SAMPLED_SLOTS).astype(np.int64) | 1)
        bounds = _clipped(*_bounds_of(slots, interval_ns), selection)
        if _fit(*bounds, selection, query).mean() >= share:
            return interval_ns
    return None


def _clipped(min_ns: Rows, max_ns: Rows, selection: PackSelection) -> tuple[Rows, Rows]:
    bounds = selection.from_ns.min(), selection.through_ns.max()
    return min_ns.clip(*bounds), max_ns.clip(*bounds)


def _fit(
    min_ns: Rows, max_ns: Rows, selection: PackSelection, query: RollupQuery
) -> _Mask:
    is_inside = (min_ns >= selection.start_ns) & (max_ns < selection.end_ns)
    return is_inside & query.are_alike(min_ns, max_ns)


class _Stored(NamedTuple):
    """Decoded rollups, with the first row, the rows and the bounds of their spans."""

    row: Rows
    rows: Rows
    min_ns: Rows
    max_ns: Rows
    entries: Rows
    line_bytes: Rows
    metadata_bytes: Rows
    kind: Rows


def _decoded(
    selection: PackSelection,
    fetched: Fetched,
    blocks: Sequence[RollupBlock],
    kinds: _Kinds,
) -> Iterator[Rows]:
    """Yield the columns of `_Stored` for each intact block; adds to `kinds`."""
    footer = selection.footer
    for block in blocks:
        try:
            [data] = footer.checksums.checked(fetched, [(block.offset, block.length)])
        except CorruptData:
            continue
        plain = pa.decompress(data, block.unpacked_bytes, codec="zstd")
        table = pa.ipc.open_stream(plain).read_next_batch()
        if block.interval_ns:
            values = json.loads(table.schema.metadata[b"kinds"])
            own = zip(*(values[name] for name in ROLLUP_NAMES), strict=True)
            table, columns = _spans_near(selection, table, block)
            kind = table["kind"].to_numpy()
        else:
            own = ((level, None) for level in table["level"].dictionary.to_pylist())  # type: ignore[assignment]
            columns = [table[name].to_numpy() for name in _Stored._fields[:4]]
            kind = table["level"].indices.to_numpy()
        numbers = np.array([kinds.setdefault(each, len(kinds)) for each in own])
        sums = [table[name].to_numpy() for name in _SUMS]
        yield np.stack([*columns, *sums, numbers[kind]], dtype=np.int64)


def _spans_near(
    selection: PackSelection, table: "pa.RecordBatch", block: RollupBlock
) -> tuple["pa.RecordBatch", list[Rows]]:
    """Return the rollups from the first selected row to the last.

    With them come the first four columns of `_Stored`.
    """
    is_first = table["is_first"].to_numpy(zero_copy_only=False)
    starts = np.flatnonzero(is_first)
    rows = np.add.reduceat(table["entries"].to_numpy(), starts, dtype=np.int64)
    ends = block.row_first + np.cumsum(rows)
    first = ends.searchsorted(selection.row_first[0], side="right")
    last = ends.searchsorted(selection.row_first[-1] + selection.rows[-1])
    near = slice(starts[first], starts[last + 1] if last + 1 < len(starts) else None)
    span = first - 1 + np.cumsum(is_first[near])
    slots = np.cumsum(table["slot"].to_numpy()[: near.stop], dtype=np.int64)[near]
    slots += int(table.schema.metadata[b"first_slot"])
    bounds = _bounds_of(slots, block.interval_ns)
    return table[near], [ends[span] - rows[span], rows[span], *bounds]


def _counted(
    stored: _Stored,
    kinds: _Kinds,
    selection: PackSelection,
    query: RollupQuery,
    exclude: Callable[[StreamRuns], _Mask] | None,
) -> tuple[Rollups, PackSelection]:
    """Return the rollups whose spans are selected and fit the query, and the rest."""
    ends = selection.row_first + selection.rows
    # By run, where the stretch of adjoining runs ends that it is part of.
    last = np.flatnonzero(np.append(selection.row_first[1:] != ends[:-1], True))
    reach = np.repeat(ends[last], np.diff(last, prepend=-1))
    counts = np.diff(
        stored.row.searchsorted(selection.row_first), prepend=0, append=len(stored.row)
    )
    run = np.repeat(np.arange(-1, len(ends)), counts)
    is_selected = (run >= 0) & (stored.row + stored.rows <= reach[run])
    min_ns, max_ns = _clipped(stored.min_ns, stored.max_ns, selection)
    is_counted = is_selected & _fit(min_ns, max_ns, selection, query)
    if exclude is not None:
        is_counted &= ~exclude(StreamRuns(selection.stream[run], min_ns, max_ns))
    is_outside = (max_ns < selection.start_ns) | (min_ns >= selection.end_ns)
    is_done = is_counted | is_outside
    starts, ends = stored.row[is_done], (stored.row + stored.rows)[is_done]
    is_gap = np.flatnonzero(starts[1:] > ends[:-1])
    starts = np.append(starts[:1], starts[is_gap + 1])
    left = selection.without(starts, np.append(ends[is_gap], ends[-1:]))
    some = slice(None) if is_counted.all() else np.flatnonzero(is_counted)
    values = {
        name: pa.array([each[at] for each in kinds], pa.large_string())
        for at, name in enumerate(ROLLUP_NAMES)
    }
    sums = (getattr(stored, name)[some] for name in _SUMS)
    stream = selection.stream[run[some]]
    return Rollups(stream, min_ns[some], stored.kind[some], values, *sums), left
