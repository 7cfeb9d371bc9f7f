"""Fragments of packs: first as chunks listed in the index, then as row groups."""

from bisect import bisect
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import Any, NamedTuple, Protocol, TypeVar

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.chunks.pack.byte_ranges import ByteRange, Fetched, PackRead, coalesce
from loki_py.chunks.pack.decoding import FetchedRows
from loki_py.chunks.pack.digests import PackDigests
from loki_py.chunks.pack.footer import PackFooter, RollupBlock, ShapeBlockRef
from loki_py.chunks.pack.reader import filter_read, row_read
from loki_py.chunks.pack.rollups import RollupTable
from loki_py.chunks.pack.selection import PackChunks, PackSelection
from loki_py.errors import CorruptData, DataUnreadable
from loki_py.index.files import PackRef
from loki_py.model.batch import EntryBatch, Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns, run_starts
from loki_py.querier.plan.fetched_packs import FetchedPack
from loki_py.scan.fragments import Fragment, cache_key_of
from loki_py.scan.prefilter import RowFilter
from loki_py.scan.spec import Columns, ReadStats
from loki_py.shapes.block import ShapeBlock

T = TypeVar("T")

PACK_CHUNKS = 8_192
"""Each time this many chunks, a pack counts as one more where several are planned."""

FILTER_READ_RATIO = 1.5
"""With a row filter, its columns are fetched first and the scan's other columns later.
One read fetches all of them if it is at most this many times the filter's read."""


class PackReader(Protocol):
    """Fetches from packs. Methods block; they raise DataUnreadable or Unavailable."""

    @property
    def waits(self) -> bool:
        """Whether fetches are likely to wait for a disk or the network."""
        ...

    @property
    def request_bytes(self) -> int:
        """A request costs as much as this many bytes; smaller gaps are fetched too."""
        ...

    def footer(self, ref: PackRef, stats: ReadStats) -> PackFooter: ...

    def digests(
        self, refs: Sequence[PackRef], stats: ReadStats
    ) -> list[PackDigests | None]:
        """Return the packs' range digests; None if a footer has none or is damaged."""
        ...

    def footers(
        self,
        refs: Sequence[PackRef],
        stats: ReadStats,
        ahead_bytes: Mapping[PackRef, int] = {},
    ) -> list[PackFooter]:
        """Return the footers of packs, which are fetched concurrently.

        Args:
            ahead_bytes: how much more of a pack's end the same request should get.
        """
        ...

    def rollups(
        self, wanted: Sequence[tuple[PackRef, Sequence[RollupBlock]]], stats: ReadStats
    ) -> list[list[RollupTable]]:
        """Return each pack's wanted rollup blocks in order, skipping damaged blocks."""
        ...

    def shapes(
        self,
        wanted: Sequence[tuple[PackRef, Sequence[ShapeBlockRef]]],
        stats: ReadStats,
    ) -> list[list[ShapeBlock | None]]:
        """Return each pack's wanted blocks of shapes; None for one that is damaged."""
        ...

    def fetch(self, ref: PackRef, read: PackRead[T], stats: ReadStats) -> T:
        """Fetch the byte ranges of a read, one request per range, and decode them."""
        ...


class Chunks(Protocol):
    """The chunks of some packs; see `index.chunk_table.ChunkSelection`."""

    packs: list[PackRef]
    totals: Rows

    @property
    def streams(self) -> Sequence[LabelSet]: ...

    def chunks_count_of(self, pack: int, /) -> int: ...

    def chunks_of(self, pack: int, /) -> tuple[StreamIndex, Rows]: ...


class LocalCopy(Protocol):
    """Block files that have the rows of a pack, and are read in its place."""

    def fragments_of(self, rows: PackSelection) -> Mapping[int, Fragment]:
        """Return the same rows; a key is a `ScanTask.rank`."""
        ...

    def in_pack_order(self, rows: PackSelection) -> Fragment:
        """Return all rows of the runs, whatever their time, in the same order."""
        ...


@dataclass(frozen=True, slots=True)
class PackScan:
    """The chunks of a scan in [start_ns, end_ns)."""

    reader: PackReader
    chunks: Chunks
    start_ns: int
    end_ns: int
    copy: LocalCopy | None = None


