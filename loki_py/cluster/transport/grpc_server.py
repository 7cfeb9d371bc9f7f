"""Let other processes call the components of this one, by gRPC.

Owns a listening port. Start the server after the components that serve the calls, and
stop it before them, because `stop` gives running calls some time to finish.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import grpc
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.cluster.transport import grpc_names as names
from loki_py.cluster.transport.dispatch import Callee, Calls, Dispatcher
from loki_py.cluster.transport.network import Network
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import ServerConfig
from loki_py.errors import NotReady

_HEALTHY = b"\x08\x01"
_UNHEALTHY = b"\x08\x02"
_log = logger_of("grpc")

STREAMS_MAX = 2_000
"""Room for call streams, beside the configured number of calls: two per member."""


class GrpcServer:
    """The gRPC server of a process.

    Args:
        reason_not_ready: returns why the process does not serve, or None if it does;
            used by the health service.
        calls: the calls that the process's components serve.
        callee: decides which calls are served; None to serve all of them.
        other_handlers: gRPC's handlers of further services, which `callee` does not
            check.
    """

    def __init__(
        self,
        settings: ServerConfig,
        reason_not_ready: Callable[[], str | None],
        *calls: Calls,
        network: Network,
        registry: CollectorRegistry,
        callee: Callee | None = None,
        other_handlers: Sequence[Any] = (),
        grace_s: float = 5.0,
    ) -> None:
        self._network = network
        self._callee = callee
        self._received = Metrics(registry, "loki_py_").counter(
            "grpc_calls_total", "Calls received from other members.", "method"
        )
        self.port = settings.grpc_listen_port
        self._calls = calls
        self._other_handlers = other_handlers
        self._settings = settings
        self._reason_not_ready = reason_not_ready
        self._grace_s = grace_s
        self._server: Any = None

    async def start(self) -> None:
        """Listen.

        Raises: NotReady if the port is in use.
        """
        settings = self._settings
        tls = self._settings.grpc_tls_config
        server = self._network.server(
            names.server_options(settings.grpc_message_bytes_max),
            calls_max=settings.grpc_calls_max + STREAMS_MAX,
        )
        self._dispatcher = Dispatcher(
            self._calls, self._callee, settings, self._received
        )
        server.add_generic_rpc_handlers(self._handlers(self._dispatcher.handlers()))
        where = names.host_port(settings.grpc_listen_address, self.port)
        try:
            if tls.is_on:
                certificates = await asyncio.to_thread(ServerCertificates, tls)
                credentials = certificates.grpc_credentials()
                self.port = server.add_secure_port(where, credentials)
            else:
                self.port = server.add_insecure_port(where)
        except RuntimeError as error:
            raise NotReady(f"gRPC cannot listen on {where}: {error}") from None
        await server.start()
        self._server = server
        _log.info(
            "gRPC listening", address=settings.grpc_listen_address, port=self.port
        )

    async def stop(self) -> None:
        """Refuse new calls, wait for the running ones, and close."""
        self._dispatcher.end_streams()
        await self._server.stop(self._grace_s)
        for calls in self._calls:
            await asyncio.to_thread(calls.close)

    async def health(self, _data: bytes, _call: Any) -> bytes:
        """Serve `grpc.health.v1.Health/Check`: serving or not."""
        return _UNHEALTHY if self._reason_not_ready() else _HEALTHY

    def _handlers(self, table: Mapping[str, Any]) -> tuple[Any, ...]:
        health = {"Check": grpc.unary_unary_rpc_method_handler(self.health)}
        return (
            grpc.method_handlers_generic_handler(names.SERVICE, table),
            grpc.method_handlers_generic_handler(names.HEALTH_SERVICE, health),
            *self._other_handlers,
        )
