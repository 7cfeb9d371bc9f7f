"""Run the server: sockets, signals, start and stop.

The HTTP server listens before the services start, so that `/ready` can say why the
process is not ready. On SIGTERM or SIGINT the process reports that it is not ready,
accepts no more connections, finishes its requests, and stops its services in reverse
order, within the limit of `stop_deadline`.
"""

import asyncio
import contextlib
import functools
import gc
import signal
import socket
import time
from collections.abc import AsyncIterator, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import polars as pl
import uvicorn
from starlette.concurrency import run_in_threadpool

from loki_py.api.http.path_prefix import with_path_prefix
from loki_py.app.http_protocol import ClientTimeouts, HttpProtocol
from loki_py.app.machine import check_address_space, keep_private, raise_files_max
from loki_py.app.memory import GC_THRESHOLDS, give_back_free_memory
from loki_py.app.stop_deadline import StopDeadline
from loki_py.app.websockets import (
    MESSAGE_BYTES_MAX,
    PING_S,
    PONG_S_MAX,
    WebSocketProtocol,
)
from loki_py.app.wiring import Wired, wire
from loki_py.base.kernels.sandbox import compiled, release_memories
from loki_py.base.runtime.lifecycle import Lifecycle, ServiceState
from loki_py.base.runtime.logs import LogLevel, logger_of
from loki_py.base.runtime.scheduler import loop_threads_count
from loki_py.base.runtime.tasks import end_task, supervise, unrecoverable
from loki_py.base.system.listening import bound_socket
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import Config
from loki_py.config.units import NS_PER_S
from loki_py.errors import LokiError

BACKLOG = 2_048
FULL_GC_S = 600
"""The interval of forced full garbage collections. Python collects old objects only
when their number grows, which does not happen under a steady load. But a few old
objects in a reference cycle can hold a lot of Arrow memory."""

TRIM_CPU_S = 0.2
"""Free memory is returned to the system once the process has used this much CPU time
since the last release. Without these releases the heap would never shrink."""

QUIET_CORES = 0.1
TRIM_DELAY_S_MAX = 60
"""The longest interval between two releases of free memory to the system.

Until then, a release waits for a second in which the process uses less than QUIET_CORES
cores, because a busier process would allocate the memory again at once.
"""

# Listen addresses that `localhost` reaches; they are only compared here, never bound.
_AT_LOCALHOST = {"", "127.0.0.1", "::1", "0.0.0.0", "::"}  # noqa: S104

_log = logger_of("server")


def serve(config: Config, log_level: LogLevel) -> int:
    """Serve until stopped; return the exit status.

    Raises: ConfigInvalid.
    """
    raise_files_max()
    check_address_space()
    keep_private(config)
    wired = wire(config, log_level)
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    gc.enable()
    import uvloop  # noqa: PLC0415  # not available on every platform

    deadline = _deadline_of(wired)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        threads = ThreadPoolExecutor(loop_threads_count(), "loop")
        runner.get_loop().set_default_executor(threads)
        deadline.status = runner.run(_serve(config, wired, deadline.start))
    return deadline.status


def _deadline_of(wired: Wired) -> StopDeadline:
    states = wired.lifecycle.states

    def stopping() -> str:
        return ",".join(
            name for name in states if states[name] is ServiceState.STOPPING
        )

    def is_flushing() -> bool:
        return (
            bool(stopping())
            and wired.flushes_on_stop()
            and not wired.store.is_unresponsive
        )

    return StopDeadline(is_flushing, lambda: stopping() or "threads")


async def _serve(
    config: Config, wired: Wired, on_stop: Callable[[], None] = lambda: None
) -> int:
    """Serve; `on_stop` is called between the last request and the services' stop."""
    settings = config.server
    admin = None
    try:
        listening = _listen(settings.http_listen_address, settings.http_listen_port)
        if wired.admin_app is not None:
            admin = _listen(settings.admin_listen_address, settings.admin_listen_port)
    except OSError as error:
        _log.error("cannot listen", error=error.strerror)
        return 1
    async with _admin_listener(config, wired, admin):
        return await _serve_on(listening, config, wired, on_stop)


@contextlib.asynccontextmanager
async def _admin_listener(
    config: Config, wired: Wired, listening: socket.socket | None
) -> AsyncIterator[None]:
    """Serve the admin listener, if there is one, while the `with` block runs."""
    if listening is None:
        yield
        return
    server = _QuietServer(_http_settings(config, wired, wired.admin_app))
    _watch_client_cas(server, wired.certificates)

    async def run() -> None:
        with unrecoverable():
            await server.serve(sockets=[listening])

    with listening:
        _log.info("listening for admin calls", port=listening.getsockname()[1])
        http = supervise(run, "admin-listener", is_essential=True)
        try:
            yield
        finally:
            server.should_exit = True
            await http


