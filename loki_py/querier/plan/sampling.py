"""The planning step that reads only a share of a scan, as a sample of all its entries.

Every entry is in the sample with about the same probability, and each service has rows
in each interval of the range. How that is cheapest depends on the source:

- Ingesters return the rows of short time windows.
- A row group of a pack is read whole, and may span an hour. So a few are chosen for
  each service and interval. If that reads more than the share, their rows are thinned
  out. Of a range of days, only some hours in each interval are considered.

Rows that may have duplicates are always chosen by time, so that all copies agree. Pure.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.base.time_units import HOUR_NS
from loki_py.chunks.pack.schema import SERVICE
from loki_py.chunks.pack.selection import PackSelection
from loki_py.model.batch import Rows
from loki_py.model.runs import run_starts
from loki_py.model.stream_list import StreamList
from loki_py.scan.fragments import Fragment
from loki_py.scan.scopes import Scope, Spans

INTERVALS = 20
"""Analyses divide their range into this many equal parts."""

HOURS_MIN = 3
"""From this many hours per interval on, only some of them are considered in packs."""

OVERSAMPLING_MAX = 16
"""Small services are read to at most this multiple of the share, however many there
are."""

_GOLDEN_RATIO = 0.618034


class Extent(NamedTuple):
    """The index's estimate of what a scan selects; all of it is in [start, end).

    Attributes:
        share: how much of it is worth reading for a sample.
    """

    rows: int
    line_bytes: int
    start_ns: int
    end_ns: int
    share: float


@dataclass(frozen=True)
class Sampling:
    """Chooses `share` of the entries of [start_ns, end_ns), in equal intervals."""

    start_ns: int
    end_ns: int
    share: float
    intervals: int

    def of_recent(self, fragment: Fragment) -> Fragment | None:
        """Return the sample of an ingester's fragment; None if it is empty."""
        everyone = np.ones(len(fragment.streams), np.bool_)
        return (
            fragment.restrict(Scope(everyone, self._windows)) if self._windows else None
        )

    def reaches(self, pack: Fragment) -> bool:
        """Return whether a pack may have rows of the sample."""
        return any(a <= pack.max_ns and pack.min_ns < b for a, b in self._hours)

    def of_pack(
        self, rows: PackSelection, may_repeat: npt.NDArray[np.bool_]
    ) -> Iterator[PackSelection]:
        """Yield the sample of a pack, given which of its runs may have duplicates."""
        if may_repeat.any():
            shared = rows.take(may_repeat)
            parts = (shared.narrowed(start_ns=a, end_ns=b) for a, b in self._windows)
            yield from filter(None, parts)
        others = rows.take(~may_repeat)
        share = self.share * self._length_ns / sum(b - a for a, b in self._hours)
        for start_ns, end_ns in self._hours:
            if part := others.narrowed(start_ns=start_ns, end_ns=end_ns):
                yield from filter(None, [self._thinned(part, share)])

    @property
    def _length_ns(self) -> int:
        return self.end_ns - self.start_ns

    @cached_property
    def _parts(self) -> Spans:
        """Each interval, or those of its hours that are considered in packs."""
        count, length_ns = self.intervals, self._length_ns
        starts_ns = [self.start_ns + length_ns * at // count for at in range(count)]
        interval_ns = length_ns // count
        width_ns = -(-int(interval_ns * self.share + 1) // HOUR_NS) * HOUR_NS
        slack_ns = interval_ns - width_ns - HOUR_NS
        if interval_ns < HOURS_MIN * HOUR_NS or slack_ns < 0:
            return tuple(zip(starts_ns, [*starts_ns[1:], self.end_ns], strict=True))
        shifted = (each + _offset_of(at, slack_ns) for at, each in enumerate(starts_ns))
        aligned = (-(-each // HOUR_NS) * HOUR_NS for each in shifted)
        return tuple((each, each + width_ns) for each in aligned)

    @cached_property
    def _hours(self) -> Spans:
        """The time ranges that are considered in packs."""
        is_whole = sum(b - a for a, b in self._parts) == self._length_ns
        return ((self.start_ns, self.end_ns),) if is_whole else self._parts

    @cached_property
    def _windows(self) -> Spans:
        """A window within each of `_parts`; together they are `share` of the range."""
        width_ns = int(self._length_ns * self.share / self.intervals)
        starts_ns = (
            start + _offset_of(at, max(end - start - width_ns, 0))
            for at, (start, end) in enumerate(self._parts)
        )
        return tuple((each, each + width_ns) for each in starts_ns if width_ns)

    def _thinned(self, rows: PackSelection, share: float) -> PackSelection:
        """Return `share` of the rows, from few row groups per service and interval."""
        starts = run_starts(rows.row_group)
        counts = np.add.reduceat(rows.rows, starts)
        _, stratum = np.unique(self._strata_of(rows, starts), return_inverse=True)
        order = stratum.argsort(kind="stable")
        size = np.bincount(stratum)
        place = np.empty_like(order)
        place[order] = np.arange(len(order)) - (size.cumsum() - size).repeat(size)
        # Every stratum has at least one row group, unless that is far above its share.
        rate = np.minimum(np.ceil(size * share) / size, OVERSAMPLING_MAX * share)
        first = (
            rows.footer.object_bytes
            + rows.row_group[starts][order[size.cumsum() - size]]
        )
        is_read = _is_taken(place, rate[stratum], (first * _GOLDEN_RATIO % 1)[stratum])
        read = np.bincount(stratum, counts * is_read).clip(min=1)
        share_read = np.where(
            rate * size < 1, rate, read / np.bincount(stratum, counts)
        )
        kept = (share / share_read)[stratum].repeat(
            np.diff(starts, append=len(rows.rows))
        )
        chosen = is_read.repeat(np.diff(starts, append=len(rows.rows)))
        return _every_few(rows.take(chosen), kept[chosen])

    def _strata_of(self, rows: PackSelection, starts: Rows) -> Rows:
        """Return a number for the service and interval of each row group."""
        service = StreamList.of(rows.streams).coded(SERVICE).codes[rows.stream[starts]]
        oldest_ns = np.minimum.reduceat(rows.from_ns, starts).clip(min=rows.min_ns)
        newest_ns = np.maximum.reduceat(rows.through_ns, starts).clip(max=rows.max_ns)
        after_ns = oldest_ns / 2 + newest_ns / 2 - self.start_ns
        interval = (after_ns * self.intervals / self._length_ns).astype(np.int64)
        strata: Rows = service * (self.intervals + 1) + interval
        return strata


def _offset_of(number: int, slack_ns: int) -> int:
    """Return an offset that differs by interval, so as not to follow a periodic job."""
    return int(slack_ns * ((number + 1) * _GOLDEN_RATIO % 1))


def _is_taken(
    place: Rows, rate: npt.NDArray[np.float64], phase: npt.NDArray[np.floating[Any]]
) -> npt.NDArray[np.bool_]:
    """Mark evenly spaced places, so that `rate` of them are marked."""
    taken: npt.NDArray[np.bool_] = (place * rate + phase) % 1 + rate >= 1
    return taken


def _every_few(rows: PackSelection, share: npt.NDArray[np.float64]) -> PackSelection:
    """Return a share of the rows of each run, without following a cycle of lines."""
    if not rows or share.min() >= 1:
        return rows
    skipped = rows.row_first - (rows.rows.cumsum() - rows.rows)
    numbers = skipped.repeat(rows.rows)
    numbers += np.arange(rows.rows_max)
    is_kept = numbers * _GOLDEN_RATIO % 1 < share.repeat(rows.rows)
    return rows.of_rows(numbers[is_kept].astype(np.int64, copy=False))
