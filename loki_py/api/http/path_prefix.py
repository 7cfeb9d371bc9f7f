"""Also serve every route under the URL prefix `server.http_path_prefix`.

The routes stay reachable without the prefix, for health checks and for clients that do
not come through the proxy.
"""

from collections.abc import Awaitable, Callable

from starlette.types import ASGIApp, Message, Receive, Scope, Send

_KEY = "loki_py.path_prefix"


def prefix_of(scope: Scope) -> str:
    """Return the path prefix of a request, "" if it had none."""
    return str(scope.get(_KEY, ""))


def with_path_prefix(
    app: ASGIApp, prefix: str, has_route: Callable[[str], Awaitable[bool]]
) -> ASGIApp:
    """Wrap the application so that `prefix` is removed from request paths.

    Args:
        prefix: empty, or a path without a trailing slash.
    """
    if not prefix:
        return app

    async def entry(scope: Scope, receive: Receive, send: Send) -> None:
        path = scope["path"]
        if path == prefix and scope["type"] == "http" and not await has_route(path):
            await _redirect_to_folder(scope, send)
            return
        inner = path[len(prefix) :] if path.startswith(f"{prefix}/") else None
        # Keep the path if it is a route only with the prefix left in. For example, the
        # prefix /loki must not turn /loki/api/v1/push into /api/v1/push.
        if inner is None or (not await has_route(inner) and await has_route(path)):
            await app(scope, receive, send)
            return

        async def send_prefixed(message: Message) -> None:
            if 300 <= message.get("status", 0) < 400:
                message = {**message, "headers": _prefixed(message["headers"], prefix)}
            await send(message)

        await app({**scope, "path": inner, _KEY: prefix}, receive, send_prefixed)

    return entry


def _prefixed(
    headers: list[tuple[bytes, bytes]], prefix: str
) -> list[tuple[bytes, bytes]]:
    return [
        (name, prefix.encode() + value)
        if name == b"location" and value.startswith(b"/")
        else (name, value)
        for name, value in headers
    ]


async def _redirect_to_folder(scope: Scope, send: Send) -> None:
    """Redirect to the path with a trailing slash, which the UI's relative URLs need."""
    query = scope["query_string"]
    location = scope["path"].encode() + b"/" + (b"?" + query if query else b"")
    headers = [(b"location", location), (b"content-length", b"0")]
    await send({"type": "http.response.start", "status": 302, "headers": headers})
    await send({"type": "http.response.body", "body": b""})
