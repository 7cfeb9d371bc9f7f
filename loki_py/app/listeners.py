"""The optional listeners of a process, besides HTTP and the cluster's gRPC."""

from loki_py.api.listener import Listener, ListenerContext, Listening
from loki_py.api.push.otlp_grpc_listener import OTLP_GRPC


def _flight(context: ListenerContext) -> Listening | None:
    """Return the Arrow Flight listener, or None if it is disabled.

    This function is not in `api.lake.flight`, because that module loads a second gRPC
    library and so must be imported only if Flight is enabled.
    """
    config, querier, pushes = context.config, context.querier, context.pushes
    if not (config.lake.flight_listen_port and (querier or pushes)):
        return None
    from loki_py.api.lake.flight import FlightService  # noqa: PLC0415

    service = FlightService(
        context.api,
        config.server,
        config.lake.flight_listen_port,
        querier.queries if querier else None,
        (pushes.distributor, pushes.caps) if pushes else None,
    )
    return Listening(service)


LISTENERS = [
    OTLP_GRPC,
    Listener("flight", "server.http_listen_address", _flight),
]


def listeners_of(context: ListenerContext) -> dict[str, Listening]:
    """Return the listeners that the settings turn on, by name."""
    built = {each.name: each.build(context) for each in LISTENERS}
    return {name: each for name, each in built.items() if each is not None}
