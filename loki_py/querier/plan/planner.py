"""Make the plan of one leaf over one tenant's fragments; `exec.leaf_run` runs it."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, cast

from loki_py.model.label_policy import Restrictions
from loki_py.querier.plan.cached import Cached
from loki_py.querier.plan.flush_rows import tasks_of_recent
from loki_py.querier.plan.footers import Footers, TimeRange
from loki_py.querier.plan.hot_tier import HotTier
from loki_py.querier.plan.metadata_filter import MetadataFilter
from loki_py.querier.plan.pack_fragments import PackFragment
from loki_py.querier.plan.peers import JoinCalls, Peers
from loki_py.querier.plan.prune import Levels, Prune
from loki_py.querier.plan.replicas import without_copies
from loki_py.querier.plan.rollups import Rollups
from loki_py.querier.plan.row_filters import RowFilters
from loki_py.querier.plan.shapes import Shapes
from loki_py.querier.plan.split import Split
from loki_py.querier.plan.step import Step, Tasks
from loki_py.querier.plan.tasks import LeafScan, ScanTask, TenantFragments
from loki_py.querier.plan.tombstones import DropDeleted
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.overlaps import Overlaps
from loki_py.scan.spec import ReadStats


@dataclass(frozen=True, slots=True)
class Plan:
    """The first tasks of a scan, and the steps that they pass.

    Attributes:
        flushes, recent, packs: of the hot tier, of other rows of ingesters, and of the
            object store.
        planning: the steps that choose the rows, and divide them into tasks.
        reading: the steps that read these tasks; a worker may run them.
        filters: tells which row filters a task needs.
        own_duplicates: the filter that only this scan uses, if origins overlap.
    """

    flushes: Tasks
    recent: Tasks
    packs: Tasks
    planning: Sequence[Step[Any]]
    reading: Sequence[Step[Any]]
    filters: RowFilters
    restrictions: Restrictions
    own_duplicates: DuplicateFilter | None = None

    def can_share(self, task: ScanTask) -> bool:
        """Return whether another querier can scan a pack, knowing only its key."""
        is_whole = cast("PackFragment", task.fragment).live is None
        return is_whole and not self.filters.added_to(task).has_filters


def plan_of(
    leaf: LeafScan,
    found: TenantFragments,
    stats: ReadStats,
    shared_duplicates: DuplicateFilter | None = None,
) -> Plan:
    """Return the plan. Blocking: it fetches the footers of replicas that overlap.

    Args:
        shared_duplicates: the filter of other scans of the same fragments, if any.

    Raises: Unavailable.
    """
    shapes = Shapes(leaf)
    packs = found.packs
    if leaf.sampling and not shapes.query:
        packs = [*filter(leaf.sampling.reaches, packs)]
    packs = without_copies(leaf, packs, stats)
    overlaps = None if shared_duplicates else Overlaps.of([*found.recent, *packs])
    own_duplicates = DuplicateFilter(overlaps) if overlaps else None
    filters = RowFilters(leaf, found, shared_duplicates or own_duplicates)
    prune = Prune(leaf.scan, found.relabel)
    hot_tier = HotTier(leaf, found, prune, shapes)
    planning: list[Step[Any]] = [
        hot_tier,  # read a flush as its local packs, or as its block files
        DropDeleted(filters.tombstones),  # drop deleted and expired chunks
        Footers(),  # open the packs
        Rollups(leaf, filters),  # count rows without reading them
        TimeRange(),  # drop the row groups outside the time range
        prune,  # drop the row groups whose Bloom filters lack a string
        Levels(leaf.scan),  # drop the rows whose rollups lack a level
        Split(leaf, filters, shapes),  # make tasks of a good size, with their filters
        Cached(leaf, found),  # reuse the partial results of earlier queries
        JoinCalls(),  # ask each peer once for many fragments
    ]
    overlaps = filters.duplicates.overlaps if filters.duplicates else None
    return Plan(
        *tasks_of_recent(leaf, found.recent, overlaps, uses_packs=hot_tier.may_gain),
        [ScanTask(pack, pack.origin) for pack in packs],
        planning,
        reading_steps_of(leaf, shapes),
        filters,
        found.restrictions,
        own_duplicates,
    )


def reading_steps_of(leaf: LeafScan, shapes: Shapes) -> list[Step[Any]]:
    """Return the steps between planning and `exec.evaluation`, which is the last."""
    return [
        Peers(leaf),  # get results or rows from other processes
        shapes,  # drop rows by their shapes, or replace their lines by fields
        MetadataFilter(leaf.scan),  # drop rows by their metadata
    ]
