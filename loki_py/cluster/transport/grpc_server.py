"""Let other processes call the components of this one, by gRPC.

Owns a listening port. Start the server after the components that serve the calls, and
stop it before them, because `stop` gives running calls some time to finish.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, Protocol, TypeAlias

import grpc
import msgspec
from prometheus_client import CollectorRegistry, Counter

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.cluster.transport import grpc_names as names
from loki_py.cluster.transport.grpc_calls import rejection_of
from loki_py.cluster.transport.network import Network
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import ServerConfig
from loki_py.errors import CorruptData, LokiError, NotReady, RequestRejected
from loki_py.model.tenants import check_tenant
from loki_py.ring.desc import Placement
from loki_py.wire.messages import PUSHES, REQUESTS, STREAMED, Rejection, decode_message

_HEALTHY = b"\x08\x01"
_UNHEALTHY = b"\x08\x02"
_log = logger_of("grpc")

Method: TypeAlias = Callable[[Any, memoryview], Any]
"""A call handler. It takes the header and payload of a request whose tenant was
checked. It is a coroutine that returns a message or, for `STREAMED` methods, an
asynchronous generator of messages."""


class Calls(Protocol):
    """The calls that one component serves."""

    def methods(self) -> Mapping[str, Method]: ...

    def close(self) -> None:
        """Wait for the component's worker threads to finish. Blocking."""


class Callee(Protocol):
    """Decides whether this process may serve an incoming call."""

    @property
    def identity(self) -> str:
        """See `InstanceDesc.identity`."""

    def is_outdated(self, stamp: str) -> bool:
        """See `DataRing.is_outdated`."""

    def note_probe(self, address: str) -> None:
        """Record that another process has reached us at this address."""

    async def admit(self) -> None:
        """Return when a call may be served, or raise LokiError."""

    async def admit_push(self, placement: Placement | None) -> None:
        """Return when a push that passed `admit` may be stored, or raise LokiError.

        `placement` is None if the caller sent no placement.
        """


class GrpcServer:
    """The gRPC server of a process.

    Args:
        reason_not_ready: returns why the process does not serve, or None if it does;
            used by the health service.
        calls: the calls that the process's components serve; more may be added until
            the server starts.
        callee: decides which calls are served; None to serve all of them.

    Attributes:
        other_handlers: gRPC's handlers of further services, which `callee` does not
            check; more may be added until the server starts.
    """

    def __init__(
        self,
        settings: ServerConfig,
        reason_not_ready: Callable[[], str | None],
        *calls: Calls,
        network: Network,
        registry: CollectorRegistry,
        callee: Callee | None = None,
        grace_s: float = 5.0,
    ) -> None:
        self._network = network
        self._callee = callee
        self._received = Metrics(registry, "loki_py_").counter(
            "grpc_calls_total", "Calls received from other members.", "method"
        )
        self.port = settings.grpc_listen_port
        self.calls = list(calls)
        self.other_handlers: list[Any] = []
        self._settings = settings
        self._reason_not_ready = reason_not_ready
        self._grace_s = grace_s
        self._server: Any = None

    async def start(self) -> None:
        """Listen.

        Raises: NotReady if the port is in use.
        """
        settings, tls = self._settings, self._settings.grpc_tls_config
        server = self._network.server(
            names.server_options(settings.grpc_message_bytes_max),
            calls_max=settings.grpc_calls_max,
        )
        server.add_generic_rpc_handlers(self._handlers())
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
        await self._server.stop(self._grace_s)
        for calls in self.calls:
            await asyncio.to_thread(calls.close)

    async def health(self, _data: bytes, _call: Any) -> bytes:
        """Serve `grpc.health.v1.Health/Check`: serving or not."""
        return _UNHEALTHY if self._reason_not_ready() else _HEALTHY

    def _handlers(self) -> tuple[Any, ...]:
        table = {
            name: _handler_of(name, method, self._callee, self._received.labels(name))
            for calls in self.calls
            for name, method in calls.methods().items()
        }
        health = {"Check": grpc.unary_unary_rpc_method_handler(self.health)}
        return (
            *(
                grpc.method_handlers_generic_handler(names.service_of(version), table)
                for version in range(1, names.CALLS_VERSION + 1)
            ),
            grpc.method_handlers_generic_handler(names.HEALTH_SERVICE, health),
            *self.other_handlers,
        )


def checked_request(data: bytes, method: str) -> tuple[Any, memoryview]:
    """Return the header and the payload of a request with a valid tenant.

    Raises: CorruptData, RequestRejected.
    """
    request, payload = decode_message(data, REQUESTS[method])
    if hasattr(request, "tenant"):
        check_tenant(request.tenant)
    return request, payload


def reported(error: Exception) -> Rejection:
    """Return the part of an error that the caller may see; log an unexpected one."""
    if not isinstance(error, LokiError):
        _log.exception("call failed")
    return rejection_of(error)


def _handler_of(
    name: str, method: Method, callee: Callee | None, received: Counter
) -> Any:
    """Return gRPC's handler for a method; it sends errors to the caller."""

    async def unary(data: bytes, call: Any) -> Any:
        received.inc()
        await _end_unless_served(callee, call, name)
        try:
            return await method(*checked_request(data, name))
        except Exception as error:  # noqa: BLE001  # every failure is reported
            await _abort(call, error)

    async def streamed(data: bytes, call: Any) -> AsyncIterator[bytes]:
        received.inc()
        await _end_unless_served(callee, call, name)
        try:
            async for message in method(*checked_request(data, name)):
                yield message
        except Exception as error:  # noqa: BLE001  # every failure is reported
            await _abort(call, error)

    if name in STREAMED:
        return grpc.unary_stream_rpc_method_handler(streamed)
    return grpc.unary_unary_rpc_method_handler(unary)


async def _end_unless_served(callee: Callee | None, call: Any, name: str) -> None:
    """Abort a call that we must not serve, so that the caller counts us as absent."""
    if callee and (reason := await _refusal_of(callee, call, name)):
        await call.abort(grpc.StatusCode.UNAVAILABLE, reason)


async def _refusal_of(callee: Callee, call: Any, name: str) -> str | None:
    """Return why a call is refused, or None. Earlier releases send no metadata."""
    metadata = dict(call.invocation_metadata() or ())
    wanted = metadata.get(names.CALLEE_KEY)
    if wanted is not None and wanted != callee.identity:
        return f"its address belongs to another process, {callee.identity}"
    if address := metadata.get(names.PROBE_KEY):
        callee.note_probe(address)
    stamp = metadata.get(names.RING_KEY)
    if stamp is not None and callee.is_outdated(stamp):
        return "the ring has changed since the caller last heard from etcd"
    try:
        await callee.admit()
        if name in PUSHES:
            text = metadata.get(names.PLACEMENT_KEY)
            await callee.admit_push(
                decoder_of(Placement).decode(text) if text else None
            )
    except (LokiError, msgspec.DecodeError) as error:
        return str(error)
    return None


async def _abort(call: Any, error: Exception) -> None:
    rejection = reported(error)
    is_client_error = isinstance(error, RequestRejected | CorruptData)
    code = (
        grpc.StatusCode.INVALID_ARGUMENT if is_client_error else grpc.StatusCode.ABORTED
    )
    await call.abort(
        code, rejection.text, ((names.ERROR_KEY, msgspec.json.encode(rejection)),)
    )
