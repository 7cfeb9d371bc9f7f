"""Construct a process: its components, HTTP listeners, and the order of the start."""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from importlib.metadata import version as version_of
from pathlib import Path
from typing import TYPE_CHECKING

from starlette.types import ASGIApp, Receive, Scope, Send

from loki_py.api.context import ApiContext, Process
from loki_py.api.front import Front
from loki_py.api.ring_pages import NoCluster, Rings
from loki_py.app.components import COMPONENTS, roles_of
from loki_py.app.machine import DataLock, instance_id_of
from loki_py.app.member_settings import clustered, is_clustered
from loki_py.app.parts import Brought, Parts
from loki_py.app.retention_log import log_retention
from loki_py.app.ring_metrics import register_ring_metrics
from loki_py.app.security import api_of, sites_of
from loki_py.app.stores import WiredStore
from loki_py.config.schema import Config
from loki_py.deletion.retention import check_retention
from loki_py.ring.desc import InstanceDesc, InstanceState, RingDesc
from loki_py.runtime.certificates import ServerCertificates
from loki_py.runtime.clock import SystemClock
from loki_py.runtime.lifecycle import Hooks, Lifecycle, ReadinessCheck, Service
from loki_py.runtime.logs import LogLevel
from loki_py.runtime.metrics import log_events_counter, new_registry
from loki_py.runtime.overrides import FileOverrides

if TYPE_CHECKING:
    from loki_py.api.server import Server


class AloneView:
    """The ring of a single process."""

    def __init__(self, own: InstanceDesc) -> None:
        self.shown = RingDesc({own.instance_id: own})

    async def forget(self, instance_id: str) -> None:
        """Do nothing, because a running instance would register again."""


_WHOLE_RING = (0,)
"""The ring token of a single process, which owns every stream."""


@dataclass(frozen=True, slots=True)
class Wired:
    """A process that is ready to be started.

    Attributes:
        certificates: of the HTTP server; None without TLS.
        admin_app: for the second listener; None without one.
        has_page: whether browsers find the page to read logs on.
        prepare_stop: decides how the services will stop.
        flushes_on_stop: whether a stop would upload all entries.
    """

    app: Front
    lifecycle: Lifecycle
    certificates: ServerCertificates | None
    admin_app: Front | None
    has_page: bool
    store: WiredStore
    prepare_stop: Callable[[], Awaitable[None]]
    flushes_on_stop: Callable[[], bool]


def wire(config: Config, log_level: LogLevel) -> Wired:
    """Return the services of the configured target, none of them started.

    Raises: ConfigInvalid if the target is unknown or a setting does not fit it.
    """
    roles = roles_of(config)
    if is_clustered(config):
        config = clustered(config, instance_id_of(config.common.instance_id))
    version = version_of("loki-py")
    registry = new_registry(version)
    log_level.count = log_events_counter(registry)
    clock = SystemClock()
    overrides = FileOverrides(
        [Path(path) for path in config.runtime.file.split(",") if path],
        config.limits,
        period_ns=config.runtime.period_ns,
        registry=registry,
        check=check_retention,
    )
    context, certificates, reloading = api_of(
        config, clock, registry, lambda: lifecycle.is_running
    )
    parts = Parts(config, roles, clock, registry, overrides, context, certificates)
    brought = _brought(parts)
    services = {**reloading, **_shared_services(parts), **brought.services}
    lifecycle: Lifecycle = Lifecycle(services, brought.checks)
    process = Process(config, version, registry, lifecycle, log_level, parts.flush)
    asked = {**brought.asked, "process": process}
    listener = partial(_listener_of, process, context, asked)
    has, admin = _has(parts), None
    if config.server.admin_listen_address:
        admin = listener(has - {"page"}, {}, is_first=False)
    app = listener(has, brought.pushes, is_first=True)
    stop = partial(_prepare_stop, parts), partial(_flushes_on_stop, parts)
    return Wired(app, lifecycle, certificates, admin, "page" in has, parts.store, *stop)


