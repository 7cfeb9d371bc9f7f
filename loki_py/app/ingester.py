"""Construct the ingester of a process, and the view of all ingesters."""

import asyncio
import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from loki_py.app.base import Base, Component
from loki_py.app.children.worker_settings import threads_count_of
from loki_py.app.machine import with_bounded_heads
from loki_py.app.member.membership import Shutdown
from loki_py.app.member.settings import disk_folders_of, index_lag_ns
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.lifecycle import Hooks, Service
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.cluster.protocols import (
    EntryFeed,
    EntrySink,
    EntrySource,
    LocalCopies,
)
from loki_py.config.schema import Config
from loki_py.datadir.installation import id_in_directory
from loki_py.datadir.volumes import WAY_BACK, Volumes
from loki_py.deletion.removals import Removals
from loki_py.distributor.rate_limits import Rates
from loki_py.errors import LokiError
from loki_py.holders.claims.vouchers import remove_vouchers
from loki_py.holders.history import History
from loki_py.holders.history_files import HistoryFiles
from loki_py.ingester.admission import OwnershipOf, owns_everything
from loki_py.ingester.intake import Claimant
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.service import Ingester, IngesterSettings
from loki_py.model.losses import Loss
from loki_py.querier.exec.division import Delegates
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.exec.shards import QueryShards
from loki_py.querier.memory import QueryMemory
from loki_py.querier.plan.pack_caches import PackCaches
from loki_py.querier.tail.service import TailSlots
from loki_py.storage.abc import ObjectStore

if TYPE_CHECKING:
    from loki_py.app.member.cluster import Cluster

_log = logger_of("ingester")


@dataclass(frozen=True, slots=True, kw_only=True)
class Ingesters:
    """One interface to all ingesters: in a single process, a cluster or a worker.

    Attributes:
        own: the ingester of this process, if it has one.
        cluster: None for a single process, and for a worker.
        backlog_source, partial_source: read for new tails, and for partial responses.
        on_lost: see `Sources`.
        executor, memory, caches: for all query work of the process, also that of its
            ingester for other processes.
    """

    own: Ingester | None = None
    cluster: Cluster | None = None
    sink: EntrySink
    rates: Rates
    source: EntrySource
    backlog_source: EntrySource
    partial_source: EntrySource | None = None
    on_lost: Callable[[str], None] | None = None
    feed: EntryFeed
    tail_slots: TailSlots = field(default_factory=TailSlots)
    executor: QueryExecutor
    memory: QueryMemory
    caches: PackCaches = field(default_factory=PackCaches)
    shards: QueryShards | None = None

    @property
    def copies(self) -> LocalCopies:
        found = self.cluster.replicas.copies if self.cluster else self.own
        assert found is not None
        return found


def query_resources_of(
    base: Base, delegates: Delegates | None
) -> tuple[QueryExecutor, QueryMemory]:
    querier = base.config.querier
    executor = QueryExecutor(
        threads_count=threads_count_of(base.config),
        concurrent_max=querier.concurrent_max,
        outstanding_max=base.config.frontend.outstanding_max,
        slots=base.main.proxy(FairSemaphore) if base.main else None,
        delegates=delegates,
    )
    total_bytes = querier.memory_bytes_max or base.environment.memory_bytes() // 2
    return executor, QueryMemory(total_bytes, new_quota=base.quotas.queries)


