"""Units: the readable pieces that a reader answers a scan with.

A source has one kind of unit each: `ingester.selection.HeadUnit`,
`ingester.block_units.BlockUnit`, `querier.pack_units.PackUnit`, and
`replicas.remote_units.RemoteUnit` for what lies in another process. This module has
what they have in common, and the units that are made of others.
"""

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Generic, TypeVar

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import EntryBatch
from loki_py.model.digests import Digests, digests_of
from loki_py.model.labels import LabelSet
from loki_py.model.line_fields import FieldsAsked
from loki_py.model.runs import StreamRuns, TimeRuns
from loki_py.model.scan import ALL_METADATA, Columns, ReadStats, Scan
from loki_py.model.shares import Share


class ScanUnit(ABC):
    """One readable run of entries: a piece of a head, a block, row groups of a pack.

    A unit is a promise to read; nothing is read before `read`. Bounds are exact
    or wider. Rows of one unit are never duplicates of each other, nor of rows
    of another unit of the same origin. Units of different origins may hold the
    same entry (replicas, an entry pushed twice, local data and the pack made of
    it): `querier.merge` drops those, and what it returns is free of duplicates.

    What only some kinds of unit can do has a default here that is true of any unit,
    so nobody asks which kind a unit is.

    Attributes:
        is_local: whether its rows lie in memory or in a mapped file, so that
            reading waits for nobody.
        is_at_hand: whether it is small and was read a moment ago, so that the event
            loop may read it.
        can_cut: whether `pieces` and `narrowed` give less than the unit.
        knows_times: whether its rows lie in runs by stream and time, see `read_times`.
        maps: whether `mapped` can evaluate its rows where they lie.
        lasting_name: names the rows of a unit that will always have them, in the
            time that is asked for, and begins with its tenant; "" if they may change.
        digest_kind: how another process makes the numbers of `digests`, which come
            without the lines; "" if the rows are read for them here.
    """

    __slots__ = ()

    is_local: bool = False
    knows_times: bool = False

    @property
    @abstractmethod
    def streams(self) -> Sequence[LabelSet]:
        """The label sets, in the order that `stream` columns index."""

    @property
    @abstractmethod
    def min_ns(self) -> int:
        """No row is older."""

    @property
    @abstractmethod
    def max_ns(self) -> int:
        """No row is newer."""

    @property
    @abstractmethod
    def rows_max(self) -> int:
        """At most this many rows come back."""

    @property
    @abstractmethod
    def origin(self) -> str:
        """What the unit is a piece of: one head, one block file, one pack."""

    @property
    @abstractmethod
    def runs(self) -> StreamRuns:
        """When each stream has entries; cheap, asked for once a query."""

    @property
    def lasting_name(self) -> str:
        return ""

    @property
    def run_bytes(self) -> npt.NDArray[np.int64] | None:
        """The bytes of the lines of each of `runs`; None if they must be read."""
        return None

    @abstractmethod
    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows that match the scan's streams and time, in any order.

        Blocking; called on worker threads, several at once; may be called again
        with other columns.

        Raises: CorruptData, ObjectNotFound, Unavailable.
        """

    def read_parsed(
        self, fields: FieldsAsked, columns: Columns, stats: ReadStats
    ) -> EntryBatch:
        """Return what `read` does, or the rows with these fields and without lines."""
        return self.read(columns, stats)

    def read_first(self, scan: Scan, stats: ReadStats) -> EntryBatch:
        """Return what `read` does, or only the `scan.rows_wanted` first rows of it.

        Rows with the same time as the last of those are returned too.
        """
        return self.read(scan.columns, stats)

    def read_times(
        self,
        columns: Columns,
        stats: ReadStats,
    ) -> Sequence[TimeRuns] | None:
        """Return runs that hold the rows that `read` would return, each once.

        None if the unit does not know which rows are one stream's, in order of time,
        or if it has of the columns more than stream and time. Blocking.

        Raises: DataUnreadable.
        """
        return None

    @property
    def is_at_hand(self) -> bool:
        return False

    @property
    def can_cut(self) -> bool:
        return False

    def pieces(self) -> "Sequence[ScanUnit]":
        """Return the unit in pieces of the size that threads work on.

        They hold its rows, each once, and have its origin and `streams`; their
        bounds are narrower. The source may be asked for details: blocking.

        Raises: CorruptData, ObjectNotFound, Unavailable.
        """
        return [self]

    def narrowed(self, *, start_ns: int, end_ns: int) -> "ScanUnit":
        """Return a unit with at least the rows of the time [start_ns, end_ns)."""
        return self

    def shared(self, share: Share) -> "ScanUnit | None":
        """Return the unit of the rows in the share; None if there are none."""
        return UnitShare.of(self, share)

    @property
    def digest_kind(self) -> str:
        return ""

    def digests(self, stats: ReadStats) -> Digests:
        """Return the number of each entry, in the order in which `read` returns them.

        Lines that are read for it are not counted, only what is fetched. Blocking.

        Raises: Unavailable.
        """
        own = ReadStats()
        batch = self.read(Columns(), own)
        stats.compressed_bytes += own.compressed_bytes
        return digests_of(batch)

    @property
    def maps(self) -> bool:
        return False

    def mapped(self, question: Any, stats: ReadStats) -> Sequence[Any]:
        """Return what the leaf of a plan makes of the rows, to be added in order.

        Only units that lie in another process do this. Blocking.

        Args:
            question: a `logql.question.LeafQuestion`.

        Raises: Unavailable.
        """
        raise AssertionError(f"{type(self).__name__} is read, not evaluated elsewhere")


def lasting_name_of(tenant: str, *parts: str | bytes) -> str:
    """Return a name that differs if any part differs."""
    digest = hashlib.blake2b(digest_size=16)
    for part in parts:
        data = part.encode() if isinstance(part, str) else part
        digest.update(len(data).to_bytes(8, "little") + data)
    return f"{tenant}/{digest.hexdigest()}"


def named_by(numbers: npt.NDArray[np.int64]) -> bytes:
    """Return what ascending numbers are known by in a name; mostly none is left out."""
    if len(numbers) and numbers[-1] - numbers[0] == len(numbers) - 1:
        return b"%d to %d" % (numbers[0], numbers[-1])
    return numbers.tobytes()


def chunks_of(unit: ScanUnit) -> int:
    """Return the number of streams that a unit has entries of."""
    return int(np.count_nonzero(np.bincount(unit.runs.stream)))


@dataclass(frozen=True, slots=True)
class WrappedUnit(ScanUnit):
    """A unit whose rows are read in another way; so are those of its pieces."""

    unit: ScanUnit

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.unit.streams

    @property
    def min_ns(self) -> int:
        return self.unit.min_ns

    @property
    def max_ns(self) -> int:
        return self.unit.max_ns

    @property
    def rows_max(self) -> int:
        return self.unit.rows_max

    @property
    def origin(self) -> str:
        return self.unit.origin

    @property
    def runs(self) -> StreamRuns:
        return self.unit.runs

    @property
    def can_cut(self) -> bool:
        return self.unit.can_cut

    def pieces(self) -> Sequence[ScanUnit]:
        return [replace(self, unit=piece) for piece in self.unit.pieces()]

    def narrowed(self, *, start_ns: int, end_ns: int) -> ScanUnit:
        return replace(self, unit=self.unit.narrowed(start_ns=start_ns, end_ns=end_ns))


@dataclass(frozen=True, slots=True)
class UnitShare(WrappedUnit):
    """The rows of a unit that are in a share; `runs` are those of the share."""

    share: Share
    runs: StreamRuns = field()

    @classmethod
    def of(cls, unit: ScanUnit, share: Share) -> ScanUnit | None:
        """Return the unit itself if all of it is in the share; None if nothing is."""
        all_runs = unit.runs
        runs = share.runs_of(all_runs)
        if not len(runs.stream):
            return None
        low, high = unit.min_ns, unit.max_ns
        is_in_time = any(start <= low and high < end for start, end in share.spans)
        if is_in_time and share.streams[all_runs.stream].all():
            return unit
        return cls(unit, share, runs)

    @property
    def min_ns(self) -> int:
        return int(self.runs.min_ns.min())

    @property
    def max_ns(self) -> int:
        return int(self.runs.max_ns.max())

    @property
    def lasting_name(self) -> str:
        name, share = self.unit.lasting_name, self.share
        if not name:
            return ""
        runs = share.streams[self.unit.runs.stream].tobytes()
        return lasting_name_of(name.partition("/")[0], name, runs, str(share.spans))

    def pieces(self) -> Sequence[ScanUnit]:
        cut = [UnitShare.of(piece, self.share) for piece in self.unit.pieces()]
        return [piece for piece in cut if piece is not None]

    def narrowed(self, *, start_ns: int, end_ns: int) -> ScanUnit:
        unit = self.unit.narrowed(start_ns=start_ns, end_ns=end_ns)
        return UnitShare.of(unit, self.share) or self

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows in the share; what is read beside them counts too."""
        return self.share.rows_of(self.unit.read(columns, stats))


