"""Check each incoming call, pass it to its method, and report its error.

The same checks apply to a gRPC call of its own and to a call on a stream. Used on one
event loop.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import lru_cache
from typing import Any, Protocol

import grpc
import msgspec
from prometheus_client import Counter

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tracebacks import drop_tracebacks
from loki_py.cluster.transport import grpc_names as names
from loki_py.cluster.transport.call_streams import (
    ENVELOPE_BYTES,
    Request,
    Response,
    serve_stream,
    shared_bytes_max,
)
from loki_py.cluster.transport.grpc_calls import rejection_of
from loki_py.config.schema import ServerConfig
from loki_py.errors import CorruptData, LokiError, Overloaded, RequestRejected
from loki_py.model.tenants import check_tenant
from loki_py.ring.desc import Placement
from loki_py.wire.messages import (
    MULTIPLEXED,
    PUSHES,
    REQUESTS,
    STREAMED,
    Rejection,
    decode_message,
)

_PLACEMENTS_CACHED_MAX = 16
_log = logger_of("grpc")

type Method = Callable[[Any, memoryview], Any]
"""A call handler. It takes the header and payload of a request whose tenant was
checked. It is a coroutine that returns a message or, for `STREAMED` methods, an
asynchronous generator of messages."""


class Calls(Protocol):
    """The calls that one component serves."""

    def methods(self) -> Mapping[str, Method]: ...

    def close(self) -> None:
        """Wait for the component's pool threads to finish. Blocking."""


class Callee(Protocol):
    """Decides whether this process may serve an incoming call."""

    @property
    def identity(self) -> str:
        """See `InstanceDesc.identity`."""

    def is_from_member(self, proof: str) -> bool:
        """Return whether a call with this proof, or with none, may be served."""

    def is_outdated(self, stamp: str) -> bool:
        """See `HolderRing.is_outdated`."""

    def note_probe(self, address: str) -> None:
        """Record that another process has reached us at this address."""

    async def admit(self) -> None:
        """Return when a call may be served, or raise LokiError."""

    async def admit_push(self, placement: Placement | None) -> None:
        """Return when a push that passed `admit` may be stored, or raise LokiError.

        `placement` is None if the caller sent no placement.
        """


class _Refused(Exception):
    """We must not serve the call, and the caller must count us as absent."""


