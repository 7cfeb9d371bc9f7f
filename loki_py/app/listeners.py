"""The optional listeners of a process, besides HTTP and the cluster's gRPC."""

from collections.abc import Collection

from loki_py.api.backends import DistributorBackend, QuerierBackend
from loki_py.api.context import ApiContext
from loki_py.api.listener import Listener, ListenerContext, Listening
from loki_py.api.push.grpc_listeners import LOKI_GRPC, OTLP_GRPC
from loki_py.app.base import Base
from loki_py.config.certificates import Certificates
from loki_py.config.schema import Config


def _flight(context: ListenerContext) -> Listening | None:
    """Return the Arrow Flight listener, or None if it is disabled.

    This function is not in `api.lake.flight`, because that module loads gRPC, which
    would slow every start.
    """
    config, querier, pushes = context.config, context.querier, context.pushes
    if not (config.lake.flight_listen_port and (querier or pushes)):
        return None
    from loki_py.api.lake.flight import FlightService  # noqa: PLC0415

    service = FlightService(
        context.api,
        config.server,
        context.certificates.http,
        config.lake.flight_listen_port,
        querier.queries if querier else None,
        (pushes.distributor, pushes.caps) if pushes else None,
    )
    return Listening(service)


def _syslog(context: ListenerContext) -> Listening | None:
    if not (context.config.syslog.is_on and context.pushes):
        return None
    from loki_py.api.syslog.service import SyslogService  # noqa: PLC0415  # quick start

    return Listening(SyslogService(context))


LISTENERS = [
    OTLP_GRPC,
    LOKI_GRPC,
    Listener("flight", "server.http_listen_address", _flight),
    Listener("syslog", "syslog.listen_address", _syslog, takes_tokens=False),
]


def may_use_grpc_port(config: Config, roles: Collection[str]) -> bool:
    """Return whether the gRPC port is configured, and not the cluster's.

    The default port stays free for an ingester, or a Loki, on the same machine.
    """
    given = config.server.model_fields_set
    if not config.is_clustered:
        return not given.isdisjoint({"grpc_listen_port", "grpc_listen_address"})
    return "grpc_listen_port" in given and {"ingester", "querier"}.isdisjoint(roles)


def listeners_of(
    base: Base,
    api: ApiContext,
    certificates: Certificates,
    querier: QuerierBackend | None,
    pushes: DistributorBackend | None,
) -> list[tuple[str, Listening]]:
    """Return the listeners that the settings turn on, with their names."""
    config, shared = base.config, (certificates, base.overrides, base.registry)
    has_port = may_use_grpc_port(config, base.roles)
    context = ListenerContext(config, api, *shared, querier, pushes, has_port)
    return [(each.name, built) for each in LISTENERS if (built := each.build(context))]
