"""The listeners for pushes over gRPC: on OTLP's port, and on Loki's.

Both serve both methods. gRPC is imported after startup, so that it does not slow
startup down.
"""

import asyncio
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from loki_py.api.listener import Listener, ListenerContext, Listening
from loki_py.api.push.grpc_calls import PushMethod
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import supervise
from loki_py.base.system.listening import bound_socket
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid, NotReady

if TYPE_CHECKING:
    from loki_py.api.push.grpc_server import PushServer

_WILDCARDS = {"", "0.0.0.0", "::"}  # noqa: S104  # only compared
_LOOPBACK = re.compile(r"127\.[0-9.]+|localhost|::1")

_log = logger_of("grpc")


@dataclass(frozen=True, slots=True)
class GrpcPort:
    """Where a listener accepts calls.

    Attributes:
        what, setting: name the listener and the key of its port in messages.
        is_required: whether the process must not run without it.
    """

    what: str
    setting: str
    address: str
    number: int
    certificates: ServerCertificates | None
    is_required: bool = False


@dataclass(slots=True)
class GrpcListener:
    """Serves pushes on a port of their own, as a service that starts last.

    `start` returns when the port is known to be free; calls are accepted a moment
    later.

    Attributes:
        port: the bound port, once it is listening.
    """

    methods: Sequence[PushMethod]
    where: GrpcPort
    config: Config
    port: int = 0
    _listener: PushServer | None = None
    _starting: asyncio.Task[None] | None = None
    _error: str = ""

    def reason_not_ready(self) -> str | None:
        """Return why the configured port does not accept calls, None if it does."""
        return self._error or None

    async def start(self) -> None:
        """Start to listen.

        Raises: NotReady if a required port is in use.
        """
        try:
            _check_free(self.where.address, self.where.number)
        except OSError as error:
            self._report_failure(error.strerror or str(error))
            if self.where.is_required:
                raise NotReady(self._error) from None
            return
        self._starting = supervise(self._listen, "grpc-pushes", is_essential=True)

    async def stop(self) -> None:
        await self.listening()
        if self._listener is not None:
            await self._listener.stop()

    async def listening(self) -> None:
        """Wait until the server accepts calls, or has failed to start."""
        if self._starting is not None:
            await asyncio.shield(self._starting)

    async def _listen(self) -> None:
        server_type = await asyncio.to_thread(_import_server)
        where = self.where
        listener = server_type(
            self.methods,
            message_bytes_max=self.config.otlp.message_bytes_max,
            calls_max=self.config.server.grpc_calls_max,
        )
        try:
            self.port = await listener.start(
                where.address, where.number, where.certificates
            )
        except NotReady as error:
            self._report_failure(str(error))
            return
        self._listener = listener
        _log.info(f"listening for {where.what}", address=where.address, port=self.port)

    def _report_failure(self, reason: str) -> None:
        where = self.where
        message = (
            f"{where.what} cannot listen on {where.address}:{where.number}: "
            f"{reason}; set {where.setting} to another port, or to 0 for none"
        )
        if where.is_required:
            self._error = message
        (_log.error if where.is_required else _log.warning)(message)


def _import_server() -> type[PushServer]:
    from loki_py.api.push.grpc_server import PushServer  # noqa: PLC0415

    return PushServer


def _check_free(address: str, port: int) -> None:
    """Check that the port is free, by binding it briefly.

    Raises: OSError if it is in use or the address is not ours.
    """
    bound_socket(address, port, backlog=1).close()


def otlp_port(config: Config, certificates: ServerCertificates | None) -> GrpcPort:
    return GrpcPort(
        "OTLP over gRPC",
        "otlp.grpc_listen_port",
        config.otlp.grpc_listen_address or config.server.http_listen_address,
        config.otlp.grpc_listen_port,
        certificates,
        is_required=config.otlp.is_port_given,
    )


def loki_port(config: Config, certificates: ServerCertificates | None) -> GrpcPort:
    """Return the port of `server.grpc_*`, protected at least as well as HTTP.

    Earlier releases ignored these keys outside a cluster. So their values must not
    open a way around a proxy or mutual TLS, nor stop a start.

    Args:
        certificates: those of HTTP.
    """
    server = config.server
    tls = config.server.grpc_tls_config
    address = server.grpc_listen_address
    number = server.grpc_listen_port
    if address in _WILDCARDS or _LOOPBACK.fullmatch(server.http_listen_address):
        address = server.http_listen_address
    if tls.is_on and (tls.is_mutual or not server.http_tls_config.is_mutual):
        try:
            certificates = ServerCertificates(tls)
        except ConfigInvalid as error:
            _log.warning("Loki's push over gRPC is off", reason=str(error))
            number = 0
    return GrpcPort(
        "Loki's push over gRPC",
        "server.grpc_listen_port",
        address,
        number,
        certificates,
    )


def _listening(context: ListenerContext, where: GrpcPort) -> Listening | None:
    if not (where.number and context.pushes):
        return None
    service = GrpcListener(context.pushes.grpc_methods, where, context.config)
    return Listening(service, service.reason_not_ready)


def _otlp(context: ListenerContext) -> Listening | None:
    return _listening(context, otlp_port(context.config, context.certificates.http))


def _loki(context: ListenerContext) -> Listening | None:
    config = context.config
    is_otlps = config.server.grpc_listen_port == config.otlp.grpc_listen_port
    if is_otlps or not context.may_use_grpc_port:
        return None
    return _listening(context, loki_port(config, context.certificates.http))


OTLP_GRPC = Listener("otlp-grpc", "otlp.grpc_listen_address", _otlp)
LOKI_GRPC = Listener("loki-grpc", "server.http_listen_address", _loki)
