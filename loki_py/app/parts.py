"""What the components of a process share, and what each brings to it."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from prometheus_client import CollectorRegistry, Counter
from starlette.types import ASGIApp

from loki_py.api.context import ApiContext
from loki_py.app.machine import instance_id_of, memory_bytes, with_bounded_heads
from loki_py.app.member_settings import index_lag_ns, is_clustered
from loki_py.app.stores import WiredStore, store_of
from loki_py.config.limits import Overrides
from loki_py.config.schema import Config
from loki_py.deletion.in_force import RemovalsInForce
from loki_py.deletion.service import Deletions
from loki_py.deletion.store import DeleteStore
from loki_py.distributor.backfill import Backfill, BackfillSink
from loki_py.distributor.hidden import HiddenEntries
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.service import Distributor
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.service import Ingester, IngesterSettings
from loki_py.kv.news import TenantNews
from loki_py.model.components import EntrySink, LocalCopies
from loki_py.patterns.scrub import PatternScrubber
from loki_py.patterns.service import PatternService
from loki_py.patterns.store import PatternStore, UnstoredCounts
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.memory import QueryMemory
from loki_py.querier.result_cache import ResultCache
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.federation import FederatedOverrides, FederatedSources
from loki_py.querier.sources.packs import StoreReader
from loki_py.runtime.certificates import ServerCertificates
from loki_py.runtime.clock import Clock
from loki_py.runtime.lifecycle import Hooks, ReadinessCheck, Service
from loki_py.runtime.overrides import FileOverrides
from loki_py.storage.filesystem import FilesystemStore

if TYPE_CHECKING:
    from loki_py.app.cluster import Cluster


@dataclass(frozen=True, slots=True)
class DeletionParts:
    """What deletes and expires entries, as queries and routes need it.

    Attributes:
        in_force: what queries leave out.
        deletions: takes the requests.
    """

    in_force: RemovalsInForce
    deletions: Deletions
    services: Mapping[str, Service] = field(default_factory=dict)


def deletion_parts_of(parts: "Parts") -> DeletionParts:
    store, overrides, clock = parts.store.store, parts.overrides, parts.clock
    requests, own = DeleteStore(store), parts.config.compactor
    in_force = RemovalsInForce(requests, overrides, clock)
    services, tell = parts.news_of("deletion", in_force.changed, in_force.all_changed)
    deletions = Deletions(
        requests, overrides, clock, own.cancel_ns, own.delete_interval_ns_max, tell
    )
    return DeletionParts(in_force, deletions, services)


@dataclass(frozen=True)
class Parts:
    """What the components of a process share, each constructed when first asked for.

    Attributes:
        roles: the names of the components that the process runs.
        certificates: of the HTTP side, None without TLS.
    """

    config: Config
    roles: frozenset[str]
    clock: Clock
    registry: CollectorRegistry
    overrides: FileOverrides
    api: ApiContext
    certificates: ServerCertificates | None

    @cached_property
    def instance_id(self) -> str:
        """The name of this process among the members of a cluster."""
        return instance_id_of(self.config.common.instance_id)

    @cached_property
    def store(self) -> WiredStore:
        return store_of(self.config, self.clock, self.registry)

    @property
    def ingester(self) -> Ingester | None:
        return self.own_ingester if "ingester" in self.roles else None

    @cached_property
    def own_ingester(self) -> Ingester:
        assert "ingester" in self.roles
        config = self.config
        settings = IngesterSettings(
            instance_id=self.instance_id,
            config=with_bounded_heads(config.ingester, memory_bytes()),
            wal_folder=Path(config.wal_directory),
            block_folder=Path(config.block_directory),
            flush_folder=Path(config.common.path_prefix) / "flush",
            index_lag_ns=index_lag_ns(config) if is_clustered(config) else 0,
            erase_delay_ns=config.compactor.grace_ns,
        )
        return Ingester(
            settings,
            store=self.store.store,
            overrides=self.overrides,
            clock=self.clock,
            metrics=IngesterMetrics(self.registry),
            patterns=self._patterns if config.pattern_ingester.enabled else None,
        )

    @property
    def _sink(self) -> EntrySink:
        return self.cluster.sink if self.cluster else self.own_ingester

    @cached_property
    def _push_metrics(self) -> DistributorMetrics:
        return DistributorMetrics(self.registry)

    @cached_property
    def hidden_entries(self) -> HiddenEntries:
        assert self.deletion is not None
        return HiddenEntries(
            self._sink, self.deletion.in_force, self._push_metrics, self.clock
        )

    @cached_property
    def distributor(self) -> Distributor:
        return Distributor(
            self.hidden_entries if self.deletion else self._sink,
            overrides=self.overrides,
            clock=self.clock,
            metrics=self._push_metrics,
        )

    @cached_property
    def backfill(self) -> Backfill:
        """The way in for the backfill route and for the feeder."""
        cluster = self.cluster
        live = self.distributor if "distributor" in self.roles else None
        return Backfill(
            cluster.backfill_sink if cluster else BackfillSink(self.own_ingester),
            overrides=self.overrides,
            removals=self.deletion.in_force if self.deletion else None,
            metrics=self._push_metrics,
            clock=self.clock,
            live_pushes=lambda: live.pushes_count if live else 0,
        )

    @property
    def local_copies(self) -> LocalCopies:
        """What all ingesters hold outside the object store."""
        return self.cluster.copies if self.cluster else self.own_ingester

    @cached_property
    def pattern_scrubber(self) -> PatternScrubber:
        return PatternScrubber(self.store.store)

    @cached_property
    def pattern_store(self) -> PatternStore:
        return PatternStore(self.store.reads)

    @cached_property
    def _pattern_disk(self) -> FilesystemStore:
        return FilesystemStore(Path(self.config.pattern_directory))

    @cached_property
    def _patterns(self) -> PatternService:
        left_out = Counter(
            "loki_py_pattern_lines_left_out",
            "Lines that were not looked at for patterns, nor others in their place.",
            registry=self.registry,
        )
        return PatternService(
            self.clock,
            self.pattern_store,
            UnstoredCounts(self._pattern_disk),
            writer=self.instance_id,
            left_out=left_out.inc,
        )

    async def start_patterns(self) -> None:
        if self.ingester is not None:
            await asyncio.to_thread(self._pattern_disk.start)
            await self._patterns.start()

    async def stop_patterns(self) -> None:
        if self.ingester is not None:
            await self._patterns.stop()
        self.pattern_store.close()

    @cached_property
    def cluster(self) -> "Cluster | None":
        if not is_clustered(self.config):
            return None
        # Only a cluster needs gRPC, and a start without it is shorter.
        from loki_py.app.cluster import Cluster  # noqa: PLC0415

        return Cluster(
            self.config,
            self.clock,
            self.instance_id,
            ingester=self.ingester,
            overrides=self.overrides,
            registry=self.registry,
        )

    @cached_property
    def reader(self) -> StoreReader:
        limits_of = self.overrides.limits_of
        reader = StoreReader(
            self.store.reads,
            self.clock,
            ahead_ns=lambda tenant: limits_of(tenant).creation_grace_ns,
        )
        if self.ingester is not None:
            self.ingester.on_flushed(reader.index.index_added)
        return reader

    @cached_property
    def executor(self) -> QueryExecutor:
        return QueryExecutor(
            threads_count=self.config.querier.threads_count,
            concurrent_max=self.config.querier.concurrent_max,
            outstanding_max=self.config.frontend.outstanding_max,
        )

    @cached_property
    def query_memory(self) -> QueryMemory:
        """What running queries may hold together."""
        chosen = self.config.querier.memory_bytes_max
        return QueryMemory(chosen or memory_bytes() // 2)

    @cached_property
    def deletion(self) -> DeletionParts | None:
        """What deletes and expires entries, None if the settings turn it off."""
        return (
            deletion_parts_of(self) if self.config.compactor.retention_enabled else None
        )

    @cached_property
    def sources(self) -> Sources:
        """Where queries find entries: in ingesters and in the object store."""
        several = self.config.querier.takes_several_tenants
        kind = FederatedSources if several else Sources
        removals = self.deletion.in_force if self.deletion else None
        if self.cluster is not None:
            source = self.cluster.source
            return kind([source], self.reader, source.suspect, removals)
        return kind([self.own_ingester], self.reader, removals=removals)

    @property
    def query_limits(self) -> Overrides:
        """The limits of a query, which may be about several tenants."""
        several = self.config.querier.takes_several_tenants
        return FederatedOverrides(self.overrides) if several else self.overrides

    @cached_property
    def results(self) -> ResultCache:
        return ResultCache(self.store.shared, clock=self.clock)

    def new_querier(self, limits: Overrides, **options: Any) -> Querier:
        """Return a querier that shares sources, threads and memory with the others."""
        options["memory"] = self.query_memory
        return Querier(self.sources, self.executor, limits, self.clock, **options)

    def news_of(
        self,
        topic: str,
        changed: Callable[[str], None],
        all_changed: Callable[[], None],
    ) -> tuple[Mapping[str, Service], Callable[[str], Awaitable[None]]]:
        """Return services, and a function that calls `changed` in every process."""

        async def tell_ourselves(tenant: str) -> None:
            changed(tenant)

        if self.cluster is None:
            return {}, tell_ourselves
        kv, key = self.cluster.kv, f"{self.config.common.ring.kvstore.prefix}{topic}s"
        news = TenantNews(kv, key, changed=changed, all_changed=all_changed)
        return {f"{topic}-news": news}, news.tell

    @property
    def query_services(self) -> Mapping[str, Service]:
        """The services that every component with a querier needs."""
        executor, reader = self.executor, self.reader

        async def start() -> None:
            executor.serve_loop()  # `to_thread` then uses the threads of the tenant

        async def stop() -> None:
            for close in (executor.close, reader.close):
                await asyncio.to_thread(close)  # it may wait for the event loop

        deletion = self.deletion.services if self.deletion else {}
        return {**deletion, "querier": Hooks(start, stop)}

    async def flush(self) -> None:
        await self.own_ingester.flush()


@dataclass(frozen=True, slots=True)
class Brought:
    """What a component brings to its process.

    Attributes:
        services: started in this order, and stopped in reverse.
        checks: say why the component is not ready.
        asked: what its routes get from `api.dependencies.component`, by name.
        pushes: applications that read their request bodies themselves, by path.
    """

    services: Mapping[str, Service]
    checks: Sequence[ReadinessCheck] = ()
    asked: Mapping[str, object] = field(default_factory=dict)
    pushes: Mapping[str, ASGIApp] = field(default_factory=dict)
