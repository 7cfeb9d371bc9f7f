"""Fragments of packs: chunks that the index lists, row groups, and shaped rows."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, NamedTuple, Protocol

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.chunks.pack.byte_ranges import PackRead, SparseFile, coalesce
from loki_py.chunks.pack.footer import PackFooter
from loki_py.chunks.pack.reader import row_read
from loki_py.chunks.pack.selection import PackChunks, PackSelection
from loki_py.index.files import PackRef
from loki_py.model.batch import EntryBatch, Rows, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.querier.plan.pack_caches import PackCaches
from loki_py.scan.fragments import Fragment, cache_key_of
from loki_py.scan.spec import Columns, ReadStats

PACK_CHUNKS = 8_192
"""Each time this many chunks, a pack counts as one more in a batch."""

REQUEST_BYTES, LOCAL_REQUEST_BYTES = 512 << 10, 16 << 10
"""A request takes as much CPU as this many bytes: in a bucket, and on a fast disk."""


class Requests(Protocol):
    """Threads that may wait for the object store; an `Executor`."""

    def submit(self, call: Callable[..., object], /, *args: Any) -> Any: ...

    def map[T](
        self, function: Callable[..., T], /, *args: Iterable[Any]
    ) -> Iterator[T]: ...


class PackReader(Protocol):
    """Reads the packs of the object store, or their local copies."""

    caches: PackCaches

    def requests(self) -> Requests | None:
        """Return the threads for `read`; None if it is not likely to wait."""
        ...

    def read(self, ref: PackRef, offset: int, length: int, /) -> pa.Buffer:
        """Make one request, within `errors_of`. Blocking."""
        ...

    def errors_of(self, ref: PackRef, /) -> AbstractContextManager[None]:
        """Raise DataUnreadable in place of errors about corrupt or missing data."""
        ...


class PackCopy(NamedTuple):
    """An open copy of a pack in the hot tier, with its chunks.

    Attributes:
        labels: the canonical text of each chunk's stream.
        numbers: each chunk's `from`, `through`, `row_first`, `rows` and `bytes`.
    """

    ref: PackRef
    footer: PackFooter
    labels: pa.LargeStringArray
    numbers: Rows

    @property
    def line_bytes(self) -> int:
        return int(self.numbers[-1].sum())


class PackCopies(PackReader, Protocol):
    """Reads the files in `paths`, which are by the keys of their packs."""

    paths: dict[str, str]

    def opened(self, key: str) -> PackCopy:
        """Raises: CopyDamaged, also if the flush has no copy."""
        ...


def request_bytes_of(reader: PackReader) -> int:
    return REQUEST_BYTES if reader.requests() else LOCAL_REQUEST_BYTES


def as_requests[T](reader: PackReader, read: PackRead[T]) -> PackRead[T]:
    """Join the ranges of a read where their gap costs less than a request."""
    ranges = coalesce(read.ranges, gap_bytes_max=request_bytes_of(reader))
    return PackRead(ranges, read.decode)


def read_now[T](reader: PackReader, ref: PackRef, read: PackRead[T]) -> T:
    """Fetch and decode on this thread. Raises: DataUnreadable, Unavailable."""
    with reader.errors_of(ref):
        buffers = [(at, reader.read(ref, at, size)) for at, size in read.ranges]
        return read.decode(SparseFile(buffers))


class Chunks(Protocol):
    """The chunks of some packs; see `index.chunk_table.ChunkSelection`."""

    @property
    def packs(self) -> Sequence[PackRef]: ...

    @property
    def totals(self) -> Rows: ...

    @property
    def streams(self) -> Sequence[LabelSet]: ...

    def chunks_of(self, pack: int, /) -> tuple[StreamIndex, Rows]: ...


@dataclass(frozen=True, slots=True)
class PackScan:
    """The chunks of a scan in [start_ns, end_ns)."""

    reader: PackReader
    chunks: Chunks
    start_ns: int
    end_ns: int


@dataclass(frozen=True, slots=True, eq=False)
class PackFragment(Fragment):
    """The matching chunks of one pack. Cheap to make: a scan may have thousands.

    Attributes:
        position: the index of the pack in `scan.chunks.packs`.
        live: a mask of the matching chunks that were not dropped; None for all.
        footer: None until the pack is open.
    """

    scan: PackScan
    position: int
    min_ns: int = field()
    max_ns: int = field()
    chunks_count: int
    rows_max: int = field()
    line_bytes: int
    live: npt.NDArray[np.bool_] | None = None
    footer: PackFooter | None = None

    is_local = False

    @classmethod
    def all_of(cls, scan: PackScan) -> list[PackFragment]:
        return [
            cls(scan, at, max(low, scan.start_ns), min(high, scan.end_ns - 1), *sizes)
            for at, (low, high, *sizes) in enumerate(scan.chunks.totals.T.tolist())
        ]

    @property
    def reader(self) -> PackReader:
        return self.scan.reader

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
        return 1 + self.chunks_count // PACK_CHUNKS

    @property
    def family(self) -> str:
        return self.ref.family or self.origin

    @property
    def runs(self) -> StreamRuns:
        stream, numbers = self._chunks()
        return StreamRuns(stream, numbers[0], numbers[1])

    def without(self, dropped: npt.NDArray[np.bool_]) -> PackFragment | None:
        """Return the fragment without some of its `runs`; None if none is left."""
        if dropped.all() or not dropped.any():
            return None if dropped.all() else self
        live = ~dropped
        if self.live is not None:
            live = self.live.copy()
            live[self.live] = ~dropped
        return replace(self, live=live)

    def chunks(self) -> PackChunks:
        """Return the chunks of an open pack.

        Raises: DataUnreadable if the index lists rows that the pack does not have.
        """
        assert self.footer is not None
        stream, numbers = self._chunks()
        times = self.scan.start_ns, self.scan.end_ns
        with self.reader.errors_of(self.ref):
            return PackChunks(self.footer, self.streams, *times, stream, *numbers[:4])

    def with_rows(self, rows: PackSelection) -> RowGroups:
        return RowGroups(self.reader, self.ref, rows)

    def _chunks(self) -> tuple[StreamIndex, Rows]:
        stream, numbers = self.scan.chunks.chunks_of(self.position)
        if self.live is None:
            return stream, numbers
        return stream[self.live], numbers[:, self.live]


@dataclass(frozen=True, eq=False)
class RowGroups(Fragment):
    """Rows of an open pack."""

    reader: PackReader
    ref: PackRef
    rows: PackSelection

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

    @cached_property
    def line_bytes_max(self) -> int:
        return self.rows.line_bytes_max

    @property
    def stored_bytes(self) -> float:
        """About how much of the object the row groups take."""
        footer = self.rows.footer
        return footer.object_bytes * self.rows.rows_stored / footer.rows

    @cached_property
    def min_ns(self) -> int:
        return self.rows.min_ns

    @cached_property
    def max_ns(self) -> int:
        return self.rows.max_ns

    @property
    def cache_key(self) -> str:
        return cache_key_of(self.origin.partition("/")[0], self.origin, self.rows.key)

    def with_rows(self, rows: PackSelection) -> RowGroups:
        return RowGroups(self.reader, self.ref, rows)

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        read = as_requests(self.reader, row_read(self.rows, columns))
        stats.compressed_bytes += read.size_bytes
        return read_now(self.reader, self.ref, read)


@dataclass(frozen=True, slots=True, eq=False)
class ShapedRows(Fragment):
    """Rows of a pack that have passed the line filters, with fields for their lines.

    Attributes:
        source: the rows of which these are some.
        batch: the rows without metadata, and with times rounded up to seconds.
        exact: if that is not enough, rows that include them, whatever their time.
        positions: of the rows among those of `exact`.
    """

    source: RowGroups
    batch: EntryBatch
    exact: RowGroups | None = None
    positions: Rows | None = None

    is_local = False

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.source.streams

    @property
    def origin(self) -> str:
        return self.source.origin

    @property
    def runs(self) -> StreamRuns:
        return self.source.runs

    @property
    def rows_max(self) -> int:
        return len(self.batch)

    def with_fields(self, exact: EntryBatch) -> EntryBatch:
        """Return the rows with their times and metadata, given those of `exact`."""
        assert self.positions is not None
        if len(exact) > len(self.batch):
            exact = exact.take(self.positions)
        times, source = exact.timestamp_ns, self.source
        exact = replace(exact, fields=self.batch.fields)
        return exact.filter((times >= source.min_ns) & (times <= source.max_ns))
