"""Count entries by series and bucket from their times alone, with `counts.c`."""

from collections.abc import Sequence

import numpy as np

from loki_py.base.kernels.sandbox import Output, run
from loki_py.logql.exec.grid import Windows
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.exec.summaries import SampleBlock
from loki_py.model.results import Labels
from loki_py.model.runs import TimeRuns

_CELL_NUMBERS = 3
"""The number of integers that the kernel outputs per cell: series, bucket, count."""

_COPIED_PER_RUN_MAX = 16
"""Limits the size of the lookup arrays that map a run's stream to its series.

The arrays are copied to the kernel only if they have at most this many elements per
run. Otherwise each run's series is looked up before the kernel is called.
"""


def counted(
    runs: TimeRuns, table: StreamTable, names: tuple[str, ...], windows: Windows
) -> tuple[Sequence[Labels], SampleBlock]:
    """Return the runs' label sets, and the entry count of each series and bucket.

    Args:
        table: the stream table of the runs' streams.
        names: the labels that identify a series.
        windows: must have `edges_ns`, and the edges must enclose all timestamps.
    """
    edges_ns = windows.edges_ns
    assert edges_ns is not None
    groups, group_of = table.groups_by_stream(names)
    numbered = runs.stream, runs.numbers, group_of
    if len(runs.stream) * _COPIED_PER_RUN_MAX < len(runs.numbers) + len(group_of):
        each = np.arange(len(runs.stream), dtype=np.uint32)
        numbered = each, each, group_of.take(runs.numbers.take(runs.stream))
    cell, cells = run(
        "count_times",
        *(runs.timestamp_ns, len(runs.rows), runs.rows, *numbered),
        np.array((edges_ns[0] + 1, edges_ns[1] - edges_ns[0], len(edges_ns) | 1)),
        Output(np.uint32, _CELL_NUMBERS * sum(map(len, runs.timestamp_ns))),
        Output(np.uint32, 1),
    )
    code, bucket, count = cell.reshape(-1, _CELL_NUMBERS)[: cells[0]].T
    is_used = np.bincount(code) > 0
    series = (is_used.cumsum() - 1).take(code)
    block = SampleBlock(series, bucket.astype(np.int64), (count.astype(np.float64),))
    return [groups[i] for i in is_used.nonzero()[0].tolist()], block
