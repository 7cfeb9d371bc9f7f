"""Construct the querier of a process, and the read path shared with the ruler."""

import asyncio
from collections.abc import Callable, Mapping

from prometheus_client import Counter

from loki_py.analysis.insights.service import InsightQuerier
from loki_py.analysis.patterns.querier import PatternQuerier
from loki_py.analysis.saved_views import SavedViews
from loki_py.analysis.usage import StorageUsage
from loki_py.api.backends import QuerierBackend
from loki_py.app.base import Base, Component
from loki_py.app.deletion import Deletion
from loki_py.app.ingester import Ingesters
from loki_py.app.member.settings import index_lag_ns
from loki_py.base.runtime.lifecycle import Hooks, Service
from loki_py.base.time_units import NS_PER_S
from loki_py.config.limits import Overrides
from loki_py.querier.exec.served import ServedLeaves, ShardCalls
from loki_py.querier.exec.shards import QueryShards
from loki_py.querier.limits import oldest_ns_of
from loki_py.querier.metadata.service import IndexQuerier
from loki_py.querier.metrics import QueryMetrics
from loki_py.querier.result_cache import ResultCache
from loki_py.querier.service import Forward, Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.federation import FederatedOverrides, FederatedSources
from loki_py.querier.sources.packs import StoreReader
from loki_py.querier.tail.service import TailMetrics, TailQuerier


class ReadPath:
    """The sources, threads, memory and result cache of all queries of a process.

    Attributes:
        services: needed by every component that runs queries.
    """

    def __init__(
        self,
        base: Base,
        ingesters: Ingesters,
        deletion: Deletion,
        on_vanished: Callable[[str], None],
    ) -> None:
        own, limits_of = base.config.querier, base.overrides.limits_of
        self._clock = base.clock
        self.limits: Overrides = base.overrides
        if own.takes_several_tenants:
            self.limits = FederatedOverrides(base.overrides)
        self.deletion = deletion
        self.reader = StoreReader(
            base.store.reads,
            base.clock,
            ahead_ns=lambda tenant: limits_of(tenant).creation_grace_ns,
            caches=ingesters.caches,
            ledger=base.ledger,
        )
        if ingesters.own is not None:
            ingesters.own.on_flushed(self.reader.index.index_added)
        kind = FederatedSources if own.takes_several_tenants else Sources
        self.executor, self._memory = ingesters.executor, ingesters.memory
        self._is_serving = bool(ingesters.cluster and ingesters.own)
        lag_ns = index_lag_ns(base.config) if base.config.is_clustered else 0
        self.sources = kind(
            [ingesters.source],
            self.reader,
            ingesters.on_lost,
            deletion.tombstones,
            on_vanished=on_vanished,
            index_lag_s=lag_ns / NS_PER_S,
            coordinate=self.executor.coordinate,
            oldest_ns_of=lambda tenant: oldest_ns_of(
                limits_of(tenant), now_ns=base.clock.now_ns()
            ),
        )
        self.results = ResultCache(base.store.shared, clock=base.clock)
        slots = None if base.main else self.executor.slots
        self._metrics = QueryMetrics(base.registry, slots, self._memory, self.results)
        self.services: Mapping[str, Service] = {
            **deletion.services,
            "querier": Hooks(self._start, self._stop),
        }

    def new_querier(
        self,
        limits: Overrides,
        *,
        shards: QueryShards | None = None,
        forward: Forward | None = None,
    ) -> Querier:
        return Querier(
            self.sources,
            self.executor,
            limits,
            self._clock,
            results=self.results,
            memory=self._memory,
            shards=shards,
            metrics=self._metrics,
            forward=forward,
        )

    async def _start(self) -> None:
        self.executor.serve_loop()  # makes `to_thread` use the tenant's pool threads

    async def _stop(self) -> None:
        # Use threads, because `close` waits for work that may need the event loop.
        if not self._is_serving:  # else the gRPC server needs it, and closes it later
            await asyncio.to_thread(self.executor.close)
        await asyncio.to_thread(self.reader.close)


def querier_component(
    base: Base,
    ingesters: Ingesters,
    reads: ReadPath,
    forward: Forward | None = None,
) -> Component[QuerierBackend]:
    own, overrides, clock = base.config.querier, base.overrides, base.clock
    cluster, executor = ingesters.cluster, reads.executor
    limits = reads.limits
    querier = reads.new_querier(limits, shards=ingesters.shards, forward=forward)
    backlogs = reads.new_querier(overrides).reading(ingesters.backlog_source)
    tails = TailQuerier(
        ingesters.feed,
        backlogs,
        executor,
        overrides,
        clock,
        TailMetrics(base.registry),
        own.tail_ns_max,
        slots=ingesters.tail_slots,
    )
    left_out = Counter(
        "loki_py_pattern_lines_left_out",
        "Lines of the rarest patterns, for which a response had no room.",
        registry=base.registry,
    )
    patterns = PatternQuerier(querier, left_out.inc)
    backend = QuerierBackend(
        querier,
        IndexQuerier(querier, executor, limits, clock),
        InsightQuerier(querier, executor, limits, clock),
        tails,
        patterns if base.config.pattern_ingester.enabled else None,
        reads.deletion.requests,
        lake=base.store.store,
        views=SavedViews(base.store.store, clock),
        usage=StorageUsage(
            base.store.store,
            reads.reader.index,
            querier.allowing_partial(ingesters.partial_source),
        ),
        partial_source=ingesters.partial_source,
    )
    if cluster is None:
        return Component(backend, reads.services)
    leaves = ServedLeaves(executor, ingesters.memory, reads.results, ingesters.caches)
    services = {**reads.services, "querier-clients": cluster.querier_pool}
    return Component(backend, services, calls=[ShardCalls(reads.sources, leaves)])
