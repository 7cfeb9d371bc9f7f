"""Have a worker run the reading steps for a batch of scan tasks; both ends.

The caller has planned the tasks (`querier.exec.division`). It keeps their duplicate
filter, which the worker calls back.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple, cast
from zlib import crc32

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import Job
from loki_py.chunks.pack.selection import PackSelection
from loki_py.errors import DataUnreadable, LokiError, Overloaded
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
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.exec.leaf_run import LeafRun
from loki_py.querier.memory import OutOfBudget, QueryMemory, Reservation
from loki_py.querier.plan.explain import StepCost
from loki_py.querier.plan.footers import Footers
from loki_py.querier.plan.pack_fragments import PackReader, RowGroups
from loki_py.querier.plan.planner import reading_steps_of
from loki_py.querier.plan.shapes import Shapes
from loki_py.querier.plan.step import Step, Tasks
from loki_py.querier.plan.tasks import LeafScan, ScanTask
from loki_py.querier.sources.copy_reader import CopyReader
from loki_py.querier.sources.federation import TenantLabels, with_tenants_apart
from loki_py.scan.digests import Digests
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.fragments import Fragment
from loki_py.scan.line_search import LineSearch
from loki_py.scan.spec import ReadStats
from loki_py.storage.cache.abc import ScanBytes
from loki_py.workers.link import Link
from loki_py.workers.parcels import Parcel
from loki_py.workers.references import BuiltOnce, References, SentLists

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

    def sent(self, task: ScanTask) -> _SentTask:
        rows: Any = task.fragment
        tombstones: Any = None
        relabel: Any = None
        if matched := task.tombstones:
            streams = self._lists.of(rows.streams)
            tombstones = BuiltOnce(StreamTombstones, matched.tombstones, streams)
            tombstones = self._filters.setdefault(matched, tombstones)
        if task.relabel:
            tenant = cast("TenantLabels", task.relabel).tenant
            relabel = self._filters.setdefault(tenant, BuiltOnce(TenantLabels, tenant))
        pack = rows if isinstance(rows, RowGroups) else None
        is_copy = pack and isinstance(pack.reader, CopyReader)
        plain = replace(
            task,
            fragment=rows.rows if pack else rows,
            columns=replace(task.columns, search=None),
            duplicates=None,
            tombstones=tombstones,
            relabel=relabel,
        )
        return _SentTask(
            plain,
            pack.ref if pack else None,
            rows.reader.paths[rows.origin] if is_copy else "",
            is_searched=bool(task.columns.search),
            may_repeat=bool(task.duplicates),
        )


class _SentTask(NamedTuple):
    """A `ScanTask`, without what the worker gets from the query and from the pack.

    Attributes:
        task: for a pack, its fragment is a `PackSelection` without the footer.
        copy: the path of the pack in the hot tier, if it is read there.
    """

    task: ScanTask
    pack: PackRef | None
    copy: str
    is_searched: bool
    may_repeat: bool


class _Results(NamedTuple):
    """The partial results of each task of a batch, and their cost."""

    partials: Sequence[Sequence[object]]
    stats: ReadStats
    costs: Mapping[str, StepCost]


class _Leaf(NamedTuple):
    """What a worker keeps of a leaf between its batches."""

    leaf: LeafScan
    search: LineSearch | None
    footers: Footers
    steps: Sequence[Step[Any]]
    scan_bytes: ScanBytes


@dataclass(frozen=True, slots=True, eq=False)
class _Worker:
    """A `division.Delegate`."""

    leaf: _SentLeaf
    link: Link

    def read(
        self, tasks: Tasks, stats: ReadStats, costs: dict[str, StepCost]
    ) -> Future[Tasks | None]:
        parcel = self.leaf.pack([self.leaf.sent(t) for t in tasks if not t.is_done])
        return self.link.submit(self._read(tasks, parcel, stats, costs))

    async def _read(
        self,
        tasks: Tasks,
        parcel: Parcel | None,
        stats: ReadStats,
        costs: dict[str, StepCost],
    ) -> Tasks | None:
        if parcel is None:
            return None
        link, sent = self.link, [task for task in tasks if not task.is_done]
        try:
            with link.lending(_LentFilters(sent)) as filters:
                calls = link.proxy(ScanCalls)
                found = await calls.read(self.leaf.tenant, parcel, filters)
        except (LokiError, OSError) as error:
            _log.debug("a worker has not evaluated its tasks", reason=str(error))
            return None
        done = {}
        for task, partials in zip(sent, found.partials, strict=True):
            streams = task.fragment.streams
            streams = task.relabel(streams) if task.relabel else streams
            done[task] = task.done(task.access, *_with_streams(partials, streams))
        stats.add(found.stats)
        stats.shards += 1
        costs.update(found.costs)
        return [done.get(task, task) for task in tasks]


@dataclass(frozen=True, slots=True)
class ScanCalls:
    """The worker's end."""

    link: Link
    references: References
    reader: PackReader
    executor: QueryExecutor
    memory: QueryMemory

    async def read(self, tenant: str, parcel: Parcel, filters: int) -> _Results:
        """Raises: Overloaded without waiting for memory, which the caller may hold."""

        async def attempt(memory: Reservation) -> _Results:
            with Job(tenant), QueryContext(tenant, memory=memory) as context:
                run = partial(self._read, parcel, filters, context)
                try:
                    return await self.executor.coordinate_served(tenant, run)
                except OutOfBudget:
                    raise Overloaded("queries have no memory left") from None

        return await self.memory.run(tenant, attempt)

    def _read(self, parcel: Parcel, filters: int, context: QueryContext) -> _Results:
        own: _Leaf
        sent: Sequence[_SentTask]
        own, sent = self.references.unpack(parcel)
        threads = self.executor.threads_of(context.tenant)._replace(delegates=None)
        run = LeafRun(own.leaf, context, threads)
        run.scan_bytes = own.scan_bytes
        proxy = self.link.proxy(_LentFilters, filters)
        tasks = []
        for number, rows in enumerate(self._fragments_of(sent, own.footers)):
            task, _, _, is_searched, may_repeat = sent[number]
            columns = replace(task.columns, search=own.search if is_searched else None)
            task = replace(task, fragment=rows, columns=columns, source=number)
            duplicates = _CallersFilter(self.link, proxy, number)
            tasks.append(replace(task, duplicates=duplicates) if may_repeat else task)
        partials: list[list[object]] = [[] for _ in sent]
        for task in run.read(own.steps, tasks):
            partials[task.source] += _with_streams(task.partials or (), ())
        return _Results(partials, run.stats, run.costs.by_name)

    def _fragments_of(
        self, sent: Sequence[_SentTask], footers: Footers
    ) -> Iterator[Fragment]:
        """Raises: DataUnreadable, Unavailable."""
        copies = CopyReader(self.reader.caches)
        refs = [*{each.pack: None for each in sent if each.pack and not each.copy}]
        found = footers.footers_of(self.reader, refs, ReadStats())
        footer_of = dict(zip(refs, found, strict=True))
        for task, ref, path, _, _ in sent:
            if ref is None:
                yield task.fragment
                continue
            copies.paths[ref.key] = path
            footer = copies.opened(ref.key).footer if path else footer_of[ref]
            if footer is None:
                raise DataUnreadable(f"pack {ref.key} cannot be opened")
            rows = replace(cast("PackSelection", task.fragment), footer=footer)
            yield RowGroups(copies if path else self.reader, ref, rows)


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


def _leaf_of(tenant: str, spec: LeafSpec) -> _Leaf:
    plan = spec.query.plan(with_tenants_apart(tenant, parse(spec.query.text)))
    planned = plan.leaves[spec.leaf]
    leaf = LeafScan(planned.scan, planned.evaluator, plan.early_stop)
    steps = reading_steps_of(leaf, Shapes(leaf))
    return _Leaf(leaf, with_search(leaf.scan).search, Footers(), steps, ScanBytes())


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
