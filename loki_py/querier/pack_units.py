"""Chunks of packs as scan units: bounds from the index, rows from the pack.

Nothing of a pack is fetched before a unit is read or cut; until then the index is
enough.

Pure: an `OpenPack` that is passed in does the fetching.
"""

from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any, NamedTuple, Protocol, overload

import numpy as np
import numpy.typing as npt

from loki_py.chunks.bloom_filters import Mask
from loki_py.chunks.pack_reader import Pack, row_read
from loki_py.chunks.pack_selection import PackSelection
from loki_py.errors import CorruptData, DataUnreadable, ObjectNotFound, PackGone
from loki_py.index.chunk_table import ChunkSelection, totals_of
from loki_py.index.files import PackRef
from loki_py.model.batch import (
    EntryBatch,
    StreamIndex,
    Timestamps,
    concat,
)
from loki_py.model.labels import LabelSet
from loki_py.model.line_fields import FieldsAsked
from loki_py.model.pieces import next_piece
from loki_py.model.runs import StreamRuns
from loki_py.model.scan import Columns, ReadStats
from loki_py.model.units import ScanUnit, lasting_name_of, no_rows

UNIT_LINE_BYTES = 4 * 1024 * 1024
"""Lines in one unit, so many that starting a thread's work costs little against it."""

ROW_BYTES_MIN = 64
"""Whether a unit is cut is decided by its rows; longer lines count as several."""

PARTS_KEPT_MAX = 8
"""Row groups of a unit that are kept; a unit with more is part of a long search."""

_Ints = npt.NDArray[np.int64]


class OpenPack(Protocol):
    """Opens packs and keeps what it can; blocking, called on threads."""

    def __call__(self, ref: PackRef, stats: ReadStats) -> Pack:
        """Return the open pack; adds what was fetched to `stats`.

        Raises: DataUnreadable, Unavailable.
        """
        ...


class PackSearch(Protocol):
    """Knows which row groups may have lines of interest; blocking, for any thread."""

    def groups(self, ref: PackRef, stats: ReadStats) -> Mask | None:
        """Return bool by row group; None if all may have some.

        Raises: DataUnreadable, Unavailable.
        """
        ...


class KeptRows(Protocol):
    """Keeps rows of row groups as they were unpacked; for any thread."""

    def get(self, key: Hashable) -> EntryBatch | None:
        """Return the rows, None if they are not kept."""
        ...

    def put(self, key: Hashable, batch: EntryBatch, size_bytes: int, /) -> None:
        """Keep the rows, which take so much memory."""
        ...


class Totals(NamedTuple):
    """Bounds of the times of some chunks, their rows and the bytes of their lines."""

    min_ns: int
    max_ns: int
    chunks: int
    rows: int
    line_bytes: int


@dataclass(frozen=True, slots=True)
class Chunks:
    """Some chunks of one pack, as columns of equal length, in file order.

    Attributes:
        stream: position in the unit's streams.
        numbers: int64[5, n], the other columns, see `CHUNK_NUMBERS`.
        totals: of all of them, where they were found for many units at once.
    """

    stream: StreamIndex
    numbers: _Ints
    totals: Totals | None = None

    @property
    def min_ns(self) -> Timestamps:
        """The times of their oldest entries."""
        return self._column(0)

    @property
    def max_ns(self) -> Timestamps:
        """The times of their newest entries."""
        return self._column(1)

    @property
    def row_first(self) -> _Ints:
        """Where they begin in the pack."""
        return self._column(2)

    @property
    def rows(self) -> _Ints:
        """How many entries they have."""
        return self._column(3)

    @property
    def line_bytes(self) -> _Ints:
        """Bytes of their lines."""
        return self._column(4)

    def _column(self, number: int) -> _Ints:
        column: _Ints = self.numbers[number]
        return column

    @property
    def total(self) -> Totals:
        """What they come to."""
        return self.totals or Totals(
            int(self.min_ns.min()),
            int(self.max_ns.max()),
            len(self.stream),
            int(self.rows.sum()),
            int(self.line_bytes.sum()),
        )

    def take(self, mask: "npt.NDArray[np.bool_] | _Ints") -> "Chunks":
        """Return the chunks where `mask` is true, or those at some positions."""
        return Chunks(self.stream[mask], self.numbers[:, mask])


@dataclass(frozen=True, slots=True)
class PackScan:
    """What the units of one pack share.

    Attributes:
        start_ns, end_ns: the half-open interval of the scan.
        piece_bytes: lines in a piece when a unit is cut.
        search: knows which row groups may have lines of interest; None for all.
        kept: rows that were read before; None where they are not kept.
    """

    open_pack: OpenPack
    ref: PackRef
    streams: Sequence[LabelSet]
    start_ns: int
    end_ns: int
    piece_bytes: int
    search: PackSearch | None = None
    kept: KeptRows | None = None

    def name_of(self, *where: npt.NDArray[Any]) -> str:
        """Return the lasting name of the rows that lie there."""
        tenant = self.ref.key.partition("/")[0]
        return lasting_name_of(
            tenant, self.ref.key, *(each.tobytes() for each in where)
        )


