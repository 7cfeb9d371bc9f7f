"""Fragments: the readable parts of heads, block files and packs that match a scan.

A source lists fragments with their metadata and reads nothing. The querier's planner
decides how each is read (`querier/plan/`). Each source has its own kind:
`ingester.head.fragments.HeadFragment`, `ingester.blocks.fragments.BlockFragment`,
`querier.plan.pack_fragments.PackFragment`, and
`cluster.replicas.remote_fragments.RemoteFragment` for an ingester in another process.
"""

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns, TimeRuns
from loki_py.scan.scopes import Scope
from loki_py.scan.spec import ALL_METADATA, Columns, ReadStats


class Fragment(ABC):
    """Entries that can be read together. Methods block and are thread-safe.

    Fragments of one origin never contain the same entry twice. Fragments of different
    origins may share entries: for example replicas, an entry that was pushed twice, or
    a block file and the pack made from it.

    Attributes:
        is_local: whether the rows are in memory or in a mapped file, so that reading
            needs no network request.
    """

    __slots__ = ()

    is_local = True

    @property
    @abstractmethod
    def streams(self) -> Sequence[LabelSet]:
        """The label sets; the `stream` column of each batch indexes this list."""

    @property
    @abstractmethod
    def origin(self) -> str:
        """The head, block file or pack that the fragment is a part of."""

    @property
    def family(self) -> str:
        """A name that origins share if they are known to have no entry in common."""
        return self.origin

    @property
    @abstractmethod
    def runs(self) -> StreamRuns:
        """The time ranges of each stream's entries; bounds are exact or wider."""

    @property
    @abstractmethod
    def rows_max(self) -> int: ...

    @property
    def rows_expected(self) -> int:
        """An estimate of the rows, if `rows_max` can be far too high."""
        return self.rows_max

    @property
    def min_ns(self) -> int:
        return int(self.runs.min_ns.min())

    @property
    def max_ns(self) -> int:
        return int(self.runs.max_ns.max())

    @property
    def run_bytes(self) -> npt.NDArray[np.int64] | None:
        """The line bytes of each run; None if unknown without reading the lines."""
        return None

    @property
    def line_bytes_max(self) -> int:
        """About the line bytes that a read decodes or copies; 0 if unknown."""
        return 0

    @property
    def cache_key(self) -> str:
        """A key for the rows, independent of the scan's time range.

        Empty if the rows may still change.
        """
        return ""

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows that match the scan's streams and time, in any order.

        Not for fragments that a step of the plan must open first.

        Raises: DataUnreadable, Unavailable.
        """
        raise NotImplementedError

    def read_timestamps(
        self, columns: Columns, stats: ReadStats
    ) -> Sequence[TimeRuns] | None:
        """Return each stream's timestamps; None if the columns require `read`."""
        del columns, stats
        return None

    def restrict(self, scope: Scope) -> Fragment | None:
        """Return the rows in the scope; None if there are none."""
        return ScopedFragment.of(self, scope)


@dataclass(frozen=True, slots=True)
class ScopedFragment(Fragment):
    """A fragment restricted to a scope; rows outside the scope are read and dropped."""

    whole: Fragment
    scope: Scope
    runs: StreamRuns = field()

    @classmethod
    def of(cls, whole: Fragment, scope: Scope) -> Fragment | None:
        """Return the fragment itself if all rows are in the scope, None if none is."""
        all_runs = whole.runs
        runs = scope.runs_of(all_runs)
        if not len(runs.stream):
            return None
        is_in_time = scope.covers(whole.min_ns, whole.max_ns)
        if is_in_time and scope.streams[all_runs.stream].all():
            return whole
        return cls(whole, scope, runs)

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.whole.streams

    @property
    def origin(self) -> str:
        return self.whole.origin

    @property
    def rows_max(self) -> int:
        return self.whole.rows_max

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        # Read without a limit: the fragment's first rows may all be outside the scope.
        return self.scope.rows_of(self.whole.read(replace(columns, limit=0), stats))


@dataclass(frozen=True, slots=True)
class FragmentGroup(Fragment):
    """One or more fragments over the same list of streams, read as one."""

    members: Sequence[Fragment]

    @property
    def is_local(self) -> bool:  # type: ignore[override]
        return self.members[0].is_local

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.members[0].streams

    @property
    def origin(self) -> str:
        return f"{self.members[0].origin} and {len(self.members) - 1} more"

    @property
    def runs(self) -> StreamRuns:
        return StreamRuns.joined([member.runs for member in self.members])

    @property
    def rows_max(self) -> int:
        return sum(member.rows_max for member in self.members)

    @property
    def rows_expected(self) -> int:
        return sum(member.rows_expected for member in self.members)

    @property
    def line_bytes_max(self) -> int:
        return sum(member.line_bytes_max for member in self.members)

    @property
    def min_ns(self) -> int:
        return min(member.min_ns for member in self.members)

    @property
    def max_ns(self) -> int:
        return max(member.max_ns for member in self.members)

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        batches = []
        for member in self.members:
            checkpoint()
            batches.append(member.read(columns, stats))
        return concat([batch for batch in batches if len(batch)] or batches[:1])


@dataclass(frozen=True, slots=True)
class BatchFragment(Fragment):
    """Rows that are already in memory; read statistics count them as head rows."""

    batch: EntryBatch
    origin: str = ""

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.batch.streams

    @property
    def runs(self) -> StreamRuns:
        return StreamRuns.of(self.batch.stream, self.batch.timestamp_ns)

    @property
    def rows_max(self) -> int:
        return len(self.batch)

    @property
    def min_ns(self) -> int:
        return int(self.batch.timestamp_ns.min())

    @property
    def max_ns(self) -> int:
        return int(self.batch.timestamp_ns.max())

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        batch = projected(self.batch, columns)
        stats.head_rows += len(batch)
        stats.head_bytes += 0 if batch.line is None else batch.total_line_bytes()
        stats.metadata_bytes += batch.total_metadata_bytes()
        return columns.search.matching(batch) if columns.search else batch


def projected(batch: EntryBatch, columns: Columns) -> EntryBatch:
    """Return the batch without the columns that are not wanted."""
    names = batch.metadata if columns.metadata is ALL_METADATA else columns.metadata
    return EntryBatch(
        batch.streams,
        batch.stream,
        batch.timestamp_ns,
        batch.line if columns.line else None,
        {name: values for name, values in batch.metadata.items() if name in names},
        None if columns.metadata == frozenset() else batch.metadata_rest,
        found=batch.found if columns.line else "",
    )


def no_rows(streams: Sequence[LabelSet], columns: Columns) -> EntryBatch:
    return EntryBatch(
        streams,
        np.zeros(0, np.uint32),
        np.zeros(0, np.int64),
        pa.nulls(0, pa.large_string()) if columns.line else None,
    )


def cache_key_of(tenant: str, *parts: str | bytes) -> str:
    """Return a key that starts with the tenant and differs if any part differs."""
    digest = hashlib.blake2b(digest_size=16)
    for part in parts:
        data = part.encode() if isinstance(part, str) else part
        digest.update(len(data).to_bytes(8, "little") + data)
    return f"{tenant}/{digest.hexdigest()}"


def key_part_of(numbers: npt.NDArray[np.int64]) -> bytes:
    """Encode ascending numbers for a cache key; consecutive numbers become a range."""
    if len(numbers) and numbers[-1] - numbers[0] == len(numbers) - 1:
        return b"%d to %d" % (numbers[0], numbers[-1])
    return numbers.tobytes()
