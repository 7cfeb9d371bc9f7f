"""Construct a worker: a distributor and a querier whose ingesters are the main process.

`worker_server` gives it connections; the simulator calls its application directly.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from importlib.metadata import version as version_of
from pathlib import Path

from starlette.types import ASGIApp

from loki_py.api.auth.tenants import TenancyKeeper
from loki_py.api.backends import Backends
from loki_py.api.context import ApiContext, Process
from loki_py.api.front import Front
from loki_py.api.query.routers import READS
from loki_py.api.server.application import ApiServer
from loki_py.app.base import Base
from loki_py.app.checks.limit_checks import overrides_of
from loki_py.app.children.pool import (
    IS_RUNNING,
    OVERRIDES,
    OWN_QUERIER,
    QUERIERS,
    mirror_settings,
)
from loki_py.app.deletion import deletion_of
from loki_py.app.distributor import distributor_component
from loki_py.app.environment import Environment
from loki_py.app.ingester import Ingesters, query_resources_of
from loki_py.app.querier import ReadPath, querier_component
from loki_py.app.security import security_of, sites_of
from loki_py.app.stores import ledger_of, store_of
from loki_py.app.tenancy import tenancy_for
from loki_py.base.runtime.lifecycle import Lifecycle
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.runtime.loop_lag import LoopLag
from loki_py.base.runtime.metrics import log_events_of, new_registry
from loki_py.base.runtime.mirror import Mirror
from loki_py.base.runtime.supervisor import Supervisor
from loki_py.base.runtime.tasks import Tasks, supervise
from loki_py.distributor.rate_limits import Rates
from loki_py.distributor.refusal_log import RefusalLog
from loki_py.errors import ConfigInvalid
from loki_py.ingester.flush.flusher import Flusher
from loki_py.model.backfill import BACKFILL_PATH
from loki_py.querier.exec.shards import QueryShards
from loki_py.querier.history import QueryHistory
from loki_py.querier.running import RunningQueries
from loki_py.querier.service import Querier
from loki_py.querier.tail.service import TailSlots
from loki_py.workers.link import Link
from loki_py.workers.metrics import Samples, samples_of
from loki_py.workers.packs import PackCalls
from loki_py.workers.panels import PanelCalls, PanelRouter
from loki_py.workers.pool import Setup, Worker, WorkerCalls
from loki_py.workers.pushes import MainSink
from loki_py.workers.quotas import QuotaTable
from loki_py.workers.reads import MainSource, ReadCalls, RelayedPeer, View
from loki_py.workers.references import References
from loki_py.workers.requests import WorkerFront
from loki_py.workers.scans import ScanCalls, ScanDelegates
from loki_py.workers.tails import FeedCalls, MainFeed

SWEEP_S = 1.0
"""How soon a worker unmaps the files and the memory that their owner has dropped."""


class WiredWorker:
    """A `pool.WorkerCalls`. It keeps nothing durable, so its services need no stop.

    Attributes:
        app: serves all HTTP requests, and `front` those that stay in this process.
        stopping: set when the worker should `retire`.

    Raises: ConfigInvalid, OSError.
    """

    def __init__(
        self, setup: Setup, main: Link, log_level: LogLevel, environment: Environment
    ) -> None:
        if (version := version_of("loki-py")) != setup.version:
            raise ConfigInvalid(f"version {version} was installed; restart the store")
        self._main, self._main_reads = main, main.proxy(ReadCalls)
        self._peers: dict[int, Link] = {}
        self._tasks, self.stopping = Tasks(), asyncio.Event()
        self._references = References(partial(RelayedPeer, self._main_reads))
        self.base = base = _base_of(setup, main, environment)
        base.registry.register(log_events_of(log_level))
        mirror_settings(base, log_level)
        security = security_of(base, lambda: True)  # `WorkerFront` checks it
        self.certificates = security.certificates.http
        self._ingesters = ingesters = self._ingesters_of(base)
        self._reads = reads = ReadPath(
            base, ingesters, deletion_of(base, None), self._main_reads.note_vanished
        )
        self._queriers = _queriers_of(ingesters, reads)
        router = PanelRouter(setup.number, self._peers, base.clock)
        querier = querier_component(base, ingesters, reads, router.forward)
        supervisor = Supervisor(base.registry, lambda _: self.stop())
        services, pushes = {"supervisor": supervisor, **querier.services}, {}
        if "distributor" in base.roles:
            distributor = distributor_component(
                base, ingesters, reads.deletion, security.api
            )
            services |= distributor.services
            pushes = dict(distributor.backend.routes)
            del pushes[BACKFILL_PATH]  # the store takes one import at a time
        self._lifecycle = Lifecycle(services)
        process = Process(
            base.config, version, base.registry, self._lifecycle, log_level
        )
        backends = Backends(process, base.overrides, querier=querier.backend)
        self.front = _front_of(base, backends, security.api, pushes)
        self.app = WorkerFront(
            self.front, main, lambda: base.mirror.received[IS_RUNNING]
        )
        base.mirror.apply(setup.mirrored)

    async def start(self) -> None:
        """Start the services, and take the calls of the main process."""
        base, main = self.base, self._main
        await self._lifecycle.start()
        self._tasks.add(supervise(self._sweep_forever, "sweep", is_essential=True))
        folder = Path(base.config.common.path_prefix) / "flush"
        flusher = Flusher(base.store.store, base.instance_id, folder)
        self._packs = PackCalls(main, self._references, flusher)
        main.serve(PackCalls, self._packs)
        calls: WorkerCalls = self
        main.serve(WorkerCalls, calls)
        main.serve(RunningQueries, base.queries)
        self._serve_scans(main)

    def link_to(self, number: int) -> Link:
        """Return a link for another worker, which the caller connects."""
        link = Link()
        link.serve(PanelCalls, PanelCalls(link, self._queriers, self.base.clock))
        self._serve_scans(link)
        self._tasks.start(self._use(number, link))
        return link

    async def retire(self) -> None:
        """Wait for the stop, and then until we get no more connections."""
        await self.stopping.wait()
        await self._main.proxy(Worker).retire()

    async def finish(self) -> None:
        """After the last request, finish the packs of a flush and report the counts."""
        await self._packs.finish()
        await self._main.proxy(Worker).refresh_samples()

    async def update(self, changed: Mapping[str, object]) -> None:
        self.base.mirror.apply(changed)
        if OVERRIDES in changed:
            self.base.queries.stop_blocked(self.base.overrides)

    async def samples(self) -> Samples:
        return samples_of(self.base.registry)

    def index_changed(self, tenant: str) -> None:
        self._reads.reader.index.refresh_listing(tenant)

    def deletions_changed(self, tenant: str | None) -> None:
        if tombstones := self._reads.deletion.tombstones:
            tombstones.changed(tenant)

    def stop(self) -> None:
        self.stopping.set()

    def _serve_scans(self, link: Link) -> None:
        executor, memory = self._ingesters.executor, self._ingesters.memory
        link.serve(
            ScanCalls,
            ScanCalls(link, self._references, self._reads.reader, executor, memory),
        )

    async def _use(self, number: int, link: Link) -> None:
        self._peers[number] = link
        await link.closed.wait()
        if self._peers.get(number) is link:
            del self._peers[number]

    async def _sweep_forever(self) -> None:
        while True:
            await asyncio.sleep(SWEEP_S)
            for generation in await asyncio.to_thread(self._references.sweep):
                await self._main_reads.note_damaged(generation)

    def _ingesters_of(self, base: Base) -> Ingesters:
        main, calls = self._main, self._main_reads
        delegates = ScanDelegates(self._peers, self._references, takes_share=True)
        executor, memory = query_resources_of(base, delegates)
        source_of = partial(MainSource, calls, self._references, executor)

        def queriers() -> list[RelayedPeer]:
            return [RelayedPeer(calls, name) for name in base.mirror.received[QUERIERS]]

        own_id = base.mirror.received[OWN_QUERIER]
        return Ingesters(
            sink=MainSink(main),
            rates=main.proxy(Rates),
            source=source_of("complete"),
            backlog_source=source_of("backlog"),
            partial_source=source_of("partial"),
            on_lost=calls.note_lost,
            feed=MainFeed(main.proxy(FeedCalls)),
            tail_slots=main.proxy(TailSlots),
            executor=executor,
            memory=memory,
            shards=QueryShards(own_id, queriers, base.clock) if own_id else None,
        )


def _base_of(setup: Setup, main: Link, environment: Environment) -> Base:
    config, registry = setup.config, new_registry(setup.version)

    def check_in_main() -> bool:
        return main.submit(main.proxy(ReadCalls).check_store()).result()

    store = store_of(config, environment, registry, check_in_main=check_in_main)
    history = main.proxy(QueryHistory)
    return Base(
        config=config,
        roles=setup.roles & {"distributor", "querier"},
        environment=environment,
        instance_id=setup.instance_id,
        registry=registry,
        overrides=overrides_of(config, registry),
        store=store,
        ledger=ledger_of(config, store, environment.clock),
        refusals=main.proxy(RefusalLog),
        history=history,
        queries=RunningQueries(environment.clock, setup.instance_id, history.note),
        tenancy=replace(tenancy_for(config), keeper=main.proxy(TenancyKeeper)),
        loop_lag=LoopLag(registry),
        mirror=Mirror(dict(setup.mirrored)),
        quotas=QuotaTable(setup.quotas).quotas_of(setup.number),
        main=main,
    )


def _queriers_of(ingesters: Ingesters, reads: ReadPath) -> Mapping[View, Querier]:
    querier = reads.new_querier(reads.limits, shards=ingesters.shards)
    allowing_partial = querier.allowing_partial(ingesters.partial_source)
    return {"complete": querier, "partial": allowing_partial}


def _front_of(
    base: Base, backends: Backends, api: ApiContext, pushes: Mapping[str, ASGIApp]
) -> Front:
    routes = ApiServer(
        READS if "querier" in base.roles else (),
        backends,
        pushes,
        api,
        version=backends.process.version,
        has_route=lambda route: route.gate.has_tenant,
    )
    return Front(lambda: routes, pushes, api, early={}, sites=sites_of(base.config))
