"""Count entries from rollups, and find the rows that must still be read. Pure.

The functions take many packs at once, because a numpy operation on the few thousand
rollups of one pack costs less than its call overhead.
"""

from collections.abc import Callable, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.time_units import HOUR_NS, MINUTE_NS
from loki_py.chunks.pack.footer import RollupBlock
from loki_py.chunks.pack.rollups import (
    Kinds,
    RollupColumns,
    RollupTable,
    bounds_of,
    slots_of,
)
from loki_py.chunks.pack.selection import PackChunks, PackSelection
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet
from loki_py.model.rollups import ROLLUP_NAMES, RollupQuery, Rollups
from loki_py.model.runs import StreamRuns, first_indexes, run_starts
from loki_py.model.stream_list import MISSING, StreamList
from loki_py.scan.prefilter import RowFilter

SAMPLED_SLOTS = 128
"""How many time slots are tested against a query's steps to choose the resolution."""

_PACK_SHIFT = 40
"""Row numbers become unique across packs by adding `pack number << _PACK_SHIFT`."""

_NO_LABELS = (LabelSet(()),)

type _Mask = npt.NDArray[np.bool_]
type Excluded = Callable[[StreamRuns], _Mask]


class PackRollups(NamedTuple):
    """A pack's chunks, and the decoded intact rollup blocks chosen by `blocks_for`.

    Attributes:
        exclude: a function that marks the rollups whose rows must be read, not counted.
    """

    chunks: PackChunks
    tables: Sequence[RollupTable]
    exclude: Excluded | None = None


def blocks_for(
    packs: Sequence[PackChunks], query: RollupQuery
) -> list[list[RollupBlock]]:
    """Return for each pack of a scan the rollup blocks that can count its chunks."""
    found = []
    for chunks, chosen_ns in zip(packs, _intervals_for(packs, query), strict=True):
        footer, starts = chunks.footer, chunks.row_first
        interval_ns = chosen_ns if footer.version > 2 else 0
        blocks = [each for each in footer.rollups if each.interval_ns == interval_ns]
        if len(blocks) > 1:
            ends = starts + chunks.rows
            blocks = [
                block
                for block in blocks
                if ends.searchsorted(block.row_first, side="right")
                < starts.searchsorted(block.row_first + block.rows)
            ]
        found.append(blocks if _have_metadata(chunks, query.rollup_metadata) else [])
    return found


def _have_metadata(chunks: PackChunks, wanted: frozenset[str] | None) -> bool:
    """Return whether the rollups distinguish all the metadata that the query reads."""
    footer = chunks.footer
    split_by: Sequence[str] = ROLLUP_NAMES
    if footer.version == 2:
        split_by = () if footer.has_rest else ROLLUP_NAMES[:1]
    if wanted is None:
        return not footer.has_rest and {*chunks.selection.metadata_columns} <= {
            *split_by
        }
    names = wanted.difference(split_by)
    if not footer.has_rest and (names := names & footer.metadata_names):
        names = names.intersection(chunks.selection.metadata_columns)
    coded = StreamList.of(chunks.streams).coded
    # Metadata that is named like a label of its stream becomes `<name>_extracted`.
    return all(
        f"{name}_extracted" not in wanted
        and (coded(name).codes.take(chunks.stream) != MISSING).all()
        for name in names
    )


def _intervals_for(packs: Sequence[PackChunks], query: RollupQuery) -> list[int | None]:
    """Choose each pack's rollup resolution; None if neither resolution suits.

    An interval fits if it lies within one bucket of the query. Hours are chosen if all
    sampled hours fit; otherwise minutes, if at least half of the sampled minutes fit.
    """
    (low, high), wanted = _bounds_by_pack(packs)
    chosen: list[int | None] = [None] * len(packs)
    for interval_ns, share in ((HOUR_NS, 1), (MINUTE_NS, 0.5)):
        slots = _sampled_slots(*slots_of(wanted, interval_ns))
        # An odd slot is all of an interval but its first instant; see `slots_of`.
        first_ns, last_ns = bounds_of(slots | 1, interval_ns)
        min_ns, max_ns = first_ns.clip(low, high), last_ns.clip(low, high)
        fitting_share = _fit(min_ns, max_ns, wanted, query).mean(axis=0)
        for at in np.flatnonzero(fitting_share >= share).tolist():
            chosen[at] = chosen[at] or interval_ns
        if all(chosen):
            break
    return chosen


