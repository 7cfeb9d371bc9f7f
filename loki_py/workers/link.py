"""Call the objects of another process of this store, over a connected pair of sockets.

    message := size:u64le  parcel

Either end serves objects, and gets proxies for those of the other. How a class declares
a method decides how its proxy calls it:

    async def               a call; cancelling it cancels the method
    @asynccontextmanager    the other process stays in the context as long as the caller
    def                     a notification without a response, handled in order

Calls have no deadline. They fail when the other process ends, which also ends all its
calls here; `pool` kills a worker that hangs. Used on one event loop.
"""

import asyncio
import inspect
import itertools
import struct
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, cast

import numpy as np

from loki_py.base.runtime.tasks import isolated, report_failure, settle
from loki_py.base.runtime.tracebacks import drop_tracebacks
from loki_py.errors import LokiError, NotReady, Unavailable
from loki_py.workers.parcels import Packer, decode_parcel, encode_parcel, unpack

READ_BYTES = 64 << 10
"""The size of a read. The rest of a longer message is read directly into its place."""

UNSENT_BYTES_MAX = 256 << 20
"""The link is closed if notifications of this size wait. Calls have callers' limits."""

_SIZE = struct.Struct("<Q")
_NOTIFY, _CALL, _ENTER, _CANCEL, _RESPOND = range(5)

type _Request = tuple[str | int, str, tuple[object, ...], dict[str, object]]
"""The name or handle of an object, its method, and the arguments."""


class LinkLost(NotReady):
    """The other process has ended."""

    def __init__(self) -> None:
        super().__init__("a process of the server has ended; try again")


