"""The plain data of a plan: a leaf, a tenant's fragments, and scan tasks."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, NamedTuple, Protocol

from loki_py.chunks.pack.byte_ranges import ByteRange, SparseFile
from loki_py.chunks.pack.footer import ShapeBlockRef
from loki_py.logql.query_spec import LeafSpec
from loki_py.model.label_policy import Restrictions
from loki_py.model.labels import LabelSet
from loki_py.model.tombstones import NO_TOMBSTONES, StreamTombstones, Tombstones
from loki_py.querier.plan.pack_fragments import (
    PackCopies,
    PackFragment,
    RowGroups,
    ShapedRows,
)
from loki_py.querier.plan.sampling import Sampling
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.evaluators import EarlyStop, Evaluator
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import Columns, ReadStats, Scan

Relabel = Callable[[Sequence[LabelSet]], Sequence[LabelSet]]


class LeafCache(Protocol):
    """The cached partial results of one leaf; see `querier/result_cache.py`."""

    def key_of(self, fragment_key: str) -> bytes: ...

    def find(
        self, fragments: dict[bytes, Fragment], stats: ReadStats
    ) -> Mapping[bytes, object]:
        """Return the partial results that are cached under the keys. Blocking."""
        ...

    def store(self, task: ScanTask, partials: Sequence[Any], stats: ReadStats) -> None:
        """Cache the partial results of a task whose rows were all evaluated."""
        ...


@dataclass(frozen=True, slots=True)
class LeafScan:
    """A leaf of the logical plan, and the optimisations that apply to it.

    Attributes:
        early_stop: None if all entries must be read.
        spec: lets other processes plan the same leaf; None if they cannot.
        sampling: None if all entries are wanted. It does not apply to rows whose
            shapes replace their lines.
    """

    scan: Scan
    evaluator: Evaluator[Any]
    early_stop: EarlyStop | None = None
    spec: LeafSpec | None = None
    cache: LeafCache | None = None
    sampling: Sampling | None = None

    @property
    def stops_early(self) -> bool:
        return self.early_stop is not None

    @property
    def is_ordered(self) -> bool:
        """Whether the result may depend on the order of rows with equal timestamps."""
        if self.evaluator.shortcuts.from_rollups:
            return False
        return self.scan.shapes is None or self.scan.shapes.is_ordered

    def is_enough(self, bound: float) -> bool:
        """Return whether rows from this `bound_of` on cannot change the result."""
        bound_ns = int(-bound if self.scan.newest_first else bound)
        return self.early_stop is not None and self.early_stop.enough(bound_ns)

    def bound_of(self, fragment: Fragment) -> int:
        """Return the sort key of a fragment: its newest or oldest timestamp."""
        return -fragment.max_ns if self.scan.newest_first else fragment.min_ns


@dataclass(frozen=True, slots=True)
class TenantFragments:
    """The fragments of one tenant that match a scan, from all sources.

    Attributes:
        recent: the fragments of ingesters.
        tombstones: the delete requests and retention that concern the scan.
        live_from_ns: the scan's start after clamping it to the retention period and
            the lookback limit; None if the start was not changed.
        relabel: returns the label sets as a query over several tenants shows them.
        restrictions: the caller's; the fragments have only the streams that satisfy
            them.
        copies: reads the hot tier's packs; None if only block files are to be read.
    """

    recent: Sequence[Fragment] = ()
    packs: Sequence[PackFragment] = ()
    tombstones: Tombstones = NO_TOMBSTONES
    live_from_ns: int | None = None
    relabel: Relabel | None = None
    restrictions: Restrictions = ()
    copies: PackCopies | None = None


class AccessPath(StrEnum):
    """How a task gets its partial result, cheapest first."""

    CACHED = "cached"
    """From the result cache."""
    ROLLUP = "rollup"
    """From sums that were stored with the entries."""
    TIMESTAMPS = "timestamps"
    """By counting timestamps; local fragments fall back to COLUMNS if they cannot."""
    COLUMNS = "columns"
    """From timestamps and metadata."""
    SHAPES = "shapes"
    """From the shapes of lines; timestamps and metadata are read only if needed."""
    LINES = "lines"
    """From lines, timestamps and metadata."""
    REMOTE = "remote"
    """From the process that has the rows."""


class Rank(NamedTuple):
    """The place of an ingester's fragment in the scan; it orders equal timestamps.

    Attributes:
        bound: its `LeafScan.bound_of`, which its parts keep; None for the copies of
            packs, whose parts have their own.
        number: its position among the ingesters' fragments.
    """

    bound: int | None
    number: int


@dataclass(frozen=True, slots=True, eq=False)
class ScanTask:
    """A fragment, and what the steps have found out about it so far.

    Attributes:
        origin: for the duplicate filter; see `Fragment.origin`.
        rank: None for the packs of the object store.
        columns: the columns to read; the filters below may need more columns than the
            scan does.
        duplicates: drops the rows that other tasks have too.
        tombstones: drops the deleted and expired rows.
        relabel: see `TenantFragments`.
        shapes: the block that has the shapes of the rows, until it has been used.
        cache_key: the key under which the partial results are to be cached, or b"".
            Tasks that are made from this one share it.
        source: tells a worker's caller which of its tasks this one was made from.
        ranges, fetched: what has been fetched of a pack's rows, and these bytes.
        partials: the partial results; None until the task is done.
        rows_evaluated: how many rows went into them.
    """

    fragment: Fragment
    origin: str = ""
    rank: Rank | None = None
    access: AccessPath = AccessPath.LINES
    columns: Columns = field(default_factory=Columns)
    duplicates: DuplicateFilter | None = None
    tombstones: StreamTombstones | None = None
    relabel: Relabel | None = None
    shapes: ShapeBlockRef | None = None
    cache_key: bytes = b""
    source: int = 0
    ranges: Sequence[ByteRange] = ()
    fetched: SparseFile | None = None
    partials: Sequence[object] | None = None
    rows_evaluated: int = 0

    @property
    def is_done(self) -> bool:
        return self.partials is not None

    @property
    def has_filters(self) -> bool:
        return bool(self.duplicates or self.tombstones or self.relabel)

    @property
    def pack(self) -> PackFragment | RowGroups | None:
        """The part of a pack whose bytes the task needs, if any."""
        rows = self.fragment
        if isinstance(rows, ShapedRows):
            return rows.exact
        return rows if isinstance(rows, PackFragment | RowGroups) else None

    def of(self, fragment: Fragment) -> ScanTask:
        """Return the same task for some of its rows."""
        return replace(self, fragment=fragment)

    def done(self, access: AccessPath, *partials: object) -> ScanTask:
        return replace(self, access=access, partials=partials)

    def __str__(self) -> str:
        rows = self.fragment
        words = [f"{self.access} {rows.origin}", f"rows<={rows.rows_max}"]
        if ranges := self.ranges:
            words.append(f"ranges={len(ranges)} bytes={sum(n for _, n in ranges)}")
        marks = {
            "local": self.rank and self.rank.bound is None,
            "dedup": self.duplicates,
            "tombstones": self.tombstones,
        }
        return " ".join([*words, *(name for name, used in marks.items() if used)])
