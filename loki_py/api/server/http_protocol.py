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

from loki_py.base.runtime.logs import Throttle, logger_of
from loki_py.base.system.listening import unmapped
from loki_py.base.time_units import NS_PER_S

HEADERS_BYTES_MAX = 64 << 10
"""The maximum total size of a request's headers, trailers or chunk extensions."""

HEADERS_MAX = 256
UPGRADE = b"upgrade"
ADDRESS_BYTES_MAX = 1 << 20
"""The maximum size of a URL with its parameters; large because URLs carry queries."""

PARSED_BYTES_MAX = (64 << 10) - 1
"""The longest URL that uvicorn can parse; we split the query string off longer URLs."""

CHUNK_BYTES_FREE = 16
"""The framing bytes per HTTP body chunk that do not count towards the header limit."""

REFUSED_S_MAX = 2.0
"""How long a refused client may take to read the response and stop sending."""

_BAD_REQUEST = 400, "Bad Request", "Invalid HTTP request received."
_TOO_LARGE = 431, "Request Header Fields Too Large"

_log = logger_of("server")


class _TooLarge(Exception):
    """A request exceeds a limit; the message says which."""


@dataclass(frozen=True, slots=True)
class ClientTimeouts:
    """How long the connections of one server wait for their clients.

    Attributes:
        read_s_max: the timeout for receiving a whole request, including its body.
        write_s_max: the timeout for the client to read the buffered response data.
    """

    read_s_max: float
    write_s_max: float
    throttle: Throttle = field(default_factory=Throttle)