class Link(asyncio.BufferedProtocol):
    """One end.

    Attributes:
        closed: set when the connection has ended.
    """

    def __init__(self) -> None:
        self.closed = asyncio.Event()
        self.loop = asyncio.get_running_loop()
        self._transport: Any = None
        self._objects: dict[str | int, object] = {}
        self._numbers = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._running: dict[int, asyncio.Task[None]] = {}
        self._notified_bytes = 0
        self._read = memoryview(bytearray(READ_BYTES))
        self._part = self._size = memoryview(bytearray(_SIZE.size))
        self._filled_bytes = 0

    def serve(self, kind: type[Any], served: object) -> None:
        """Let the other end call an object through `proxy(kind)`."""
        self._objects[kind.__name__] = served

    @contextmanager
    def lending(self, served: object) -> Iterator[int]:
        """Serve an object during the block, and yield its handle."""
        self._objects[handle := next(self._numbers)] = served
        try:
            yield handle
        finally:
            del self._objects[handle]

    def proxy[T](self, kind: Callable[..., T], handle: int = 0) -> T:
        """Return an object that has only the methods of `kind`; they raise LinkLost."""
        return cast("T", _Proxy(self, kind, handle or kind.__name__))

    def submit[T](self, call: Coroutine[Any, Any, T]) -> Future[T]:
        """Start a call from another thread."""
        return asyncio.run_coroutine_threadsafe(call, self.loop)

    def close(self) -> None:
        """Close the connection when all messages are sent."""
        if self._transport is not None:
            self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def connection_lost(self, _error: Exception | None) -> None:
        self._transport = None
        self.closed.set()
        for task in self._running.values():
            task.cancel()
        while self._waiting:
            settle(self._waiting.popitem()[1], LinkLost())

    def get_buffer(self, _hint: int) -> memoryview:
        left = self._part[self._filled_bytes :]
        return left if len(left) >= READ_BYTES else self._read

    def buffer_updated(self, count: int) -> None:
        if self.get_buffer(0) is not self._read:
            self._advance(count)
            return
        data = self._read[:count]
        while data:
            left = self._part[self._filled_bytes :][: len(data)]
            left[:], data = data[: len(left)], data[len(left) :]
            self._advance(len(left))

    def send(self, kind: int, number: int, value: object = None) -> None:
        if (transport := self._transport) is None or transport.is_closing():
            return
        pieces = encode_parcel(Packer().pack((kind, number, value)))
        size_bytes = sum(map(len, pieces))
        transport.writelines([_SIZE.pack(size_bytes), *pieces])
        if kind == _NOTIFY:
            unsent_bytes = transport.get_write_buffer_size()
            self._notified_bytes = min(self._notified_bytes + size_bytes, unsent_bytes)
            if self._notified_bytes > UNSENT_BYTES_MAX:
                transport.abort()

    async def call(self, kind: int, request: _Request) -> tuple[int, Any]:
        """Send a request; return its number and the response."""
        if self._transport is None:
            raise LinkLost
        self.send(kind, number := next(self._numbers), request)
        self._waiting[number] = self.loop.create_future()
        try:
            return number, await self._waiting[number]
        except BaseException:
            self._waiting.pop(number, None)
            self.send(_CANCEL, number)
            raise

    def _advance(self, count: int) -> None:
        """Count bytes that have arrived for the current part: a size, or a parcel."""
        self._filled_bytes += count
        if self._filled_bytes < len(part := self._part):
            return
        self._filled_bytes = 0
        if part is self._size:
            self._part = np.empty(_SIZE.unpack(part), np.uint8).data
        else:
            self._part = self._size
            self._receive(*unpack(decode_parcel(part)))

    def _receive(self, kind: int, number: int, value: Any) -> None:
        if kind == _RESPOND:
            if done := self._waiting.pop(number, None):
                settle(done, value)
        elif kind == _CANCEL:
            if task := self._running.get(number):
                task.cancel()
        elif kind != _NOTIFY:
            task = self.loop.create_task(self._respond(kind, number, value))
            task.add_done_callback(lambda _: self._running.pop(number))
            self._running[number] = task
        elif value[0] in self._objects:
            with isolated("worker-call"):
                self._invoke(value)

    def _invoke(self, request: _Request) -> Any:
        name, method, args, options = request
        if name not in self._objects:
            raise Unavailable(f"the request that needed {method} has ended")
        return getattr(self._objects[name], method)(*args, **options)

    async def _respond(self, kind: int, number: int, request: _Request) -> None:
        try:
            if kind == _CALL:
                self.send(_RESPOND, number, await self._invoke(request))
                return
            async with self._invoke(request) as value:
                self.send(_RESPOND, number, value)
                del value  # it may be large
                await self.loop.create_future()  # until the caller cancels
        except (LokiError, OSError) as error:
            drop_tracebacks(error)
            self.send(_RESPOND, number, error)
        except BaseException as error:  # such as a panic in a Rust library
            # A variable for the task would be in a reference cycle with its error.
            if isinstance(error, GeneratorExit) or self._running[number].cancelling():
                raise
            report_failure("worker-call", error, method=request[1])
            self.send(_RESPOND, number, Unavailable("internal error; see the log"))


class RemoteContext:
    """A context in the other process; `leave` may be used instead of `async with`."""

    def __init__(self, link: Link, request: _Request) -> None:
        self._link, self._request, self._number = link, request, 0

    async def enter(self) -> Any:
        self._number, value = await self._link.call(_ENTER, self._request)
        return value

    def leave(self) -> None:
        self._link.send(_CANCEL, self._number)

    __aenter__ = enter

    async def __aexit__(self, *_failure: object) -> None:
        self.leave()


class _Proxy:
    def __init__(self, link: Link, kind: object, name: str | int) -> None:
        self._link, self._kind, self._name = link, kind, name

    def __getattr__(self, method: str) -> Callable[..., object]:
        link, name, declared = self._link, self._name, getattr(self._kind, method)

        async def call(*args: object, **options: object) -> object:
            return (await link.call(_CALL, (name, method, args, options)))[1]

        def enter(*args: object, **options: object) -> RemoteContext:
            return RemoteContext(link, (name, method, args, options))

        def notify(*args: object, **options: object) -> None:
            link.send(_NOTIFY, 0, (name, method, args, options))

        assert callable(declared), f"a proxy has no attribute {method}"
        chosen: Callable[..., object] = notify
        if inspect.iscoroutinefunction(declared):
            chosen = call
        elif inspect.isasyncgenfunction(inspect.unwrap(declared)):
            chosen = enter
        setattr(self, method, chosen)
        return chosen
