"""Tombstones: which entries are deleted or expired, wherever they are stored.

A delete request has a selector, a time range and an optional filter; retention sets a
maximum age per stream. Queries skip these entries, and the compactor drops them when
it rewrites packs; both use `Tombstones.over(streams)`.

Pure: the caller supplies the current time.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.runs import StreamRuns
from loki_py.model.stream_list import StreamList

type Mask = npt.NDArray[np.bool_]
type RowTest = Callable[[EntryBatch], Mask]
"""A function that takes a batch with all columns and marks the entries that pass."""

FIRST_NS = int(np.iinfo(np.int64).min)


@dataclass(frozen=True, slots=True)
class Tombstone:
    """The entries that a delete request covers.

    Attributes:
        matchers: a stream must match all of them.
        start_ns, end_ns: the half-open interval [start_ns, end_ns).
        filter: the filter that entries must also pass, as text; "" if none. Equality
            checks compare this text instead of `passes`.
        passes: the filter as a function; None if there is no filter.
        id: the id of the delete request.
        is_repeatable: whether `passes` gives the same result at any time.
    """

    matchers: tuple[Matcher, ...]
    start_ns: int
    end_ns: int
    filter: str = ""
    passes: RowTest | None = field(default=None, compare=False, repr=False)
    id: str = field(default="", compare=False, repr=False)
    is_repeatable: bool = field(default=True, compare=False, repr=False)

    def __post_init__(self) -> None:
        assert bool(self.filter) == (self.passes is not None)


@dataclass(frozen=True, slots=True)
class StreamRetention:
    """How long the entries of matching streams are retained.

    Attributes:
        priority: if several rules match a stream, the highest priority wins;
            on a tie, the shortest period.
    """

    matchers: tuple[Matcher, ...]
    period_ns: int
    priority: int = 0


@dataclass(frozen=True, slots=True)
class Retention:
    """How long a tenant's entries are retained.

    Attributes:
        period_ns: for streams that none of `streams` matches; 0 means for ever.
        streams: rules that override the period for matching streams.
    """

    period_ns: int = 0
    streams: tuple[StreamRetention, ...] = ()

    def periods_ns_of(self, streams: StreamList) -> npt.NDArray[np.int64]:
        """Return how long the entries of each stream are retained; 0 means for ever."""
        periods_ns = np.full(len(streams), self.period_ns)
        for rule in sorted(self.streams, key=lambda r: (r.priority, -r.period_ns)):
            periods_ns[streams.matched(rule.matchers)] = rule.period_ns
        return periods_ns

    @property
    def shortest_ns(self) -> int:
        """The shortest period of any stream; 0 if all are retained for ever."""
        return min((period for period in self._periods_ns if period), default=0)

    @property
    def longest_ns(self) -> int:
        """The longest period of any stream; 0 if some are retained for ever."""
        return max(self._periods_ns) if all(self._periods_ns) else 0

    @property
    def _periods_ns(self) -> list[int]:
        return [self.period_ns, *(rule.period_ns for rule in self.streams)]


FOR_EVER = Retention()


@dataclass(frozen=True, slots=True)
class Tombstones:
    """One tenant's delete requests and retention, as of `now_ns`."""

    requests: tuple[Tombstone, ...] = ()
    retention: Retention = FOR_EVER
    now_ns: int = 0

    @property
    def expiry_ns(self) -> int:
        """Entries at or after this timestamp are not expired, whatever their stream."""
        shortest_ns = self.retention.shortest_ns
        return self.now_ns - shortest_ns if shortest_ns else FIRST_NS

    @property
    def retained_from_ns(self) -> int:
        """Entries before this timestamp are expired, whatever their stream."""
        longest_ns = self.retention.longest_ns
        return self.now_ns - longest_ns if longest_ns else FIRST_NS

    def within(self, *, start_ns: int, end_ns: int) -> Tombstones:
        """Return the tombstones that can affect entries in [start_ns, end_ns)."""
        expires = start_ns < self.expiry_ns
        return Tombstones(
            tuple(
                r for r in self.requests if r.start_ns < end_ns and start_ns < r.end_ns
            ),
            self.retention if expires else FOR_EVER,
            self.now_ns if expires else 0,
        )

    def __bool__(self) -> bool:
        """Whether any entry can be removed."""
        expires = self.retention is not FOR_EVER and self.expiry_ns != FIRST_NS
        return expires or bool(self.requests)

    def over(self, streams: Sequence[LabelSet]) -> StreamTombstones:
        """Return the tombstones that apply to these streams."""
        return StreamTombstones(self, streams)