@dataclass(frozen=True, slots=True)
class PackUnit(ScanUnit):
    """Consecutive chunks of one pack, known from the index.

    Attributes:
        has_whole_chunks: whether they are; of parts, `line_bytes` is a guess.
    """

    scan: PackScan
    chunks: Chunks
    has_whole_chunks: bool = True

    can_cut = True

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.scan.streams

    @property
    def min_ns(self) -> int:
        return max(self.chunks.total.min_ns, self.scan.start_ns)

    @property
    def max_ns(self) -> int:
        return min(self.chunks.total.max_ns, self.scan.end_ns - 1)

    @property
    def rows_max(self) -> int:
        """Return a bound that is too high for long lines, so that units are cut."""
        total = self.chunks.total
        return max(total.rows, total.line_bytes // ROW_BYTES_MIN)

    @property
    def line_bytes_max(self) -> int:
        """At most this many bytes of lines come back."""
        return self.chunks.total.line_bytes

    @property
    def origin(self) -> str:
        return self.scan.ref.key

    @property
    def runs(self) -> StreamRuns:
        chunks = self.chunks
        return StreamRuns(chunks.stream, chunks.min_ns, chunks.max_ns)

    @property
    def run_bytes(self) -> _Ints | None:
        return self.chunks.line_bytes if self.has_whole_chunks else None

    @property
    def lasting_name(self) -> str:
        first, rows = self.chunks.row_first, self.chunks.rows
        ends = first + rows
        if np.array_equal(first[1:], ends[:-1]):
            return self.scan.name_of(np.array((first[0], ends[-1])))
        return self.scan.name_of(first, rows)

    def pieces(self) -> Sequence[ScanUnit]:
        """Return units of whole row groups, about `piece_bytes` of lines each."""
        stats = ReadStats()
        _, selection = self.selected(stats)
        if not selection:
            is_skipped = stats.groups_without
            return [PartsUnit(self.scan, selection, stats)] if is_skipped else []
        first, *others = selection.split(self.scan.piece_bytes)
        return [
            PartsUnit(self.scan, first, stats),
            *(PartsUnit(self.scan, each) for each in others),
        ]

    def narrowed(self, *, start_ns: int, end_ns: int) -> ScanUnit:
        """Return the same chunks in a narrower time."""
        scan = replace(
            self.scan,
            start_ns=max(start_ns, self.scan.start_ns),
            end_ns=min(end_ns, self.scan.end_ns),
        )
        return replace(self, scan=scan)

    def small(self) -> "Sequence[PackUnit]":
        """Return the chunks in units of about UNIT_LINE_BYTES.

        A unit with a search stays whole, since filters mostly leave little of it.
        """
        stream, numbers, sizes = (
            self.chunks.stream,
            self.chunks.numbers,
            self.chunks.line_bytes,
        )
        if self.scan.search is not None or self.line_bytes_max < UNIT_LINE_BYTES:
            return [self]
        group = (sizes.cumsum() - sizes) // UNIT_LINE_BYTES
        starts = np.diff(group, prepend=-1).nonzero()[0]
        spans = pairwise([*starts.tolist(), len(stream)])
        return [
            replace(self, chunks=Chunks(stream[a:b], numbers[:, a:b], Totals(*totals)))
            for (a, b), totals in zip(
                spans, totals_of(numbers, starts).T.tolist(), strict=True
            )
        ]

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows of the chunks in the scan's time."""
        return self.read_parsed(None, columns, stats)

    def read_parsed(
        self, fields: FieldsAsked | None, columns: Columns, stats: ReadStats
    ) -> EntryBatch:
        """Return the rows, with fields in place of lines if the pack has them."""
        stats.chunks_read += len(self.chunks.rows)
        return _read(*self.selected(stats), self.scan, columns, stats, fields)

    def selected(self, stats: ReadStats) -> tuple[Pack, PackSelection]:
        """Return the open pack and what is to be read of it."""
        scan = self.scan
        with naming(scan.ref):
            # First, as the search may be about to open the pack.
            holding = scan.search.groups(scan.ref, stats) if scan.search else None
            pack = scan.open_pack(scan.ref, stats)
            selection = PackSelection.of(
                *(pack.footer, scan.streams, self.chunks.stream, self.chunks.numbers),
                start_ns=scan.start_ns,
                end_ns=scan.end_ns,
            )
        if holding is None:
            return pack, selection
        without = selection.take(~holding[selection.row_group])
        stats.groups_without += len(without.row_groups)
        stats.rows_without += without.rows_max
        return pack, selection.take(holding[selection.row_group])


@dataclass(frozen=True, slots=True)
class PartsUnit(ScanUnit):
    """Row groups of one pack, known from its footer.

    Attributes:
        cost: what finding them cost; counted when the unit is read.
    """

    scan: PackScan
    selection: PackSelection
    cost: ReadStats | None = None

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.scan.streams

    @property
    def min_ns(self) -> int:
        return self.selection.min_ns if self.selection else self.scan.start_ns

    @property
    def max_ns(self) -> int:
        return self.selection.max_ns if self.selection else self.scan.start_ns

    @property
    def rows_max(self) -> int:
        return self.selection.rows_max

    @property
    def origin(self) -> str:
        return self.scan.ref.key

    @property
    def runs(self) -> StreamRuns:
        return self.selection.runs

    @property
    def lasting_name(self) -> str:
        return self.scan.name_of(self.selection.row_first, self.selection.rows)

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows of the parts."""
        return self.read_parsed(None, columns, stats)

    def read_parsed(
        self, fields: FieldsAsked | None, columns: Columns, stats: ReadStats
    ) -> EntryBatch:
        """Return the rows, with fields in place of lines if the pack has them."""
        if self.cost is not None:
            stats.add(self.cost)
        pack = self.scan.open_pack(self.scan.ref, stats)
        stats.chunks_read += len(self.selection.rows)
        return _read(pack, self.selection, self.scan, columns, stats, fields)


def _read(
    pack: Pack,
    selection: PackSelection,
    scan: PackScan,
    columns: Columns,
    stats: ReadStats,
    fields: FieldsAsked | None,
) -> EntryBatch:
    """Return the selected rows, with `fields` in place of lines if possible.

    Raises: DataUnreadable, naming the pack.
    """
    if not selection:
        return no_rows(scan.streams, columns)
    kept = scan.kept if len(selection.row_groups) <= PARTS_KEPT_MAX else None
    with naming(scan.ref):
        if kept is not None:
            parts = selection.split(1)
            batch = concat([_kept_rows(pack, p, scan, columns, stats) for p in parts])
        else:
            parts = [selection] if fields else selection.split(UNIT_LINE_BYTES)
            batch = concat([_rows(pack, p, columns, stats, fields) for p in parts])
    stats.block_rows += len(batch)
    if batch.line is not None:
        stats.block_bytes += batch.total_line_bytes()
    stats.metadata_bytes += batch.total_metadata_bytes()
    search = columns.search if batch.fields is None else None
    return search.matching(batch) if search else batch


def _rows(
    pack: Pack,
    selection: PackSelection,
    columns: Columns,
    stats: ReadStats,
    fields: FieldsAsked | None = None,
) -> EntryBatch:
    next_piece()
    read = row_read(selection, columns, fields=fields)
    stats.compressed_bytes += read.size_bytes
    return pack.run(read)


def _kept_rows(
    pack: Pack, part: PackSelection, scan: PackScan, columns: Columns, stats: ReadStats
) -> EntryBatch:
    """Return the rows of one part, which are kept with the numbers of its runs."""
    assert scan.kept is not None
    key = (scan.ref.key, part.key, part.min_ns, part.max_ns, columns, columns.in_place)
    batch = scan.kept.get(key)
    if batch is None:
        numbered = replace(part, stream=np.arange(len(part.rows), dtype=np.uint32))
        batch = _rows(pack, numbered, columns, stats)
        # A part of the rows may hold the memory of all.
        scan.kept.put(key, batch, max(batch.held_bytes, part.line_bytes_max))
    return replace(batch, streams=scan.streams, stream=part.stream[batch.stream])


@contextmanager
def naming(ref: PackRef) -> Iterator[None]:
    """Name the pack in errors about what is stored."""
    try:
        yield
    except CorruptData as error:
        raise DataUnreadable(f"pack {ref.key} is damaged: {error}") from error
    except ObjectNotFound as error:
        raise PackGone(f"pack {ref.key} is gone") from error


class PackUnits(Sequence[PackUnit]):
    """A unit for each pack of a selection, made when it is first looked at.

    There may be thousands, of which a query for the newest lines needs a few.

    Args:
        scan: that of any of the packs.

    Attributes:
        min_ns, max_ns: bounds of each unit's times.
    """

    def __init__(self, selection: ChunkSelection, scan: PackScan) -> None:
        self._selection, self._scan = selection, scan
        self._units: dict[int, PackUnit] = {}
        self.min_ns: Timestamps = np.maximum(selection.totals[0], scan.start_ns)
        self.max_ns: Timestamps = np.minimum(selection.totals[1], scan.end_ns - 1)

    def __len__(self) -> int:
        return len(self.min_ns)

    @overload
    def __getitem__(self, at: int) -> PackUnit: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[PackUnit]: ...
    def __getitem__(self, at: int | slice) -> PackUnit | Sequence[PackUnit]:
        """Return a unit, the same each time, or several."""
        if isinstance(at, slice):
            return [self[number] for number in range(*at.indices(len(self)))]
        if not 0 <= at < len(self):
            raise IndexError(at)
        return self._units.get(at) or self._units.setdefault(at, self._made(at))

    def _made(self, at: int) -> PackUnit:
        found = self._selection
        chunks = Chunks(*found.chunks_of(at), Totals(*found.totals[:, at].tolist()))
        return PackUnit(replace(self._scan, ref=found.packs[at]), chunks)
