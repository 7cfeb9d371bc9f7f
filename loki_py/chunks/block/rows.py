"""Extract the rows of a `BlockPart` from the sections of its blocks."""

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa

from loki_py.base.encoding.string_views import ROOT_BYTES_MAX, viewed, viewed_in
from loki_py.chunks.block import format as blocks
from loki_py.chunks.block.parts import BlockPart
from loki_py.chunks.block.sections import Lines, Sections
from loki_py.model.batch import EntryBatch, Rows, StreamIndex, Timestamps, joined_arrays
from loki_py.model.labels import LabelSet
from loki_py.model.runs import TimeRuns, run_starts
from loki_py.scan.fragments import no_rows
from loki_py.scan.line_search import SEARCHED_ROWS_MIN, Hits
from loki_py.scan.scopes import Spans, are_within
from loki_py.scan.spec import Columns, ReadStats

BISECTED_RUNS_MAX = 48
"""Up to this many runs are bisected one by one; more use a vectorised binary search."""

SLICED_ROWS_MIN = 64
"""With shorter spans on average, gathering a column's rows costs less than slices."""

type _Portions = list[tuple[int, Any]]
"""Rows in file order, as pairs of a block number and a slice or array of its rows."""


class BlockRows:
    """Reads one `BlockPart` once; methods may raise CorruptData.

    Args:
        streams: the label sets that results refer to.
        numbers: maps a stream's number in the file to its position in `streams`.
    """

    def __init__(
        self,
        sections: Sections,
        part: BlockPart,
        streams: Sequence[LabelSet],
        numbers: StreamIndex,
    ) -> None:
        self._sections, self._part = sections, part
        self._streams, self._numbers = streams, numbers
        self._state = sections.medium.state()
        self._times: dict[int, Timestamps] = {}  # keyed by block; filled on demand
        self._first: Rows = part.runs["row_first"]
        self._rows: Rows = part.runs["rows"]
        self._count = part.rows_max
        if part.is_cut:
            self._cut_to_time()

    def times(self, columns: Columns, stats: ReadStats) -> TimeRuns | None:
        """Return each run's timestamps; None if wanted metadata must be read too."""
        if any(self._metadata_wanted(columns)):
            return None
        stats.block_rows += self._count
        stream, times = self._part.runs["stream"], self._times_of(self._portions())
        return TimeRuns(self._streams, self._numbers, stream, self._rows, times)

    def keep_first(self, count: int, *, newest_first: bool) -> None:
        """Narrow the rows to the `count` newest or oldest ones, including ties."""
        if not 0 < count < self._count:
            return
        times = joined_arrays(self._times_of(self._portions()))
        at = -count if newest_first else count - 1
        edge_ns = np.partition(times, at)[at]
        first = (times >= edge_ns if newest_first else times <= edge_ns).nonzero()[0]
        run = self._rows.cumsum().searchsorted(first, "right")
        rows = np.bincount(run, minlength=len(self._rows))
        if newest_first:
            self._first = self._first + self._rows - rows
        self._rows, self._count = rows, len(first)

    def keep_within(self, windows: Spans) -> None:
        """Narrow the rows to some time ranges, which may split runs."""
        if not self._count:
            return
        times = joined_arrays(self._times_of(self._portions()))
        kept = are_within(times, windows).nonzero()[0]
        self._count = len(kept)
        if not len(kept):
            self._rows = np.zeros_like(self._rows)
            return
        ends = self._rows.cumsum()
        run = ends.searchsorted(kept, "right")
        starts = run_starts(run + kept - np.arange(len(kept)))  # a new run, or a gap
        self._part = self._part.of_runs(run[starts])
        self._first = (self._first + self._rows - ends)[run[starts]] + kept[starts]
        self._rows = np.diff(starts, append=len(kept))

    def batch(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows in file order; `stats` also counts rows a search drops."""
        stats.block_rows += self._count
        portions, lines, hits = self._portions(), {}, None
        names, has_rest = self._metadata_wanted(columns)
        if columns.line:
            read = self._sections.lines
            lines = {b: read(b, self._part, self._state) for b in self._part.blocks}
            stats.block_bytes += self._line_bytes(lines, portions)
        if lines and columns.search and self._count >= SEARCHED_ROWS_MIN:
            known = None if has_rest else names
            needle = columns.search.needle_for(self._streams, known)
            if needle is not None and isinstance(portions[0][1], slice):
                spans = [
                    (lines[b].start, lines[b].offsets[rows.start : rows.stop + 1])
                    for b, rows in portions
                ]
                hits = needle.hits_in(self._sections.buffer, spans)
        stream = self._numbers.take(self._part.runs["stream"])
        if hits is None:
            stream = stream.repeat(self._rows)
            if (len(portions) - len(self._part.blocks)) * SLICED_ROWS_MIN > self._count:
                portions = self._gathered()
        else:
            portions, run = self._portions_of(hits.rows)
            stream = stream[run]
            stats.blocks_searched += len(lines)
            stats.blocks_without += len(lines) - len(portions)
        if not portions:
            return no_rows(self._streams, columns)
        batch = EntryBatch(
            self._streams,
            stream,
            joined_arrays(self._times_of(portions)),
            self._lines(lines, portions, hits, in_place=columns.in_place)
            if lines
            else None,
            *self._metadata(portions, names, has_rest=has_rest),
            found=hits.found if hits else "",
        )
        stats.metadata_bytes += batch.total_metadata_bytes()
        return batch

    def _times_of(self, portions: _Portions) -> list[Timestamps]:
        for block in dict(portions).keys() - self._times.keys():
            self._times[block] = self._sections.times(block, self._state)
        return [self._times[block][rows] for block, rows in portions]

    def _cut_to_time(self) -> None:
        """Narrow each run to the part's time range; some runs may become empty."""
        part = self._part
        times, last = (
            joined_arrays(self._times_of(self._portions())),
            self._rows.cumsum(),
        )
        first = last - self._rows
        moved = first - self._first
        if len(some := (part.runs["min_ns"] < part.min_ns).nonzero()[0]):
            first[some] = _rows_after(times, first[some], last[some], part.min_ns - 1)
        if len(some := (part.runs["max_ns"] > part.max_ns).nonzero()[0]):
            last[some] = _rows_after(times, first[some], last[some], part.max_ns)
        self._first, self._rows = first - moved, last - first
        self._count = int(self._rows.sum())

    def _portions(self) -> _Portions:
        part, first = self._part, self._first
        is_whole = self._count == part.rows_max
        spans = (
            part.spans if is_whole else part.spans_of(first, self._rows, self._count)
        )
        return self._gathered() if spans is None else spans

    def _gathered(self) -> _Portions:
        """List the rows of each block.

        Runs of 2 rows from row 10 and of 3 rows from row 20 give [10, 11, 20, 21, 22]:
        the numbers 0 to 4, shifted by 10 in the first run and by 18 in the second.
        """
        edges = np.append(0, self._rows.cumsum())
        shifts = self._first - edges[:-1]
        rows = np.arange(self._count) + shifts.repeat(self._rows)
        return [
            (block, rows[edges[runs.start] : edges[runs.stop]])
            for block, runs in self._part.blocks.items()
        ]

    def _line_bytes(self, lines: dict[int, Lines], portions: _Portions) -> int:
        if self._count == self._part.rows_max:
            return self._part.line_bytes
        total = 0
        for block, rows in portions:
            offsets = lines[block].offsets
            if isinstance(rows, slice):
                total += int(offsets[rows.stop] - offsets[rows.start])
            else:
                total += int((offsets[1:][rows] - offsets[rows]).sum())
        return total

    def _portions_of(self, rows: Rows) -> tuple[_Portions, Rows]:
        """Group rows (numbered across all runs) by block; also return their runs."""
        ends = self._rows.cumsum()
        run = ends.searchsorted(rows, "right")
        rows = rows + (self._first + self._rows - ends)[run]
        by_block = self._part.blocks
        edges = [0, *run.searchsorted([own.stop for own in by_block.values()]).tolist()]
        spans = zip(by_block, pairwise(edges), strict=True)
        return [(block, rows[a:b]) for block, (a, b) in spans if a < b], run

    def _lines(
        self,
        lines: dict[int, Lines],
        portions: _Portions,
        hits: Hits | None,
        *,
        in_place: bool,
    ) -> pa.Array:
        buffer = self._sections.buffer
        if not in_place or len(buffer) > ROOT_BYTES_MAX:
            return _taken(portions, lambda block: lines[block].column)
        if hits is not None:
            return viewed(hits.views, buffer)
        starts = [lines[block].offsets[rows] for block, rows in portions]
        start = np.concatenate(starts)
        end = np.concatenate(
            [lines[block].offsets[1:][rows] for block, rows in portions]
        )
        moved = np.array([lines[block].start for block, _ in portions])
        return viewed_in(buffer, start + moved.repeat([*map(len, starts)]), end - start)

    def _metadata_wanted(self, columns: Columns) -> tuple[list[str], bool]:
        """Return the wanted metadata columns' names, and whether to read the map."""
        wanted = columns.metadata
        if wanted == frozenset():
            return [], False
        infos = [self._sections.directory[block] for block in self._part.blocks]
        stored = dict.fromkeys(name for each in infos for name in each.metadata_names)
        names = [name for name in stored if wanted is None or name in wanted]
        return names, any(each.has_rest for each in infos)

    def _metadata(
        self, portions: _Portions, names: Sequence[str], *, has_rest: bool
    ) -> tuple[dict[str, pa.LargeStringArray], pa.MapArray | None]:
        if not names and not has_rest:
            return {}, None
        directory = self._sections.directory
        stored = {
            block: self._sections.metadata(block, self._state)
            for block in dict(portions)
            if directory[block].metadata_offset
        }

        def column(name: str, kind: pa.DataType) -> pa.Array:
            by_block = {
                b: stored.get(b, {}).get(name) or pa.nulls(directory[b].rows, kind)
                for b in dict(portions)
            }
            return _taken(portions, by_block.__getitem__)

        rest, text = blocks.REST_FIELD, pa.large_string()
        return (
            {name: column(blocks.METADATA_PREFIX + name, text) for name in names},
            column(rest.name, rest.type) if has_rest else None,
        )


def _taken(portions: _Portions, column_of: Callable[[int], pa.Array]) -> pa.Array:
    """Concatenate the given rows of a column; a single slice is not copied."""
    parts = [
        column_of(block)[rows]
        if isinstance(rows, slice)
        else column_of(block).take(rows)
        for block, rows in portions
    ]
    return parts[0] if len(parts) == 1 else pa.concat_arrays(parts)


def _rows_after(times: Timestamps, first: Rows, last: Rows, time_ns: int) -> Rows:
    """Return each run's first row newer than `time_ns`, or the run's end if none.

    Run i consists of the rows [first[i], last[i]).
    """
    if len(first) <= BISECTED_RUNS_MAX:
        spans = zip(first.tolist(), last.tolist(), strict=True)
        return np.array(
            [a + times[a:b].searchsorted(time_ns, "right") for a, b in spans]
        )
    for _ in range(int((last - first).max()).bit_length()):
        middle = (first + last) >> 1
        is_after = (times.take(middle, mode="clip") > time_ns) | (first == last)
        first = np.where(is_after, first, middle + 1)
        last = np.where(is_after, middle, last)
    return first
