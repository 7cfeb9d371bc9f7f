"""Where units of one scan may contain the same entry.

Only units of different origins can contain the same entry, and only if runs of one
stream overlap in time; runs that share one timestamp overlap. Only the bounds of runs
are compared, so sources that do not overlap cost one sort of their runs.

Pure: nothing is read here.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import EntryBatch, Rows, StreamIndex, Timestamps
from loki_py.model.runs import StreamRuns, run_starts
from loki_py.model.stream_numbers import StreamNumbers
from loki_py.model.units import ScanUnit

_Ints = npt.NDArray[np.int64]
_Bools = npt.NDArray[np.bool_]
_LAST_NS = (1 << 63) - 1
_NO_RUNS = StreamRuns.of(np.zeros(0, np.uint32), np.zeros(0, np.int64))


@dataclass(frozen=True, slots=True)
class Window:
    """Where rows of one unit may be duplicates of rows of earlier units.

    Attributes:
        peers: positions of the earlier units.
        runs: per stream the time range that covers all overlaps, sorted by stream.
    """

    peers: Sequence[int]
    runs: StreamRuns

    @property
    def min_ns(self) -> int:
        """The oldest time of any stream's window."""
        return int(self.runs.min_ns.min())

    @property
    def max_ns(self) -> int:
        """The newest time of any stream's window."""
        return int(self.runs.max_ns.max())

    def rows_in_time(self, timestamp_ns: Timestamps) -> Rows:
        """Return the rows whose time lies between the bounds of all windows."""
        return np.flatnonzero(
            (timestamp_ns >= self.min_ns) & (timestamp_ns <= self.max_ns)
        )

    def rows_of(self, batch: EntryBatch) -> Rows:
        """Return the rows that lie in the window of their stream."""
        rows = self.rows_in_time(batch.timestamp_ns)
        stream, timestamp_ns = batch.stream[rows], batch.timestamp_ns[rows]
        last = len(self.runs.stream) - 1
        at = np.minimum(np.searchsorted(self.runs.stream, stream), last)
        found: _Bools = (
            (self.runs.stream[at] == stream)
            & (timestamp_ns >= self.runs.min_ns[at])
            & (timestamp_ns <= self.runs.max_ns[at])
        )
        return rows[found]


@dataclass(frozen=True, slots=True)
class Overlaps:
    """The runs that overlap runs of other origins, grouped into clusters.

    A cluster is a maximal set of runs of one stream in which each overlaps
    another, of whatever origin; only clusters of two origins or more are kept.

    Attributes:
        unit: position of the unit that the run belongs to, by cluster.
        origin: number of its origin.
        stream: position of the stream in that unit's `streams`.
        min_ns, max_ns: the run's bounds.
        cluster_start, cluster_end: the run's cluster is rows [start, end).
    """

    unit: _Ints
    origin: _Ints
    stream: StreamIndex
    min_ns: Timestamps
    max_ns: Timestamps
    cluster_start: _Ints
    cluster_end: _Ints

    def later_units(self) -> list[int]:
        """Return the positions of units that may overlap a unit before them.

        Units that overlap only later units are not among them.
        """
        starts = np.unique(self.cluster_start)
        sizes = self.cluster_end[starts] - starts
        first = np.repeat(np.minimum.reduceat(self.unit, starts), sizes)
        later: list[int] = np.unique(self.unit[self.unit > first]).tolist()
        return later

    def window_of(self, unit: int) -> Window | None:
        """Return where the unit overlaps earlier units, None if nowhere."""
        return self._window(unit, units_end=unit)

    def edge_of(self, unit: int) -> Window | None:
        """Return where the unit overlaps any other unit, None if nowhere."""
        return self._window(unit, units_end=int(self.unit.max()) + 1)

    def _window(self, unit: int, *, units_end: int) -> Window | None:
        mine = np.flatnonzero(self.unit == unit)
        counts = self.cluster_end[mine] - self.cluster_start[mine]
        own = np.repeat(mine, counts)
        firsts = np.cumsum(counts) - counts
        other = np.arange(len(own)) + np.repeat(
            self.cluster_start[mine] - firsts, counts
        )
        low = np.maximum(self.min_ns[own], self.min_ns[other])
        high = np.minimum(self.max_ns[own], self.max_ns[other])
        real = (self.unit[other] < units_end) & (low <= high)
        real &= self.origin[other] != self.origin[own]
        if not real.any():
            return None
        stream, low, high = self.stream[own[real]], low[real], high[real]
        hull = StreamRuns.of(
            np.concatenate((stream, stream)), np.concatenate((low, high))
        )
        peers = np.unique(self.unit[other[real]]).tolist()
        return Window(peers, _one_run_a_stream(hull))


