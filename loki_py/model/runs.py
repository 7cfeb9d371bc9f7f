"""Runs: the time range and the rows that each stream has among some entries."""

from collections.abc import Sequence

import numpy as np

from loki_py.model.batch import Rows, StreamIndex, Timestamps
from loki_py.model.labels import LabelSet
from loki_py.model.values import dataclass


@dataclass(frozen=True, slots=True)
class StreamRuns:
    """When each stream of a unit has entries; three columns of equal length.

    A stream may stand in several runs. Bounds are exact or wider, both ends
    included; every row of the unit lies in a run of its stream.

    Attributes:
        stream: position in the unit's `streams`.
        min_ns, max_ns: no row of the run is older, or newer.
    """

    stream: StreamIndex
    min_ns: Timestamps
    max_ns: Timestamps

    @classmethod
    def of(cls, stream: StreamIndex, timestamp_ns: Timestamps) -> "StreamRuns":
        """Return the exact runs of rows, fastest if rows of a stream adjoin."""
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


def run_starts(keys: "np.typing.NDArray[np.integer]") -> Rows:
    """Return the first row of each run of equal neighbours."""
    is_start = np.empty(len(keys), np.bool_)
    is_start[:1] = True
    np.not_equal(keys[1:], keys[:-1], out=is_start[1:])
    return is_start.nonzero()[0]


@dataclass(frozen=True, slots=True)
class TimeRuns:
    """Times of a piece of a source: some runs of rows, of one stream each.

    Attributes:
        streams: the label sets that `stream` indexes.
        stream: uint32[k], the stream of each run.
        first, last: int64[k], the run's rows [first, last); none is empty.
        timestamp_ns: by row, ascending within a run; rows of no run are anything.
    """

    streams: Sequence[LabelSet]
    stream: StreamIndex
    first: Rows
    last: Rows
    timestamp_ns: Timestamps
