"""Find the time ranges in which fragments of one scan may hold the same entries.

Duplicates require runs of one stream, from two families of origins, that overlap in
time. Only the bounds of runs are compared, and only where two families overlap in time.

Pure: nothing is read here.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import Timestamps
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.scan.fragments import Fragment
from loki_py.scan.scopes import END_NS, FIRST_NS
from loki_py.scan.stream_numbers import StreamNumbers

_Ints = npt.NDArray[np.int64]
_Mask = npt.NDArray[np.bool_]
_NO_RUNS = StreamRuns(np.zeros(0, np.uint32), *np.zeros((2, 0), np.int64))


class _Intervals(NamedTuple):
    """Time ranges with both ends included, each with a key."""

    key: _Ints
    min_ns: Timestamps
    max_ns: Timestamps

    def covered(self, depth: int) -> _Intervals:
        """Return the time ranges covered by at least `depth` intervals of one key.

        The result is sorted and disjoint. For [1, 5] and [3, 8], the times 1, 3, 5, 8
        count +1, +1, -1, -1. Their running sum is 2 from 3 to 5.
        """
        keys, times = np.tile(self.key, 2), np.concatenate((self.min_ns, self.max_ns))
        is_end = np.repeat([False, True], len(self.key))
        order = np.lexsort((is_end, times, keys))
        is_inside = np.where(is_end[order], -1, 1).cumsum() >= depth
        edges = order[np.flatnonzero(np.diff(is_inside, prepend=False))]
        return _Intervals(keys[edges[::2]], times[edges[::2]], times[edges[1::2]])

    def meet(self, min_ns: Timestamps, max_ns: Timestamps) -> _Mask:
        """Return which time ranges overlap these intervals (sorted and disjoint)."""
        at = self.max_ns.searchsorted(min_ns)
        met: _Mask = np.append(self.min_ns, END_NS)[at] <= max_ns
        return met & (at < len(self.key))


def _shared(key: _Ints, origin: _Ints, min_ns: _Ints, max_ns: _Ints) -> _Intervals:
    """Return, for each key, where the intervals of two or more origins overlap."""
    origins_count = int(origin.max(initial=0)) + 1
    # First join the intervals of each origin, so that none overlaps itself.
    by_origin = _Intervals(key * origins_count + origin, min_ns, max_ns).covered(1)
    return by_origin._replace(key=by_origin.key // origins_count).covered(2)


def overlap_in_time(fragments: Sequence[Fragment], origins: Sequence[str]) -> _Mask:
    """Return which fragments overlap in time with a fragment of another origin."""
    shared = _shared_times(fragments, origins)
    return shared.is_reached if shared else np.zeros(len(fragments), np.bool_)


class _SharedTimes(NamedTuple):
    """The times that several origins cover, and which fragments reach them."""

    times: _Intervals
    is_reached: _Mask


def _shared_times(
    fragments: Sequence[Fragment], origins: Sequence[str]
) -> _SharedTimes | None:
    """Return where fragments of different origins overlap; None if nowhere."""
    if len(set(origins)) < 2:
        return None
    low = np.array([fragment.min_ns for fragment in fragments], np.int64)
    high = np.maximum([fragment.max_ns for fragment in fragments], low)
    origin = _numbered(origins)
    # Usually the origins take turns: the next begins after all fragments have ended.
    order = low.argsort()
    later, earlier = order[1:], order[:-1]
    follows_gap = low[later] > np.maximum.accumulate(high[earlier])
    if (follows_gap | (origin[later] == origin[earlier])).all():
        return None
    times = _shared(np.zeros_like(low), origin, low, high)
    return _SharedTimes(times, times.meet(low, high)) if len(times.key) else None


def _numbered(names: Sequence[str]) -> _Ints:
    numbers: dict[str, int] = {}
    return np.array([numbers.setdefault(n, len(numbers)) for n in names], np.int64)


class Overlaps:
    """For each stream, the time ranges in which several origins have entries.

    Attributes:
        numbers: stream numbers, the same for equal label sets of different sources.
    """

    def __init__(self, intervals: _Intervals, numbers: StreamNumbers) -> None:
        self.numbers = numbers
        self._intervals = intervals
        self._times = intervals._replace(key=np.zeros_like(intervals.key)).covered(1)
        self._ends_ns = np.unique(intervals.max_ns)
        self._positions = self._position_of(intervals.key, intervals.max_ns)

    @classmethod
    def of(cls, fragments: Sequence[Fragment]) -> Overlaps | None:
        """Return where the fragments overlap; None if nowhere."""
        shared = _shared_times(fragments, [fragment.family for fragment in fragments])
        if shared is None:
            return None
        times, in_time = shared
        sources = []
        for fragment, is_candidate in zip(fragments, in_time.tolist(), strict=True):
            runs = fragment.runs if is_candidate else _NO_RUNS
            if is_candidate:
                runs = runs.take(times.meet(runs.min_ns, runs.max_ns))
            sources.append((fragment.family, fragment.streams, runs))
        return cls.of_runs(sources)

    @classmethod
    def of_runs(
        cls, sources: Sequence[tuple[str, Sequence[LabelSet], StreamRuns]]
    ) -> Overlaps | None:
        """Return where runs overlap; each source is a family, its streams and runs."""
        families = [family for family, _, _ in sources]
        used_streams = [(streams, runs.stream) for _, streams, runs in sources]
        numbers = StreamNumbers(used_streams)
        keys = [numbers.of(streams, used) for streams, used in used_streams]
        family_of_run = _numbered(families).repeat([len(key) for key in keys])
        runs = StreamRuns.joined([runs for _, _, runs in sources])
        shared = _shared(np.concatenate(keys), family_of_run, runs.min_ns, runs.max_ns)
        return cls(shared, numbers) if len(shared.key) else None

    def touched(self, streams: Sequence[LabelSet], runs: StreamRuns) -> _Mask:
        """Return which runs may have an entry that another origin has too."""
        is_touched = self._times.meet(runs.min_ns, runs.max_ns)
        candidates = runs.take(is_touched)
        number = self.numbers.of(streams, candidates.stream)
        # For each run, the first interval of its stream that ends in or after it.
        at = self._positions.searchsorted(self._position_of(number, candidates.min_ns))
        interval = _Intervals(*(c.take(at, mode="clip") for c in self._intervals))
        is_touched[is_touched] = (
            (interval.key == number)
            & (interval.min_ns <= candidates.max_ns)
            & (interval.max_ns >= candidates.min_ns)
        )
        return is_touched

    def touch(self, fragment: Fragment) -> bool:
        """Return whether the fragment may have an entry that another origin has too."""
        bounds = np.array([[fragment.min_ns], [fragment.max_ns]])
        return bool(
            self._times.meet(*bounds)[0]
            and self.touched(fragment.streams, fragment.runs).any()
        )

    def widest_gap(self, fragment: Fragment) -> tuple[int, int] | None:
        """Return the gap between overlaps that covers most of a fragment's time range.

        A gap is a half-open time range in which no two origins overlap. Returns None if
        no gap reaches into the fragment.
        """
        starts = np.append(FIRST_NS, np.minimum(self._times.max_ns, END_NS - 1) + 1)
        ends = np.append(self._times.min_ns, END_NS)
        bounds = fragment.min_ns, fragment.max_ns + 1
        widths = ends.clip(*bounds) - starts.clip(*bounds)
        at = widths.argmax()
        return (int(starts[at]), int(ends[at])) if widths[at] > 0 else None

    def _position_of(self, number: _Ints, timestamp_ns: Timestamps) -> _Ints:
        """Return a sort key: stream number, then the timestamp's rank in `_ends_ns`."""
        rank = self._ends_ns.searchsorted(timestamp_ns)
        return number * (len(self._ends_ns) + 1) + rank
