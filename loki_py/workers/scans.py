"""Have a worker fetch and evaluate a group of scan tasks, or decide rows; both ends.

The caller has planned the tasks (`querier.exec.division`). It keeps their duplicate
filter, which the worker calls back.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple, TypeAlias, TypeVar, cast
from zlib import crc32

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import Job
from loki_py.errors import LokiError, Overloaded
from loki_py.index.files import PackRef
from loki_py.logql.exec.log_leaf import LogPartial
from loki_py.logql.parser import parse
from loki_py.logql.query_spec import LeafSpec
from loki_py.logql.stages.search import with_search
from loki_py.model.batch import Rows, StreamIndex, Timestamps
from loki_py.model.labels import LabelSet
from loki_py.model.results import Mask
from loki_py.model.tombstones import StreamTombstones
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.division import Delegate
from loki_py.querier.exec.evaluation import Evaluation, StartedTask
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.exec.rows import fetch_rows
from loki_py.querier.memory import OutOfBudget, QueryMemory, Reservation
from loki_py.querier.plan.pack_fragments import PackReader, RowGroups
from loki_py.querier.plan.planner import LeafScan, with_pushdown
from loki_py.querier.plan.shapes import Decision, Outcome
from loki_py.querier.plan.tasks import AccessPath, ScanTask
from loki_py.querier.sources.federation import TenantLabels, with_tenants_apart
from loki_py.querier.sources.pack_readers import CachingReader
from loki_py.scan.digests import Digests
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.line_search import LineSearch
from loki_py.scan.spec import Columns, ReadStats, Scan
from loki_py.workers.decisions import SentDecision, SentOutcome
from loki_py.workers.link import Link
from loki_py.workers.parcels import Parcel
from loki_py.workers.references import BuiltOnce, References, SentLists

_Outcomes: TypeAlias = list[tuple[list[object], ReadStats]]
"""The partial results and the cost of each task."""

T = TypeVar("T")

_log = logger_of("workers")


@dataclass(slots=True)
class ScanDelegates:
    """The caller's end; a `division.Delegates`.

    Attributes:
        links: to the workers that take tasks, by their number.
    """

    links: Mapping[int, Link]
    references: References
    takes_share: bool

    def of_leaf(self, tenant: str, spec: LeafSpec) -> Sequence[Delegate]:
        leaf, links = _SentLeaf(self.references, tenant, spec), [*self.links.values()]
        # Queries that need few workers should not all begin with the same one.
        first = crc32(ascii((tenant, spec.query.text)).encode()) % max(len(links), 1)
        return [_Worker(leaf, link) for link in links[first:] + links[:first]]


class _SentLeaf:
    """Packs the groups of one leaf, and what they have in common only once."""

    def __init__(self, references: References, tenant: str, spec: LeafSpec) -> None:
        self._references = references
        self.tenant = tenant
        self._leaf = BuiltOnce(_leaf_of, tenant, spec)
        self._lists = SentLists(BuiltOnce)
        self._filters: dict[object, BuiltOnce] = {}

    def pack(self, work: object) -> Parcel | None:
        """Return None if no shared memory is left."""
        try:
            return self._references.pack((self._leaf, work), self._lists)
        except OSError:
            return None

    def sent(self, task: ScanTask) -> "_SentTask":
        fragment, tombstones, relabel = task.fragment, None, None
        if matched := task.tombstones:
            streams = self._lists.of(fragment.streams)
            tombstones = BuiltOnce(StreamTombstones, matched.tombstones, streams)
            tombstones = self._filters.setdefault(matched, tombstones)
        if task.relabel:
            tenant = cast("TenantLabels", task.relabel).tenant
            relabel = self._filters.setdefault(tenant, BuiltOnce(TenantLabels, tenant))
        return _SentTask(
            fragment.rows if isinstance(fragment, RowGroups) else fragment,
            fragment.ref if isinstance(fragment, RowGroups) else None,
            task.access,
            replace(task.columns, search=None),
            is_searched=bool(task.columns.search),
            may_repeat=bool(task.duplicates),
            tombstones=tombstones,
            relabel=relabel,
        )


@dataclass(frozen=True, slots=True, eq=False)
class _Worker:
    """A `division.Delegate`."""

    leaf: _SentLeaf
    link: Link

    def evaluate(self, group: Sequence[StartedTask]) -> "Future[bool]":
        parcel = self.leaf.pack([self.leaf.sent(each.task) for each in group])
        return self.link.submit(self._evaluate(group, parcel))

    def decide(self, decision: Decision, stats: ReadStats) -> "Future[Outcome | None]":
        parcel = self.leaf.pack(SentDecision.of(decision))
        return self.link.submit(self._decide(decision, parcel, stats))

    async def _evaluate(
        self, group: Sequence[StartedTask], parcel: Parcel | None
    ) -> bool:
        if parcel is None:
            return False
        link = self.link
        try:
            with link.lending(_LentFilters([each.task for each in group])) as filters:
                found = await link.proxy(ScanCalls).evaluate(
                    self.leaf.tenant, parcel, filters
                )
        except (LokiError, OSError) as error:
            _log.debug("a worker has not evaluated its tasks", reason=str(error))
            return False
        for started, (partials, stats) in zip(group, found, strict=True):
            streams, relabel = started.task.fragment.streams, started.task.relabel
            streams = relabel(streams) if relabel else streams
            started.partials = _with_streams(partials, streams)
            started.stats.add(stats)
        group[0].stats.shards += 1
        return True

    async def _decide(
        self, decision: Decision, parcel: Parcel | None, stats: ReadStats
    ) -> Outcome | None:
        if parcel is None:
            return None
        try:
            sent = await self.link.proxy(ScanCalls).decide(self.leaf.tenant, parcel)
        except (LokiError, OSError) as error:
            _log.debug("a worker has not decided its rows", reason=str(error))
            return None
        stats.add(sent.stats)
        stats.shards += 1
        return sent.restored(decision)


class _SentTask(NamedTuple):
    """A `ScanTask`, without what the worker gets from the query and from the pack.

    Attributes:
        rows: a local fragment, or a `PackSelection` of `pack` without its footer.
    """

    rows: Any
    pack: PackRef | None
    access: AccessPath
    columns: Columns
    is_searched: bool
    may_repeat: bool
    tombstones: Any
    relabel: Any

    def restored(
        self,
        scan: Scan,
        search: LineSearch | None,
        reader: PackReader,
        duplicates: DuplicateFilter,
    ) -> ScanTask:
        task = ScanTask(
            self.rows,
            self.access,
            replace(self.columns, search=search if self.is_searched else None),
            duplicates if self.may_repeat else None,
            self.tombstones,
            self.relabel,
        )
        if self.pack is None:
            return task
        rows = replace(self.rows, footer=reader.footer(self.pack, ReadStats()))
        return with_pushdown(task, RowGroups(reader, self.pack, rows), scan)


@dataclass(frozen=True, slots=True)
class ScanCalls:
    """The worker's end."""

    link: Link
    references: References
    reader: CachingReader
    executor: QueryExecutor
    memory: QueryMemory

    async def evaluate(self, tenant: str, parcel: Parcel, filters: int) -> _Outcomes:
        return await self._serve(tenant, partial(self._evaluate, parcel, filters))

    async def decide(self, tenant: str, parcel: Parcel) -> SentOutcome:
        return await self._serve(tenant, partial(self._decide, parcel))

    async def _serve(self, tenant: str, work: Callable[[QueryContext], T]) -> T:
        """Raises: Overloaded without waiting for memory, which the caller may hold."""

        async def attempt(memory: Reservation) -> T:
            with Job(tenant), QueryContext(tenant, memory=memory) as context:
                run = partial(work, context)
                try:
                    return await self.executor.coordinate_served(tenant, run)
                except OutOfBudget:
                    raise Overloaded("queries have no memory left") from None

        return await self.memory.run(tenant, attempt)

    def _evaluate(
        self, parcel: Parcel, filters: int, context: QueryContext
    ) -> _Outcomes:
        (leaf, search), sent = self.references.unpack(parcel)
        threads = self.executor.threads_of(context.tenant)
        proxy = self.link.proxy(_LentFilters, filters)

        def fetched(number: int) -> StartedTask:
            task = sent[number].restored(
                leaf.scan, search, self.reader, _CallersFilter(self.link, proxy, number)
            )
            return _started(leaf.scan, task)

        waits = any(each.pack for each in sent) and self.reader.waits
        group = [*(threads.fetchers.map if waits else map)(fetched, range(len(sent)))]
        self._run_group(leaf, context, group)
        return [(_with_streams(each.partials, ()), each.stats) for each in group]

    def _decide(self, parcel: Parcel, context: QueryContext) -> SentOutcome:
        (leaf, _), sent = self.references.unpack(parcel)
        threads = self.executor.threads_of(context.tenant)
        stats = ReadStats()
        decision: Decision = sent.restored(leaf.scan, self.reader)
        waits = decision.parts[0].groups.waits
        pool = threads.fetchers if waits else threads.runners
        outcome = context.result_of(pool.submit(decision.run, stats))
        tasks = [
            ScanTask(rows, AccessPath.SHAPES, decision.step.columns)
            for rows in outcome.found.values()
        ]
        group = [*(pool.map if waits else map)(partial(_started, leaf.scan), tasks)]
        if group:
            self._run_group(leaf, context, group)
        for part, started in zip(outcome.found, group, strict=True):
            outcome.partials[part] = started.partials
            stats.add(started.stats)
        return SentOutcome.of(decision, outcome, stats)

    def _run_group(
        self, leaf: LeafScan, context: QueryContext, group: Sequence[StartedTask]
    ) -> None:
        threads = self.executor.threads_of(context.tenant)
        evaluation = Evaluation(leaf, context, threads.admit_starved)
        self._compute(context, partial(evaluation.run, group))

    def _compute(self, context: QueryContext, work: Callable[[], None]) -> None:
        threads = self.executor.threads_of(context.tenant)
        if not threads.run_if_free(work):
            context.result_of(threads.runners.submit(work))


