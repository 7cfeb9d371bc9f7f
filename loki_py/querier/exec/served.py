"""Evaluate leaves for queriers in other processes: over an ingester, or over packs.

These leaves are planned and run like local leaves, but on separate threads, because the
threads of this process's own queries may themselves be waiting for other processes.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.cluster.replicas.outbox import Take, responses
from loki_py.cluster.replicas.partials import leaf_spec_of
from loki_py.cluster.replicas.serving import Scoped
from loki_py.logql.exec.range_leaf import RangePartial, joined
from loki_py.logql.parser import parse
from loki_py.logql.plan import LogPlan
from loki_py.logql.query_spec import LeafSpec
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.exec.leaf_run import LeafRun
from loki_py.querier.plan.planner import LeafScan, Planner
from loki_py.querier.plan.tasks import TenantFragments
from loki_py.querier.result_cache import ResultCache
from loki_py.querier.sources.catalog import Sources
from loki_py.scan.duplicates import DuplicateFilter
from loki_py.scan.spec import ReadStats
from loki_py.wire.messages import PacksRequest

SENT_SAMPLES = 50_000
"""The number of samples collected before they are sent; sending a small batch costs as
much as sending a large batch."""

SHARDS_MAX = 8
"""Maximum number of shards that are evaluated for other queriers at once."""


class ServedLeaves:
    """Evaluates the leaves that other processes request; a `LeafRunner`."""

    def __init__(self, results: ResultCache | None = None) -> None:
        self._results = results or ResultCache()
        self._executor = QueryExecutor(
            threads_count=0, concurrent_max=0, outstanding_max=0
        )

    async def run(self, scoped: Scoped, spec: LeafSpec, take: Take) -> ReadStats:
        found = TenantFragments(
            [*scoped.fragments.values()], restrictions=scoped.restrictions
        )
        return await self.evaluate(found, spec, take, scoped.duplicates)

    async def evaluate(
        self,
        found: TenantFragments,
        spec: LeafSpec,
        take: Take,
        duplicates: DuplicateFilter | None = None,
    ) -> ReadStats:
        """Evaluate a leaf and pass its partial results to `take`; see `LeafRunner`."""
        threads = self._executor.threads_of("")

        def scan(context: QueryContext) -> ReadStats:
            expr = parse(spec.query.text)
            plan, samples = spec.query.plan(expr, series_max=0), _SampleSender(take)
            planned = plan.leaves[spec.leaf]
            cache = self._results.of_leaf(spec.query, expr, spec.leaf)
            leaf = LeafScan(
                planned.scan, planned.evaluator, plan.early_stop, cache=cache
            )
            add = None if isinstance(plan, LogPlan) else samples.add
            run = LeafRun(leaf, context, threads, add)
            planner = Planner(leaf, found, run.stats, duplicates)
            run.scan([planner], planner.unopened(planner.packs))
            if isinstance(plan, LogPlan):
                for partial in plan.leaf.evaluator.collected():
                    take(partial)
            samples.send()
            return run.stats

        with QueryContext("") as context:
            return await self._executor.coordinate("", lambda: scan(context))

    def close(self) -> None:
        self._executor.close()


class _SampleSender:
    """Sends the partial results of a range aggregation, joined into batches."""

    def __init__(self, take: Take) -> None:
        self._take = take
        self._waiting: list[RangePartial] = []
        self._count = 0

    def add(self, partial: Sequence[RangePartial]) -> None:
        self._waiting += partial
        self._count += sum(len(each.block.series) for each in partial)
        if self._count >= SENT_SAMPLES:
            self.send()

    def send(self) -> None:
        if self._waiting:
            self._take((joined(self._waiting),))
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
        self._leaves.close()

    def map_packs(self, request: PacksRequest, _: memoryview) -> AsyncIterator[bytes]:
        """Send the partial results of some packs."""
        spec = leaf_spec_of(request.question)

        async def evaluate(take: Take) -> ReadStats:
            scan, keys = spec.scan(), frozenset(request.packs)
            policy = {request.tenant: request.restrictions}
            sources = replace(self._sources, policy=policy)
            found = await sources.select_packs(request.tenant, scan, keys)
            return await self._leaves.evaluate(found, spec, take)

        return responses(request.tenant, self._slots, evaluate)
