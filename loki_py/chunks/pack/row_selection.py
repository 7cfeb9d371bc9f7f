"""Select the wanted rows of a table, and extract them from its columns."""

from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import Rows, StreamIndex, Timestamps

_Ints = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class RowSelection:
    """Selected rows of a table: a contiguous range (zero-copy), or a list of rows.

    Attributes:
        stream: uint32, the stream of each selected row.
        start, end: the span [start, end), if `rows` is None.
        rows: the selected rows, ascending.
    """

    stream: StreamIndex
    start: int
    end: int
    rows: Rows | None = None

    @property
    def numbers(self) -> Rows:
        return np.arange(self.start, self.end) if self.rows is None else self.rows

    def of_numbers(self, values: Timestamps) -> Timestamps:
        return values[self.start : self.end] if self.rows is None else values[self.rows]

    def of_column(self, values: pa.Array) -> pa.Array:
        if self.rows is None:
            return values.slice(self.start, self.end - self.start)
        return values.take(pa.array(self.rows))


def select_rows(
    stream: StreamIndex,
    row_first: _Ints,
    rows: _Ints,
    timestamp_ns: Timestamps,
    *,
    start_ns: int,
    end_ns: int,
) -> RowSelection:
    """Return the rows of these runs whose time is in [start_ns, end_ns).

    Args:
        stream, row_first, rows: each run's stream, first row and row count; runs are
            ascending and not empty.
        timestamp_ns: the timestamps of all rows of the table, ascending within a run.
    """
    row_end = row_first + rows
    adjoin = bool((row_first[1:] == row_end[:-1]).all())
    if len(stream) == 1:
        first, last = int(row_first[0]), int(row_end[0])
        times = timestamp_ns[first:last]
        # Search for end_ns - 1, because end_ns itself may overflow int64.
        start = first + int(np.searchsorted(times, start_ns, side="left"))
        end = first + int(np.searchsorted(times, end_ns - 1, side="right"))
        return RowSelection(np.repeat(stream, end - start), start, end)
    stream_of_row = np.repeat(stream, rows)
    if adjoin:
        index = None
        first, last = int(row_first[0]), int(row_end[-1])
        times = timestamp_ns[first:last]
    else:
        skipped = row_first - (np.cumsum(rows) - rows)
        index = np.arange(len(stream_of_row)) + np.repeat(skipped, rows)
        first, last = 0, 0
        times = timestamp_ns[index]
    wanted = (times >= start_ns) & (times < end_ns)
    if wanted.all():
        return RowSelection(stream_of_row, first, last, index)
    in_time = np.flatnonzero(wanted)
    index = in_time + first if index is None else index[in_time]
    return RowSelection(stream_of_row[in_time], 0, 0, index)