@dataclass(frozen=True, slots=True)
class _LentFilters:
    """The duplicate filters of a group's tasks, for the worker that evaluates them.

    Calls run outside any `Job`, and so on no query thread: those may all be waiting.
    """

    tasks: Sequence[ScanTask]

    async def in_overlaps(
        self, number: int, stream: StreamIndex, times: Timestamps
    ) -> tuple[Rows, int]:
        task = self.tasks[number]
        assert task.duplicates is not None
        return await asyncio.to_thread(
            task.duplicates.in_overlaps, task.fragment.streams, stream, times
        )

    async def assign(
        self, number: int, digests: Digests, origin: str, streams: int
    ) -> Mask:
        duplicates = self.tasks[number].duplicates
        assert duplicates is not None
        return await asyncio.to_thread(
            duplicates.assign, digests, origin, ReadStats(), streams=streams
        )


@dataclass(frozen=True)
class _CallersFilter(DuplicateFilter):
    """Hashes a task's rows here, and assigns them in the caller's filter."""

    link: Link
    filters: _LentFilters
    number: int

    def in_overlaps(
        self, _streams: Sequence[LabelSet], stream: StreamIndex, times: Timestamps
    ) -> tuple[Rows, int]:
        return self.link.submit(
            self.filters.in_overlaps(self.number, stream, times)
        ).result()

    def assign(
        self, digests: Digests, origin: str, stats: ReadStats, *, streams: int = -1
    ) -> Mask:
        is_own = self.link.submit(
            self.filters.assign(self.number, digests, origin, streams)
        ).result()
        stats.duplicates += len(is_own) - int(is_own.sum())
        return is_own


def _leaf_of(tenant: str, spec: LeafSpec) -> tuple[LeafScan, LineSearch | None]:
    plan = spec.query.plan(with_tenants_apart(tenant, parse(spec.query.text)))
    leaf = plan.leaves[spec.leaf]
    search = with_search(leaf.scan).search
    return LeafScan(leaf.scan, leaf.evaluator, plan.early_stop), search


def _started(scan: Scan, task: ScanTask) -> StartedTask:
    started = StartedTask(task, 0)
    if task.fragment.waits:
        started.fetched = fetch_rows(task, scan.columns, started.stats)
    return started


def _with_streams(
    partials: Sequence[object], streams: Sequence[LabelSet]
) -> list[object]:
    """Replace the list of streams in a log query's rows; the caller has that list."""
    return [
        replace(each, rows=replace(each.rows, streams=streams))
        if isinstance(each, LogPartial)
        else each
        for each in partials
    ]
