"""The rows of a pack that a scan wants, narrowed down step by step. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise

import numpy as np
import numpy.typing as npt

from loki_py.chunks.pack.footer import PackFooter
from loki_py.errors import Undecodable
from loki_py.model.batch import Rows, StreamIndex, Timestamps, rows_max_of
from loki_py.model.labels import LabelSet, labels_of_canonical
from loki_py.model.runs import StreamRuns, run_starts

PART_ROW_GROUPS_MAX = 32
"""The maximum number of row groups in each result of `PackSelection.split`."""

_FIRST_NS, _LAST_NS = -(1 << 63), (1 << 63) - 1


@dataclass(frozen=True, eq=False)
class PackSelection:
    """Runs of rows in file order, each of one stream and one row group.

    It selects the rows of these runs whose time is in [start_ns, end_ns), and is falsy
    if it has no runs.

    Attributes:
        streams: the label sets that `stream` refers to.
        stream, row_group: each run's stream and row group.
        row_first, rows: each run's first row number in the pack, and its length.
        from_ns, through_ns: inclusive bounds of each run's timestamps.
    """

    footer: PackFooter
    streams: Sequence[LabelSet]
    start_ns: int
    end_ns: int
    stream: StreamIndex
    row_group: Rows
    row_first: Rows
    rows: Rows
    from_ns: Timestamps
    through_ns: Timestamps

    @classmethod
    def of(
        cls,
        footer: PackFooter,
        streams: Sequence[LabelSet],
        stream: StreamIndex,
        numbers: Sequence[Rows] | Rows,
        *,
        start_ns: int = _FIRST_NS,
        end_ns: int = _LAST_NS + 1,
    ) -> PackSelection:
        """Return the rows of some chunks, given in file order.

        Args:
            stream: for each chunk, the position of its stream in `streams`.
            numbers: columns of the chunk table; the first four must be `from`,
                `through`, `row_first` and `rows`.

        Raises: Undecodable if a chunk ends after the pack's last row.
        """
        oldest, newest, first, rows = numbers[:4]
        end = first + rows
        if len(end) and end.max() > footer.rows:
            raise Undecodable(f"chunk ends at row {end.max()} of {footer.rows}")
        chunk, group, first, rows = intersected(
            first, end, footer.row_starts, footer.row_ends
        )
        from_ns = np.maximum(oldest[chunk], footer.min_ns[group])
        through_ns = np.minimum(newest[chunk], footer.max_ns[group])
        # A row group with the end of one stream and the start of the next has wide time
        # bounds. A chunk is sorted by time, so a run's bounds can be narrowed using an
        # adjacent row group that holds only the same chunk.
        is_whole = rows == (footer.row_ends - footer.row_starts)[group]
        continues = chunk[1:] == chunk[:-1]
        before = np.flatnonzero(continues & is_whole[:-1])
        np.maximum.at(from_ns, before + 1, footer.max_ns[group[before]])
        after = np.flatnonzero(continues & is_whole[1:]) + 1
        np.minimum.at(through_ns, after - 1, footer.min_ns[group[after]])
        runs = stream[chunk], group, first, rows, from_ns, through_ns
        whole = cls(footer, streams, start_ns, end_ns, *runs)
        return whole.narrowed(start_ns=start_ns, end_ns=end_ns)

    @classmethod
    def whole(cls, footer: PackFooter) -> PackSelection:
        """Select all rows, using the chunk table in the pack's footer.

        Raises: CorruptData.
        """
        chunks = footer.chunks
        streams = tuple(map(labels_of_canonical, chunks["labels"]))
        names = ("from", "through", "row_first", "rows")
        numbers = [chunks[name].to_numpy() for name in names]
        return cls.of(footer, streams, np.arange(len(chunks), dtype=np.uint32), numbers)

    @classmethod
    def joined(cls, parts: Sequence[PackSelection]) -> PackSelection:
        """Return the rows of one or more disjoint parts of the same selection."""
        first, *others = [*filter(None, parts)] or parts[:1]
        if not others:
            return first
        names = "stream", "row_group", "row_first", "rows", "from_ns", "through_ns"
        runs = (np.concatenate([getattr(p, name) for p in parts]) for name in names)
        whole = cls(first.footer, first.streams, first.start_ns, first.end_ns, *runs)
        return whole.take(whole.row_first.argsort(kind="stable"))

    def __bool__(self) -> bool:
        return bool(len(self.rows))

    @cached_property
    def row_groups(self) -> Rows:
        """The row groups that have runs, ascending."""
        return self.row_group[run_starts(self.row_group)]

    @cached_property
    def metadata_columns(self) -> Mapping[str, str]:
        """Maps the metadata names that may occur in the row groups to their columns."""
        return self.footer.metadata_columns_in(self.row_groups.tolist())

    @cached_property
    def rows_max(self) -> int:
        return int(self.rows.sum())

    @cached_property
    def rows_stored(self) -> int:
        """The total row count of the selected row groups, including unselected rows."""
        return int(self.footer.parquet.rows[self.row_groups].sum())

    @property
    def line_bytes_max(self) -> int:
        """The line bytes of the selected row groups, which are decoded in full."""
        return int(self.footer.line_bytes[self.row_groups].sum())

    @property
    def min_ns(self) -> int:
        """A lower bound on the timestamps of the selected rows."""
        return max(int(self.from_ns.min(initial=_LAST_NS)), self.start_ns)

    @property
    def max_ns(self) -> int:
        """An upper bound on the timestamps of the selected rows."""
        return min(int(self.through_ns.max(initial=_FIRST_NS)), self.end_ns - 1)

    @property
    def is_in_time(self) -> bool:
        """Whether all rows of the runs are known to be in [start_ns, end_ns)."""
        oldest, newest = int(self.from_ns.min()), int(self.through_ns.max())
        return self.start_ns <= oldest and newest < self.end_ns

    @property
    def runs(self) -> StreamRuns:
        return StreamRuns(self.stream, self.from_ns, self.through_ns)

    @property
    def key(self) -> bytes:
        """Identifies the runs within the pack; the time range is not part of it."""
        return self.row_first.tobytes() + self.rows.tobytes()

    def take(self, runs: npt.NDArray[np.bool_] | Rows | slice) -> PackSelection:
        """Return some of the runs."""
        return PackSelection(
            *(self.footer, self.streams, self.start_ns, self.end_ns),
            *(self.stream[runs], self.row_group[runs]),
            *(self.row_first[runs], self.rows[runs]),
            *(self.from_ns[runs], self.through_ns[runs]),
        )

    def narrowed(self, *, start_ns: int, end_ns: int) -> PackSelection:
        """Return the part that is also in [start_ns, end_ns)."""
        start_ns, end_ns = max(start_ns, self.start_ns), min(end_ns, self.end_ns)
        meets = (self.through_ns >= start_ns) & (self.from_ns < end_ns)
        some = self.take(meets & (start_ns < end_ns))
        return replace(some, start_ns=start_ns, end_ns=end_ns)

    def within(self, starts: Rows, ends: Rows) -> PackSelection:
        """Return the rows within some row intervals (ascending and disjoint)."""
        own = self.row_first, self.row_first + self.rows
        run, _, first, rows = intersected(*own, starts, ends)
        return replace(self.take(run), row_first=first, rows=rows)

    def of_rows(self, numbers: Rows) -> PackSelection:
        """Return the rows with these ascending numbers in the pack."""
        starts = run_starts(numbers - np.arange(len(numbers)))
        lengths = np.diff(starts, append=len(numbers))
        return self.within(numbers[starts], numbers[starts] + lengths)

    def without(self, starts: Rows, ends: Rows) -> PackSelection:
        """Return the rows outside some row intervals (ascending and disjoint)."""
        starts, ends = np.append(0, ends), np.append(starts, self.footer.rows)
        return self.within(starts[starts < ends], ends[starts < ends])

    def split(self, line_bytes_max: int) -> list[PackSelection]:
        """Split into selections of whole row groups, of about this many line bytes."""
        # Give each row group a minimum size, to limit their number per selection: one
        # with short lines may still be large because of its metadata.
        least = -(-line_bytes_max // PART_ROW_GROUPS_MAX)
        sizes = np.maximum(self.footer.line_bytes[self.row_groups], least)
        rows = self.footer.parquet.rows[self.row_groups]
        rows_max = rows_max_of(len(self.footer.metadata_columns))
        sizes = np.maximum(sizes, rows * line_bytes_max // rows_max)
        if sizes.sum() <= line_bytes_max:
            return [self] if self else []
        part = (np.cumsum(sizes) - sizes) // line_bytes_max
        starts = run_starts(self.row_group)[run_starts(part)].tolist()
        return [self.take(slice(*span)) for span in pairwise([*starts, len(self.rows)])]


@dataclass(frozen=True, eq=False)
class PackChunks:
    """One or more chunks of a pack, in file order, as listed in the index.

    It selects their rows whose time is in [start_ns, end_ns). The attributes are
    like those of `PackSelection`.

    Raises: Undecodable if the chunks end after the pack's last row.
    """

    footer: PackFooter
    streams: Sequence[LabelSet]
    start_ns: int
    end_ns: int
    stream: StreamIndex
    from_ns: Timestamps
    through_ns: Timestamps
    row_first: Rows
    rows: Rows

    def __post_init__(self) -> None:
        if (end := self.row_first[-1] + self.rows[-1]) > self.footer.rows:
            raise Undecodable(f"chunk ends at row {end} of {self.footer.rows}")

    @cached_property
    def bounds_ns(self) -> tuple[int, int]:
        """The timestamps of the oldest and the newest row of all the chunks."""
        return int(self.from_ns.min()), int(self.through_ns.max())

    @property
    def wanted_ns(self) -> tuple[int, int]:
        """`bounds_ns`, narrowed to [start_ns, end_ns); both ends are included."""
        oldest, newest = self.bounds_ns
        return max(oldest, self.start_ns), min(newest, self.end_ns - 1)

    @cached_property
    def selection(self) -> PackSelection:
        """The chunks' rows as a `PackSelection`, split at row group boundaries."""
        numbers = self.from_ns, self.through_ns, self.row_first, self.rows
        times = {"start_ns": self.start_ns, "end_ns": self.end_ns}
        return PackSelection.of(
            self.footer, self.streams, self.stream, numbers, **times
        )


def intersected(
    starts: Rows, ends: Rows, other_starts: Rows, other_ends: Rows
) -> tuple[Rows, Rows, Rows, Rows]:
    """Intersect two lists of ascending, disjoint intervals.

    Returns four arrays with one element per overlap: the interval's index in the first
    list, its index in the second list, the overlap's start, and the overlap's length.

    For example, [0, 10) overlaps [2, 4) and [8, 12). The result is [0, 0], [0, 1],
    [2, 8] and [2, 2].
    """
    first_other = other_ends.searchsorted(starts, side="right")
    counts = other_starts.searchsorted(ends) - first_other
    index = np.repeat(np.arange(len(starts)), counts)
    # The overlaps of one interval are with `counts` adjacent ones, from `first_other`.
    first_overlap = np.cumsum(counts) - counts
    other = np.arange(len(index)) + np.repeat(first_other - first_overlap, counts)
    start = np.maximum(starts[index], other_starts[other])
    end = np.minimum(ends[index], other_ends[other])
    return index, other, start, end - start
