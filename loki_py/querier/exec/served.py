"""Evaluate leaves for queriers in other processes: over an ingester, or over packs.

These leaves are planned and run like local leaves, on the runners and within the memory
budget of this process.

Our own queries hold memory while they wait for other processes. If the work for those
processes had to wait for that memory, each would wait for the other. So that work has a
quota of its own, beside that of its tenant's queries.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import Any

from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.cluster.replicas.outbox import Take, responses
from loki_py.cluster.replicas.partials import check_plans, leaf_spec_of
from loki_py.cluster.replicas.serving import Scoped
from loki_py.logql.exec.range_leaf import RangePartial, joined
from loki_py.logql.parser import parse
from loki_py.logql.plan import LogPlan
from loki_py.logql.query_spec import LeafSpec
from loki_py.model.batch import EntryBatch
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.exec.leaf_run import LeafRun
from loki_py.querier.memory import QueryMemory, Reservation
from loki_py.querier.plan.pack_caches import PackCaches
from loki_py.querier.plan.tasks import LeafScan, TenantFragments
from loki_py.querier.result_cache import ResultCache
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.copy_reader import CopyReader
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.spec import ReadStats
from loki_py.wire.messages import PacksRequest

SENT_SAMPLES = 50_000
"""The number of samples that are joined into one batch; sending a small batch costs as
much as sending a large batch."""

SHARDS_MAX = 8
"""Maximum number of shards that are evaluated for other queriers at once."""


class ServedLeaves:
    """Evaluates and reads for other processes; a `LeafRunner`."""

    def __init__(
        self,
        executor: QueryExecutor,
        memory: QueryMemory,
        results: ResultCache | None = None,
        caches: PackCaches | None = None,
    ) -> None:
        self._caches = caches or PackCaches()
        self._executor = executor
        self._memory = memory
        self._results = results or ResultCache()

    async def call[T](self, tenant: str, work: Callable[[], T]) -> T:
        # The caller takes us for lost if we do not respond within its deadline.
        return await self._executor.call(work, tenant=tenant, is_urgent=True)

    def holding(
        self, tenant: str, read: Callable[[], EntryBatch]
    ) -> AbstractAsyncContextManager[EntryBatch]:
        async def attempt(memory: Reservation) -> EntryBatch:
            batch = await self.call(tenant, read)
            memory.set(read, batch.held_bytes)
            return batch

        return self._memory.holding(_quota_of(tenant), attempt)

    async def run(
        self, tenant: str, scoped: Scoped, spec: LeafSpec, take: Take
    ) -> ReadStats:
        found = TenantFragments(
            [*scoped.fragments.values()],
            restrictions=scoped.restrictions,
            copies=CopyReader(self._caches),
        )
        return await self.evaluate(tenant, found, spec, take, scoped.duplicates)

    async def evaluate(
        self,
        tenant: str,
        found: TenantFragments,
        spec: LeafSpec,
        take: Take,
        duplicates: DuplicateFilter | None = None,
    ) -> ReadStats:
        """Evaluate a leaf and pass its partial results to `take`; see `LeafRunner`."""
        threads = self._executor.threads_of(tenant)

        def scan(context: QueryContext) -> ReadStats:
            expr = parse(spec.query.text)
            plan = spec.query.plan(expr, series_max=0)
            planned = plan.leaves[spec.leaf]
            cache = self._results.of_leaf(spec.query, plan, spec.leaf)
            leaf = LeafScan(
                planned.scan, planned.evaluator, plan.early_stop, spec, cache
            )
            samples = _Samples(context.memory, leaf.evaluator.bytes_of)
            add = None if isinstance(plan, LogPlan) else samples.add
            run = LeafRun(leaf, context, threads, add)
            run.scan([run.plan(found, duplicates)])
            # Send only now: a scan that runs out of memory starts again.
            if isinstance(plan, LogPlan):
                for rows in plan.leaf.evaluator.collected():
                    take(rows)
            samples.send(take)
            return run.stats

        async def attempt(memory: Reservation) -> ReadStats:
            with QueryContext(tenant, memory=memory) as context:
                coordinate = self._executor.coordinate_served
                return await coordinate(tenant, lambda: scan(context))

        return await self._memory.run(_quota_of(tenant), attempt)

    def close(self) -> None:
        self._executor.close()


def _quota_of(tenant: str) -> str:
    return f"{tenant}/served"  # no tenant has a slash


class _Samples:
    """Holds the partial results of a range aggregation, joined into batches."""

    def __init__(
        self, memory: Reservation, bytes_of: Callable[[Sequence[RangePartial]], int]
    ) -> None:
        self._memory, self._bytes_of = memory, bytes_of
        self._batches: list[RangePartial] = []
        self._waiting: list[RangePartial] = []
        self._count = self._size_bytes = 0

    def add(self, partial: Sequence[RangePartial]) -> None:
        self._waiting += partial
        self._count += sum(len(each.block.series) for each in partial)
        self._size_bytes += self._bytes_of(partial)
        if self._count >= SENT_SAMPLES:
            self._join()
        self._memory.set(id(self), self._size_bytes)

    def send(self, take: Take) -> None:
        self._join()
        for batch in self._batches:
            take((batch,))

    def _join(self) -> None:
        if self._waiting:
            self._batches.append(joined(self._waiting))
            self._size_bytes += self._bytes_of(self._batches[-1:])
            self._size_bytes -= self._bytes_of(self._waiting)
        self._waiting, self._count = [], 0


class ShardCalls:
    """Evaluates packs for other queriers; a `dispatch.Calls`."""

    def __init__(self, sources: Sources, leaves: ServedLeaves) -> None:
        self._sources = sources
        self._leaves = leaves
        self._slots = FairSemaphore(SHARDS_MAX)

    def methods(self) -> Mapping[str, Any]:
        return {"MapPacks": self.map_packs}

    def close(self) -> None:
        """Do nothing; the threads are those of the querier, which may go on."""

    def map_packs(self, request: PacksRequest, _: memoryview) -> AsyncIterator[bytes]:
        """Send the partial results of some packs."""
        check_plans(request.evaluates)
        spec = leaf_spec_of(request.question)

        async def evaluate(take: Take) -> ReadStats:
            scan, keys = spec.scan(), frozenset(request.packs)
            policy = {request.tenant: request.restrictions}
            sources = replace(self._sources, policy=policy)
            found = await sources.select_packs(request.tenant, scan, keys)
            return await self._leaves.evaluate(request.tenant, found, spec, take)

        return responses(request.tenant, self._slots, evaluate)
