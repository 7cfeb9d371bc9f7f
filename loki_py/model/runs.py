"""Runs: the time range and the rows that each stream has among some entries."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from loki_py.model.batch import Rows, StreamIndex, Timestamps
from loki_py.model.labels import LabelSet


@dataclass(frozen=True, slots=True)
class StreamRuns:
    """The time ranges of each stream in a fragment; three columns of equal length.

    A stream may have several runs. Bounds are exact or wider, both ends
    included; every row of the fragment lies in a run of its stream.

    Attributes:
        stream: position in the fragment's `streams`.
        min_ns, max_ns: lower and upper bound of the run's timestamps.
    """

    stream: StreamIndex
    min_ns: Timestamps
    max_ns: Timestamps

    @classmethod
    def of(cls, stream: StreamIndex, timestamp_ns: Timestamps) -> StreamRuns:
        """Compute exact runs from rows; fastest if each stream's rows are adjacent."""
        if len(stream) == 0:
            return cls(stream, timestamp_ns, timestamp_ns)
        starts = run_starts(stream)
        if len(starts) * 8 > len(stream):
            order = np.argsort(stream, kind="stable")
            stream, timestamp_ns = stream[order], timestamp_ns[order]
            starts = run_starts(stream)
        return cls(
            stream[starts],
            np.minimum.reduceat(timestamp_ns, starts),
            np.maximum.reduceat(timestamp_ns, starts),
        )

    @classmethod
    def joined(cls, parts: Sequence[StreamRuns]) -> StreamRuns:
        if len(parts) == 1:
            return parts[0]
        return cls(
            np.concatenate([part.stream for part in parts]),
            np.concatenate([part.min_ns for part in parts]),
            np.concatenate([part.max_ns for part in parts]),
        )

    def take(self, mask: np.typing.NDArray[np.bool_] | Rows) -> StreamRuns:
        return StreamRuns(self.stream[mask], self.min_ns[mask], self.max_ns[mask])

    def clipped(self, min_ns: int, max_ns: int) -> StreamRuns:
        """Return the runs clipped to [min_ns, max_ns], without those outside it."""
        low, high = np.maximum(self.min_ns, min_ns), np.minimum(self.max_ns, max_ns)
        return StreamRuns(self.stream, low, high).take(low <= high)


def run_starts(*keys: np.typing.NDArray[np.integer]) -> Rows:
    """Return the start index of each run of rows that are equal in all key columns."""
    return run_start_mask(*keys).nonzero()[0]


def cut_between_runs(starts: Rows, row: int, *, after: int) -> int:
    """Move a cut before `row` back to the start of its run, if that follows `after`.

    With runs that start at 0, 4 and 9, a cut at 6 moves to 4. It stays at 6 if the last
    cut was at 4: that run is too long to be kept whole.
    """
    start = starts.item(starts.searchsorted(row, "right") - 1)
    return start if start > after else row


def run_start_mask(
    key: np.typing.NDArray[np.integer], *further_keys: np.typing.NDArray[np.integer]
) -> np.typing.NDArray[np.bool_]:
    """Return which rows differ from the previous one in some key; the first does.

    For [7, 7, 7, 9] and [1, 1, 2, 2], these are the rows 0, 2 and 3.
    """
    is_start = np.empty(len(key), np.bool_)
    is_start[:1] = True
    np.not_equal(key[1:], key[:-1], out=is_start[1:])
    for further in further_keys:
        is_start[1:] |= further[1:] != further[:-1]
    return is_start


def first_indexes(counts: Rows) -> Rows:
    """Return where each part begins in a concatenation: [0, 2, 5] for [2, 3, 1]."""
    return counts.cumsum() - counts


@dataclass(frozen=True, slots=True)
class TimeRuns:
    """The timestamps of some rows, in runs that each belong to one stream.

    The columns keep their source's layout: there may be as many runs as rows.

    Attributes:
        numbers: maps the source's stream number to a position in `streams`.
        stream: uint32[k], the source's number of each run's stream.
        rows: int64[k], how many rows each run has, possibly none.
        timestamp_ns: the timestamps of all runs in order, split over several arrays;
            ascending within a run.
    """

    streams: Sequence[LabelSet]
    numbers: StreamIndex
    stream: StreamIndex
    rows: Rows
    timestamp_ns: list[Timestamps]