U_co = TypeVar("U_co", bound=ScanUnit, covariant=True)


@dataclass(frozen=True, slots=True)
class UnitGroup(ScanUnit, Generic[U_co]):
    """Units over one list of streams, free of each other's duplicates.

    Attributes:
        units: one or more.
    """

    units: Sequence[U_co]

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.units[0].streams

    @property
    def origin(self) -> str:
        return self.units[0].origin

    @property
    def min_ns(self) -> int:
        return min(unit.min_ns for unit in self.units)

    @property
    def max_ns(self) -> int:
        return max(unit.max_ns for unit in self.units)

    @property
    def rows_max(self) -> int:
        return sum(unit.rows_max for unit in self.units)

    @property
    def runs(self) -> StreamRuns:
        runs = [unit.runs for unit in self.units]
        return StreamRuns(
            np.concatenate([each.stream for each in runs]),
            np.concatenate([each.min_ns for each in runs]),
            np.concatenate([each.max_ns for each in runs]),
        )


@dataclass(frozen=True, slots=True)
class BatchUnit(ScanUnit):
    """A unit whose rows are already in memory."""

    batch: EntryBatch
    in_head: bool = True
    origin: str = ""
    is_local = True

    @property
    def runs(self) -> StreamRuns:
        return StreamRuns.of(self.batch.stream, self.batch.timestamp_ns)

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.batch.streams

    @property
    def min_ns(self) -> int:
        return int(self.batch.timestamp_ns.min())

    @property
    def max_ns(self) -> int:
        return int(self.batch.timestamp_ns.max())

    @property
    def rows_max(self) -> int:
        return len(self.batch)

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the batch with the wanted columns; counts what it holds."""
        batch = projected(self.batch, columns)
        line_bytes = 0 if batch.line is None else batch.total_line_bytes()
        if self.in_head:
            stats.head_rows += len(batch)
            stats.head_bytes += line_bytes
        else:
            stats.block_rows += len(batch)
            stats.block_bytes += line_bytes
        stats.metadata_bytes += batch.total_metadata_bytes()
        return columns.search.matching(batch) if columns.search else batch


def projected(batch: EntryBatch, columns: Columns) -> EntryBatch:
    wanted: Collection[str] = (
        batch.metadata if columns.metadata is ALL_METADATA else columns.metadata
    )
    return EntryBatch(
        batch.streams,
        batch.stream,
        batch.timestamp_ns,
        batch.line if columns.line else None,
        {name: col for name, col in batch.metadata.items() if name in wanted},
        None if columns.metadata == frozenset() else batch.metadata_rest,
        batch.facts if columns.line else None,
    )


def no_rows(streams: Sequence[LabelSet], columns: Columns) -> EntryBatch:
    return EntryBatch(
        streams,
        np.zeros(0, np.uint32),
        np.zeros(0, np.int64),
        pa.nulls(0, pa.large_string()) if columns.line else None,
    )