@dataclass(frozen=True, slots=True, eq=False)
class PackFragment(Fragment):
    """The matching chunks of one pack. Cheap to make: a scan may have thousands.

    Attributes:
        position: the index of the pack in `scan.chunks.packs`.
        live: a mask of the matching chunks that were not dropped; None for all.
    """

    scan: PackScan
    position: int
    min_ns: int = field()
    max_ns: int = field()
    rows_max: int = field()
    line_bytes: int
    live: npt.NDArray[np.bool_] | None = None

    is_local = False

    @classmethod
    def all_of(cls, scan: PackScan) -> "list[PackFragment]":
        return [
            cls(
                scan,
                at,
                max(low, scan.start_ns),
                min(high, scan.end_ns - 1),
                rows,
                size,
            )
            for at, (low, high, _, rows, size) in enumerate(
                scan.chunks.totals.T.tolist()
            )
        ]

    @property
    def ref(self) -> PackRef:
        return self.scan.chunks.packs[self.position]

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.scan.chunks.streams

    @property
    def origin(self) -> str:
        return self.ref.key

    @property
    def weight(self) -> int:
        """The memory for planning the pack, relative to that of an ordinary one."""
        return 1 + self.scan.chunks.chunks_count_of(self.position) // PACK_CHUNKS

    @property
    def family(self) -> str:
        return self.ref.family or self.origin

    @property
    def runs(self) -> StreamRuns:
        stream, numbers = self._chunks()
        return StreamRuns(stream, numbers[0], numbers[1])

    @property
    def waits(self) -> bool:
        return self.scan.reader.waits

    def without(self, dropped: npt.NDArray[np.bool_]) -> "PackFragment | None":
        """Return the fragment without some of its `runs`; None if none is left."""
        if dropped.all() or not dropped.any():
            return None if dropped.all() else self
        live = ~dropped
        if self.live is not None:
            live = self.live.copy()
            live[self.live] = ~dropped
        return replace(self, live=live)

    def row_groups(self, stats: ReadStats) -> "RowGroups":
        """Return the same rows by row group; fetches the footer."""
        footer = self.scan.reader.footer(self.ref, stats)
        return self.with_rows(self.chunks_in(footer).selection)

    def with_rows(self, rows: PackSelection) -> "RowGroups":
        return RowGroups(self.scan.reader, self.ref, rows, copy=self.scan.copy)

    def chunks_in(self, footer: PackFooter) -> PackChunks:
        """Return the fragment's chunks, given the pack's footer.

        Raises: DataUnreadable if the index lists rows that the pack does not have.
        """
        stream, numbers = self._chunks()
        times = self.scan.start_ns, self.scan.end_ns
        try:
            return PackChunks(footer, self.streams, *times, stream, *numbers[:4])
        except CorruptData as error:
            raise DataUnreadable(error.problem_of(f"pack {self.origin}")) from error

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        return self.row_groups(stats).read(columns, stats)

    def _chunks(self) -> tuple[StreamIndex, Rows]:
        stream, numbers = self.scan.chunks.chunks_of(self.position)
        if self.live is None:
            return stream, numbers
        return stream[self.live], numbers[:, self.live]