def _sampled_slots(first: Rows, last: Rows) -> Rows:
    """Return a column of evenly spaced slots for each pack, from its first to its last.

    For example, three samples of the slots 10 to 20 are 10, 15 and 20.
    """
    count = min(int((last - first).max()) + 1, SAMPLED_SLOTS)
    steps = np.arange(count)[:, None]
    return first + (last - first) * steps // max(count - 1, 1)


def _bounds_by_pack(packs: Sequence[PackChunks]) -> Rows:
    """Return `bounds_ns` and `wanted_ns`, as int64[2, 2, packs].

    The packs of one scan may be wanted for different times; see `FlushRows.span`.
    """
    bounds = [(chunks.bounds_ns, chunks.wanted_ns) for chunks in packs]
    return np.array(bounds, np.int64).transpose(1, 2, 0)


def _fit(min_ns: Rows, max_ns: Rows, wanted: Rows, query: RollupQuery) -> _Mask:
    """Mark the time ranges that are wholly wanted, and within one bucket."""
    is_inside: _Mask = (min_ns >= wanted[0]) & (max_ns <= wanted[1])
    is_in_one = query.are_in_one_bucket(min_ns.ravel(), max_ns.ravel())
    return is_inside & is_in_one.reshape(is_inside.shape)


class _Joined(NamedTuple):
    """The rollups of several packs, concatenated; times are clipped to the chunks.

    Attributes:
        wanted: for each time, the `wanted_ns` of its pack, as int64[2, times].
        edges: the index of each pack's first rollup, followed by the total count.
    """

    columns: RollupColumns
    min_ns: Rows
    max_ns: Rows
    wanted: Rows
    kinds: Kinds
    edges: Sequence[int]

    @classmethod
    def of(cls, packs: Sequence[PackRollups]) -> _Joined:
        tables = [table for pack in packs for table in pack.tables]
        pack_of_table = np.repeat(np.arange(len(packs)), [len(p.tables) for p in packs])
        near = [_near(table, pack.chunks) for pack in packs for table in pack.tables]
        counts = np.array([len(columns.row) for columns in near])
        row, rows, time, kind, *sums = (
            np.concatenate(column, dtype=np.int64) for column in zip(*near, strict=True)
        )
        # Each table counts its rows, times and kinds from 0, so they are shifted.
        times_counts = np.array([len(table.min_ns) for table in tables])
        kinds_counts = np.array([len(table.kinds) for table in tables])
        row += (pack_of_table << _PACK_SHIFT).repeat(counts)
        time += first_indexes(times_counts).repeat(counts)
        kind += first_indexes(kinds_counts).repeat(counts)
        kinds: Kinds = {}
        common_kind = [kinds.setdefault(k, len(kinds)) for t in tables for k in t.kinds]
        bounds = _bounds_by_pack([pack.chunks for pack in packs])
        (low, high), wanted = bounds.take(pack_of_table.repeat(times_counts), axis=2)
        counts_by_pack = np.bincount(pack_of_table, counts).astype(np.int64)
        return cls(
            RollupColumns(row, rows, time, np.take(common_kind, kind), *sums),
            np.concatenate([table.min_ns for table in tables]).clip(low, high),
            np.concatenate([table.max_ns for table in tables]).clip(low, high),
            wanted,
            kinds,
            [0, *accumulate(counts_by_pack.tolist())],
        )


def _near(table: RollupTable, chunks: PackChunks) -> RollupColumns:
    """Return the rollups that start between the chunks' first and last row."""
    rows = chunks.row_first[0], chunks.row_first[-1] + chunks.rows[-1]
    near = slice(*table.columns.row.searchsorted(rows).tolist())
    return RollupColumns(*(column[near] for column in table.columns))