class Dispatcher:
    """The handlers of all methods that a process serves.

    Args:
        callee: decides which calls are served; None to serve all of them.
        received: counts calls by method.
    """

    def __init__(
        self,
        calls: Iterable[Calls],
        callee: Callee | None,
        settings: ServerConfig,
        received: Counter,
    ) -> None:
        self._methods = {n: m for each in calls for n, m in each.methods().items()}
        self._received = {name: received.labels(name) for name in self._methods}
        self._callee = callee
        self._settings = settings
        self._running_count = 0
        self._stopping: asyncio.Future[None] = asyncio.Future()

    def handlers(self) -> dict[str, Any]:
        """Return gRPC's handlers by method."""
        stream = grpc.stream_stream_rpc_method_handler(self._serve_stream)
        single = {name: self._handler_of(name) for name in self._methods}
        return {names.CALL_STREAM: stream, **single}

    def end_streams(self) -> None:
        """End each call stream when its running calls have their responses."""
        if not self._stopping.done():
            self._stopping.set_result(None)

    def _handler_of(self, name: str) -> Any:
        async def unary(data: bytes, call: Any) -> Any:
            metadata = _metadata_of(call)
            try:
                stamp = metadata.get(names.RING_KEY)
                return await self._response_to(name, data, metadata, stamp)
            except Exception as error:  # noqa: BLE001  # every failure is reported
                await _abort(call, error)

        async def streamed(data: bytes, call: Any) -> AsyncIterator[bytes]:
            metadata = _metadata_of(call)
            self._running_count += 1
            try:
                await self._admit(name, metadata, metadata.get(names.RING_KEY))
                async for message in self._methods[name](*checked_request(data, name)):
                    yield message
            except Exception as error:  # noqa: BLE001  # every failure is reported
                await _abort(call, error)
            finally:
                self._running_count -= 1

        if name in STREAMED:
            return grpc.unary_stream_rpc_method_handler(streamed)
        return grpc.unary_unary_rpc_method_handler(unary)

    async def _serve_stream(self, _requests: object, stream: Any) -> None:
        metadata = _metadata_of(stream)
        bytes_max = self._settings.grpc_message_bytes_max

        async def serve(request: Request) -> Response:
            number = request.number
            name = request.method
            if name not in MULTIPLEXED or name not in self._methods:
                return Response(number, refusal=f"it does not serve {name}")
            try:
                data = await self._response_to(
                    name, request.data, metadata, request.stamp
                )
            except _Refused as error:
                return Response(number, refusal=str(error))
            except Exception as error:  # noqa: BLE001  # every failure is reported
                return Response(number, error=reported(error))
            if len(data) + ENVELOPE_BYTES > bytes_max:  # gRPC would end the stream
                reason = f"response has {len(data)} bytes; limit is {bytes_max}"
                return Response(number, refusal=reason)
            return Response(number, data)

        await serve_stream(
            stream,
            serve,
            bytes_max=shared_bytes_max(bytes_max),
            stopping=self._stopping,
        )

    async def _response_to(
        self, name: str, data: bytes, metadata: Mapping[str, str], stamp: str | None
    ) -> bytes:
        self._running_count += 1
        try:
            await self._admit(name, metadata, stamp)
            response: bytes = await self._methods[name](*checked_request(data, name))
        finally:
            self._running_count -= 1
        return response

    async def _admit(
        self, name: str, metadata: Mapping[str, str], stamp: str | None
    ) -> None:
        """Raise unless the call may be served."""
        self._received[name].inc()
        if self._running_count > (calls_max := self._settings.grpc_calls_max):
            raise Overloaded(f"{calls_max} calls are running, which is the limit")
        if (callee := self._callee) is None:
            return
        wanted = metadata.get(names.CALLEE_KEY)
        if wanted is not None and wanted != callee.identity:
            if callee.identity.startswith("/"):  # it knows no cluster id
                raise _Refused("the process at its address waits for etcd")
            raise _Refused(f"its address belongs to another process, {callee.identity}")
        if not callee.is_from_member(metadata.get(names.MEMBER_KEY, "")):
            raise _Refused(
                "tokens are on, and the caller has not proved to be a member"
            )
        if address := metadata.get(names.PROBE_KEY):
            callee.note_probe(address)
        if stamp is not None and callee.is_outdated(stamp):
            raise _Refused("the ring has changed since the caller last heard from etcd")
        try:
            await callee.admit()
            if name in PUSHES:
                placement = _placement_of(metadata.get(names.PLACEMENT_KEY))
                await callee.admit_push(placement)
        except (LokiError, msgspec.DecodeError) as error:
            raise _Refused(str(error)) from error


@lru_cache(_PLACEMENTS_CACHED_MAX)
def _placement_of(text: str | None) -> Placement | None:
    return decoder_of(Placement).decode(text) if text else None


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
    drop_tracebacks(error)
    return rejection_of(error)


def _metadata_of(call: Any) -> dict[str, str]:
    return dict(call.invocation_metadata() or ())


async def _abort(call: Any, error: Exception) -> None:
    if isinstance(error, _Refused):
        await call.abort(grpc.StatusCode.UNAVAILABLE, str(error))
    rejection = reported(error)
    is_client_error = isinstance(error, RequestRejected | CorruptData)
    code = (
        grpc.StatusCode.INVALID_ARGUMENT if is_client_error else grpc.StatusCode.ABORTED
    )
    await call.abort(
        code, rejection.text, ((names.ERROR_KEY, msgspec.json.encode(rejection)),)
    )