def ingesters_of(base: Base) -> Ingesters:
    executor, memory = query_resources_of(
        base, base.workers.scans if base.workers else None
    )
    new_rates = partial(Rates, base.overrides, base.clock.monotonic_ns)
    if not base.config.is_clustered:
        own = _ingester_of(base, ownership=owns_everything, claims=None)
        return Ingesters(
            own=own,
            sink=own,
            rates=new_rates(),
            source=own,
            backlog_source=own,
            feed=own,
            executor=executor,
            memory=memory,
        )
    # Only a cluster needs gRPC, and startup is faster without importing it.
    from loki_py.app.member.cluster import cluster_of  # noqa: PLC0415

    cluster = cluster_of(base, partial(_ingester_of, base))
    return Ingesters(
        own=cluster.own.ingester if cluster.own else None,
        cluster=cluster,
        sink=cluster.replicas.sink,
        rates=new_rates(cluster.routing.rate_limiter),
        source=cluster.replicas.source,
        # A new tail gets no further copy of an entry that its hub has had before.
        backlog_source=cluster.replicas.source.waiting_for_all(),
        partial_source=cluster.replicas.source.allowing_partial(),
        on_lost=cluster.replicas.source.suspect,
        feed=cluster.replicas.feed,
        shards=cluster.query_shards(),
        executor=executor,
        memory=memory,
    )


def ingester_component(
    base: Base, ingester: Ingester, cluster: Cluster | None
) -> Component[Shutdown]:
    service = ingester if cluster else _alone(base, ingester)
    membership = cluster.membership if cluster else None
    shutdown = Shutdown(membership, ingester, base.environment.terminate)
    return Component(shutdown, {"ingester": service}, [ingester.reason_not_ready])


def remove_pattern_counts(config: Config) -> None:
    """Remove what 0.4.0 had not uploaded, because no delete request would find it."""
    for folder in Path(config.pattern_directory).glob("*/patterns"):
        shutil.rmtree(folder, ignore_errors=True)


def _alone(base: Base, ingester: Ingester) -> Service:
    """Return the ingester as the service of a single process, which has no ring."""
    volumes, store = Volumes(base.config), base.store.store

    def check_disk() -> None:
        now_ns, losses = base.clock.now_ns(), ingester.losses
        new_id, span = new_ulid(now_ns), losses.pushed_before(now_ns)
        for record in volumes.open(new_id):
            loss = Loss(record.path.name, record.problem, WAY_BACK, span=span)
            losses.add([loss], record.forget)
        id_in_directory(Path(base.config.common.path_prefix), new_id)  # for backups
        history = HistoryFiles(disk_folders_of(base.config))
        if of_others := history.note_running_alone():
            losses.add([of_others], history.delete)
        _withdraw_claims(store, history.stored)

    async def start() -> None:
        await asyncio.to_thread(check_disk)
        await ingester.start()

    async def stop() -> None:
        await ingester.stop()
        is_flushed = ingester.oldest_unflushed_ns() is None
        await asyncio.to_thread(volumes.close, is_flushed=is_flushed)

    return Hooks(start, stop)


def _withdraw_claims(store: ObjectStore, history: History) -> None:
    """Have a member's disk claim everything, since a single process makes no claims."""
    holder = history.keys.get(history.instance_id)
    try:
        if holder is not None and holder.disk_id:
            remove_vouchers(store, holder.disk_id)
    except LokiError as error:
        _log.warning("the claims of this disk are not withdrawn", reason=str(error))


def _ingester_of(
    base: Base,
    *,
    ownership: OwnershipOf,
    claims: Claimant | None,
) -> Ingester:
    config = base.config
    settings = IngesterSettings(
        instance_id=base.instance_id,
        config=with_bounded_heads(config.ingester, base.environment.memory_bytes()),
        wal_folder=Path(config.wal_directory),
        block_folder=Path(config.block_directory),
        flush_folder=Path(config.common.path_prefix) / "flush",
        index_lag_ns=index_lag_ns(config) if config.is_clustered else 0,
        erase_delay_ns=config.compactor.grace_ns,
        removals=Removals.of(config),
        ledger=base.ledger,
    )
    ingester = Ingester(
        settings,
        store=base.store.store,
        overrides=base.overrides,
        clock=base.clock,
        metrics=IngesterMetrics(base.registry),
        ownership=ownership,
        claims=claims,
        write_packs=base.workers.packs.write if base.workers else None,
    )
    base.store.watched.observe = ingester.audit.observe
    return ingester
