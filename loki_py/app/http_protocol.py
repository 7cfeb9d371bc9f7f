"""Limits and timeouts of HTTP connections.

The size limits here are for URL, headers, chunk extensions and trailers. Routes limit
bodies themselves.
"""

import asyncio
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import httptools
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from loki_py.api.push.handler import IDLE_KEY
from loki_py.base.runtime.logs import Throttle, logger_of
from loki_py.config.units import NS_PER_S

HEADERS_BYTES_MAX = 64 << 10
"""All headers of a request; the same limit holds for trailers and chunk extensions."""

HEADERS_MAX = 256
UPGRADE = b"upgrade"
ADDRESS_BYTES_MAX = 1 << 20
"""The URL with its parameters, because queries are sent in it."""

PARSED_BYTES_MAX = (64 << 10) - 1
"""The longest address that uvicorn can split; only queries are longer."""

CHUNK_BYTES_FREE = 16
"""Bytes of chunk headers that are not counted."""

REFUSED_S_MAX = 2.0
"""How long a refused client may take to read the answer and stop sending."""

_BROKEN = 400, "Bad Request", "Invalid HTTP request received."
_TOO_LARGE = 431, "Request Header Fields Too Large"

_log = logger_of("server")


class _TooLarge(Exception):
    """A request exceeds a limit; the text says which."""


@dataclass(frozen=True, slots=True)
class ClientTimeouts:
    """How long the connections of one server wait for their clients.

    Attributes:
        read_s_max: for a whole request, from its first byte to the last of its body.
        write_s_max: until the client has read what waits to be sent.
    """

    read_s_max: float
    write_s_max: float
    throttle: Throttle = field(default_factory=Throttle)


