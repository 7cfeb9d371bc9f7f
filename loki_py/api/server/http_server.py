"""The HTTP servers of a process: their sockets, settings and signals."""

import asyncio
import contextlib
import functools
import signal
import socket
from collections.abc import Awaitable, Callable
from typing import Any

import uvicorn

from loki_py.api.http.path_prefix import with_path_prefix
from loki_py.api.server.http_protocol import ClientTimeouts, HttpProtocol
from loki_py.api.server.websockets import (
    MESSAGE_BYTES_MAX,
    PING_S,
    PONG_S_MAX,
    WebSocketProtocol,
)
from loki_py.base.runtime.lifecycle import Lifecycle
from loki_py.base.runtime.tasks import end_task
from loki_py.base.system.listening import bound_socket
from loki_py.base.time_units import NS_PER_S
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import Config

BACKLOG = 2_048
SIGNAL_CHECK_S = 0.1


class QuietServer(uvicorn.Server):
    """A server that handles no signals: that of the admin listener, or of a worker."""

    @contextlib.contextmanager
    def capture_signals(self) -> Any:
        """Handle no signals."""
        yield


class HttpServer(uvicorn.Server):
    """A server that marks the process as draining as soon as a stop signal arrives.

    Attributes:
        drain: waits for the requests of workers, until a second signal at most.
    """

    drain: Callable[[], Awaitable[None]] | None = None

    def __init__(self, settings: uvicorn.Config, lifecycle: Lifecycle) -> None:
        super().__init__(settings)
        self._lifecycle = lifecycle

    @contextlib.contextmanager
    def capture_signals(self) -> Any:
        """Stop on SIGTERM and SIGINT; a second signal forces an immediate exit."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_stop_signal)
        try:
            yield
        finally:
            for number in (signal.SIGTERM, signal.SIGINT):
                loop.remove_signal_handler(number)

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        if self.drain is not None:
            draining = asyncio.ensure_future(self.drain())
            while not (draining.done() or self.force_exit):
                await asyncio.wait([draining], timeout=SIGNAL_CHECK_S)
            await end_task(draining)
        await super().shutdown(sockets)

    def _on_stop_signal(self) -> None:
        if self.should_exit:
            self.force_exit = True
        self._lifecycle.draining = True
        self.should_exit = True


def http_settings(
    config: Config, tls: ServerCertificates | None, app: Any
) -> uvicorn.Config:
    timeouts = ClientTimeouts(
        config.server.http_read_ns_max / NS_PER_S,
        config.server.http_write_ns_max / NS_PER_S,
    )
    protocol: Any = functools.partial(HttpProtocol, timeouts)
    return uvicorn.Config(
        with_path_prefix(app, config.server.http_path_prefix, app.has_route),
        loop="none",
        http=protocol,
        ws=WebSocketProtocol,
        ws_max_size=MESSAGE_BYTES_MAX,
        ws_ping_interval=PING_S,
        ws_ping_timeout=PONG_S_MAX,
        ws_per_message_deflate=False,
        lifespan="off",
        access_log=False,
        log_config=None,
        proxy_headers=False,
        server_header=False,
        date_header=True,
        backlog=BACKLOG,
        ssl_context_factory=None if tls is None else lambda *_: tls.context,
        timeout_keep_alive=max(1, config.server.http_idle_ns_max // NS_PER_S),
        timeout_graceful_shutdown=max(1, config.server.shutdown_ns_max // NS_PER_S),
    )


def watch_client_cas(
    server: uvicorn.Server, certificates: ServerCertificates | None
) -> None:
    """Close connections when the client CAs change, each after its current response.

    The clients connect again and must then present a valid certificate.
    """
    loop = asyncio.get_running_loop()

    def end_all() -> None:
        for connection in list(server.server_state.connections):
            connection.shutdown()

    if certificates is not None:
        certificates.on_new_authorities.append(
            lambda: loop.call_soon_threadsafe(end_all)
        )


def listen(address: str, port: int) -> socket.socket:
    """Return a listening socket."""
    try:
        return bound_socket(address, port, backlog=BACKLOG)
    except OSError as error:
        raise OSError(error.errno, f"{address}:{port}: {error.strerror}") from None
