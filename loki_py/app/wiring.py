"""Construct a process: its components, HTTP listeners, and the order of the start.

To add a component, add an item to `targets.COMPONENTS` and to `routes.ROUTERS`, a
function that returns a `Component`, and a field to `_Components` and to `Backends`.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from importlib.metadata import version as version_of
from pathlib import Path
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry
from starlette.types import ASGIApp, Receive, Scope, Send

from loki_py.api.admin.ring_pages import NoCluster, Rings, RingView
from loki_py.api.backends import (
    Backends,
    CompactorBackend,
    DistributorBackend,
    QuerierBackend,
    RulerBackend,
)
from loki_py.api.context import ApiContext, Process
from loki_py.api.front import Front
from loki_py.app.base import Base, Component
from loki_py.app.checks.limit_checks import overrides_of
from loki_py.app.checks.retention_log import log_retention
from loki_py.app.children.worker_settings import with_workers_resolved
from loki_py.app.compactor import compactor_component
from loki_py.app.container import log_folders
from loki_py.app.deletion import Deletion, deletion_of
from loki_py.app.distributor import distributor_component
from loki_py.app.environment import SYSTEM, Environment
from loki_py.app.feeder import feeder_component
from loki_py.app.ingester import (
    Ingesters,
    ingester_component,
    ingesters_of,
    remove_pattern_counts,
)
from loki_py.app.listeners import listeners_of
from loki_py.app.losses import LossAcceptance, LossNews
from loki_py.app.member.membership import Shutdown
from loki_py.app.member.ring_metrics import register_ring_metrics
from loki_py.app.member.settings import clustered
from loki_py.app.own_store import OwnStore
from loki_py.app.querier import ReadPath, querier_component
from loki_py.app.ruler import ruler_component
from loki_py.app.security import security_of, sites_of
from loki_py.app.status import own_entry_of, status_component
from loki_py.app.stores import WiredStore, ledger_of, store_of
from loki_py.app.targets import roles_of
from loki_py.app.tenancy import StoreTenancy, tenancy_for
from loki_py.backup.command import adopt_backup
from loki_py.base.runtime.lifecycle import Hooks, Lifecycle, ReadinessCheck, Service
from loki_py.base.runtime.logs import LogLevel, logger_of
from loki_py.base.runtime.loop_lag import LoopLag
from loki_py.base.runtime.metrics import log_events_of, new_registry
from loki_py.base.runtime.supervisor import Supervisor
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import Config
from loki_py.datadir.installation import instance_id_of
from loki_py.datadir.lock import DataLock
from loki_py.distributor.refusal_log import RefusalLog
from loki_py.querier.exec.served import ServedLeaves
from loki_py.querier.history import QueryHistory
from loki_py.querier.running import RunningQueries
from loki_py.ring.desc import InstanceDesc, RingDesc

if TYPE_CHECKING:
    from loki_py.api.server.application import ApiServer
    from loki_py.importing.feeder.status import FeederParts
    from loki_py.workers.pool import WorkerPool


_log = logger_of("feeder")


class SingleProcessRing:
    """The one-member ring that status pages show when there is no cluster."""

    def __init__(self, own: InstanceDesc) -> None:
        self.shown = RingDesc({own.instance_id: own})

    async def forget(self, instance_id: str) -> None:
        """Do nothing, because a running instance would register again."""


@dataclass(frozen=True, slots=True)
class Wired:
    """A process that is ready to be started.

    Attributes:
        certificates: the HTTP server's certificates; None without TLS.
        admin_app: the ASGI app of the admin listener; None if that is not configured.
        has_web_ui: whether the process serves the web UI.
        pushes: None without a distributor.
    """

    app: Front
    lifecycle: Lifecycle
    certificates: ServerCertificates | None
    admin_app: Front | None
    has_web_ui: bool
    store: WiredStore
    pushes: DistributorBackend | None
    ingesters: Ingesters
    loop_lag: LoopLag
    workers: WorkerPool | None

    def flushes_on_stop(self) -> bool:
        """Return whether a stop would upload all entries."""
        return self.ingesters.own is not None and self.ingesters.own.flush_on_stop

    async def stop(self, on_stop: Callable[[], None]) -> bool:
        """Stop the services, after the last request; return whether none failed.

        Args:
            on_stop: called after the decision whether to flush, before services stop.
        """
        if self.workers is not None:
            await self.workers.stop()
        if self.ingesters.cluster is not None:
            await self.ingesters.cluster.prepare_stop()
        on_stop()
        if not self.flushes_on_stop():
            self.store.fail_fast_if_unresponsive()
        try:
            await self.lifecycle.stop()
        except Exception:  # noqa: BLE001  # `Lifecycle` has logged the error
            return False
        return not self.lifecycle.failure


@dataclass(frozen=True, slots=True)
class _Components:
    """The components of a process in start order; None if it does not run one."""

    ingester: Component[Shutdown] | None
    querier: Component[QuerierBackend] | None
    distributor: Component[DistributorBackend] | None
    compactor: Component[CompactorBackend] | None
    ruler: Component[RulerBackend] | None
    feeder: Component[FeederParts] | None

    def by_name(self) -> dict[str, Component[object]]:
        """Return the components that run, in start order."""
        every = {field.name: getattr(self, field.name) for field in fields(self)}
        return {name: each for name, each in every.items() if each is not None}


def wire(
    config: Config, log_level: LogLevel, environment: Environment = SYSTEM
) -> Wired:
    """Return the services of the configured target, none of them started.

    Raises: ConfigInvalid if the target is unknown or a setting does not fit it.
    """
    base = _base_of(config, environment, new_registry(version := version_of("loki-py")))
    config, registry = base.config, base.registry
    registry.register(log_events_of(log_level))
    security = security_of(base, lambda: lifecycle.is_running)
    api, certificates = security.api, security.certificates
    ingesters = ingesters_of(base)
    deletion, news = (
        deletion_of(base, ingesters.cluster),
        LossNews(base, ingesters.cluster),
    )
    components = _components_of(base, ingesters, deletion, news, api)
    querier = _backend_of(components.querier)
    pushes = _backend_of(components.distributor)
    compacting, ruler = _backend_of(components.compactor), _backend_of(components.ruler)
    tenancy = _tenancy_of(base, ingesters)
    status = status_component(
        base,
        ingesters,
        tenancy.problem,
        compacting.compactor if compacting else None,
        ruler.rules.groups if ruler else None,
        ruler.webhooks.failing if ruler else (),
        lambda: lifecycle.short_reason(),  # noqa: PLW0108  # it is constructed below
        security.errors,
        LossAcceptance(base, ingesters, deletion, news).accept,
    )
    if ingesters.cluster is not None:
        tenancy.remote_tenants = status.backend.tenants
    services = {
        **security.services,
        **_shared_services(base, ingesters),
        **news.services,
    }
    running = {**components.by_name(), "status": status}
    serving = _serving_of(base, ingesters, running.values(), pushes)
    checks: list[ReadinessCheck] = [tenancy.reason_not_ready]
    for name, each in running.items():
        # Tenancy is decided after the ingester has read its disk, before it serves.
        before, after = each.services, serving.get(name, {})
        if name != "ingester":
            before, after = {}, {**before, **after}
        services |= {**before, "tenancy": tenancy, **after}
        checks += each.checks
    for name, listening in listeners_of(base, api, certificates, querier, pushes):
        services[name] = listening.service
        checks.append(listening.check)
    lifecycle: Lifecycle = _lifecycle_of(base, ingesters, services, checks)
    totals = base.workers.metrics if base.workers else None
    backends = Backends(
        Process(config, version, registry, lifecycle, log_level, totals),
        base.overrides,
        _rings_of(base, ingesters),
        status.backend,
        ingester=_backend_of(components.ingester),
        querier=querier,
        compactor=compacting,
        ruler=ruler,
        feeder=_backend_of(components.feeder),
    )
    app, admin = _fronts_of(base, backends, api, pushes.routes if pushes else {})
    if base.workers is not None:
        from loki_py.app.children.pool import serve_workers  # noqa: PLC0415  # quick start

        serve_workers(base, backends.process, ingesters, security, app, news.suspect)
    return Wired(
        app=app,
        lifecycle=lifecycle,
        certificates=certificates.http,
        admin_app=admin,
        has_web_ui="page" in _routers_of(base),
        store=base.store,
        pushes=pushes,
        ingesters=ingesters,
        loop_lag=base.loop_lag,
        workers=base.workers,
    )


def _tenancy_of(base: Base, ingesters: Ingesters) -> StoreTenancy:
    own, cluster = ingesters.own, ingesters.cluster
    base.tenancy.keeper = tenancy = StoreTenancy(
        base.config,
        base.tenancy,
        base.store.store,
        base.clock,
        has_ingester=own is not None,
        local_tenants=own.tenants if own else tuple,
        has_earlier_members=cluster.has_earlier_ingesters if cluster else lambda: False,
        is_away=lambda: base.store.is_unresponsive,
    )
    return tenancy


def _serving_of(
    base: Base,
    ingesters: Ingesters,
    components: Iterable[Component[object]],
    pushes: DistributorBackend | None,
) -> Mapping[str, Mapping[str, Service]]:
    """Return the services that expose each component to a cluster, by its name."""
    if ingesters.cluster is None:
        return {}
    from loki_py.app.member.serving import serving_of  # noqa: PLC0415  # it imports gRPC

    return serving_of(
        base,
        ingesters.cluster,
        leaves=ServedLeaves(
            ingesters.executor, ingesters.memory, caches=ingesters.caches
        ),
        calls=[calls for each in components for calls in each.calls],
        pushes=pushes.grpc_methods if pushes else (),
    )


def _lifecycle_of(
    base: Base,
    ingesters: Ingesters,
    services: Mapping[str, Service],
    checks: Sequence[ReadinessCheck],
) -> Lifecycle:
    def fail(reason: str) -> None:
        lifecycle.fail(f"{reason}; see the log")

    cluster = ingesters.cluster
    if base.workers is not None:
        services = {"workers": base.workers, **services}
        checks = [*checks, base.workers.reason_not_ready]
    lifecycle = Lifecycle(
        services={"supervisor": Supervisor(base.registry, fail), **services},
        checks=[*checks, *(cluster.checks() if cluster else ())],
        terminate=base.environment.terminate,
        first_check=cluster.first_check if cluster else lambda: None,
    )
    return lifecycle


def _base_of(
    config: Config, environment: Environment, registry: CollectorRegistry
) -> Base:
    roles, instance_id = roles_of(config), instance_id_of(config.common.instance_id)
    if config.is_clustered:
        config = clustered(config, instance_id)
    config = with_workers_resolved(config, environment.memory_bytes())
    overrides = overrides_of(config, registry)
    store = store_of(config, environment, registry, server_id=instance_id)
    is_logged = config.operational_config.limited_log_push_errors
    refusals = RefusalLog(
        environment.clock, lambda name: overrides.logs_push_errors.get(name, is_logged)
    )
    history = QueryHistory(environment.clock, config.frontend.slow_query_ns)
    queries = RunningQueries(environment.clock, instance_id, history.note)
    overrides.on_change.append(lambda: queries.stop_blocked(overrides))
    base = Base(
        config=config,
        roles=roles,
        environment=environment,
        instance_id=instance_id,
        registry=registry,
        overrides=overrides,
        store=store,
        ledger=ledger_of(config, store, environment.clock),
        refusals=refusals,
        history=history,
        queries=queries,
        tenancy=tenancy_for(config),
        loop_lag=LoopLag(registry),
    )
    if not config.server.workers:
        return base
    from loki_py.app.children.pool import with_pool  # noqa: PLC0415  # quick start

    return with_pool(base)


def _components_of(
    base: Base,
    ingesters: Ingesters,
    deletion: Deletion,
    news: LossNews,
    api: ApiContext,
) -> _Components:
    roles, cluster = base.roles, ingesters.cluster
    ingester = querier = distributor = compactor = ruler = feeder = reads = None
    if roles & {"querier", "ruler"}:
        reads = ReadPath(base, ingesters, deletion, news.suspect)
        news.listeners.append(reads.reader.index.refresh_listing)
    news.listeners.append(deletion.reread)
    if ingesters.own is not None:
        ingester = ingester_component(base, ingesters.own, cluster)
    if reads and "querier" in roles:
        querier = querier_component(base, ingesters, reads)
    if "distributor" in roles:
        distributor = distributor_component(base, ingesters, deletion, api)
    if "compactor" in roles:
        compactor = compactor_component(base, ingesters, reads, deletion, news)
    if reads and "ruler" in roles:
        ruler = ruler_component(base, cluster, reads)
    if "feeder" in roles and base.config.feeder.sources:
        backfill = distributor.backend.backfill if distributor else None
        feeder = feeder_component(base, ingesters, deletion, backfill)
    elif roles == {"feeder"}:
        _log.warning("feeder.sources is empty, so this process does nothing")
    return _Components(ingester, querier, distributor, compactor, ruler, feeder)


def _backend_of[T](component: Component[T] | None) -> T | None:
    return component.backend if component else None


def _routers_of(base: Base) -> set[str]:
    """Return the keys of `routes.ROUTERS` that are enabled in this process."""
    config, roles = base.config, base.roles
    more = {
        "deletion": config.compactor.retention_enabled and "querier" in roles,
        "rule-changes": config.ruler.enable_api and "ruler" in roles,
        "lake": config.lake.enabled and "querier" in roles,
        "page": config.ui.enabled and "querier" in roles,
    }
    return {
        *roles,
        "process",
        "cluster",
        *(name for name, is_on in more.items() if is_on),
    }


def _fronts_of(
    base: Base, backends: Backends, api: ApiContext, pushes: Mapping[str, ASGIApp]
) -> tuple[Front, Front | None]:
    """Return the applications of the first listener and of the admin listener."""
    has, admin = _routers_of(base), None
    if base.config.server.admin_listen_address:
        admin = _front_of(backends, api, has - {"page"}, {}, is_first=False)
    return _front_of(backends, api, has, pushes), admin


def _front_of(
    backends: Backends,
    context: ApiContext,
    has: Collection[str],
    pushes: Mapping[str, ASGIApp],
    *,
    is_first: bool = True,
) -> Front:
    process = backends.process

    def routes() -> ApiServer:
        # Import late, because loading FastAPI would slow startup; see `api.front`.
        from loki_py.app.routes import server_of  # noqa: PLC0415

        return server_of(has, backends, pushes, context, is_first=is_first)

    async def ready(scope: Scope, receive: Receive, send: Send) -> None:
        await process.readiness()(scope, receive, send)

    sites = sites_of(process.config)
    return Front(routes, pushes, context, early={"/ready": ready}, sites=sites)


def _data_directory_of(config: Config) -> Service:
    lock = DataLock(Path(config.common.path_prefix))

    async def start() -> None:
        await lock.start()
        try:
            log_folders(config)
            adopt_backup(config)
            remove_pattern_counts(config)
        except BaseException:
            await lock.stop()
            raise

    return Hooks(start, lock.stop)


def _shared_services(base: Base, ingesters: Ingesters) -> dict[str, Service]:
    """Return the services that start before the components, in this order."""
    services: dict[str, Service] = {}
    if ingesters.own is not None:
        services["data-directory"] = _data_directory_of(base.config)

    async def start_overrides() -> None:
        await base.overrides.start()
        log_retention(base.config, base.overrides.tenants)

    services["runtime-config"] = Hooks(start_overrides, base.overrides.stop)
    services["store"] = base.store
    if ingesters.cluster is not None:
        services |= ingesters.cluster.services()
    else:
        services["store-mark"] = OwnStore(base.config, base.store, base.clock)
    return services


def _rings_of(base: Base, ingesters: Ingesters) -> Rings:
    config, cluster, own = base.config, ingesters.cluster, own_entry_of(base)
    names = "ingester", "distributor", "compactor", "ruler"
    views: Mapping[str, RingView] = (
        cluster.rings.shown()
        if cluster
        else dict.fromkeys(names, SingleProcessRing(own))
    )
    heartbeat_ns = config.common.ring.heartbeat_timeout_ns
    rings = Rings(views, heartbeat_ns, cluster or NoCluster())
    factor = config.common.replication_factor if cluster else 1
    register_ring_metrics(base.registry, rings, factor)
    return rings
