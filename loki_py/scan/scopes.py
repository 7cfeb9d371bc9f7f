"""Scopes: the rows of some streams in some time ranges.

For example, a scope describes the rows that are read from one replica.

Pure.
"""

from dataclasses import dataclass
from functools import cached_property

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import EntryBatch, Timestamps
from loki_py.model.runs import StreamRuns

Flags = npt.NDArray[np.bool_]
Spans = tuple[tuple[int, int], ...]

FIRST_NS = int(np.iinfo(np.int64).min)
END_NS = int(np.iinfo(np.int64).max)
ALWAYS: Spans = ((FIRST_NS, END_NS),)


@dataclass(frozen=True, eq=False)
class Scope:
    """Rows of some streams in some time ranges.

    Attributes:
        streams: a mask of the included streams, indexed by position in the selection's
            stream list.
        spans: one or more; half-open, ascending, disjoint.
    """

    streams: Flags
    spans: Spans

    @cached_property
    def is_whole(self) -> bool:
        """Whether every row is in the scope."""
        return self.spans == ALWAYS and bool(self.streams.all())

    @property
    def hull(self) -> tuple[int, int]:
        """The start of the first span and the end of the last."""
        return self.spans[0][0], self.spans[-1][1]

    def within(self, other: Scope) -> Scope | None:
        """Return the rows that are in both scopes; None if their times are disjoint."""
        both = ((max(a, c), min(b, d)) for a, b in self.spans for c, d in other.spans)
        spans = tuple((start, end) for start, end in both if start < end)
        return Scope(self.streams & other.streams, spans) if spans else None

    def span_within(
        self, span: tuple[int, int], min_ns: int, max_ns: int
    ) -> tuple[int, int]:
        """Narrow a fragment's time range `span` to the start and end of this scope.

        The fragment's entries lie in [min_ns, max_ns]. An end of `span` is replaced
        only if the scope's end cuts off a part of that interval. The reason is that
        `span` is part of a cache key, and the scope's ends may move with each query.
        """
        start_ns, end_ns = self.hull
        return (
            start_ns if start_ns > min_ns else span[0],
            end_ns if end_ns <= max_ns else span[1],
        )

    def covers(self, min_ns: int, max_ns: int) -> bool:
        """Return whether one span contains both timestamps."""
        return any(start <= min_ns and max_ns < end for start, end in self.spans)

    def runs_of(self, runs: StreamRuns) -> StreamRuns:
        if self.is_whole:
            return runs
        mine = runs.take(self.streams[runs.stream])
        return StreamRuns.joined([mine.clipped(a, b - 1) for a, b in self.spans])

    def rows_of(self, batch: EntryBatch) -> EntryBatch:
        times, mask = batch.timestamp_ns, self.streams[batch.stream]
        if len(times) and not self.covers(int(times.min()), int(times.max())):
            mask &= are_within(times, self.spans)
        return batch.filter(mask)


def are_within(times: Timestamps, spans: Spans) -> npt.NDArray[np.bool_]:
    return (np.ravel(spans).searchsorted(times, "right") & 1).astype(np.bool_)
