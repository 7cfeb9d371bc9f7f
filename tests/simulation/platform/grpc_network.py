"""The part of `grpc.aio` that the store uses, on the simulated network."""

import asyncio
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial

import grpc
import msgspec
from simulation.platform.network import Broken, Call, Listener, Network

from loki_py.cluster.transport.call_streams import Request
from loki_py.cluster.transport.grpc_names import CALL_STREAM


@dataclass(frozen=True)
class GrpcNetwork:
    """A simulated `cluster.transport.network.Network`.

    It ignores channel options and credentials.
    """

    network: Network

    def channel(self, address, _credentials, _options) -> Channel:
        return Channel(self.network, address)

    def server(self, _options, *, calls_max) -> Server:
        return Server(self.network)


@dataclass(frozen=True)
class _Request:
    """A request, which also acts as gRPC's `HandlerCallDetails` and server context."""

    method: str
    data: bytes
    metadata: tuple

    def invocation_metadata(self) -> tuple:
        return self.metadata

    async def abort(self, code, details="", trailing_metadata=()) -> None:
        raise _error_of(code, details, trailing_metadata)


@dataclass(frozen=True)
class _Requests(_Request):
    """The server's end of a call that streams in both directions."""

    received: asyncio.Queue
    respond: Callable[[bytes], None]

    async def read(self) -> bytes:
        return await self.received.get()

    async def write(self, message: bytes) -> None:
        self.respond(message)
        await asyncio.sleep(0)


def _error_of(code, details, trailing=()) -> grpc.aio.AioRpcError:
    metadata = grpc.aio.Metadata
    return grpc.aio.AioRpcError(code, metadata(), metadata(*trailing), details)


class Channel:
    def __init__(self, network: Network, address: str) -> None:
        self._network, self._address = network, address
        self._calls: dict[Call, None] = {}
        self._is_closed = False

    def unary_unary(self, method: str):
        return partial(self._call, method)

    unary_stream = unary_unary

    def stream_stream(self, method: str):
        def begin(*, metadata=()) -> _Stream:
            def respond(message: bytes) -> None:
                call.respond(message)

            requests = _Requests(method, b"", tuple(metadata), asyncio.Queue(), respond)
            call = self._begin(requests, None)
            return _Stream(call, partial(self._receive, requests))

        return begin

    def _receive(self, requests: _Requests, message: bytes) -> None:
        requests.received.put_nowait(message)
        if requests.method.endswith(CALL_STREAM):
            for each in msgspec.msgpack.decode(message, type=list[Request]):
                self._network.reached(f"call: {each.method}")

    def get_state(self) -> grpc.ChannelConnectivity:
        return grpc.ChannelConnectivity.READY  # each call makes its own connection

    async def close(self, grace: float | None = None) -> None:
        self._is_closed = True
        if grace and self._calls:
            await asyncio.sleep(grace)
        for call in list(self._calls):
            call.end(asyncio.CancelledError())

    def _call(self, method: str, data: bytes, *, timeout=None, metadata=()):
        request = _Request(method, bytes(data), tuple(metadata))
        return _Responses(self._begin(request, timeout))

    def _begin(self, request: _Request, timeout: float | None) -> Call:
        if self._is_closed:
            raise grpc.aio.UsageError("Channel is closed.")
        call = Call(self._network, self._address, request, timeout)
        self._calls[call] = None
        call.on_end = partial(self._calls.pop, call)
        return call


@dataclass(frozen=True)
class _Responses:
    _call: Call

    def __await__(self):
        return self.read().__await__()

    def __aiter__(self) -> _Responses:
        return self

    async def __anext__(self) -> bytes:
        try:
            return await self._call.read()
        except TimeoutError:
            code = grpc.StatusCode.DEADLINE_EXCEEDED
            raise _error_of(code, "Deadline Exceeded") from None
        except Broken as error:
            raise _error_of(grpc.StatusCode.UNAVAILABLE, str(error)) from None

    async def read(self):
        return await anext(self, grpc.aio.EOF)

    def cancel(self) -> None:
        self._call.end(asyncio.CancelledError())


@dataclass(frozen=True)
class _Stream(_Responses):
    _receive: Callable[[bytes], None]

    async def write(self, message: bytes) -> None:
        self._call.send_more(partial(self._receive, message))
        await asyncio.sleep(0)


class Server:
    def __init__(self, network: Network) -> None:
        self._network = network
        self._listener = Listener(asyncio.get_running_loop(), self._serve)
        self._services, self._address = (), ""

    def add_generic_rpc_handlers(self, services) -> None:
        self._services = services

    def add_insecure_port(self, address: str) -> int:
        self._address = address
        return int(address.rpartition(":")[2])

    async def start(self) -> None:
        self._network.listen(self._address, self._listener)

    async def stop(self, grace: float | None) -> None:
        self._network.stop_listening(self._address, self._listener)
        await asyncio.sleep(0)  # let already accepted calls start their tasks
        if grace and (tasks := [*filter(None, self._listener.calls.values())]):
            await asyncio.wait(tasks, timeout=grace)
        self._listener.break_calls()
        for task in filter(None, self._listener.calls.values()):
            task.cancel()

    async def _serve(self, request: _Request) -> AsyncIterator[object]:
        handlers = filter(None, (each.service(request) for each in self._services))
        if (handler := next(handlers, None)) is None:
            yield _error_of(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")
            return
        self._network.reached(f"call: {request.method.rpartition('/')[2]}")
        try:
            if handler.unary_unary is not None:
                yield await handler.unary_unary(request.data, request)
                return
            if handler.stream_stream is not None:
                await handler.stream_stream(None, request)
                return
            async for message in handler.unary_stream(request.data, request):
                yield message
        except grpc.aio.AioRpcError as error:
            yield error
