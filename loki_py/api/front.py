"""The outermost request handler; it routes pushes around FastAPI.

Setting up FastAPI and its routes takes a fifth of the CPU time of startup. So the
FastAPI application is built after startup, or when the first request needs it.
"""

import asyncio
import re
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from starlette.types import ASGIApp, Message, Receive, Scope, Send

from loki_py.api.auth.sites import Sites, refusing
from loki_py.api.context import ApiContext
from loki_py.api.http.errors import Headers
from loki_py.api.http.responses import wrong_method
from loki_py.api.http.sockets import is_socket, with_sockets

if TYPE_CHECKING:
    from loki_py.api.server.application import ApiServer

_SLASHES = re.compile("//+")


class Front:
    """The ASGI application of a listener.

    Args:
        make: builds the handler for every request except pushes; called on a thread.
        pushes: maps each push path to the application that handles `POST` on it.
        early: maps a path to the application that serves it until `make` has run.
        sites: which web pages may send requests.
    """

    def __init__(
        self,
        make: Callable[[], ApiServer],
        pushes: Mapping[str, ASGIApp],
        context: ApiContext,
        *,
        early: Mapping[str, ASGIApp],
        sites: Sites,
    ) -> None:
        self._make = make
        self._build_lock = asyncio.Lock()
        self._routes: ApiServer | None = None
        self._pushes = pushes
        self._early = early
        guarded = refusing(self._entry, sites, self._may_be_linked, context.audit)
        self._app = with_sockets(with_headers(guarded, context.headers))

    async def routes(self) -> ApiServer:
        """Return the routes; the first call builds them."""
        async with self._build_lock:
            if self._routes is None:
                self._routes = await asyncio.to_thread(self._make)
        return self._routes

    async def has_route(self, path: str) -> bool:
        if path in self._pushes or path in self._early:
            return True
        return (await self.routes()).has_route(path)

    async def serves(self, scope: Scope) -> bool:
        """Return whether a request is for one of our routes."""
        return await self.has_route(_without_slashes(scope, self._pushes)["path"])

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._routes is None and scope["path"] not in {*self._pushes, *self._early}:
            await self.routes()
        await self._app(scope, receive, send)

    async def _entry(self, scope: Scope, receive: Receive, send: Send) -> None:
        scope = _without_slashes(scope, self._pushes)
        handler = self._pushes.get(scope["path"]) or self._routes
        if handler is None:
            handler = self._early[scope["path"]]
        elif handler is not self._routes and scope["method"] != "POST":
            handler = wrong_method({"POST"})
        await handler(scope, receive, send)

    def _may_be_linked(self, path: str) -> bool:
        return self._routes is None or self._routes.may_be_linked(path)


def with_headers(app: ASGIApp, headers: Headers) -> ASGIApp:
    """Wrap the application so that it adds these headers to its responses.

    Headers that a response already has are not overwritten.
    """
    if not headers:
        return app
    added = [(name.encode(), value.encode()) for name, value in headers]

    async def entry(scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with(message: Message) -> None:
            if message["type"] == "http.response.start":
                own = list(message["headers"])
                names = {name.lower() for name, _ in own}
                more = [pair for pair in added if pair[0] not in names]
                # Copy the message, because some messages are shared by all responses.
                message = {**message, "headers": own + more}
            await send(message)

        await app(scope, receive, send_with)

    return entry


def _without_slashes(scope: Scope, pushes: Mapping[str, ASGIApp]) -> Scope:
    """Return the scope, with repeated slashes collapsed if it is a push or a tail.

    Clients whose base URL ends with a slash send such paths. A redirect would not help,
    because few clients follow redirects for pushes or websockets.
    """
    if "//" not in scope["path"]:
        return scope
    path = _SLASHES.sub("/", scope["path"])
    return {**scope, "path": path} if path in pushes or is_socket(scope) else scope
