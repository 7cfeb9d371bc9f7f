"""The parts of a block file that a scan needs: selected runs, grouped by block.

A run is the rows of one stream in one block, sorted by time. A *part* is the selected
runs of some adjacent blocks, which are read together.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import Any, Literal, NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import Rows
from loki_py.model.runs import run_starts
from loki_py.scan.fragments import cache_key_of, key_part_of

type Runs = Mapping[str, npt.NDArray[Any]]
"""The columns of `blocks.RUNS_SCHEMA`, and `run`, each run's number in its file."""


class PartSize(NamedTuple):
    """Blocks are added while `column` sums to <= `sum_max`, and rows to `rows_max`."""

    column: Literal["rows", "line_bytes"]
    sum_max: int
    rows_max: float = math.inf


BY_BLOCK = PartSize("rows", 0)

SPAN_ROWS_MIN = 12
"""The minimum average length at which spans of adjacent rows are read as slices.

The length is in rows. With shorter spans, a call for each span would cost too much, so
the rows are gathered individually, without first searching their lines for the query's
strings.
"""

type Spans = list[tuple[int, slice]]
"""Slices of adjacent rows in file order, each with its block number."""


@dataclass(frozen=True)
class BlockPart:
    """The rows of some neighbouring blocks that belong to wanted streams and times.

    Attributes:
        runs: the wanted runs, in file order; their `stream` column indexes
            `BlockFile.streams`.
        blocks: maps each block number to that block's slice of `runs`.
        min_ns, max_ns: the wanted time range, clipped to the runs; both inclusive.
        rows_max, line_bytes: the runs' totals, including rows outside the time range.
        is_cut: whether some rows of the runs may be outside the wanted times.
    """

    tenant: str
    runs: Runs
    blocks: Mapping[int, slice]
    min_ns: int
    max_ns: int
    rows_max: int
    line_bytes: int
    is_cut: bool

    @cached_property
    def name(self) -> str:
        """A cache key for these runs within their file; begins with the tenant."""
        return cache_key_of(self.tenant, key_part_of(self.runs["run"]))

    @cached_property
    def spans(self) -> Spans | None:
        """All rows of the runs, as slices; None if the slices would be too short."""
        return self.spans_of(self.runs["row_first"], self.runs["rows"], self.rows_max)

    def spans_of(self, first: Rows, rows: Rows, count: int) -> Spans | None:
        """Return `spans` for a subrange of each run, with `count` rows in total.

        Adjacent ranges of one block are joined: 0 to 3 and 3 to 8 are one span.
        """
        end, block = first + rows, self.runs["block"]
        is_edge = np.ones(len(first) + 1, np.bool_)
        is_edge[1:-1] = (first[1:] != end[:-1]) | (block[1:] != block[:-1])
        edges = is_edge.nonzero()[0]
        first_run, last_run = edges[:-1], edges[1:] - 1
        if (len(first_run) - 1) * SPAN_ROWS_MIN > count:
            return None
        spans = zip(
            block[first_run].tolist(),
            first[first_run].tolist(),
            end[last_run].tolist(),
            strict=True,
        )
        return [(number, slice(a, b)) for number, a, b in spans if a < b]

    def by_block(self) -> Sequence[BlockPart]:
        times = {"start_ns": self.min_ns, "end_ns": self.max_ns + 1}
        return parts_of(self.tenant, self.runs, None, BY_BLOCK, **times)

    def of_streams(self, wanted: npt.NDArray[np.bool_]) -> BlockPart | None:
        """Return this part with only the wanted streams; None if no run remains.

        The time bounds stay the same.
        """
        rows = wanted.take(self.runs["stream"]).nonzero()[0]
        if len(rows) in {0, len(self.runs["stream"])}:
            return self if len(rows) else None
        return self.of_runs(rows)

    def of_runs(self, rows: Rows) -> BlockPart:
        """Return the runs at some positions, which ascend and may repeat."""
        runs = some_of(self.runs, rows)
        ends = rows.searchsorted([own.stop for own in self.blocks.values()]).tolist()
        spans = zip(self.blocks, pairwise([0, *ends]), strict=True)
        return BlockPart(
            self.tenant,
            runs,
            {block: slice(a, b) for block, (a, b) in spans if a < b},
            self.min_ns,
            self.max_ns,
            int(runs["rows"].sum()),
            int(runs["line_bytes"].sum()),
            self.is_cut,
        )


@dataclass(frozen=True, slots=True)
class TenantExtent:
    """How much of a block file belongs to one tenant; bounds are inclusive."""

    blocks: int
    streams: int
    rows: int
    line_bytes: int
    metadata_bytes: int
    min_ns: int
    max_ns: int


def parts_of(
    tenant: str,
    runs: Runs,
    wanted: npt.NDArray[np.bool_] | None,
    size: PartSize,
    *,
    start_ns: int,
    end_ns: int,
) -> Sequence[BlockPart]:
    """Select the runs of wanted streams in [start, end), and group them into parts.

    Args:
        wanted: a mask indexed by stream number; None for all streams.
    """
    hit = (runs["max_ns"] >= start_ns) & (runs["min_ns"] < end_ns)
    if wanted is not None:
        hit &= wanted.take(runs["stream"])
    rows = hit.nonzero()[0]
    if not len(rows):
        return ()
    if len(rows) < len(hit):
        runs = some_of(runs, rows)
    parts = []
    for edges in _grouped(runs, size):
        first = edges[0]
        own = some_of(runs, slice(first, edges[-1]))
        min_ns, max_ns = int(own["min_ns"].min()), int(own["max_ns"].max())
        spans = [slice(a - first, b - first) for a, b in pairwise(edges)]
        part = BlockPart(
            tenant,
            own,
            {int(own["block"][span.start]): span for span in spans},
            max(min_ns, start_ns),
            min(max_ns, end_ns - 1),
            int(own["rows"].sum()),
            int(own["line_bytes"].sum()),
            is_cut=min_ns < start_ns or max_ns >= end_ns,
        )
        parts.append(part)
    return parts


def some_of(runs: Runs, rows: Rows | slice) -> Runs:
    return {name: values[rows] for name, values in runs.items()}


def _grouped(runs: Runs, size: PartSize) -> Iterator[list[int]]:
    """Yield, for each part, the index of each block's first run, then the end index."""
    starts = run_starts(runs["block"])
    ends = [*starts[1:].tolist(), len(runs["block"])]
    block_sizes = np.add.reduceat(runs[size.column], starts).tolist()
    block_rows = np.add.reduceat(runs["rows"], starts).tolist()
    edges = [0]
    part_size = part_rows = 0
    for end, block_size, rows in zip(ends, block_sizes, block_rows, strict=True):
        is_full = (
            part_size + block_size > size.sum_max or part_rows + rows > size.rows_max
        )
        if len(edges) > 1 and is_full:
            yield edges
            edges = edges[-1:]
            part_size = part_rows = 0
        edges.append(end)
        part_size += block_size
        part_rows += rows
    yield edges
