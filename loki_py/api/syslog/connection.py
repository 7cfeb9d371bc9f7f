"""Read one TCP connection of syslog, only as fast as the writer takes its bytes.

The event loop's transports are not used: with TLS, they discard what they have
buffered if the sender closes while reading is paused.
"""

import asyncio
import contextlib
import re
import socket
import ssl
import time

from loki_py.api.syslog.inbox import Inbox
from loki_py.wire.syslog.frames import Segment, StreamState

READ_BYTES = 64 << 10

HELD_BYTES_MAX = 256 << 10
"""A connection that holds this much is not read."""

HANDSHAKE_S_MAX = 10.0

_OTHER_PROTOCOL = re.compile(rb"\x16\x03|(?:GET|HEAD|OPTIONS|POST|PUT) /|PRI \* HTTP")
"""Matches the start of TLS and of HTTP, which any web page can make a browser send."""


class _Tls:
    """The server's side of TLS on a non-blocking socket."""

    def __init__(self, accepted: socket.socket, context: ssl.SSLContext) -> None:
        self._socket, self._in, self._out = accepted, ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._in, self._out, server_side=True)
        self._handshake_end_s = asyncio.get_running_loop().time() + HANDSHAKE_S_MAX

    async def read(self) -> bytes:
        """Return the next decrypted bytes, or none at the end; raise OSError."""
        loop = asyncio.get_running_loop()
        while (data := self._decrypted()) is None:
            end_s = None if self._tls.version() else self._handshake_end_s
            async with asyncio.timeout_at(end_s):
                if self._out.pending:
                    await loop.sock_sendall(self._socket, self._out.read())
                if not self._in.write(await loop.sock_recv(self._socket, READ_BYTES)):
                    return b""
        return data

    def close(self) -> None:
        """Send the alert that says why the connection ends, if that is possible."""
        with contextlib.suppress(OSError):
            self._tls.unwrap()
        with contextlib.suppress(OSError):
            self._socket.send(self._out.read())

    def _decrypted(self) -> bytes | None:
        try:
            return self._tls.read(READ_BYTES)
        except ssl.SSLWantReadError:
            return None


class Connection:
    """Holds a sender's bytes until the writer takes them. It owns the socket."""

    def __init__(
        self,
        accepted: socket.socket,
        address: str,
        inbox: Inbox,
        tls: ssl.SSLContext | None,
    ) -> None:
        self._socket, self.address, self._inbox = accepted, address, inbox
        self._tls = _Tls(accepted, tls) if tls else None
        self._held, self._stream = bytearray(), StreamState()
        self._taken, self._active_s = asyncio.Event(), time.monotonic()
        self._is_closed = False

    @property
    def is_full(self) -> bool:
        return len(self._held) >= HELD_BYTES_MAX

    def idle_s(self) -> float:
        return 0 if self._held else time.monotonic() - self._active_s

    async def read_all(self) -> None:
        """Read until the end, and close; raise OSError."""
        try:
            data = await self._read()
            if _OTHER_PROTOCOL.match(data):
                raise ConnectionError(
                    "it speaks HTTP, or TLS without syslog.tls_config"
                )
            while data:
                self._hold(data)
                if self.is_full:
                    await self.taken()
                data = await self._read()
        finally:
            if self._tls:
                self._tls.close()
            self._socket.close()
            self._is_closed = True
            self._hold(b"")

    async def taken(self) -> None:
        """Wait until the writer has all that was read."""
        await self._taken.wait()

    def shut_down(self, how: int) -> None:
        """End one or both directions; what has already arrived is still read."""
        with contextlib.suppress(OSError):  # it has ended
            self._socket.shutdown(how)

    async def _read(self) -> bytes:
        if self._tls:
            return await self._tls.read()
        return await asyncio.get_running_loop().sock_recv(self._socket, READ_BYTES)

    def _hold(self, data: bytes) -> None:
        self._held += data
        self._taken.clear()
        self._inbox.announce(self._take, len(data))

    def _take(self) -> Segment:
        data, self._active_s = bytes(self._held), time.monotonic()
        self._held.clear()
        self._taken.set()
        return Segment(data, self.address, self._stream, self._is_closed)