def overlaps_of(units: Sequence[ScanUnit], numbers: StreamNumbers) -> Overlaps | None:
    """Return where units of different origins overlap, None if nowhere."""
    origin_numbers: dict[str, int] = {}
    origin_of = [
        origin_numbers.setdefault(u.origin, len(origin_numbers)) for u in units
    ]
    if len(origin_numbers) < 2:
        return None
    origins = np.array(origin_of, dtype=np.int64)
    shared = shared_times(*_bounds_of(units, origins, len(origin_numbers)))
    if shared is None:
        return None
    runs = [shared.runs_of(unit) for unit in units]
    counts = [len(run.stream) for run in runs]
    number = np.concatenate(
        [
            numbers.of(unit.streams, run.stream)
            for unit, run in zip(units, runs, strict=True)
        ]
    )
    low = np.concatenate([run.min_ns for run in runs])
    high = np.concatenate([run.max_ns for run in runs])
    if len(low) == 0:
        return None
    order, starts = _clusters(number, low, high)
    origin = np.repeat(origins, counts)[order]
    ends = np.append(starts[1:], len(order))
    mixed = np.minimum.reduceat(origin, starts) != np.maximum.reduceat(origin, starts)
    if not mixed.any():
        return None
    sizes = (ends - starts)[mixed]
    kept = np.repeat(mixed, ends - starts)
    cluster_end = np.cumsum(sizes)
    order = order[kept]
    return Overlaps(
        np.repeat(np.arange(len(units)), counts)[order],
        origin[kept],
        np.concatenate([run.stream for run in runs])[order],
        low[order],
        high[order],
        np.repeat(cluster_end - sizes, sizes),
        np.repeat(cluster_end, sizes),
    )


@dataclass(frozen=True, slots=True)
class Spans:
    """Spans of time that do not meet, ascending, ends included."""

    min_ns: Timestamps
    max_ns: Timestamps

    def meet(self, low: Timestamps, high: Timestamps) -> _Bools:
        """Return which runs have a time in common with any of the spans."""
        at = np.searchsorted(self.max_ns, low)
        found: _Bools = np.append(self.min_ns, _LAST_NS)[at] <= high
        return found & (at < len(self.min_ns))

    def runs_of(self, unit: ScanUnit) -> StreamRuns:
        """Return those of a unit's runs that meet a span."""
        first = self.max_ns.searchsorted(unit.min_ns)
        end = self.min_ns.searchsorted(unit.max_ns, "right")
        if first >= end:
            return _NO_RUNS
        runs = unit.runs
        near = (runs.max_ns >= self.min_ns[first]) & (
            runs.min_ns <= self.max_ns[end - 1]
        )
        rows = near.nonzero()[0]
        rows = rows[self.meet(runs.min_ns[rows], runs.max_ns[rows])]
        return StreamRuns(runs.stream[rows], runs.min_ns[rows], runs.max_ns[rows])


def _bounds_of(
    units: Sequence[ScanUnit], origins: _Ints, count: int
) -> tuple[Timestamps, Timestamps]:
    """Return the oldest and the newest time of each origin."""
    low = np.full(count, _LAST_NS)
    high = np.full(count, -_LAST_NS)
    np.minimum.at(low, origins, [unit.min_ns for unit in units])
    np.maximum.at(high, origins, [unit.max_ns for unit in units])
    return low, high


def shared_times(low: Timestamps, high: Timestamps) -> Spans | None:
    """Return when there are entries of several origins, None if never.

    This cheaply rules out packs of different days.

    Args:
        low: the oldest time of each origin.
        high: the newest.
    """
    count = len(low)
    if count < 2:
        return None
    times = np.concatenate((low, np.maximum(low, high)))
    is_end = np.repeat([False, True], count)
    order = np.lexsort((is_end, times))
    at_once = np.cumsum(np.where(is_end[order], -1, 1))
    is_shared = at_once > 1
    if not is_shared.any():
        return None
    changes = times[order][np.flatnonzero(np.diff(is_shared, prepend=False))]
    return Spans(changes[::2], changes[1::2])


def _clusters(number: _Ints, low: Timestamps, high: Timestamps) -> tuple[_Ints, _Ints]:
    """Return the runs in cluster order, and where each cluster starts in it.

    Times are replaced by their ranks, shifted so that the ranks of each stream are
    above those of the stream before it. So one running maximum is enough for all
    streams.
    """
    order = np.lexsort((low, number))
    sorted_high = np.sort(high)
    line = number[order] * (len(high) + 1)
    low_rank = line + np.searchsorted(sorted_high, low[order])
    high_rank = line + np.searchsorted(sorted_high, high[order])
    reach = np.maximum.accumulate(high_rank)
    opens = np.ones(len(order), dtype=np.bool_)
    opens[1:] = low_rank[1:] > reach[:-1]
    return order, np.flatnonzero(opens)


def _one_run_a_stream(runs: StreamRuns) -> StreamRuns:
    order = np.argsort(runs.stream, kind="stable")
    stream = runs.stream[order]
    starts = run_starts(stream)
    return StreamRuns(
        stream[starts],
        np.minimum.reduceat(runs.min_ns[order], starts),
        np.maximum.reduceat(runs.max_ns[order], starts),
    )
