"""Shares: which rows of a selection one replica answers for.

If replicas hold the same entries, each answers for some of the streams. For times in
which they differ, all of them answer and their entries are compared.

Pure.
"""

from dataclasses import dataclass, field

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import EntryBatch
from loki_py.model.runs import StreamRuns

Flags = npt.NDArray[np.bool_]
Spans = tuple[tuple[int, int], ...]

FIRST_NS = int(np.iinfo(np.int64).min)
END_NS = int(np.iinfo(np.int64).max)
ALWAYS: Spans = ((FIRST_NS, END_NS),)


@dataclass(frozen=True, slots=True, eq=False)
class Share:
    """Rows of some streams in some spans of time.

    Attributes:
        streams: bool by position in the selection's streams.
        spans: half-open, ascending, apart.
        is_whole: whether every row is in the share.
    """

    streams: Flags
    spans: Spans
    is_whole: bool = field(init=False)

    def __post_init__(self) -> None:
        is_whole = self.spans == ALWAYS and bool(self.streams.all())
        # Computed once, because every unit asks for it.
        object.__setattr__(self, "is_whole", is_whole)

    def runs_of(self, runs: StreamRuns) -> StreamRuns:
        if self.is_whole:
            return runs
        mine = self.streams[runs.stream]
        stream, low, high = runs.stream[mine], runs.min_ns[mine], runs.max_ns[mine]
        if not len(stream):
            return StreamRuns(stream, low, high)
        streams, lows, highs = [], [], []
        for start_ns, end_ns in self.spans:
            cut_low, cut_high = np.maximum(low, start_ns), np.minimum(high, end_ns - 1)
            inside = cut_low <= cut_high
            streams.append(stream[inside])
            lows.append(cut_low[inside])
            highs.append(cut_high[inside])
        return StreamRuns(
            np.concatenate(streams), np.concatenate(lows), np.concatenate(highs)
        )

    def rows_of(self, batch: EntryBatch) -> EntryBatch:
        times = batch.timestamp_ns
        if not len(times):
            return batch
        has_all = bool(self.streams.all())
        low, high = int(times.min()), int(times.max())
        if any(start <= low and high < end for start, end in self.spans):
            return batch if has_all else batch.filter(self.streams[batch.stream])
        starts = np.array([start for start, _ in self.spans])
        ends = np.array([end for _, end in self.spans])
        at = np.searchsorted(starts, times, side="right") - 1
        mask = (at >= 0) & (times < ends[at])
        return batch.filter(mask if has_all else mask & self.streams[batch.stream])