class HttpProtocol(HttpToolsProtocol):
    """A connection that is closed if its client is too slow.

    A request must be complete within the read timeout, which is extended while we have
    paused reading. A connection without a request is closed after the idle timeout.
    """

    _timeout_timer: asyncio.TimerHandle | None = None
    _write_timer: asyncio.TimerHandle | None = None
    _cert_expiry_timer: asyncio.TimerHandle | None = None
    _is_refused = _is_in_request = False
    _overhead_bytes = 0
    """The received bytes that count towards `HEADERS_BYTES_MAX`: headers, trailers and
    chunk framing. It is reset after a request's headers and after its body. Each part
    of the body subtracts twice its size, so framing may grow with the body."""

    def __init__(self, timeouts: ClientTimeouts, **settings: Any) -> None:
        super().__init__(**settings)
        self._timeouts = timeouts

    def connection_made(self, transport: Any) -> None:
        """Wait for the first request."""
        super().connection_made(transport)
        if self.client:
            self.client = unmapped(self.client[0]), self.client[1]
        if certificate := transport.get_extra_info("peercert"):
            # Accept no more requests once the client's certificate has expired.
            left_s = ssl.cert_time_to_seconds(certificate["notAfter"]) - time.time()
            self._cert_expiry_timer = self.loop.call_later(left_s, self.shutdown)
        self._set_timeout(self.timeout_keep_alive, self.transport.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        self._cancel_timeout()
        self._cancel_cert_expiry()
        self.resume_writing()
        super().connection_lost(exc)

    def data_received(self, data: bytes | memoryview) -> None:
        """Parse the data; keep the idle timeout running unless a request starts.

        Newlines between requests start no request, and neither does the rest of a body
        whose response was already sent.
        """
        if self._is_refused:
            return
        self._unset_keepalive_if_required()
        self._overhead_bytes += len(data)
        try:
            self._feed(data)
            if self._overhead_bytes > HEADERS_BYTES_MAX:
                self._check_head(self._overhead_bytes - len(self.url))
            elif self._overhead_bytes < 0:
                self._overhead_bytes = 0
        except httptools.HttpParserError as error:
            if isinstance(error.__context__, _TooLarge):
                self._refuse(*_TOO_LARGE, str(error.__context__))
            else:
                self._refuse(*_BAD_REQUEST)
        except _TooLarge as error:
            self._refuse(*_TOO_LARGE, str(error))
        if self._timeout_timer is not None:
            return
        if self._is_in_request:  # most requests arrive at once, and need no timer
            self._set_timeout(self._timeouts.read_s_max, self._request_is_late)
        elif self._waits_for_a_request:
            self._set_timeout(self.timeout_keep_alive, self.transport.abort)

    def on_message_begin(self) -> None:
        """End the idle timeout, because a request has begun."""
        self._is_in_request = True
        self._cancel_timeout()
        super().on_message_begin()

    def on_headers_complete(self) -> None:
        """Start handling the request, unless its headers exceed a limit."""
        # The counter may include body bytes that arrived with the headers, so measure
        # the headers themselves before refusing.
        if self._overhead_bytes > HEADERS_BYTES_MAX:
            self._check_head(sum(len(n) + len(v) + 4 for n, v in self.headers))
        if len(self.headers) > HEADERS_MAX:
            raise _TooLarge(f"{len(self.headers)} headers; limit is {HEADERS_MAX}")
        self._overhead_bytes = 0
        address = self.url
        if len(address) > PARSED_BYTES_MAX:
            self.url = address.partition(b"?")[0]
        super().on_headers_complete()
        if len(address) > PARSED_BYTES_MAX:
            self.scope["query_string"] = address.partition(b"?")[2]
            self.url = address

    def on_body(self, body: bytes) -> None:
        """Buffer a part of the body."""
        self._overhead_bytes -= 2 * len(body) + CHUNK_BYTES_FREE
        super().on_body(body)

    def on_message_complete(self) -> None:
        """Cancel the read timeout, because the request is complete."""
        self._overhead_bytes = 0
        self._is_in_request = False
        self._cancel_timeout()
        super().on_message_complete()

    def handle_websocket_upgrade(self) -> None:
        """Hand the connection over to the websocket protocol."""
        self._is_in_request = False
        self._cancel_timeout()
        self._cancel_cert_expiry()
        super().handle_websocket_upgrade()

    def pause_writing(self) -> None:
        """Start the write timeout, because the send buffer is full."""
        super().pause_writing()
        seconds = self._timeouts.write_s_max
        self._write_timer = self.loop.call_later(
            seconds, self._give_up, "timed out writing the response", seconds
        )

    def resume_writing(self) -> None:
        if self._write_timer is not None:
            self._write_timer.cancel()
            self._write_timer = None
        super().resume_writing()

    def _should_upgrade(self) -> bool:
        """Always return True, so that `_feed` sees an upgrade request before the app.

        The parser stops at an upgrade request and treats the rest as another protocol.
        """
        return True

    def _feed(self, data: bytes | memoryview) -> None:
        """Parse received bytes.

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
                self._refuse(*_BAD_REQUEST)

    def _feed_without_offer(self, rest: bytes | memoryview) -> None:
        """Parse a request again without its `Upgrade` header.

        Java's client and curl offer HTTP/2 with each first request, and send its
        body whether or not the upgrade is accepted.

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
            raise _TooLarge(f"the URL has more than {ADDRESS_BYTES_MAX} bytes")
        if size_bytes > HEADERS_BYTES_MAX:
            raise _TooLarge(
                f"{size_bytes} bytes of headers, chunk extensions or trailers; "
                f"limit is {HEADERS_BYTES_MAX}"
            )

    def _refuse(self, status: int, phrase: str, why: str) -> None:
        """Send an error for an invalid request, ignore further input, and close.

        The client may still be sending. If we closed at once, the kernel would reset
        the connection, and the response would be lost.
        """
        self._is_refused = True
        cycle = self.cycle
        if cycle is not None and not cycle.response_complete:
            if cycle.response_started or not cycle.more_body:
                # Another response is due or partly sent, and the client would take our
                # error for that response.
                self.transport.abort()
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
        self._set_timeout(REFUSED_S_MAX, self.transport.abort)

    @property
    def _waits_for_a_request(self) -> bool:
        """Whether no request is in progress and we still own the connection."""
        is_in_progress = self.cycle is not None and not self.cycle.response_complete
        return self in self.connections and not is_in_progress

    def _request_is_late(self) -> None:
        seconds = self._timeouts.read_s_max
        if self.flow.read_paused:
            self._set_timeout(seconds, self._request_is_late)
        else:
            self._give_up("timed out reading the request", seconds)

    def _give_up(self, event: str, seconds_max: float) -> None:
        """Close without a response; clients that retry on a disconnect lose nothing."""
        suppressed = self._timeouts.throttle.take(int(self.loop.time() * NS_PER_S))
        if suppressed is not None:
            _log.info(
                event,
                client=self.client[0] if self.client else "",
                seconds_max=seconds_max,
                suppressed=suppressed,
            )
        self.transport.abort()

    def _cancel_cert_expiry(self) -> None:
        """Cancel the timer that closes the connection when its certificate expires.

        A websocket needs no such timer, because every tail has a maximum duration.
        """
        if self._cert_expiry_timer is not None:
            self._cert_expiry_timer.cancel()
            self._cert_expiry_timer = None

    def _set_timeout(self, seconds: float, end: Callable[[], None]) -> None:
        self._cancel_timeout()
        self._timeout_timer = self.loop.call_later(seconds, end)

    def _cancel_timeout(self) -> None:
        if self._timeout_timer is not None:
            self._timeout_timer.cancel()
            self._timeout_timer = None