async def _serve_on(
    listening: socket.socket, config: Config, wired: Wired, on_stop: Callable[[], None]
) -> int:
    server = _HttpServer(_http_settings(config, wired, wired.app), wired.lifecycle)
    _watch_client_cas(server, wired.certificates)
    with listening:
        address, port = listening.getsockname()[:2]
        _log.info("listening", address=address, port=port, target=config.target)
        http = asyncio.create_task(server.serve(sockets=[listening]))
        try:
            page = {"page": _web_ui_url(config)} if wired.has_web_ui else {}
            status = await _run(wired, http, page)
        finally:
            server.should_exit = True
            await http
            stopped_cleanly = await wired.stop(on_stop)
    status = status if stopped_cleanly else 1
    _log.info("stopped", status=status)
    return status


def _web_ui_url(config: Config) -> str:
    """Return the URL of the web UI for a browser on this machine."""
    server = config.server
    scheme = "https" if server.http_tls_config.is_on else "http"
    named = server.http_listen_address
    host = "localhost" if named in _AT_LOCALHOST else named
    return f"{scheme}://{host}:{server.http_listen_port}{server.http_path_prefix}/"


async def _run(
    wired: Wired, http: "asyncio.Task[None]", page: Mapping[str, str]
) -> int:
    """Start the services and wait for the HTTP server to stop.

    Args:
        page: log fields about the web UI, for the "ready" event.
    """
    starting = asyncio.create_task(wired.lifecycle.start())
    await asyncio.wait({starting, http}, return_when=asyncio.FIRST_COMPLETED)
    if not starting.done():
        await end_task(starting)
        return 0
    try:
        starting.result()
    except (LokiError, OSError) as error:
        _log.error("cannot start", error=str(error))
        return 1
    _log.info("ready", **page)
    tasks = [
        supervise(functools.partial(_warm_up, wired), "warm-up", is_essential=True),
        supervise(_trim_forever, "memory-trim", is_essential=False),
        supervise(wired.loop_lag.run, "loop-lag", is_essential=False),
    ]
    await http
    for task in reversed(tasks):
        await end_task(task)
    return 0


async def _warm_up(wired: Wired) -> None:
    """Load routes, kernels and libraries, so that the first requests need not wait."""
    computing = asyncio.get_running_loop().run_in_executor(None, _warm_up_computing)
    for listener in filter(None, (wired.app, wired.admin_app)):
        await listener.routes()
    await run_in_threadpool(bool)  # imports the modules that send long responses
    await computing


def _warm_up_computing() -> None:
    compiled()
    pl.select(pl.lit("").str.contains("."))  # starts Polars' engine and threads


async def _trim_forever() -> None:
    collected_s = time.monotonic()
    while True:
        trimmed_s = time.process_time()
        for _ in range(TRIM_DELAY_S_MAX):
            began_s = time.process_time()
            await asyncio.sleep(1)
            is_quiet = time.process_time() - began_s < QUIET_CORES
            if is_quiet and began_s - trimmed_s >= TRIM_CPU_S:
                break
        if time.monotonic() - collected_s >= FULL_GC_S:
            gc.collect()
            collected_s = time.monotonic()
        await asyncio.to_thread(release_memories)
        await asyncio.to_thread(give_back_free_memory)


class _QuietServer(uvicorn.Server):
    """The server of the admin listener, which does not handle signals."""

    @contextlib.contextmanager
    def capture_signals(self) -> Any:
        """Handle no signals."""
        yield


class _HttpServer(uvicorn.Server):
    """A server that marks the process as draining as soon as a stop signal arrives."""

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

    def _on_stop_signal(self) -> None:
        if self.should_exit:
            self.force_exit = True
        self._lifecycle.draining = True
        self.should_exit = True


def _http_settings(config: Config, wired: Wired, app: Any) -> uvicorn.Config:
    tls = wired.certificates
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


def _watch_client_cas(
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


def _listen(address: str, port: int) -> socket.socket:
    """Return a listening socket."""
    try:
        return bound_socket(address, port, backlog=BACKLOG)
    except OSError as error:
        raise OSError(error.errno, f"{address}:{port}: {error.strerror}") from None
