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
import socket
import time
from collections.abc import AsyncIterator, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor

import polars as pl

from loki_py.api.front import Front
from loki_py.api.server.health_socket import health_socket
from loki_py.api.server.http_server import (
    HttpServer,
    QuietServer,
    http_settings,
    listen,
    watch_client_cas,
)
from loki_py.app.machine import check_address_space, raise_files_max
from loki_py.app.member.replication import OtherFactor
from loki_py.app.memory import give_back_free_memory, start_collecting
from loki_py.app.stop_deadline import StopDeadline
from loki_py.app.wiring import Wired, wire
from loki_py.base.kernels.sandbox import compiled, release_memories
from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.lifecycle import ServiceState
from loki_py.base.runtime.logs import LogLevel, logger_of
from loki_py.base.runtime.scheduler import loop_threads_count
from loki_py.base.runtime.tasks import end_task, supervise, unrecoverable
from loki_py.base.system.file_errors import described
from loki_py.config.schema import Config
from loki_py.datadir.permissions import keep_private
from loki_py.errors import LokiError

FULL_GC_S = 600
"""The interval of forced full garbage collections. Python collects old objects only
when their number grows, which does not happen under a steady load. But a few old
objects in a reference cycle can hold a lot of Arrow memory."""

TRIM_CPU_S = 0.2
"""Free memory is returned to the system once the process has used this much CPU time
since the last release. Without these releases the heap would never shrink."""

QUIET_CORES = 0.1
TRIM_DELAY_S_MAX = 15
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
    CACHES.scale = config.server.cache_scale
    try:
        return _serve_with(config, log_level)
    except OtherFactor as other:
        _log.info("starting again", reason=str(other))
        config = other.config
    return _serve_with(config, log_level)


def _serve_with(config: Config, log_level: LogLevel) -> int:
    wired = wire(config, log_level)
    start_collecting()
    deadline = _deadline_of(wired)
    with event_loop() as runner:
        deadline.status = runner.run(_serve(config, wired, deadline.start))
    return deadline.status


def event_loop() -> asyncio.Runner:
    import uvloop  # noqa: PLC0415  # not available on every platform

    runner = asyncio.Runner(loop_factory=uvloop.new_event_loop)
    threads = ThreadPoolExecutor(loop_threads_count(), "loop")
    runner.get_loop().set_default_executor(threads)
    return runner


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


def _nothing() -> None:
    pass


async def _serve(
    config: Config, wired: Wired, on_stop: Callable[[], None] = _nothing
) -> int:
    """Serve; `on_stop` is called between the last request and the services' stop."""
    settings = config.server
    admin = None
    try:
        listening = listen(settings.http_listen_address, settings.http_listen_port)
        if wired.admin_app is not None:
            admin = listen(settings.admin_listen_address, settings.admin_listen_port)
    except OSError as error:
        _log.error("cannot listen", error=error.strerror)
        return 1
    async with (
        _admin_listener(config, wired, admin),
        health_socket(wired.lifecycle.reason_not_ready),
    ):
        return await _serve_on(listening, config, wired, on_stop)


@contextlib.asynccontextmanager
async def _admin_listener(
    config: Config, wired: Wired, listening: socket.socket | None
) -> AsyncIterator[None]:
    """Serve the admin listener, if there is one, while the `with` block runs."""
    if listening is None:
        yield
        return
    server = QuietServer(http_settings(config, wired.certificates, wired.admin_app))
    watch_client_cas(server, wired.certificates)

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
    server = HttpServer(
        http_settings(config, wired.certificates, wired.app), wired.lifecycle
    )
    watch_client_cas(server, wired.certificates)
    with listening:
        address, port = listening.getsockname()[:2]
        _log.info("listening", address=address, port=port, target=config.target)
        http = asyncio.create_task(_accept(listening, server, wired))
        try:
            page = {"page": _web_ui_url(config)} if wired.has_web_ui else {}
            status = await _run(wired, http, page)
        except OtherFactor:
            on_stop = _nothing  # the process goes on, so its stop has no deadline
            raise
        finally:
            server.should_exit = True
            await http
            stopped_cleanly = await wired.stop(on_stop)
    status = status if stopped_cleanly else 1
    _log.info("stopped", status=status)
    return status


async def _accept(listening: socket.socket, server: HttpServer, wired: Wired) -> None:
    """Serve connections until a stop begins, or have the workers serve them."""
    if (workers := wired.workers) is None:
        await server.serve(sockets=[listening])
        return
    from loki_py.app.children.worker_sockets import distribute  # noqa: PLC0415  # quick start

    run = functools.partial(distribute, listening, workers)
    accepting = supervise(run, "connections", is_essential=True)

    async def drain() -> None:
        wired.lifecycle.draining = True
        await end_task(accepting)
        listening.close()
        await workers.drain()

    server.drain = drain
    await server.serve(sockets=[])  # for its handling of signals


def _web_ui_url(config: Config) -> str:
    """Return the URL of the web UI for a browser on this machine."""
    server = config.server
    scheme = "https" if server.http_tls_config.is_on else "http"
    named = server.http_listen_address
    host = "localhost" if named in _AT_LOCALHOST else named
    return f"{scheme}://{host}:{server.http_listen_port}{server.http_path_prefix}/"


async def _run(wired: Wired, http: asyncio.Task[None], page: Mapping[str, str]) -> int:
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
        _log.error("cannot start", error=described(error))
        return 1

    async def announce() -> None:
        if wired.workers is not None:
            await wired.workers.complete.wait()
        _log.info("ready", **page)

    tasks = [
        supervise(announce, "announcement", is_essential=False),
        supervise(
            functools.partial(warm_up, wired.app, wired.admin_app),
            "warm-up",
            is_essential=True,
        ),
        supervise(trim_forever, "memory-trim", is_essential=False),
        supervise(wired.loop_lag.run, "loop-lag", is_essential=False),
    ]
    await http
    for task in reversed(tasks):
        await end_task(task)
    return 0


async def warm_up(*listeners: Front | None) -> None:
    """Load routes, kernels and libraries, so that the first requests need not wait."""
    computing = asyncio.get_running_loop().run_in_executor(None, _warm_up_computing)
    for listener in filter(None, listeners):
        await listener.routes()
    await computing


def _warm_up_computing() -> None:
    compiled()
    pl.select(pl.lit("").str.contains("."))  # starts Polars' engine and threads


async def trim_forever() -> None:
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
