"""The FastAPI application that serves the requests which `front` passes on."""

import posixpath
from collections.abc import Callable, Iterable
from urllib.parse import quote

from fastapi import APIRouter
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute
from starlette.types import Receive, Scope, Send

from loki_py.api import docs
from loki_py.api.backends import Backends
from loki_py.api.context import ApiContext
from loki_py.api.http.requests import (
    FORMS_BYTES_MAX,
    LISTENER,
    RESPONSES_BYTES_MAX,
    ListenerState,
)
from loki_py.api.http.responses import not_found
from loki_py.api.openapi import LokiApi
from loki_py.api.route import LokiRoute
from loki_py.wire.push.advice import advice_on_path


class ApiServer:
    """All routes of a listener except the push routes.

    Args:
        routers: ordered with the busiest first, because routes are tried in order.
        push_paths: the push routes to list in the OpenAPI document.
        version: the version of this program.
        has_route: returns whether this listener serves a route.
    """

    def __init__(
        self,
        routers: Iterable[APIRouter],
        backends: Backends,
        push_paths: Iterable[str],
        context: ApiContext,
        *,
        version: str,
        has_route: Callable[[LokiRoute], bool] = lambda _: True,
    ) -> None:
        found = [route for each in (*routers, docs.router) for route in each.routes]
        self.routes = [r for r in found if isinstance(r, LokiRoute) and has_route(r)]
        routes: list[BaseRoute] = [*self.routes]
        self._api = LokiApi(
            title="loki_py",
            version=version,
            # Pass the routes directly; `include_router` would build each one again.
            routes=routes,
            redirect_slashes=False,
            openapi_url=None,
            exception_handlers={404: self._redirect_or_404},
        )
        self._api.push_paths = tuple(push_paths)
        self._listener = ListenerState(
            context,
            backends,
            forms=context.quotas.forms(FORMS_BYTES_MAX),
            responses=context.quotas.responses(RESPONSES_BYTES_MAX),
        )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        scope[LISTENER] = self._listener
        await self._api(scope, receive, send)

    def has_route(self, path: str) -> bool:
        return any(route.path_regex.match(path) for route in self.routes)

    def may_be_linked(self, path: str) -> bool:
        routes = (route for route in self._routes_at(path) if "GET" in route.methods)
        return all(route.is_safe for route in routes)

    def _routes_at(self, path: str) -> list[LokiRoute]:
        return [route for route in self.routes if route.path_regex.match(path)]

    async def _redirect_or_404(self, request: Request, _error: Exception) -> Response:
        """Return the response for a path without a route, which may be a redirect.

        This follows Go's routers, except that methods other than GET and HEAD get a
        308, because most clients drop the method and body after a 301.
        """
        scope = request.scope
        path = clean_path(scope["path"])
        if path == scope["path"] or not self._routes_at(path):
            return not_found(advice_on_path(path) if request.method == "POST" else "")
        query = scope["query_string"].decode("latin-1")
        location = quote(path) + (f"?{query}" if query else "")
        status = 301 if scope["method"] in {"GET", "HEAD"} else 308
        return Response(status_code=status, headers={"location": location})


def clean_path(path: str) -> str:
    """Return a path without empty segments, `.` and `..`, as Go's routers do."""
    clean = posixpath.normpath("/" + path.lstrip("/"))
    return f"{clean}/" if path.endswith("/") and clean != "/" else clean
