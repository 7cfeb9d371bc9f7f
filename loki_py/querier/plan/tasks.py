"""The planner's input and output: a tenant's fragments, and scan tasks."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

import numpy as np
import numpy.typing as npt

from loki_py.chunks.pack.byte_ranges import ByteRange
from loki_py.model.label_policy import Restrictions
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.model.tombstones import NO_TOMBSTONES, StreamTombstones, Tombstones
from loki_py.querier.plan.hot_flushes import Sidecars
from loki_py.querier.plan.pack_fragments import PackFragment, RowGroups
from loki_py.querier.plan.shaped_rows import ShapedRows
from loki_py.querier.plan.shapes import Decision, Outcome
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import Columns, ReadStats

Relabel = Callable[[Sequence[LabelSet]], Sequence[LabelSet]]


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
        sidecars: makes a reader for those of the hot tier.
    """

    recent: Sequence[Fragment] = ()
    packs: Sequence[PackFragment] = ()
    tombstones: Tombstones = NO_TOMBSTONES
    live_from_ns: int | None = None
    relabel: Relabel | None = None
    restrictions: Restrictions = ()
    sidecars: Callable[[], Sidecars] | None = None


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


@dataclass(frozen=True, slots=True, eq=False)
class ScanTask:
    """A fragment, and how it becomes a partial result.

    Attributes:
        columns: the columns to read; the filters below may need more columns than the
            scan does.
        duplicates: drops the rows that other tasks have too.
        tombstones: drops the deleted and expired rows.
        relabel: see `TenantFragments`.
        cache_key: the key of the partial result in the cache; b"" if it is not cached.
        partial: returns the partial result, if no rows need to be read.
        rank: the place of an ingester's fragment among those of the scan. It orders
            entries with equal timestamps.
    """

    fragment: Fragment
    access: AccessPath
    columns: Columns = field(default_factory=Columns)
    duplicates: DuplicateFilter | None = None
    tombstones: StreamTombstones | None = None
    relabel: Relabel | None = None
    cache_key: bytes = b""
    partial: Callable[[], object] | None = None
    rank: int | None = None

    @property
    def has_filters(self) -> bool:
        return bool(self.duplicates or self.tombstones or self.relabel)

    def with_result(self, result: object) -> "ScanTask":
        return replace(self, partial=lambda: result)

    def filtered(self, runs: StreamRuns) -> npt.NDArray[np.bool_]:
        """Mark the runs whose rows must pass the tombstones or the duplicate filter."""
        found = np.zeros(len(runs.stream), np.bool_)
        if self.tombstones:
            found |= self.tombstones.touched(runs)
        if self.duplicates:
            found |= self.duplicates.overlaps.touched(self.fragment.streams, runs)
        return found

    @property
    def ranges(self) -> Sequence[ByteRange]:
        """The byte ranges of a pack that are fetched first, one request per range."""
        rows = self.fragment
        groups = rows.exact if isinstance(rows, ShapedRows) else rows
        if self.partial is None and isinstance(groups, RowGroups):
            return groups.first_read(self.columns).ranges
        return ()

    def __str__(self) -> str:
        rows = self.fragment
        words = [f"{self.access} {rows.origin}", f"rows<={rows.rows_max}"]
        if ranges := self.ranges:
            words.append(f"ranges={len(ranges)} bytes={sum(n for _, n in ranges)}")
        marks = {"dedup": self.duplicates, "tombstones": self.tombstones}
        return " ".join([*words, *(name for name, used in marks.items() if used)])


@dataclass(frozen=True, slots=True, eq=False)
class UnsplitRows:
    """Row groups of a scan that may stop early; split into tasks on demand.

    Attributes:
        split: given n, returns tasks for about the first n rows, and the rest unsplit.
        rows_min: the fewest rows to split off; 0 if nothing was split off before.
    """

    fragment: RowGroups
    split: "Callable[[int, ReadStats], Planned]"
    rows_min: int = 0
    rank = None


@dataclass(frozen=True, slots=True, eq=False)
class UnopenedPacks:
    """Rows of neighbouring packs, which are planned only when the scan gets near them.

    Attributes:
        fragment: the first pack in the scan's order.
        tasks: fetches their footers, filters and rollups, and returns their tasks.
            Rows that need further requests are returned as `UnopenedPacks`. Blocking.
        count: the number of packs, weighted; see `PackFragment.weight`.
        rank: at most that of their tasks, if they are in the hot tier.
    """

    fragment: Fragment
    tasks: "Callable[[ReadStats], Planned]"
    count: int = 1
    rank: int | None = None


Queued = ScanTask | UnsplitRows | UnopenedPacks


@dataclass(frozen=True, slots=True, eq=False)
class UndecidedRows:
    """Rows whose tasks depend on their shapes; any process may run the decision."""

    decision: Decision
    tasks_of: Callable[[Outcome, ReadStats], Sequence[Queued]]

    def tasks(self, stats: ReadStats) -> Sequence[Queued]:
        """Run the decision on this thread."""
        return self.tasks_of(self.decision.run(stats), stats)


Planned = Sequence[Queued | UndecidedRows]
