"""Limits and timeouts of websockets."""

import asyncio
import os
from collections.abc import MutableMapping
from typing import Any

from loki_py.api.server.http_protocol import ADDRESS_BYTES_MAX, HEADERS_MAX
from loki_py.base.system.listening import unmapped

REQUEST_LINE_OVERHEAD_BYTES = len("GET  HTTP/1.1\r\n")

# `HttpProtocol` limits the size of a handshake before `websockets` sees it. That
# library has lower default limits, and reads overrides from these variables on import.
os.environ["WEBSOCKETS_MAX_LINE_LENGTH"] = str(
    ADDRESS_BYTES_MAX + REQUEST_LINE_OVERHEAD_BYTES
)
os.environ["WEBSOCKETS_MAX_NUM_HEADERS"] = str(HEADERS_MAX)

from uvicorn.protocols.websockets.websockets_sansio_impl import (  # noqa: E402
    WebSocketsSansIOProtocol,
)

PING_S = 10.0
MESSAGE_BYTES_MAX = 64 << 10
"""The most bytes that a client may send between two pings; it only needs to send pongs.

The worst case for the CPU is empty frames, of which this limit allows about 10,000.
"""

POLICY_VIOLATION = 1008
PONG_S_MAX = 30.0
LINGER_S = 10.0
"""How long a client may take to read the last frames."""

_TOO_LARGE = (
    b"HTTP/1.1 431 Request Header Fields Too Large\r\n"
    b"Connection: close\r\nContent-Length: 0\r\n\r\n"
)


class WebSocketProtocol(WebSocketsSansIOProtocol):
    """A websocket that is closed even if its client reads nothing more."""

    _sent_bytes = 0
    """Bytes from the client since our last ping."""

    def connection_made(self, transport: Any) -> None:
        """Know an IPv4 client by its own address."""
        super().connection_made(transport)
        if self.client:
            self.client = unmapped(self.client[0]), self.client[1]

    def data_received(self, data: bytes) -> None:
        """Handle received bytes; 431 if the request exceeds the library's limits."""
        if self.handshake_initiated:
            self._sent_bytes += len(data)
            if self._sent_bytes > MESSAGE_BYTES_MAX:
                self._close_for_flooding()
                return
        super().data_received(data)
        if self.conn.handshake_exc is not None and not self.handshake_initiated:
            self.transport.write(_TOO_LARGE)
            self.transport.close()

    def send_keepalive_ping(self) -> None:
        """Send a ping, and count received bytes from 0 again."""
        self._sent_bytes = 0
        super().send_keepalive_ping()

    async def send(self, message: Any) -> None:
        """Send a message; a close does not wait until the client has read the rest."""
        event: MutableMapping[str, Any] = message
        if event["type"] == "websocket.close":
            self.writable.set()
        await super().send(message)
        if event["type"] == "websocket.http.response.body":
            # Otherwise uvicorn thinks that the application did not respond.
            self.handshake_complete = True

    def _close_for_flooding(self) -> None:
        """Close the websocket because its client sends too much."""
        if self.close_sent or self.transport.is_closing():
            return
        self.close_sent = True
        why = f"more than {MESSAGE_BYTES_MAX} bytes came in {PING_S:.0f} s"
        self.conn.fail(POLICY_VIOLATION, why)
        self.transport.write(b"".join(self.conn.data_to_send()))
        self.transport.close()

    async def run_asgi(self) -> None:
        """Serve the websocket, and abort the connection `LINGER_S` after it ends."""
        await super().run_asgi()
        asyncio.get_running_loop().call_later(LINGER_S, self.transport.abort)