@dataclass(frozen=True, eq=False)
class RowGroups(Fragment):
    """Rows of an open pack.

    Attributes:
        row_filter: applied to the metadata columns that it needs, before the remaining
            columns are fetched.
    """

    reader: PackReader
    ref: PackRef
    rows: PackSelection
    row_filter: RowFilter | None = None
    copy: LocalCopy | None = None
    _reads: dict[Columns, PackRead[Any]] = field(default_factory=dict, init=False)

    is_local = False

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.rows.streams

    @property
    def origin(self) -> str:
        return self.ref.key

    @property
    def runs(self) -> StreamRuns:
        return self.rows.runs

    @property
    def rows_max(self) -> int:
        return self.rows.rows_max

    @property
    def waits(self) -> bool:
        return self.reader.waits

    @property
    def line_bytes_max(self) -> int:
        return self.rows.line_bytes_max

    @cached_property
    def min_ns(self) -> int:
        return self.rows.min_ns

    @cached_property
    def max_ns(self) -> int:
        return self.rows.max_ns

    @property
    def cache_key(self) -> str:
        return cache_key_of(self.origin.partition("/")[0], self.origin, self.rows.key)

    def with_rows(self, rows: PackSelection) -> "RowGroups":
        return RowGroups(self.reader, self.ref, rows, self.row_filter, self.copy)

    def run(self, read: PackRead[T], stats: ReadStats) -> T:
        """Fetch and decode auxiliary data about the rows, such as Bloom filters."""
        return self.reader.fetch(self.ref, self._by_request(read), stats)

    def split(self, line_bytes: int) -> "list[RowGroups]":
        """Split into pieces of adjacent row groups, of about `line_bytes` each."""
        parts = self.rows.split(line_bytes) if self.rows else ()
        return [self.with_rows(part) for part in parts]

    def split_leading(
        self, rows_count: int, *, newest_first: bool
    ) -> "tuple[RowGroups, RowGroups | None]":
        """Return the row groups with about the first `rows_count` rows, and the rest.

        If the rest would have fewer line bytes than the leading rows, return all rows
        and None.
        """
        leads = self.rows.leading(rows_count, newest_first=newest_first)
        leading, rest = self.rows.take(leads), self.rows.take(~leads)
        if not rest or rest.line_bytes_max < leading.line_bytes_max:
            return self, None
        return self.with_rows(leading), self.with_rows(rest)

    def first_read(self, columns: Columns) -> PackRead[Any]:
        """Return what to fetch first: the row filter's columns, or else `columns`.

        With a filter, `columns` are fetched along with it if they add few bytes, or are
        only timestamps and some metadata: a second request would cost more.
        """
        if columns not in self._reads:
            read: PackRead[Any] = row_read(self.rows, columns)
            if self._filter_read is not None:
                both = sorted({*read.ranges, *self._filter_read.ranges})
                whole = self._by_request(replace(self._filter_read, ranges=both))
                own = self._by_request(self._filter_read)
                is_small = whole.size_bytes <= own.size_bytes * FILTER_READ_RATIO
                is_narrow = not columns.line and columns.metadata is not None
                self._reads[columns] = whole if is_small or is_narrow else own
            else:
                self._reads[columns] = self._by_request(read)
        return self._reads[columns]

    def fetch(self, columns: Columns, stats: ReadStats) -> FetchedPack:
        stats.chunks_read += len(run_starts(self.rows.stream))
        read = self.first_read(columns)
        if self._filter_read is None:
            whole = PackRead(read.ranges, partial(FetchedRows, self.rows))
            rows = self.reader.fetch(self.ref, whole, stats)
        else:
            rows = self._fetch_matching(read, columns, stats)
        return FetchedPack(self.origin, rows, columns, stats)

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        return self.fetch(columns, stats)()

    @cached_property
    def _filter_read(self) -> PackRead[Any] | None:
        return filter_read(self.rows, self.row_filter)

    def _fetch_matching(
        self, first: PackRead[PackSelection], columns: Columns, stats: ReadStats
    ) -> FetchedRows:
        """Apply the row filter, then fetch the remaining ranges of matching rows."""
        with_bytes = PackRead(first.ranges, lambda got: (first.decode(got), got))
        matching, fetched = self.reader.fetch(self.ref, with_bytes, stats)
        stats.rows_filtered += self.rows_max - matching.rows_max
        read = row_read(matching, columns)
        missing = [each for each in read.ranges if not _is_within(each, first.ranges)]

        def with_first(more: Fetched) -> FetchedRows:
            return FetchedRows(matching, _EitherFetched(first.ranges, fetched, more))

        second = self._by_request(PackRead(missing, with_first))
        return self.reader.fetch(self.ref, second, stats)

    def _by_request(self, read: PackRead[T]) -> PackRead[T]:
        ranges = coalesce(read.ranges, gap_bytes_max=self.reader.request_bytes)
        return PackRead(ranges, read.decode)


class _EitherFetched(NamedTuple):
    """The bytes of two fetches; `first` holds the byte ranges in `ranges`."""

    ranges: Sequence[ByteRange]
    first: Fetched
    second: Fetched

    def slice(self, offset: int, length: int, /) -> "pa.Buffer":
        is_first = _is_within((offset, length), self.ranges)
        return (self.first if is_first else self.second).slice(offset, length)


def _is_within(part: ByteRange, ranges: Sequence[ByteRange]) -> bool:
    at = bisect(ranges, part[0], key=lambda each: each[0])
    return at > 0 and sum(part) <= sum(ranges[at - 1])
