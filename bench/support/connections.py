"""An asyncio HTTP client that is light enough to share CPU cores with the server."""

import asyncio
import urllib.parse
from typing import NamedTuple, Self

import httptools

RESPONSE_S_MAX = 300


class StatusError(RuntimeError):
    """A response whose status is not 2xx."""

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"{status}: {body[:300].decode(errors='replace').strip()}")
        self.status = status


class Request(NamedTuple):
    """A serialized HTTP request, with its tenant and the number of lines it pushes."""

    data: bytes
    tenant: str
    lines: int = 0

    @classmethod
    def get(cls, target: str, tenant: str) -> Self:
        return cls(f"{_head('GET', target, tenant)}\r\n".encode(), tenant)

    @classmethod
    def delete(cls, target: str, tenant: str) -> Self:
        return cls(f"{_head('DELETE', target, tenant)}\r\n".encode(), tenant)

    @classmethod
    def post(
        cls, path: str, tenant: str, body: bytes, content_type: str, *, lines: int
    ) -> Self:
        head = _head("POST", path, tenant)
        head += f"Content-Type: {content_type}\r\nContent-Length: {len(body)}\r\n\r\n"
        return cls(head.encode() + body, tenant, lines)

    def uncached(self) -> Self:
        head, _, rest = self.data.partition(b"\r\n")
        return self._replace(
            data=b"\r\n".join([head, b"Cache-Control: no-cache", rest])
        )


def _head(method: str, target: str, tenant: str) -> str:
    return (
        f"{method} {target} HTTP/1.1\r\nHost: localhost\r\nX-Scope-OrgID: {tenant}\r\n"
    )


class Connection(asyncio.Protocol):
    """Sends one request at a time; reconnects if the server closed the connection."""

    def __init__(self, url: str) -> None:
        parts = urllib.parse.urlsplit(url)
        self._address = parts.hostname, parts.port
        self._transport: asyncio.Transport | None = None
        self._response: asyncio.Future[int] | None = None

    async def send(self, request: Request) -> bytes:
        """Send the request and return the response body.

        Raises: StatusError; OSError if the connection fails.
        """
        loop = asyncio.get_running_loop()
        if self._transport is None:
            self._parser = httptools.HttpResponseParser(self)
            await loop.create_connection(lambda: self, *self._address)
        self._parts, self._response = [], loop.create_future()
        self._transport.write(request.data)
        async with asyncio.timeout(RESPONSE_S_MAX):
            status, body = await self._response, b"".join(self._parts)
        if status >= 300:
            raise StatusError(status, body)
        return body

    def close(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport

    def connection_lost(self, _error: Exception | None) -> None:
        self._transport = None
        if self._response is not None and not self._response.done():
            self._response.set_exception(ConnectionError("closed without a response"))

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_body(self, body: bytes) -> None:
        self._parts.append(body)

    def on_message_complete(self) -> None:
        if not self._response.cancelled():
            self._response.set_result(self._parser.get_status_code())
