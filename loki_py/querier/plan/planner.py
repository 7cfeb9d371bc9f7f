"""Plan the scan of one leaf over one tenant's fragments.

The steps, in order; each drops work or makes it cheaper:

    replicas    drop chunks that another replica has flushed too
    hot tier    plan flushed block files as their packs, but read the files
    tombstones  drop deleted and expired chunks; mark the tasks that must filter rows
    rollups     aggregate from rollups, without reading rows
    prune       drop row groups by their time range, Bloom filters and levels
    shapes      drop rows by their shapes, and replace lines by fields
    sample      drop all but a share of the rows, if a sample is enough
    cache       reuse the partial results of earlier queries
    coalesce    join small tasks

Steps that need a pack's footer run only when the scan gets near the pack.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Any, Protocol

import numpy as np

from loki_py.chunks.pack.bloom_filters import BloomQuery, bloom_read
from loki_py.chunks.pack.selection import PackSelection
from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.logql.query_spec import LeafSpec
from loki_py.logql.stages.search import with_search
from loki_py.model.label_policy import Restrictions
from loki_py.model.tombstones import FOR_EVER
from loki_py.querier.plan.coalesce import coalesced
from loki_py.querier.plan.hot_flushes import HotFlush, hot_flushes_of, in_turns
from loki_py.querier.plan.pack_fragments import PackFragment, RowGroups
from loki_py.querier.plan.portions import Portions
from loki_py.querier.plan.replicas import without_copies
from loki_py.querier.plan.rollups import counted_together, rolled_up, with_levels
from loki_py.querier.plan.sampling import Sampling
from loki_py.querier.plan.shapes import (
    Decision,
    Left,
    Outcome,
    Shaped,
    ShapeStep,
    decided_together,
)
from loki_py.querier.plan.tasks import (
    AccessPath,
    Planned,
    Queued,
    ScanTask,
    TenantFragments,
    UndecidedRows,
    UnopenedPacks,
)
from loki_py.querier.plan.tombstones import TombstoneFilter
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.evaluators import EarlyStop, Evaluator, RollupEvaluator
from loki_py.scan.fragments import Fragment
from loki_py.scan.overlaps import Overlaps
from loki_py.scan.scopes import END_NS, FIRST_NS, Scope
from loki_py.scan.spec import ReadStats, Scan

TASK_LINE_BYTES = 8 << 20
"""The target line bytes per task: enough to amortise a task's fixed cost. The target is
doubled if the task only searches the lines or does not read them. It is halved at the
start of a log query, and in a scan that would otherwise have work for only one
thread."""

SHAPES_WEIGHT = 4
"""Where several packs are planned at once, a group of shapes counts as this many."""

UNSIFTED_RATIO = 16
"""A log query reads this many recent rows for each wanted one, before it sifts any."""

FIRST_KEYS = 3
"""Each Bloom filter key costs a request. So this many of a string's keys are tested
first, and the others only if too many row groups remain."""

COMPARED_PACKS_MAX = 1_024
COMPARED_PACKS_EARLY_MAX = 64
"""Maximum number of packs whose range digests a scan compares; the lower value applies
if the scan may stop early."""


class LeafCache(Protocol):
    """The cached partial results of one leaf; see `querier/result_cache.py`."""

    def key_of(self, fragment_key: str) -> bytes: ...

    def find(
        self, fragments: dict[bytes, Fragment], stats: ReadStats
    ) -> dict[bytes, object]:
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

    def bound_of(self, fragment: Fragment) -> int:
        """Return the sort key of a fragment: its newest or oldest timestamp."""
        return -fragment.max_ns if self.scan.newest_first else fragment.min_ns

    def sorted_packs(self, packs: Iterable[PackFragment]) -> list[PackFragment]:
        """Return the packs sorted by `bound_of`, then by flush time."""
        sign = -1 if self.scan.newest_first else 1
        return sorted(packs, key=lambda p: (self.bound_of(p), sign * p.ref.flushed_ns))


class Planner:
    """Plans one tenant's part of a leaf. Blocking; packs are planned on any thread.

    Args:
        duplicates: the duplicate filter shared with other scans of the same fragments,
            if there are any.

    Attributes:
        packs: the pack fragments that remain to be scanned, in the scan's order.
        own_duplicates: the filter that only this scan uses, if origins overlap.
    """

    def __init__(
        self,
        leaf: LeafScan,
        found: TenantFragments,
        stats: ReadStats,
        duplicates: DuplicateFilter | None = None,
    ) -> None:
        self._leaf, self._found = leaf, found
        self._columns = with_search(leaf.scan)
        self._shortcuts = leaf.evaluator.shortcuts
        self._tombstones = TombstoneFilter(found.tombstones)
        self._bloom_queries: dict[int, BloomQuery | None] = {}  # by list of streams
        most = COMPARED_PACKS_EARLY_MAX if leaf.stops_early else COMPARED_PACKS_MAX
        in_order = leaf.sorted_packs(found.packs)
        if leaf.sampling and not self._shapes:
            in_order = [*filter(leaf.sampling.reaches, in_order)]
        self.packs = without_copies(in_order, stats, compared_max=most)
        overlaps = None if duplicates else Overlaps.of([*found.recent, *self.packs])
        self.own_duplicates = DuplicateFilter(overlaps) if overlaps else None
        self._duplicates = duplicates or self.own_duplicates
        is_small = sum(pack.line_bytes for pack in self.packs) < 2 * TASK_LINE_BYTES
        self._task_bytes = TASK_LINE_BYTES // 2 if is_small else TASK_LINE_BYTES

    @property
    def restrictions(self) -> Restrictions:
        return self._found.restrictions

    def recent_tasks(self, stats: ReadStats) -> Planned:
        """Return the tasks for the ingesters' fragments."""
        recent = dict(enumerate(sorted(self._found.recent, key=self._leaf.bound_of)))
        flushes, others = hot_flushes_of(recent)
        if not (
            flushes and self._found.sidecars and self._gains_from_packs(flushes[0])
        ):
            return self._coalesced(self._local_tasks(recent, stats))
        hot = []
        turns = [flushes]
        if stop := self._leaf.early_stop:
            leading, turns = in_turns(flushes, UNSIFTED_RATIO * stop.limit)
            hot += [self._unopened_hot([each], sifts=False) for each in leading]
        for turn in turns:
            hot += map(self._unopened_hot, counted_together(turn))
        return [*self._coalesced(self._local_tasks(others, stats)), *hot]

    def _gains_from_packs(self, flush: HotFlush) -> bool:
        step = self._shapes
        return bool(
            self._shortcuts.from_rollups
            or self._leaf.scan.prefilter.level_filter
            or (step and step.is_useful)
            or self._bloom_query_of(flush.first)
        )

    def _unopened_hot(
        self, flushes: Sequence[HotFlush], *, sifts: bool = True
    ) -> UnopenedPacks:
        plan = partial(self._hot_tasks, flushes, sifts=sifts)
        rank = min(flushes[0].fragments)
        return UnopenedPacks(flushes[0].first, plan, len(flushes), rank)

    def _hot_tasks(
        self, flushes: Sequence[HotFlush], stats: ReadStats, *, sifts: bool
    ) -> Planned:
        assert self._found.sidecars is not None
        sidecars = self._found.sidecars()
        tasks = []
        packs: list[PackFragment] = []
        for flush in flushes:
            if (own := flush.packs(sidecars)) is None:
                tasks += self._local_tasks(flush.fragments, stats)
            packs += own or ()
        if evaluator := self._shortcuts.from_rollups:
            return [*tasks, *self._rollup_tasks(evaluator, packs, stats)]
        step = self._shapes
        if step and not step.query.is_ordered:
            return [*tasks, *self._pack_tasks(packs, stats)]
        shaped = []
        for pack in packs:
            groups = self._pruned(pack.row_groups(stats), stats)
            if step and sifts and (parts := step.divided(groups)):
                shaped += parts
            else:
                tasks += self._line_tasks(groups, stats)
        return self._sifted(shaped, stats, tasks) if shaped else self._coalesced(tasks)

    def _local_tasks(
        self, recent: Mapping[int, Fragment], stats: ReadStats
    ) -> list[ScanTask]:
        tasks = []
        sampling = self._leaf.sampling
        for rank, each in recent.items():
            sample = sampling.of_recent(each) if sampling else each
            if sample and (fragment := self._tombstones.live(sample, stats)):
                for part in self._around_overlaps(fragment):
                    tasks += self._with_run_bytes(self._task_of(part, rank))
        return self._cached(tasks, stats)

    def _coalesced(self, tasks: Sequence[ScanTask]) -> list[ScanTask]:
        return coalesced(tasks, stops_early=self._leaf.stops_early)

    def unopened(self, packs: Sequence[PackFragment]) -> list[UnopenedPacks]:
        """Wrap sorted packs as task queue items; group them for rollups or shapes."""
        plan: Callable[[Sequence[PackFragment], ReadStats], Planned] = self._pack_tasks
        groups: Iterable[list[PackFragment]] = counted_together(packs)
        if evaluator := self._shortcuts.from_rollups:
            plan = partial(self._rollup_tasks, evaluator)
        elif not (packs and self._joins_shapes(packs[0])):
            groups = ([pack] for pack in packs)
        return [
            UnopenedPacks(some[0], partial(plan, some), sum(p.weight for p in some))
            for some in groups
        ]

    def _joins_shapes(self, first: PackFragment) -> bool:
        """Return whether packs gain from one plan; each is pruned after the other."""
        step = self._shapes
        levels = self._leaf.scan.prefilter.level_filter
        if step is None or step.query.is_ordered:  # its tasks must come pack by pack
            return False
        return not (first.waits and (self._bloom_query_of(first) or levels))

    def is_independent(self, pack: PackFragment) -> bool:
        """Return whether another querier can scan the pack, knowing only its key."""
        return pack.live is None and not self._task_of(pack).has_filters

    def _pack_tasks(self, packs: Sequence[PackFragment], stats: ReadStats) -> Planned:
        found = (self._tombstones.live(pack, stats) for pack in packs)
        live = [each for each in found if isinstance(each, PackFragment)]
        if live and live[0].waits:  # fetch them concurrently
            ahead_bytes = {pack.ref: self._ahead_bytes_of(pack) for pack in live}
            live[0].scan.reader.footers([*ahead_bytes], stats, ahead_bytes)
        return self._row_tasks([pack.row_groups(stats) for pack in live], stats)

    def _ahead_bytes_of(self, pack: PackFragment) -> int:
        if self._leaf.stops_early and not self._portions.is_likely_sifted(pack):
            return 0
        return self._shapes.ahead_bytes_of(pack) if self._shapes else 0

    def _rollup_tasks(
        self,
        evaluator: RollupEvaluator[object],
        packs: Sequence[PackFragment],
        stats: ReadStats,
    ) -> Planned:
        """Return a task for the rows that rollups cover, and the remaining rows."""
        live_packs = (self._tombstones.live(pack, stats) for pack in packs)
        whole = [self._task_of(live) for live in live_packs if live is not None]
        tasks, left = rolled_up(whole, evaluator, stats)
        if left and left[0].copy:
            return [*tasks, *self._row_tasks(left, stats)]
        rest = (UnopenedPacks(g, partial(self._row_tasks, [g])) for g in left if g.rows)
        return [*tasks, *rest]

    def _row_tasks(self, packs: Sequence[RowGroups], stats: ReadStats) -> Planned:
        planned: list[Queued | UndecidedRows] = []
        unshaped: list[ScanTask] = []
        by_use: dict[bool, list[Shaped]] = {False: [], True: []}
        for groups in (self._pruned(each, stats) for each in packs):
            if self._leaf.stops_early:
                planned += self._portions.unsplit(groups, self._row_groups_task)
                continue
            replaces_lines, parts = self._shaped(groups)
            by_use[replaces_lines] += parts
            if not parts:
                unshaped += self._line_tasks(groups, stats)
        planned += self._coalesced(unshaped)
        steps = [
            (some, partial(self._replaced if replaces_lines else self._sifted, some))
            for replaces_lines, parts in by_use.items()
            for some in decided_together(parts)
        ]
        if len(steps) == 1:
            return [*planned, *steps[0][1](stats)]
        for some, plan in steps:
            rests = (part.groups.with_rows(part.rest) for part in some if part.rest)
            first = min([*rests, *(p.groups for p in some)], key=self._leaf.bound_of)
            planned.append(UnopenedPacks(first, plan, SHAPES_WEIGHT))
        return planned

    def _shaped(self, groups: RowGroups) -> tuple[bool, list[Shaped]]:
        """Return whether shapes may replace the lines, and the parts to try them on."""
        step = self._shapes
        if not (step and groups.rows and groups.rows.footer.shapes):
            return False, []
        # Delete predicates and duplicate hashes need the lines.
        is_filtered = self._task_of(groups).filtered(groups.runs)
        if not step.replaces_lines or is_filtered.all():
            return False, step.divided(groups)
        return True, step.divided(groups, replaces_lines=True, excluded=is_filtered)

    def _sifted(
        self, parts: Sequence[Shaped], _: ReadStats, others: Sequence[ScanTask] = ()
    ) -> Planned:
        """Plan the rows that may pass; their tasks are coalesced with `others`."""

        def tasks_of(outcome: Outcome, stats: ReadStats) -> list[ScanTask]:
            return self._coalesced([*others, *self._left_tasks(outcome.left, stats)])

        assert self._shapes is not None
        return [UndecidedRows(Decision(self._shapes, parts), tasks_of)]

    def _replaced(self, parts: Sequence[Shaped], stats: ReadStats) -> Planned:
        step = self._shapes
        assert step is not None
        whole = [ScanTask(p.groups, AccessPath.SHAPES, step.columns) for p in parts]
        task_of = dict(zip(parts, self._cached(whole, stats), strict=True))
        uncached = [part for part in parts if not task_of[part].partial]
        decision = Decision(step, uncached, replaces_lines=True)
        return [UndecidedRows(decision, partial(self._replaced_tasks, task_of))]

    def _replaced_tasks(
        self, task_of: Mapping[Shaped, ScanTask], outcome: Outcome, stats: ReadStats
    ) -> list[ScanTask]:
        """Return tasks for the rows whose shapes replace their lines, and the rest."""
        tasks = []
        left = {}
        for part, task in task_of.items():
            if task.partial:
                tasks.append(task)
                left[part] = part.rest.take(slice(0))
                continue
            left[part] = outcome.left[part]
            key = b"" if left[part] else task.cache_key  # it names all the rows
            if (partials := outcome.partials.get(part)) is not None:
                if key and self._leaf.cache:
                    self._leaf.cache.store(task, partials, stats)
                tasks += map(task.with_result, partials)
            elif (rows := outcome.found.get(part)) and (rows.rows_max or key):
                tasks.append(replace(task, fragment=rows, cache_key=key))
        return [*tasks, *self._coalesced(self._left_tasks(left, stats))]

    def _left_tasks(self, left: Left, stats: ReadStats) -> list[ScanTask]:
        assert self._shapes is not None
        packs = self._shapes.by_pack(left)
        return [task for pack in packs for task in self._line_tasks(pack, stats)]

    def _line_tasks(self, groups: RowGroups, stats: ReadStats) -> list[ScanTask]:
        if not groups.rows:
            return []
        if groups.copy:
            return self._local_tasks(groups.copy.fragments_of(groups.rows), stats)
        columns = self._task_of(groups).columns
        copies_lines = columns.line and not columns.search
        task_bytes = self._task_bytes * (1 if copies_lines else 2)
        parts = (p for some in self._sampled(groups) for p in some.split(task_bytes))
        return self._cached([*map(self._row_groups_task, parts)], stats)

    def _sampled(self, groups: RowGroups) -> list[RowGroups]:
        if (sampling := self._leaf.sampling) is None:
            return [groups]
        may_repeat = np.zeros(len(groups.rows.rows), np.bool_)
        if self._duplicates:
            may_repeat = self._duplicates.overlaps.touched(groups.streams, groups.runs)
        return [groups.with_rows(r) for r in sampling.of_pack(groups.rows, may_repeat)]

    @cached_property
    def _shapes(self) -> ShapeStep | None:
        scan = self._leaf.scan
        if scan.shapes is None or not scan.columns.line:
            return None
        if self._leaf.sampling and not scan.shapes.replaces_lines:
            return None
        columns = replace(scan.columns, line=False)
        is_relabelled = bool(self._found.relabel)
        strings_count = scan.prefilter.searched_strings
        return ShapeStep(
            scan.shapes, columns, is_relabelled, strings_count, scan.needs_shapes
        )

    @cached_property
    def _portions(self) -> Portions:
        assert self._leaf.early_stop is not None
        return Portions(
            self.packs,
            self._shapes,
            newest_first=self._leaf.scan.newest_first,
            task_bytes=TASK_LINE_BYTES * (2 if self._columns.search else 1),
            limit=self._leaf.early_stop.limit,
            searches=bool(self._leaf.scan.prefilter.lines),
        )

    def _row_groups_task(self, groups: RowGroups) -> ScanTask:
        return with_pushdown(self._task_of(groups), groups, self._leaf.scan)

    def _task_of(self, fragment: Fragment, rank: int | None = None) -> ScanTask:
        """Return the task that reads a fragment, with the row filters that it needs."""
        leaf, scan, relabel = self._leaf, self._leaf.scan, self._found.relabel
        tombstones = self._tombstones.touching(fragment)
        duplicates = self._duplicates if self._overlaps(fragment) else None
        columns = self._columns
        if tombstones:
            columns = self._tombstones.columns_for(columns)
        elif scan.rows_wanted:
            columns = replace(
                columns, limit=scan.rows_wanted, newest_first=scan.newest_first
            )
        if duplicates:
            columns = columns.whole()
        if relabel:
            columns = replace(columns, search=None)
        access = AccessPath.LINES if columns.line else AccessPath.COLUMNS
        if not (tombstones or duplicates or relabel):
            if isinstance(fragment, PeerFragment):
                access = (
                    AccessPath.REMOTE if leaf.spec and fragment.call_key else access
                )
            elif fragment.is_local and self._shortcuts.from_times:
                access = AccessPath.TIMESTAMPS
        return ScanTask(
            fragment, access, columns, duplicates, tombstones, relabel, rank=rank
        )

    def _overlaps(self, fragment: Fragment) -> bool:
        return self._duplicates is not None and self._duplicates.overlaps.touch(
            fragment
        )

    def _around_overlaps(self, fragment: Fragment) -> list[Fragment]:
        """Split a local fragment by time, around the longest span that has no overlap.

        Late entries make neighbouring files overlap a little in time. The span without
        overlap needs no duplicate filter, so it can still be cached, or counted without
        its lines.
        """
        is_worthwhile = self._leaf.cache or not self._leaf.scan.columns.line
        gap = None
        if (
            self._duplicates
            and is_worthwhile
            and fragment.is_local
            and self._overlaps(fragment)
        ):
            gap = self._duplicates.overlaps.widest_gap(fragment)
        if gap is None:
            return [fragment]
        streams = np.ones(len(fragment.streams), np.bool_)
        spans = (FIRST_NS, gap[0]), gap, (gap[1], END_NS)
        parts = (fragment.restrict(Scope(streams, (s,))) for s in spans if s[0] < s[1])
        return [part for part in parts if part is not None]

    def _with_run_bytes(self, task: ScanTask) -> list[ScanTask]:
        """Take line sizes from a fragment's metadata if the leaf needs only sizes."""
        map_runs = self._shortcuts.from_runs
        sums = map_runs(task.fragment) if map_runs and not task.has_filters else None
        if sums is None:
            return [task]
        return [
            ScanTask(task.fragment, AccessPath.ROLLUP, partial=lambda: sums),
            ScanTask(
                task.fragment, AccessPath.COLUMNS, replace(task.columns, line=False)
            ),
        ]

    def _bloom_query_of(self, fragment: Fragment) -> BloomQuery | None:
        streams = fragment.streams
        if id(streams) not in self._bloom_queries:
            relabel = self._found.relabel
            shown = relabel(streams) if relabel else streams
            query = BloomQuery.of(self._leaf.scan.prefilter, shown)
            self._bloom_queries[id(streams)] = query
        return self._bloom_queries[id(streams)]

    def _pruned(self, groups: RowGroups, stats: ReadStats) -> RowGroups:
        rows, levels = groups.rows, self._leaf.scan.prefilter.level_filter
        if rows and (query := self._bloom_query_of(groups)):
            rows = _with_keys(groups, query, stats)
        if rows and levels is not None:
            rows = with_levels(groups.with_rows(rows), levels, stats)
        if rows is groups.rows:
            return groups
        stats.groups_without += len(groups.rows.row_groups) - len(rows.row_groups)
        stats.rows_without += groups.rows_max - rows.rows_max
        return groups.with_rows(rows)

    def _cached(self, tasks: list[ScanTask], stats: ReadStats) -> list[ScanTask]:
        cache = self._leaf.cache
        if cache is None:
            return tasks
        keys = [
            (key := self._fragment_key(task)) and cache.key_of(key) for task in tasks
        ]
        if not any(keys):
            return tasks
        keyed = [
            replace(t, cache_key=k) if k else t
            for t, k in zip(tasks, keys, strict=True)
        ]
        found = cache.find(
            {t.cache_key: t.fragment for t in keyed if t.cache_key}, stats
        )
        return [
            ScanTask(
                task.fragment,
                AccessPath.CACHED,
                partial=partial(found.pop, task.cache_key),
                rank=task.rank,
            )
            if task.cache_key in found
            else task
            for task in keyed
        ]

    def _fragment_key(self, task: ScanTask) -> str:
        """Return the cache key of a task's visible rows; "" if they vary by query."""
        live_from_ns, active = self._found.live_from_ns, self._tombstones.tombstones
        is_expiring = live_from_ns is not None and task.fragment.min_ns <= live_from_ns
        if task.duplicates or task.relabel or is_expiring:
            return ""
        if not (key := task.fragment.cache_key):
            return ""
        # Not every fragment's key names its streams, and the query's text does not
        # show the restrictions.
        key = " ".join([key, *(each.key for each in self._found.restrictions)])
        if not task.tombstones:
            return key
        if not all(each.is_repeatable for each in active.requests):
            return ""
        return f"{key} {active.requests!r}" if active.retention == FOR_EVER else ""


def with_pushdown(task: ScanTask, groups: RowGroups, scan: Scan) -> ScanTask:
    """Return the task for row groups, with the row filter if that applies."""
    # In a multi-tenant query, the row filter would see the stored labels, which lack
    # `__tenant_id__`.
    row_filter = None if task.relabel else scan.prefilter.row_filter
    return replace(task, fragment=replace(groups, row_filter=row_filter))


def _with_keys(groups: RowGroups, query: BloomQuery, stats: ReadStats) -> PackSelection:
    """Return the rows of the row groups that their Bloom filters do not rule out."""
    rows, whole = groups.rows, bloom_read(groups.rows, query)
    if groups.waits and len(whole.ranges) > FIRST_KEYS + 1:
        rows = groups.run(bloom_read(rows, query, keys_max=FIRST_KEYS), stats)
        if 2 * len(rows.row_groups) < len(whole.ranges):
            return rows
    return groups.run(whole, stats)