NO_TOMBSTONES = Tombstones()


class StreamTombstones:
    """Tombstones bound to a list of streams, which the `stream` columns refer to.

    Each selector is matched against all streams once, when it is first needed.
    Thread-safe: threads that race compute the same mask.
    """

    def __init__(self, tombstones: Tombstones, streams: Sequence[LabelSet]) -> None:
        self.tombstones = tombstones
        self._given = streams
        self._matched: dict[tuple[Matcher, ...], npt.NDArray[np.uint8]] = {}

    @cached_property
    def _streams(self) -> StreamList:
        return StreamList.of(self._given, is_reused=True)

    @cached_property
    def retained_from_ns(self) -> npt.NDArray[np.int64]:
        """For each stream, the timestamp before which its entries are expired."""
        periods_ns = self.tombstones.retention.periods_ns_of(self._streams)
        return np.where(periods_ns, self.tombstones.now_ns - periods_ns, FIRST_NS)

    def touched(self, runs: StreamRuns) -> Mask:
        """Return a mask of the runs that may contain a deleted or expired entry."""
        found: Mask = runs.min_ns < self.tombstones.expiry_ns
        if found.any():
            found = runs.min_ns < self.retained_from_ns[runs.stream]
        for request in self.tombstones.requests:
            found[self._reached(request, runs)] = True
        return found

    def gone(self, runs: StreamRuns) -> Mask:
        """Return a mask of the runs whose entries are certainly all deleted or expired.

        Several deletions may cover a run together.
        """
        left_ns = np.maximum(runs.min_ns, self.retained_from_ns[runs.stream])
        for request in sorted(self.tombstones.requests, key=lambda r: r.start_ns):
            if request.passes is None:
                at = self._reached(request, runs)
                at = at[request.start_ns <= left_ns[at]]
                left_ns[at] = np.maximum(left_ns[at], request.end_ns)
        found: Mask = left_ns > runs.max_ns
        return found

    def live(self, batch: EntryBatch) -> Mask:
        """Return a mask of the rows that are neither deleted nor expired.

        Args:
            batch: must have all columns if any delete request has a filter. Its
                `stream` column must refer to the streams that this object was made for.
        """
        times = batch.timestamp_ns
        is_live: Mask = times >= self.retained_from_ns[batch.stream]
        for request in self.tombstones.requests:
            rows = self._reached(request, StreamRuns(batch.stream, times, times))
            rows = rows[is_live[rows]]
            if request.passes is not None and len(rows):
                rows = rows[request.passes(batch.take(rows))]
            is_live[rows] = False
        return is_live

    def _reached(self, request: Tombstone, runs: StreamRuns) -> npt.NDArray[np.int64]:
        """Return the positions of the runs in a request's streams and time range."""
        in_time = (runs.min_ns < request.end_ns) & (runs.max_ns >= request.start_ns)
        if not len(at := np.flatnonzero(in_time)):
            return at
        # A bit for each stream, because there may be hundreds of requests.
        if (bits := self._matched.get(request.matchers)) is None:
            matched = self._streams.matched(request.matchers)
            bits = self._matched[request.matchers] = np.packbits(
                matched, bitorder="little"
            )
        stream = runs.stream.take(at)
        return at.compress(bits.take(stream >> 3) >> (stream & 7) & 1)
