"""Pass an HTTP request that a worker does not serve to the main process; both ends.

The main process sees the ASGI messages of the request, as if it had the connection.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

from starlette.types import Message, Receive, Scope, Send

from loki_py.api.front import Front
from loki_py.base.runtime.lru import Lru
from loki_py.errors import Unavailable
from loki_py.workers.link import Link

READ_WAIT_S_MAX = 0.5
"""How long the response to a GET waits for a worker that has not applied a change."""

PATH_CHARS_MAX = 100_000
"""The total length of the paths whose results of `has_route` a worker caches."""


class WorkerFront:
    """The ASGI application of a worker.

    Args:
        is_running: whether the main process is. If not, it gets all requests.
    """

    def __init__(self, own: Front, link: Link, is_running: Callable[[], bool]) -> None:
        self._own, self._link, self._is_running = own, link, is_running
        self._main = link.proxy(RequestCalls)
        self._known = Lru[bool](PATH_CHARS_MAX)

    async def has_route(self, path: str) -> bool:
        if (found := self._known.get(path)) is None:
            self._known.put(path, found := await self._main.has_route(path), len(path))
        return found

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._is_running() and await self._own.serves(scope):
            await self._own(scope, receive, send)
            return
        with self._link.lending(_Client(receive, send)) as client:
            await self._main.serve(scope, client)


@dataclass(frozen=True, slots=True)
class _Client:
    _receive: Receive
    _send: Send

    async def receive(self) -> Message:
        return await self._receive()

    async def send(self, message: Message) -> None:
        await self._send(message)


@dataclass(frozen=True, slots=True)
class RequestCalls:
    """The end of the main process.

    Attributes:
        synchronize: see `WorkerPool.synchronize`.
    """

    link: Link
    front: Front
    synchronize: Callable[[float | None], Awaitable[None]]

    async def has_route(self, path: str) -> bool:
        return await self.front.has_route(path)

    async def serve(self, scope: Scope, client: int) -> None:
        """Respond once all workers know what the request has changed."""
        proxy = self.link.proxy(_Client, client)
        wait_s_max = READ_WAIT_S_MAX if scope.get("method") == "GET" else None

        async def receive() -> Message:
            try:
                return await proxy.receive()
            except Unavailable:
                return {"type": f"{scope['type']}.disconnect", "code": 1006}

        async def send(message: Message) -> None:
            if message["type"] == "http.response.start":
                await self.synchronize(wait_s_max)
            with suppress(Unavailable):
                await proxy.send(message)

        # To the route, the end of the worker must look like that of a connection.
        await asyncio.shield(self.front(scope, receive, send))
