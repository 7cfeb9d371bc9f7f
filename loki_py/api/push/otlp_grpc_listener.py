"""The service that listens for OTLP over gRPC.

gRPC is imported after startup, so that it does not slow startup down.
"""

import asyncio
import socket
from dataclasses import dataclass
from typing import TYPE_CHECKING

from loki_py.api.listener import Listener, ListenerContext, Listening
from loki_py.api.push.otlp_grpc import OtlpCalls
from loki_py.base.runtime.logs import logger_of
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import OtlpConfig, ServerConfig
from loki_py.errors import (
    NotReady,
)

if TYPE_CHECKING:
    from loki_py.api.push.otlp_grpc_server import OtlpGrpcServer

_log = logger_of("otlp")


@dataclass(slots=True)
class OtlpGrpc:
    """The listener for OTLP over gRPC, as a service that starts last.

    `start` returns when the port is known to be free; calls are accepted a moment
    later.

    Attributes:
        port: the bound port, once it is listening.
    """

    calls: OtlpCalls
    settings: OtlpConfig
    server: ServerConfig
    certificates: ServerCertificates | None
    port: int = 0
    _listener: "OtlpGrpcServer | None" = None
    _starting: asyncio.Task[None] | None = None
    _error: str = ""

    @property
    def address(self) -> str:
        return self.settings.grpc_listen_address or self.server.http_listen_address

    def reason_not_ready(self) -> str | None:
        """Return why the configured port does not accept calls, None if it does."""
        return self._error or None

    async def start(self) -> None:
        """Start to listen.

        Raises: NotReady if an explicitly configured port is in use.
        """
        self.port = self.settings.grpc_listen_port
        try:
            _check_free(self.address, self.port)
        except OSError as error:
            self._report_failure(error.strerror or str(error))
            if self.settings.is_port_given:
                raise NotReady(self._error) from None
            self._error = ""
            return
        self._starting = asyncio.create_task(self._listen(), name="otlp-grpc")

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
        listener = server_type(self.calls, self.settings, self.server)
        try:
            self.port = await listener.start(self.address, self.port, self.certificates)
        except NotReady as error:
            self._report_failure(str(error))
            return
        self._listener = listener
        _log.info("listening for OTLP over gRPC", address=self.address, port=self.port)

    def _report_failure(self, reason: str) -> None:
        self._error = (
            f"OTLP over gRPC cannot listen on {self.address}:{self.port}: "
            f"{reason}; set otlp.grpc_listen_port to another port, or to 0 for none"
        )
        log = _log.error if self.settings.is_port_given else _log.warning
        log(self._error)


def _import_server() -> type["OtlpGrpcServer"]:
    from loki_py.api.push.otlp_grpc_server import OtlpGrpcServer  # noqa: PLC0415

    return OtlpGrpcServer


def _check_free(address: str, port: int) -> None:
    """Check that the port is free, by binding it briefly.

    Raises: OSError if it is in use or the address is not ours.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind((address, port))
        probe.listen(1)


def _build(context: ListenerContext) -> Listening | None:
    config = context.config
    if not (config.otlp.grpc_listen_port and context.pushes):
        return None
    calls = OtlpCalls(context.pushes.otlp)
    service = OtlpGrpc(calls, config.otlp, config.server, context.certificates)
    return Listening(service, service.reason_not_ready)


OTLP_GRPC = Listener("otlp-grpc", "otlp.grpc_listen_address", _build)
