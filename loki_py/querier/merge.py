"""Join the units of several sources into one list that repeats no entry.

If several units have the same entry, it is read from the first of them, and the others
drop it. Units that overlap no unit of another origin are passed on unchanged. For the
others, timestamps are compared first, and whole rows only if stream and timestamp are
equal. Units of other processes are compared by digests, and only rows that no earlier
unit has are fetched. Units that mostly repeat others, such as packs of replicas, are
compared by digests too, which takes half the time of comparing lines.

Pure: units read, on whatever thread calls them.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import overload

import numpy as np
import numpy.typing as npt

from loki_py.chunks.sorting import duplicate_rows
from loki_py.errors import CorruptData
from loki_py.model.batch import EntryBatch, Rows, Timestamps, with_names_in_rest
from loki_py.model.digests import KIND, Digests, digests_of
from loki_py.model.labels import LabelSet
from loki_py.model.runs import TimeRuns
from loki_py.model.scan import TIMES_ONLY, Columns, ReadStats, Scan
from loki_py.model.stream_numbers import StreamNumbers
from loki_py.model.units import (
    ScanUnit,
    WrappedUnit,
    lasting_name_of,
    no_rows,
    projected,
)
from loki_py.querier.overlap import Overlaps, Window, overlaps_of, shared_times
from loki_py.querier.pack_units import PackUnits

KEPT_ROWS_MAX = 4 * 1024 * 1024
"""Rows whose stream and time are kept for comparing further units, 12 bytes each."""

KEPT_ENTRIES_MAX = 128 * 1024
"""Rows that are kept completely for this, if sources overlap at their edges."""

MADE_AT_ONCE_MAX = 24
"""With fewer units of packs, all are constructed at once; otherwise on demand."""

NARROWED_ROWS_MIN = 200_000
"""Of larger units only the overlapping time is read for comparing, and not kept."""

_BY_NUMBER: Sequence[LabelSet] = ()
"""Stands for the label sets if `stream` holds numbers of all sources."""

_EVERYTHING = Columns()
_SPREAD = np.uint64(0x9E3779B97F4A7C15)
_Keys = npt.NDArray[np.uint64]
_NO_KEYS: _Keys = np.zeros(0, dtype=np.uint64)


def merged(units: Sequence[ScanUnit], scan: Scan) -> list[ScanUnit]:
    """Return the units in the scan's order, no entry twice.

    Args:
        units: of all sources; if entries repeat, earlier units keep them, so
            sources that are cheap to read stand first.
    """
    return in_order(distinct_units(units), scan)


def in_order(units: Sequence[ScanUnit], scan: Scan) -> list[ScanUnit]:
    """Return the units in the scan's order."""
    if scan.newest_first:
        return sorted(units, key=lambda unit: unit.max_ns, reverse=True)
    return sorted(units, key=lambda unit: unit.min_ns)


class MergedUnits(Sequence[ScanUnit]):
    """Units in the scan's order; most units of packs are constructed on demand.

    Args:
        apart: the places in `packs` of those units that are not in `first`.

    Attributes:
        first: units that are made already.
    """

    def __init__(
        self, first: Sequence[ScanUnit], packs: PackUnits, apart: Rows, scan: Scan
    ) -> None:
        self.first = first
        self._packs = packs
        low, high = _bounds_of(first)
        if scan.newest_first:
            bounds = -np.concatenate((high, packs.max_ns[apart]))
        else:
            bounds = np.concatenate((low, packs.min_ns[apart]))
        order = np.argsort(bounds, kind="stable")
        places = np.concatenate((np.arange(-len(first), 0), apart))
        self._places: list[int] = places[order].tolist()

    def __len__(self) -> int:
        return len(self._places)

    @overload
    def __getitem__(self, at: int) -> ScanUnit: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[ScanUnit]: ...
    def __getitem__(self, at: int | slice) -> ScanUnit | Sequence[ScanUnit]:
        """Return a unit, the same each time, or several."""
        if isinstance(at, slice):
            return [self[number] for number in range(*at.indices(len(self)))]
        place = self._places[at]
        return self._packs[place] if place >= 0 else self.first[place]


