"""Tombstones: which entries are deleted or expired, wherever they are stored.

A delete request has a selector, a time range and an optional filter; retention sets a
maximum age per stream. Queries skip these entries, and the compactor drops them when
it rewrites packs; both use `Tombstones.over(streams)`.

Pure: the caller supplies the current time.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import EntryBatch, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, selects
from loki_py.model.runs import StreamRuns

Mask: TypeAlias = npt.NDArray[np.bool_]
RowTest: TypeAlias = Callable[[EntryBatch], Mask]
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
    """

    matchers: tuple[Matcher, ...]
    start_ns: int
    end_ns: int
    filter: str = ""
    passes: RowTest | None = field(default=None, compare=False, repr=False)
    id: str = field(default="", compare=False, repr=False)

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

    def period_ns_of(self, labels: LabelSet) -> int:
        """Return how long entries of the stream are retained; 0 means for ever."""
        matching = [rule for rule in self.streams if selects(rule.matchers, labels)]
        if not matching:
            return self.period_ns
        return min(
            matching, key=lambda rule: (-rule.priority, rule.period_ns)
        ).period_ns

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

    def within(self, *, start_ns: int, end_ns: int) -> "Tombstones":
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

    def over(self, streams: Sequence[LabelSet]) -> "StreamTombstones":
        """Return the tombstones that apply to these streams."""
        return StreamTombstones(self, streams)


NO_TOMBSTONES = Tombstones()


class StreamTombstones:
    """Tombstones bound to a list of streams, which the `stream` columns refer to.

    Each stream is matched once, at its first use. Thread-safe.
    """

    def __init__(self, tombstones: Tombstones, streams: Sequence[LabelSet]) -> None:
        self.tombstones = tombstones
        self._streams = streams
        self._is_known = np.zeros(len(streams), np.bool_)
        self._matched = np.zeros((len(tombstones.requests), len(streams)), np.bool_)
        self._retained_from_ns = np.full(len(streams), FIRST_NS)

    def touched(self, runs: StreamRuns) -> Mask:
        """Return a mask of the runs that may contain a deleted or expired entry."""
        found: Mask = runs.min_ns < self.tombstones.expiry_ns
        for request in self.tombstones.requests:
            found |= (runs.min_ns < request.end_ns) & (runs.max_ns >= request.start_ns)
        at = np.flatnonzero(found)
        stream, oldest, newest = runs.stream[at], runs.min_ns[at], runs.max_ns[at]
        self._match(stream)
        hit: Mask = oldest < self._retained_from_ns[stream]
        for request, matched in zip(
            self.tombstones.requests, self._matched, strict=True
        ):
            in_time = (oldest < request.end_ns) & (newest >= request.start_ns)
            hit |= matched[stream] & in_time
        found[at] = hit
        return found

    def gone(self, runs: StreamRuns) -> Mask:
        """Return a mask of the runs whose entries are certainly all deleted or expired.

        Several deletions may cover a run together.
        """
        self._match(runs.stream)
        left_ns = np.maximum(runs.min_ns, self._retained_from_ns[runs.stream])
        in_order = sorted(
            zip(self.tombstones.requests, self._matched, strict=True),
            key=lambda pair: pair[0].start_ns,
        )
        for request, matched in in_order:
            if request.passes is None:
                meets = matched[runs.stream] & (request.start_ns <= left_ns)
                left_ns[meets] = np.maximum(left_ns[meets], request.end_ns)
        found: Mask = left_ns > runs.max_ns
        return found

    def live(self, batch: EntryBatch) -> Mask:
        """Return a mask of the rows that are neither deleted nor expired.

        Args:
            batch: must have all columns if any delete request has a filter. Its
                `stream` column must refer to the streams that this object was made for.
        """
        stream, timestamp_ns = batch.stream, batch.timestamp_ns
        self._match(stream)
        is_live: Mask = timestamp_ns >= self._retained_from_ns[stream]
        for request, matched in zip(
            self.tombstones.requests, self._matched, strict=True
        ):
            hit = (timestamp_ns >= request.start_ns) & (timestamp_ns < request.end_ns)
            rows = np.flatnonzero(hit & is_live & matched[stream])
            if request.passes is not None and len(rows):
                rows = rows[request.passes(batch.take(rows))]
            is_live[rows] = False
        return is_live

    def _match(self, stream: StreamIndex) -> None:
        """Evaluate the delete and retention selectors for streams not seen before."""
        now_ns, retention = self.tombstones.now_ns, self.tombstones.retention
        for position in np.unique(stream[~self._is_known[stream]]).tolist():
            labels = self._streams[position]
            for request, matched in zip(
                self.tombstones.requests, self._matched, strict=True
            ):
                matched[position] = selects(request.matchers, labels)
            if period_ns := retention.period_ns_of(labels):
                self._retained_from_ns[position] = now_ns - period_ns
            self._is_known[position] = True
