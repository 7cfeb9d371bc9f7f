"""Give the main process its pool of workers, and construct what it serves to them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from importlib.metadata import version as version_of
from weakref import WeakValueDictionary

from loki_py.api.auth.audit import AuditLog
from loki_py.api.auth.tenants import TenancyKeeper
from loki_py.api.context import Process
from loki_py.api.front import Front
from loki_py.app.base import Base
from loki_py.app.children.worker_settings import threads_count_of
from loki_py.app.credentials import Credentials
from loki_py.app.deletion import RecordedRetentions
from loki_py.app.ingester import Ingesters
from loki_py.app.security import Security
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.deletion.active import AcceptedRetentions
from loki_py.distributor.rate_limits import Rates
from loki_py.distributor.refusal_log import RefusalLog
from loki_py.querier.history import QueryHistory
from loki_py.querier.tail.service import TailSlots
from loki_py.wire.label_cache import LabelCache
from loki_py.workers.link import Link
from loki_py.workers.pool import Setup, WorkerPool
from loki_py.workers.pushes import PushCalls
from loki_py.workers.quotas import QuotaTable
from loki_py.workers.reads import ReadCalls
from loki_py.workers.requests import RequestCalls
from loki_py.workers.tails import FeedCalls

IS_RUNNING, OVERRIDES = "is running", "overrides"
QUERIERS, OWN_QUERIER = "queriers", "own querier"
"""Names in the mirror."""


def with_pool(base: Base) -> Base:
    spawn = partial(
        base.environment.spawn_worker, threads_count=threads_count_of(base.config)
    )
    table, version = (
        QuotaTable.new(int(base.config.server.workers)),
        version_of("loki-py"),
    )
    setup = Setup(base.config, version, base.instance_id, base.roles, table.address)
    pool = WorkerPool(setup, table, base.mirror, base.registry, spawn)
    return replace(base, workers=pool, quotas=table.quotas_of(0))


def mirror_settings(base: Base, log_level: LogLevel) -> None:
    """Add what can change while the store runs; `security` adds tokens and keys."""
    mirror, tenancy = base.mirror, base.tenancy
    mirror.add_files(OVERRIDES, base.overrides)
    mirror.add("log level", lambda: log_level.name, log_level.set)
    mirror.add("tenancy", lambda: tenancy.record, tenancy.follow)


def serve_workers(
    base: Base,
    process: Process,
    ingesters: Ingesters,
    security: Security,
    front: Front,
    on_vanished: Callable[[str], None],
) -> None:
    """Connect the pool to the components of the main process."""
    pool, labels = base.workers, LabelCache()
    assert pool is not None
    reads = _read_calls_of(base, pool, ingesters, on_vanished)
    retentions = RecordedRetentions(base, ingesters.cluster)

    def queriers() -> list[str]:
        shards = ingesters.shards if process.lifecycle.is_running else None
        peers = shards.peers() if shards and "querier" in base.roles else ()
        reads.peers.update((each.instance_id, each) for each in peers)
        return [each.instance_id for each in peers]

    mirror_settings(base, process.log_level)
    base.overrides.on_change.append(pool.send_changes)
    base.mirror.add(IS_RUNNING, lambda: process.lifecycle.is_running)
    base.mirror.add(QUERIERS, queriers)
    base.mirror.add(OWN_QUERIER, lambda: ingesters.shards and ingesters.shards.own_id)
    if ingesters.own is not None:
        ingesters.own.on_flushed(lambda tenant, *_: pool.index_changed(tenant))

    @contextmanager
    def serving(link: Link) -> Iterator[None]:
        link.serve(Rates, ingesters.rates)
        link.serve(FairSemaphore, ingesters.executor.slots)
        link.serve(TailSlots, ingesters.tail_slots)
        link.serve(RefusalLog, base.refusals)
        link.serve(QueryHistory, base.history)
        link.serve(TenancyKeeper, base.tenancy.keeper)
        link.serve(AcceptedRetentions, retentions)
        link.serve(AuditLog, security.api.audit)
        link.serve(Credentials, security.credentials)
        link.serve(PushCalls, PushCalls(link, ingesters.sink, labels))
        link.serve(ReadCalls, reads)
        link.serve(RequestCalls, RequestCalls(link, front, pool.synchronize))
        link.serve(FeedCalls, feeds := FeedCalls(ingesters.feed))
        try:
            yield
        finally:
            feeds.close_all()

    pool.serving, pool.is_stopping = serving, lambda: process.lifecycle.draining


def _read_calls_of(
    base: Base,
    pool: WorkerPool,
    ingesters: Ingesters,
    on_vanished: Callable[[str], None],
) -> ReadCalls:
    own, partial_source = ingesters.own, ingesters.partial_source
    return ReadCalls(
        sources={
            "complete": ingesters.source,
            "partial": partial_source or ingesters.source,
            "backlog": ingesters.backlog_source,
        },
        on_lost=ingesters.on_lost,
        on_vanished=on_vanished,
        on_damaged=own.note_damaged if own else lambda _: False,
        store_check=base.store.check,
        references=pool.references,
        executor=ingesters.executor,
        peers=WeakValueDictionary(),
    )
