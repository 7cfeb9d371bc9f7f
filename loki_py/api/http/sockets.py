"""Handle the handshake of a websocket like a GET request."""

from collections.abc import Iterator, MutableMapping
from typing import Any
from urllib.parse import parse_qsl

from starlette.types import ASGIApp, Receive, Scope, Send

_MARK = "loki_py.websocket"
_FROM_URL = {
    b"X-Scope-OrgID": b"x-scope-orgid",
    b"X-Loki-Response-Encoding-Flags": b"x-loki-response-encoding-flags",
}
"""Headers that a handshake may pass as URL parameters, as browsers cannot set them."""


def is_socket(scope: Scope) -> bool:
    """Return whether a request asks for a websocket."""
    return _MARK in scope


def with_sockets(app: ASGIApp) -> ASGIApp:
    """Wrap the application so that it receives handshakes as GET requests.

    The application either refuses a handshake with an HTTP response, or sends
    `websocket.accept`.
    """

    async def entry(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "websocket":
            await app(scope, receive, send)
            return

        async def send_to_socket(message: MutableMapping[str, Any]) -> None:
            if message["type"].startswith("http."):
                message = {**message, "type": f"websocket.{message['type']}"}
            await send(message)

        await receive()  # websocket.connect
        headers = [*scope["headers"], *_headers_from_url(scope)]
        request = {**scope, "type": "http", "method": "GET", "headers": headers}
        request[_MARK] = True
        await app(request, receive, send_to_socket)

    return entry


def _headers_from_url(scope: Scope) -> Iterator[tuple[bytes, bytes]]:
    """Yield the headers that were passed only as URL parameters."""
    sent = {name for name, _ in scope["headers"]}
    for parameter, value in parse_qsl(scope["query_string"]):
        name = _FROM_URL.get(parameter)
        if name is not None and name not in sent:
            yield name, value
