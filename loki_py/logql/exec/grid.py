"""The evaluation times of a metric query, and their windows as time buckets.

The time axis is cut at every possible window edge: at each evaluation time T and, if
the range is not a multiple of the step, at each T - range. Every window then consists
of the same number of consecutive buckets. Entries are aggregated once per bucket,
however many windows contain them.
"""

from dataclasses import dataclass
from functools import cached_property

import numpy as np
import numpy.typing as npt

from loki_py.base.time_units import NS_PER_S

type Ints = npt.NDArray[np.int64]
type Fields = tuple[npt.NDArray[np.float64], ...]

EDGES_MAX = 1 << 20
"""The maximum number of buckets for which `Windows.edges_ns` is computed.

A long range with a tiny step has billions of buckets, nearly all of them empty.
"""


@dataclass(frozen=True)
class Grid:
    """The `count` evaluation times start_ns, start_ns + step_ns, and so on."""

    start_ns: int
    step_ns: int
    count: int

    @cached_property
    def times_ns(self) -> Ints:
        return self.start_ns + self.step_ns * np.arange(self.count, dtype=np.int64)


def range_grid(start_ns: int, end_ns: int, step_ns: int) -> Grid:
    """Return a range query's times; both ends are rounded outwards to the step."""
    first = start_ns // step_ns * step_ns
    last = -(-end_ns // step_ns) * step_ns
    return Grid(first, step_ns, (last - first) // step_ns + 1)


def instant_grid(time_ns: int) -> Grid:
    return Grid(time_ns, 1, 1)


@dataclass(frozen=True)
class Windows:
    """The windows (T - offset - range, T - offset] of a grid's times."""

    grid: Grid
    range_ns: int
    offset_ns: int = 0

    @cached_property
    def _step_ns(self) -> int:
        return self.grid.step_ns if self.grid.count > 1 else max(self.range_ns, 1)

    @cached_property
    def _whole(self) -> int:
        return self.range_ns // self._step_ns

    @cached_property
    def _part_ns(self) -> int:
        return self.range_ns % self._step_ns

    @property
    def start_ns(self) -> int:
        """The first nanosecond that any window covers."""
        return self.grid.start_ns - self.offset_ns - self.range_ns + 1

    @property
    def end_ns(self) -> int:
        """The nanosecond after the last that any window covers."""
        last = self.grid.start_ns + self.grid.step_ns * (self.grid.count - 1)
        return last - self.offset_ns + 1

    @property
    def has_gaps(self) -> bool:
        """Whether some timestamps fall between the windows."""
        return self._whole == 0

    @property
    def has_whole_seconds(self) -> bool:
        """Whether every window begins and ends at a whole second."""
        times_ns = self.grid.start_ns - self.offset_ns, self._step_ns, self.range_ns
        return not any(each % NS_PER_S for each in times_ns)

    @property
    def are_disjoint(self) -> bool:
        """Whether no time is in two windows; a bucket is then a window."""
        return self._whole == 0 or (self._whole == 1 and self._part_ns == 0)

    @cached_property
    def buckets(self) -> int:
        if self._whole == 0:
            return self.grid.count
        if self._part_ns == 0:
            return self.grid.count + self._whole - 1
        return 2 * (self.grid.count + self._whole)

    @property
    def first_bucket(self) -> int:
        """The absolute number of bucket 0, comparable between grids of equal step."""
        each = 2 if self._whole and self._part_ns else 1
        return self.grid.start_ns // self.grid.step_ns * each

    def bucket_of(self, timestamp_ns: Ints) -> Ints:
        """Return each time's bucket, -1 if no window covers it."""
        step_ns = self._step_ns
        back = self.grid.start_ns - self.offset_ns - timestamp_ns
        steps_back = back // step_ns
        if self._whole == 0:
            in_window = back - steps_back * step_ns < self._part_ns
            return np.where(in_window & (steps_back <= 0), -steps_back, -1)
        if self._part_ns == 0:
            return self._whole - 1 - steps_back
        second = back - steps_back * step_ns < self._part_ns
        return 2 * (self._whole - steps_back) + second

    @cached_property
    def edges_ns(self) -> Ints | None:
        """The bucket edges; None if buckets are too many, uneven or not contiguous.

        Bucket k holds the times in (edges[k], edges[k + 1]].
        """
        if self._whole == 0 or self._part_ns or self.buckets > EDGES_MAX:
            return None
        first = self.grid.start_ns - self.offset_ns - self._whole * self._step_ns
        return first + self._step_ns * np.arange(self.buckets + 1, dtype=np.int64)

    @property
    def overlap_max(self) -> int:
        """The most windows that contain one timestamp."""
        return min(self._whole + 1, self.grid.count)

    def steps_of(self, bucket: Ints) -> tuple[Ints, Ints]:
        """Return for each bucket the steps [first, end) whose windows contain it."""
        if self._whole and self._part_ns:
            first, end = bucket // 2 - self._whole, (bucket + 1) // 2
        else:
            first, end = bucket + 1 - max(self._whole, 1), bucket + 1
        return first.clip(0, self.grid.count), end.clip(0, self.grid.count)