class HttpProtocol(HttpToolsProtocol):
    """A connection that is closed if its client is too slow.

    A request must be complete within the read time, and a connection without a request
    is closed after the idle time. Time in which we do not read does not count.
    """

    _ending: asyncio.TimerHandle | None = None
    _stuck: asyncio.TimerHandle | None = None
    _outdated: asyncio.TimerHandle | None = None
    _responded_s: float | None = None
    _is_refused = False
    _around_bytes = 0
    """What came since the last head or piece of body, but for twice the latter."""

    def __init__(self, patience: ClientTimeouts, **settings: Any) -> None:
        super().__init__(**settings)
        self._patience = patience

    def connection_made(self, transport: Any) -> None:
        """Wait for the first request."""
        super().connection_made(transport)
        if shown := transport.get_extra_info("peercert"):
            # A client's certificate is good for no request after its end.
            left_s = ssl.cert_time_to_seconds(shown["notAfter"]) - time.time()
            self._outdated = self.loop.call_later(left_s, self.shutdown)
        self._end_after(self.timeout_keep_alive, self.transport.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        self._end_never()
        self._outlast()
        self.resume_writing()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Go on waiting for a request where what came was no part of one.

        Line ends between requests are such, and the rest of a body whose answer
        is out already.
        """
        if self._is_refused:
            return
        self._unset_keepalive_if_required()
        self._around_bytes += len(data)
        try:
            self._feed(data)
            if self._around_bytes > HEADERS_BYTES_MAX:
                self._check_head(self._around_bytes - len(self.url))
            elif self._around_bytes < 0:
                self._around_bytes = 0
        except httptools.HttpParserError as error:
            if isinstance(error.__context__, _TooLarge):
                self._refuse(*_TOO_LARGE, str(error.__context__))
            else:
                self._refuse(*_BROKEN)
        except _TooLarge as error:
            self._refuse(*_TOO_LARGE, str(error))
        if self._ending is None and self._waits_for_a_request:
            self._end_after(self.timeout_keep_alive, self.transport.abort)

    def on_message_begin(self) -> None:
        """Wait for the rest of a request."""
        self._end_after(self._patience.read_s_max, self._request_is_late)
        super().on_message_begin()
        if self._responded_s is not None:
            scope: Any = self.scope
            scope[IDLE_KEY] = self.loop.time() - self._responded_s
            self._responded_s = None

    def on_response_complete(self) -> None:
        self._responded_s = self.loop.time()
        super().on_response_complete()

    def on_headers_complete(self) -> None:
        """Begin to answer, unless the headers are too many."""
        if self._around_bytes > HEADERS_BYTES_MAX:  # with what came behind them
            self._check_head(sum(len(n) + len(v) + 4 for n, v in self.headers))
        if len(self.headers) > HEADERS_MAX:
            raise _TooLarge(f"{len(self.headers)} headers; limit is {HEADERS_MAX}")
        self._around_bytes = 0
        address = self.url
        if len(address) > PARSED_BYTES_MAX:
            self.url = address.partition(b"?")[0]
        super().on_headers_complete()
        if len(address) > PARSED_BYTES_MAX:
            self.scope["query_string"] = address.partition(b"?")[2]
            self.url = address
        # Trailers come the same way. They are no headers: nobody checked them.
        self.headers = []

    def on_body(self, body: bytes) -> None:
        """Take a part of the body."""
        self._around_bytes -= 2 * len(body) + CHUNK_BYTES_FREE
        # uvicorn appends to a bytearray and copies that; a part alone needs neither.
        waiting: Any = self.cycle.body
        if not waiting:
            waiting = b""
        elif isinstance(waiting, bytes):
            waiting = bytearray(waiting)
        self.cycle.body = waiting
        super().on_body(body)

    def on_message_complete(self) -> None:
        """Wait for nothing: the client waits for us."""
        self._around_bytes = 0
        self._end_never()
        super().on_message_complete()

    def handle_websocket_upgrade(self) -> None:
        """Leave the connection to who speaks websocket."""
        self._end_never()
        self._outlast()
        super().handle_websocket_upgrade()

    def pause_writing(self) -> None:
        """Wait until the client has taken what it was sent."""
        super().pause_writing()
        seconds = self._patience.write_s_max
        self._stuck = self.loop.call_later(
            seconds, self._give_up, "answer given up: not taken in time", seconds
        )

    def resume_writing(self) -> None:
        if self._stuck is not None:
            self._stuck.cancel()
            self._stuck = None
        super().resume_writing()

    def _should_upgrade(self) -> bool:
        """Say yes to every offer, so that none is answered before `_feed` has seen it.

        The parser takes what follows an offer for another protocol, and stops.
        """
        return True

    def _feed(self, data: bytes) -> None:
        """Parse what came.

        Raises: HttpParserError.
        """
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserUpgrade as stopped:
            offered = [
                value for name, value in self.scope["headers"] if name == UPGRADE
            ]
            method = self.scope["method"]
            if method == "GET" and offered[-1:] and offered[-1].lower() == b"websocket":
                self.handle_websocket_upgrade()
            elif offered:
                self._feed_without_offer(data[stopped.args[0] :])
            else:  # CONNECT
                self._refuse(*_BROKEN)

    def _feed_without_offer(self, rest: bytes) -> None:
        """Parse a request again as if it had offered no other protocol.

        Java's client and curl offer HTTP/2 with each first request, and send its
        body whether that is taken or not.

        Raises: HttpParserError.
        """
        scope = self.scope
        head = [scope["method"].encode(), b" ", self.url, b" HTTP/"]
        head += [scope["http_version"].encode(), b"\r\n"]
        for name, value in scope["headers"]:
            if name != UPGRADE:
                head += [name, b": ", value, b"\r\n"]
        self.parser = httptools.HttpRequestParser(self)
        self.parser.set_dangerous_leniencies(lenient_data_after_close=True)
        self._feed(b"".join([*head, b"\r\n", rest]))

    def _check_head(self, size_bytes: int) -> None:
        if len(self.url) > ADDRESS_BYTES_MAX:
            raise _TooLarge(f"the address has more than {ADDRESS_BYTES_MAX} bytes")
        if size_bytes > HEADERS_BYTES_MAX:
            raise _TooLarge(
                f"{size_bytes} bytes of headers, or around the body; "
                f"limit is {HEADERS_BYTES_MAX}"
            )

    def _refuse(self, status: int, phrase: str, why: str) -> None:
        """Answer what is no request, take nothing more, and close.

        The client may still be sending. If we closed at once, the system would
        tell it so, and the answer would be lost.
        """
        self._is_refused = True
        cycle = self.cycle
        if cycle is not None and not cycle.response_complete:
            if cycle.response_started or not cycle.more_body:
                self.transport.abort()  # or it would seem to answer the one before
                return
            cycle.disconnected = True
            cycle.message_event.set()
        head = [f"HTTP/1.1 {status} {phrase}\r\n".encode()]
        for name, value in self.server_state.default_headers:
            head += [name, b": ", value, b"\r\n"]
        body = why.encode()
        head.append(
            b"content-type: text/plain; charset=utf-8\r\n"
            b"content-length: %d\r\nconnection: close\r\n\r\n" % len(body)
        )
        self.transport.write(b"".join([*head, body]))
        if self.transport.can_write_eof():
            self.transport.write_eof()
        self._end_after(REFUSED_S_MAX, self.transport.abort)

    @property
    def _waits_for_a_request(self) -> bool:
        """Return whether none is at work, and the connection is still ours."""
        is_at_work = self.cycle is not None and not self.cycle.response_complete
        return self in self.connections and not is_at_work

    def _request_is_late(self) -> None:
        seconds = self._patience.read_s_max
        if self.flow.read_paused:
            self._end_after(seconds, self._request_is_late)
        else:
            self._give_up("request given up: not whole in time", seconds)

    def _give_up(self, event: str, seconds_max: float) -> None:
        """Close without an answer: who resends what broke off loses nothing."""
        suppressed = self._patience.throttle.take(int(self.loop.time() * NS_PER_S))
        if suppressed is not None:
            _log.info(
                event,
                client=self.client[0] if self.client else "",
                seconds_max=seconds_max,
                suppressed=suppressed,
            )
        self.transport.abort()

    def _outlast(self) -> None:
        """Have no end by the client's certificate: a tail has one of its own."""
        if self._outdated is not None:
            self._outdated.cancel()
            self._outdated = None

    def _end_after(self, seconds: float, end: Callable[[], None]) -> None:
        self._end_never()
        self._ending = self.loop.call_later(seconds, end)

    def _end_never(self) -> None:
        if self._ending is not None:
            self._ending.cancel()
            self._ending = None