def merged_with_packs(
    local: Sequence[ScanUnit], packs: PackUnits, scan: Scan
) -> Sequence[ScanUnit]:
    """Like `merged`, but construct units of packs on demand unless they overlap.

    If other processes evaluate some units, all are constructed: they are grouped later.
    """
    if len(packs) < MADE_AT_ONCE_MAX or any(unit.maps for unit in local):
        return merged([*local, *packs], scan)
    low, high = _bounds_of(local)
    shared = shared_times(
        np.concatenate((low, packs.min_ns)),
        np.concatenate((high, packs.max_ns)),
    )
    is_shared = np.zeros(len(packs), np.bool_)
    if shared is not None:
        is_shared = shared.meet(packs.min_ns, packs.max_ns)
    some = [packs[place] for place in np.flatnonzero(is_shared).tolist()]
    first = merged([*local, *some], scan)
    return MergedUnits(first, packs, np.flatnonzero(~is_shared), scan)


def _bounds_of(units: Sequence[ScanUnit]) -> tuple[Timestamps, Timestamps]:
    """Return the oldest and the newest time of each unit."""
    return (
        np.array([unit.min_ns for unit in units], np.int64),
        np.array([unit.max_ns for unit in units], np.int64),
    )


def distinct_units(units: Sequence[ScanUnit]) -> list[ScanUnit]:
    """Return a unit for each, in the same order, that hold no entry twice."""
    distinct = list(units)
    numbers = StreamNumbers()
    overlaps = overlaps_of(distinct, numbers)
    if overlaps is not None:
        shared = _Shared(tuple(units), overlaps, numbers)
        for position in overlaps.later_units():
            distinct[position] = DistinctUnit(units[position], position, shared)
    return distinct


@dataclass(slots=True)
class _Shared:
    """What the distinct units of one scan share."""

    units: Sequence[ScanUnit]
    overlaps: Overlaps
    numbers: StreamNumbers
    kept: dict[int, EntryBatch] = field(default_factory=dict)
    kept_rows: int = 0
    kept_entries: dict[int, EntryBatch] = field(default_factory=dict)
    kept_entries_rows: int = 0
    kept_digests: dict[int, tuple[Digests, Digests]] = field(default_factory=dict)
    kept_digests_rows: int = 0

    def compares_by_digest(self, position: int, peers: Sequence[int]) -> bool:
        """Return whether the unit or a peer is remote, and none is too large."""
        units = [self.units[position], *(self.units[peer] for peer in peers)]
        kinds = {unit.digest_kind for unit in units} - {""}
        return kinds == {KIND} and not any(unit.can_cut for unit in units)

    def digests_of(self, position: int, stats: ReadStats) -> tuple[Digests, Digests]:
        """Return the digests of a unit's rows, in their order and by key."""
        found = self.kept_digests.get(position)
        if found is None:
            own = self.units[position].digests(stats)
            found = self.keep_digests(position, own)
        return found

    def keep_digests(self, position: int, own: Digests) -> tuple[Digests, Digests]:
        """Return the digests in row order and by key; cache them if there is room."""
        found = own, own.by_key()
        if self.kept_digests_rows + len(own) <= KEPT_ROWS_MAX:
            self.kept_digests_rows += len(own)
            self.kept_digests[position] = found
        return found

    def keys_of(self, position: int, window: Window, stats: ReadStats) -> _Keys:
        """Return the keys of a unit's rows in the time of the window."""
        times = self.kept.get(position)
        if times is None:
            unit = self.overlapping(position, window)
            times = _read_again(unit, TIMES_ONLY, stats)
            whole = unit is self.units[position]
            if whole and self.kept_rows + len(times) <= KEPT_ROWS_MAX:
                self.kept_rows += len(times)
                self.kept[position] = times
        return self.keys_in(times, window.rows_in_time(times.timestamp_ns))

    def entries_of(
        self, position: int, keys: _Keys, window: Window, stats: ReadStats
    ) -> EntryBatch:
        """Return a unit's whole entries in the window's time with one of the keys."""
        entries = self.kept_entries.get(position)
        if entries is None:
            unit = self.overlapping(position, window)
            entries = _read_again(unit, _EVERYTHING, stats)
            edge = self.overlaps.edge_of(position)
            if edge is not None and unit is self.units[position]:
                entries = entries.take(edge.rows_of(entries))
                if self.kept_entries_rows + len(entries) <= KEPT_ENTRIES_MAX:
                    self.kept_entries_rows += len(entries)
                    self.kept_entries[position] = entries
        return entries.take(self.rows_with(keys, entries, window))

    def rows_with(self, keys: _Keys, batch: EntryBatch, window: Window) -> Rows:
        """Return the rows in the window's time that have one of the keys."""
        rows = window.rows_in_time(batch.timestamp_ns)
        return rows[np.isin(self.keys_in(batch, rows), keys)]

    def overlapping(self, position: int, window: Window) -> ScanUnit:
        """Return a unit, or the part of it in the window's time if it is large."""
        unit = self.units[position]
        if unit.rows_max > NARROWED_ROWS_MIN:
            return unit.narrowed(start_ns=window.min_ns, end_ns=window.max_ns + 1)
        return unit

    def keys_in(self, batch: EntryBatch, rows: Rows) -> _Keys:
        """Return a number for each given row, equal for equal streams and times.

        Rows that differ may have equal numbers too, rarely, so the caller
        compares the rows.
        """
        number = self.numbers.of(batch.streams, batch.stream[rows]).view(np.uint64)
        times = batch.timestamp_ns[rows].view(np.uint64)
        return (number + np.uint64(1)) * _SPREAD ^ times