def counted(
    packs: Sequence[PackRollups], query: RollupQuery
) -> tuple[Rollups, list[PackSelection | None]]:
    """Return the rollups that fit the query, and each pack's rows left to read.

    Args:
        packs: the packs of one scan; each must have at least one rollup table.
    """
    joined = _Joined.of(packs)
    columns, time, wanted = joined.columns, joined.columns.time, joined.wanted
    stream, is_selected = _streams_of(columns, [pack.chunks for pack in packs])
    time_fits = _fit(joined.min_ns, joined.max_ns, wanted, query)
    is_counted = is_selected & time_fits.take(time)
    is_outside = (joined.max_ns < wanted[0]) | (joined.min_ns > wanted[1])
    left: list[PackSelection | None] = []
    for (chunks, _, exclude), span in zip(packs, pairwise(joined.edges), strict=True):
        of_pack = slice(*span)
        if exclude is not None:
            times = joined.min_ns[time[of_pack]], joined.max_ns[time[of_pack]]
            is_counted[of_pack] &= ~exclude(StreamRuns(stream[of_pack], *times))
        if columns.entries[of_pack].sum(where=is_counted[of_pack]) == chunks.rows.sum():
            left.append(None)
            continue
        is_done = is_counted[of_pack] | is_outside[time[of_pack]]
        starts = columns.row[of_pack][is_done] % (1 << _PACK_SHIFT)
        left.append(_without(chunks, starts, starts + columns.rows[of_pack][is_done]))
    kept = slice(None) if is_counted.all() else np.flatnonzero(is_counted)
    values = {
        name: pa.array([kind[at] for kind in joined.kinds], pa.large_string())
        for at, name in enumerate(ROLLUP_NAMES)
    }
    _, _, time, kind, *sums = (column[kept] for column in columns)
    return Rollups(stream[kept], joined.min_ns.take(time), kind, values, *sums), left


def _streams_of(
    columns: RollupColumns, packs: Sequence[PackChunks]
) -> tuple[npt.NDArray[np.uint32], _Mask]:
    """Return the stream of each rollup, and whether its rows lie within the chunks.

    Chunks with the rows 0 to 4, 4 to 6 and 9 to 12 *reach* the rows 6, 6 and 12. A
    rollup lies within them if it ends no later than the reach of its first chunk.
    """
    starts = np.concatenate(
        [pack.row_first + (at << _PACK_SHIFT) for at, pack in enumerate(packs)]
    )
    ends = starts + np.concatenate([pack.rows for pack in packs])
    last_before_gap = np.flatnonzero(np.append(starts[1:] != ends[:-1], True))
    reach = np.repeat(ends[last_before_gap], np.diff(last_before_gap, prepend=-1))
    rollups_counts = np.diff(columns.row.searchsorted(starts), append=len(columns.row))
    stream = np.concatenate([pack.stream for pack in packs]).repeat(rollups_counts)
    return stream, columns.row + columns.rows <= reach.repeat(rollups_counts)


def level_blocks_for(rows: PackSelection) -> list[RollupBlock]:
    """Return the rollup blocks that `passing` needs; older formats have none."""
    first, end = rows.row_first[0], rows.row_first[-1] + rows.rows[-1]
    return [
        block
        for block in rows.footer.rollups
        if block.interval_ns == HOUR_NS
        if block.row_first < end and first < block.row_first + block.rows
    ]


def passing(
    rows: PackSelection, tables: Sequence[RollupTable], levels: RowFilter
) -> PackSelection:
    """Return the rows without the spans in which no entry passes a filter on levels."""
    streams = StreamList.of(rows.streams)
    for name in levels.metadata:  # a stream label takes the place of such metadata
        if (streams.coded(name).codes.take(rows.stream) != MISSING).any():
            return rows
    for table in tables:
        count, columns = len(table.kinds), table.columns
        values = (
            pa.array(v, pa.large_string()) for v in zip(*table.kinds, strict=True)
        )
        zeros = np.zeros(count, np.uint32), np.zeros(count, np.int64)
        metadata = dict(zip(ROLLUP_NAMES, values, strict=True))
        passes = np.zeros(count, np.bool_)
        passes[levels.matching(EntryBatch(_NO_LABELS, *zeros, None, metadata))] = True
        spans = run_starts(columns.row)
        spans = spans[~np.logical_or.reduceat(passes[columns.kind], spans)]
        rows = rows.without(
            columns.row[spans], columns.row[spans] + columns.rows[spans]
        )
    return rows


def _without(chunks: PackChunks, starts: Rows, ends: Rows) -> PackSelection | None:
    """Return the chunks' rows outside some row ranges, which ascend and may repeat.

    The ranges are joined first: 0 to 4, 0 to 4 again and 4 to 6 become 0 to 6.
    """
    before_gap = np.flatnonzero(starts[1:] > ends[:-1])
    joined_starts = np.append(starts[:1], starts[before_gap + 1])
    joined_ends = np.append(ends[before_gap], ends[-1:])
    return chunks.selection.without(joined_starts, joined_ends) or None
