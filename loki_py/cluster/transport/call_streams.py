"""Carry many small calls on one long-lived gRPC stream; both of its ends.

A message on a stream costs less than half of a gRPC call, and the calls that become
ready while one message is written share the next. Each call keeps its own deadline,
checks and outcome. A message is a MessagePack array of `Request`s or of `Response`s.

Owns the tasks that read and write. Used on one event loop.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import grpc
import msgspec

from loki_py.base.runtime.tasks import Tasks, settle
from loki_py.cluster.protocols import InstanceLost
from loki_py.cluster.transport.grpc_calls import error_of, failures_of
from loki_py.errors import LokiError
from loki_py.wire.messages import Rejection

MESSAGE_BYTES_MAX = 256 << 10
"""Calls share a message up to this size. A larger request gets a gRPC call of its own,
because it gains nothing here and would hold up the others."""

UNSENT_MAX = 10_000
"""A stream whose caller leaves this many responses unread gets no more service."""

ENVELOPE_BYTES = 128
"""The allowance for the other fields of a call, beside its data."""

_WRITE_ERRORS = grpc.aio.BaseError, grpc.RpcError, asyncio.InvalidStateError
"""What a write raises if the stream has ended. Its reader then learns the reason."""


class Request(msgspec.Struct, array_like=True, gc=False):
    """One call; `stamp` is that of `grpc_names.RING_KEY`."""

    number: int
    data: bytes
    method: str
    stamp: str | None


class Response(msgspec.Struct, array_like=True, gc=False):
    """The outcome of a call.

    Attributes:
        error: what the method raised.
        refusal: why the callee must not serve it, and so counts as absent.
    """

    number: int
    data: bytes = b""
    error: Rejection | None = None
    refusal: str = ""


_encode = msgspec.msgpack.Encoder().encode
_decode_requests = msgspec.msgpack.Decoder(list[Request]).decode
_decode_responses = msgspec.msgpack.Decoder(list[Response]).decode


def shared_bytes_max(message_bytes_max: int) -> int:
    """Return the size up to which calls share a message, given gRPC's limit."""
    return min(MESSAGE_BYTES_MAX, message_bytes_max // 2)


class _Writer:
    """Writes one message at a time, with the calls that are queued by then."""

    def __init__(self, stream: Any, bytes_max: int) -> None:
        self.queued: dict[int, Request | Response] = {}
        self._stream = stream
        self._bytes_max = bytes_max
        self._changed = asyncio.Event()
        self._is_finishing = False

    def send(self, call: Request | Response) -> None:
        self.queued[call.number] = call
        self._changed.set()

    def finish(self) -> None:
        """Let `run` return when nothing is queued."""
        self._is_finishing = True
        self._changed.set()

    async def run(self) -> None:
        with suppress(*_WRITE_ERRORS):
            while self.queued or not self._is_finishing:
                if self.queued:
                    await self._stream.write(self._next_message())
                else:
                    self._changed.clear()
                    await self._changed.wait()

    def _next_message(self) -> bytes:
        numbers: list[int] = []
        size_bytes = 0
        for number, call in self.queued.items():
            size_bytes += len(call.data) + ENVELOPE_BYTES
            if numbers and size_bytes > self._bytes_max:
                break
            numbers.append(number)
        return _encode([*map(self.queued.pop, numbers)])


class CallStream:
    """The caller's end. It is opened by the first call, and again after it has ended.

    Args:
        open_stream: begins the gRPC call.
    """

    def __init__(
        self, instance_id: str, open_stream: Callable[[], Any], bytes_max: int
    ) -> None:
        self._instance_id = instance_id
        self._open_stream = open_stream
        self._bytes_max = bytes_max
        self._numbers = itertools.count()
        self._writer: _Writer | None = None
        self._waiting: dict[int, asyncio.Future[bytes]] = {}
        self._tasks = Tasks()

    async def call(
        self, method: str, data: bytes, stamp: str | None, timeout_s: float
    ) -> bytes:
        """Return the response. Raises: the errors of `grpc_calls.failures_of`."""
        loop = asyncio.get_running_loop()
        number = next(self._numbers)
        writer = self._writer or self._open()
        done: asyncio.Future[bytes] = loop.create_future()
        self._waiting[number] = done
        timer = loop.call_later(timeout_s, self._fail, number, "timed out")
        writer.send(Request(number, data, method, stamp))
        try:
            return await done
        finally:
            timer.cancel()
            self._waiting.pop(number, None)
            writer.queued.pop(number, None)

    def _open(self) -> _Writer:
        with failures_of(self._instance_id):
            stream = self._open_stream()
        self._writer = _Writer(stream, self._bytes_max)
        writing = self._tasks.start(self._write_all(stream, self._writer))
        self._tasks.start(self._read_all(stream, writing))
        return self._writer

    async def _write_all(self, stream: Any, writer: _Writer) -> None:
        try:
            await writer.run()
        finally:
            stream.cancel()  # which also ends the reader

    async def _read_all(self, stream: Any, writing: asyncio.Task[None]) -> None:
        reason = "unreachable: the connection was closed"
        try:
            with failures_of(self._instance_id):
                while (message := await stream.read()) is not grpc.aio.EOF:
                    self._receive(message)
        except (LokiError, msgspec.DecodeError) as error:
            reason = str(error).removeprefix(f"ingester {self._instance_id}: ")
        finally:
            self._writer = None
            for number in [*self._waiting]:
                self._fail(number, reason)
            writing.cancel()

    def _receive(self, message: bytes) -> None:
        for each in _decode_responses(message):
            if each.refusal:
                self._fail(each.number, f"unreachable: {each.refusal}")
            elif done := self._waiting.pop(each.number, None):
                settle(done, error_of(each.error) if each.error else each.data)

    def _fail(self, number: int, reason: str) -> None:
        if done := self._waiting.pop(number, None):
            settle(done, InstanceLost(self._instance_id, reason))


async def serve_stream(
    stream: Any,
    serve: Callable[[Request], Awaitable[Response]],
    *,
    bytes_max: int,
    stopping: asyncio.Future[None],
) -> None:
    """Serve calls concurrently, until the caller ends the stream or the server stops.

    Calls that have begun get their responses in either case.
    """
    running = Tasks()
    ends = Tasks()
    writer = _Writer(stream, bytes_max)

    async def respond(request: Request) -> None:
        writer.send(await serve(request))

    async def read_all() -> None:
        with suppress(msgspec.DecodeError, grpc.aio.BaseError):
            while (message := await stream.read()) is not grpc.aio.EOF:
                if stopping.done() or len(writer.queued) > UNSENT_MAX:
                    return
                for request in _decode_requests(message):
                    running.start(respond(request))

    ends.start(read_all())
    writing = ends.start(writer.run())
    try:
        await asyncio.wait([*ends, stopping], return_when=asyncio.FIRST_COMPLETED)
        if running:
            await asyncio.wait(running)
        writer.finish()
        await asyncio.wait([writing])
    finally:
        for task in (*ends, *running):
            task.cancel()