@dataclass(frozen=True, slots=True)
class DistinctUnit(WrappedUnit):
    """A unit less the rows that units before it hold too."""

    position: int
    common: _Shared

    @property
    def lasting_name(self) -> str:
        window = self.common.overlaps.window_of(self.position)
        if window is None:
            return self.unit.lasting_name
        peers = [self.common.units[peer] for peer in window.peers]
        names = [unit.lasting_name for unit in (self.unit, *peers)]
        if not all(names):
            return ""
        return lasting_name_of(names[0].partition("/")[0], *names)

    def read_times(
        self, columns: Columns, stats: ReadStats
    ) -> Sequence[TimeRuns] | None:
        """Return the unit's times if no earlier unit has an equal stream and time."""
        if not self.unit.knows_times:
            return None
        window = self.common.overlaps.window_of(self.position)
        if window is not None:
            if not all(self.common.units[peer].is_local for peer in window.peers):
                return None
            edge = self.unit.narrowed(start_ns=window.min_ns, end_ns=window.max_ns + 1)
            if self._suspects(_read_again(edge, TIMES_ONLY, stats), window, stats)[0]:
                return None
        return self.unit.read_times(columns, stats)

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows that no unit before this one holds."""
        window = self.common.overlaps.window_of(self.position)
        if window is None:
            return self.unit.read(columns, stats)
        if self.common.compares_by_digest(self.position, window.peers):
            return self._read_by_digest(columns, window.peers, stats)
        batch = self.unit.read(columns, stats)
        peers, suspects = self._suspects(batch, window, stats)
        if not peers:
            return batch
        if self._is_mostly_repeated(len(batch), peers, suspects):
            return self._less_repeated(batch, columns, peers, stats)
        whole = batch
        if columns != _EVERYTHING:
            whole = _read_again(self.unit, _EVERYTHING, stats)
        rows = self.common.rows_with(suspects, whole, window)
        doubtful, is_held = whole.take(rows), np.zeros(len(rows), np.bool_)
        for peer in peers:
            theirs = self.common.entries_of(peer, suspects, window, stats)
            is_held[_rows_held_by(theirs, doubtful, self.common.numbers)] = True
        repeated = rows[is_held]
        if len(repeated) == 0:
            return batch
        stats.duplicates += len(repeated)
        keep = np.ones(len(whole), dtype=np.bool_)
        keep[repeated] = False
        return projected(whole, columns).filter(keep)

    def _read_by_digest(
        self, columns: Columns, peers: Sequence[int], stats: ReadStats
    ) -> EntryBatch:
        """Return the same; nothing is fetched if peers hold every row."""
        mine, _ = self.common.digests_of(self.position, stats)
        repeated = self._held_by(peers, mine, stats)
        stats.duplicates += int(repeated.sum())
        if repeated.all():
            stats.units_repeated += 1
            return no_rows(self.unit.streams, columns)
        batch = self.unit.read(replace(columns, search=None), stats)
        if len(batch) != len(mine):
            raise CorruptData(
                f"unit of {self.origin} has {len(batch)} rows, and digests of "
                f"{len(mine)}"
            )
        return batch.filter(~repeated)

    def _less_repeated(
        self,
        batch: EntryBatch,
        columns: Columns,
        peers: Sequence[int],
        stats: ReadStats,
    ) -> EntryBatch:
        """Return the rows that no peer holds, compared by digests.

        Args:
            batch: the rows that were read; a line search may have left some out.
        """
        mine = self._digests_of(batch, columns, stats)
        repeated = self._held_by(peers, mine, stats)
        stats.duplicates += int(repeated.sum())
        if repeated.all():
            return no_rows(self.unit.streams, columns)
        if len(batch) != len(mine):
            batch = _read_again(self.unit, replace(columns, search=None), stats)
        return batch.filter(~repeated)

    def _digests_of(
        self, batch: EntryBatch, columns: Columns, stats: ReadStats
    ) -> Digests:
        """Return the digests of all rows, from the batch if it has all columns."""
        is_whole = self.unit is self.common.units[self.position]
        if is_whole and columns != _EVERYTHING:
            return self.common.digests_of(self.position, stats)[0]
        if columns != _EVERYTHING:
            batch = _read_again(self.unit, _EVERYTHING, stats)
        own = digests_of(batch)
        # A search may have left out rows that others are to be compared with.
        is_known = self.position in self.common.kept_digests
        if is_whole and columns.search is None and not is_known:
            self.common.keep_digests(self.position, own)
        return own

    def _held_by(
        self, peers: Sequence[int], mine: Digests, stats: ReadStats
    ) -> npt.NDArray[np.bool_]:
        """Return bool[n], whether a peer has each entry, compared by digest."""
        held = np.zeros(len(mine), np.bool_)
        for peer in peers:
            held |= mine.held_in(self.common.digests_of(peer, stats)[1])
        return held

    def _is_mostly_repeated(
        self, rows: int, peers: Sequence[int], suspects: _Keys
    ) -> bool:
        """Return whether so many rows may be repeated that digests are cheaper."""
        units = [self.common.units[peer] for peer in peers]
        return 2 * len(suspects) >= rows and all(
            u.digest_kind or u.rows_max <= NARROWED_ROWS_MIN for u in units
        )

    def _suspects(
        self, batch: EntryBatch, window: Window, stats: ReadStats
    ) -> tuple[list[int], _Keys]:
        """Return the peers with rows of equal stream and time, and their keys."""
        peers: list[int] = []
        suspects: list[_Keys] = [_NO_KEYS]
        rows = window.rows_of(batch)
        if len(rows):
            keys = self.common.keys_in(batch, rows)
            for peer in window.peers:
                hits = keys[np.isin(keys, self.common.keys_of(peer, window, stats))]
                if len(hits):
                    peers.append(peer)
                    suspects.append(hits)
        return peers, np.concatenate(suspects)


def _read_again(unit: ScanUnit, columns: Columns, stats: ReadStats) -> EntryBatch:
    """Read for comparison: what is fetched counts, lines are counted once only."""
    own = ReadStats()
    batch = unit.read(columns, own)
    stats.compressed_bytes += own.compressed_bytes
    return batch


def _rows_held_by(other: EntryBatch, mine: EntryBatch, numbers: StreamNumbers) -> Rows:
    """Return the rows of `mine` that `other` holds too."""
    both = []
    for batch in (other, mine):
        stream = numbers.of(batch.streams, batch.stream).astype(np.uint32)
        both.append(replace(batch, streams=_BY_NUMBER, stream=stream))
    if mine.metadata_rest is not None or other.metadata_rest is not None:
        # A name that is a column in one batch may be in the other's map.
        both = [with_names_in_rest(batch, keep=()) for batch in both]
    return duplicate_rows(both)[1]