async def _prepare_stop(parts: Parts) -> None:
    if parts.cluster is not None:
        await parts.cluster.prepare_stop()


def _flushes_on_stop(parts: Parts) -> bool:
    return parts.ingester is not None and parts.ingester.flush_on_stop


def _brought(parts: Parts) -> Brought:
    """Return what all components of the process bring."""
    services: dict[str, Service] = {}
    checks: list[ReadinessCheck] = []
    asked: dict[str, object] = {"overrides": parts.overrides, "rings": _rings(parts)}
    pushes: dict[str, ASGIApp] = {}
    for name, row in COMPONENTS.items():
        if name in parts.roles:
            brought = row.brings(parts)
            services |= brought.services
            checks += brought.checks
            asked |= brought.asked
            pushes |= brought.pushes
    if parts.config.lake.flight_listen_port and asked.keys() & {"queries", "batches"}:
        from loki_py.app.lake import flight_of  # noqa: PLC0415  # rarely needed

        services["flight"] = flight_of(parts, asked)
    if parts.cluster is not None:
        checks += parts.cluster.checks
    return Brought(services, checks, asked, pushes)


def _has(parts: Parts) -> set[str]:
    """Return the rows of `routes.ROUTERS` that the process has."""
    config, roles = parts.config, parts.roles
    more = {
        "deletion": parts.deletion is not None and "querier" in roles,
        "rule-changes": config.ruler.enable_api and "ruler" in roles,
        "lake": config.lake.enabled and "querier" in roles,
        "page": config.ui.enabled and "querier" in roles,
    }
    return {*roles, "process", *(name for name, is_there in more.items() if is_there)}


def _listener_of(
    process: Process,
    context: ApiContext,
    asked: Mapping[str, object],
    has: Collection[str],
    pushes: Mapping[str, ASGIApp],
    *,
    is_first: bool,
) -> Front:
    server = process.config.server

    def routes() -> "Server":
        from loki_py.app.routes import server_of  # noqa: PLC0415  # see `api.front`

        return server_of(has, asked, pushes, context, process, is_first=is_first)

    async def ready(scope: Scope, receive: Receive, send: Send) -> None:
        await process.readiness()(scope, receive, send)

    address = server.http_listen_address if is_first else server.admin_listen_address
    sites = sites_of(process.config, address)
    return Front(routes, pushes, context, early={"/ready": ready}, sites=sites)


def _shared_services(parts: Parts) -> dict[str, Service]:
    """Return the services that start before the components, in this order."""
    services: dict[str, Service] = {}
    if parts.ingester is not None:
        services["data-directory"] = DataLock(Path(parts.config.common.path_prefix))

    async def start_overrides() -> None:
        await parts.overrides.start()
        log_retention(parts.config, parts.overrides.tenants)

    services["runtime-config"] = Hooks(start_overrides, parts.overrides.stop)
    services["store"] = parts.store
    if parts.config.pattern_ingester.enabled:
        services["patterns"] = Hooks(parts.start_patterns, parts.stop_patterns)
    if parts.cluster is not None:
        services |= parts.cluster.services(parts.roles)
    return services


def _rings(parts: Parts) -> Rings:
    config = parts.config
    own = InstanceDesc(
        parts.instance_id,
        f"{config.server.http_listen_address}:{config.server.http_listen_port}",
        InstanceState.ACTIVE,
        tokens=_WHOLE_RING,
        registered_ns=parts.clock.now_ns(),
        release=version_of("loki-py"),
    )
    names = "ingester", "distributor", "compactor", "ruler"
    alone = dict.fromkeys(names, AloneView(own))
    views = parts.cluster.rings if parts.cluster else alone
    heartbeat_ns = config.common.ring.heartbeat_timeout_ns
    rings = Rings(views, heartbeat_ns, parts.cluster or NoCluster())
    register_ring_metrics(parts.registry, rings)
    return rings
