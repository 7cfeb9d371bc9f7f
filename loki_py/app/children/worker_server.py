"""Run a worker: serve the connections in its inbox until its link ends.

On SIGTERM, or when the main process says so, it finishes its requests and exits.
"""

import asyncio
import os
import signal
import socket
from contextlib import suppress
from typing import Any

from loki_py.api.server.http_server import QuietServer, http_settings, watch_client_cas
from loki_py.app.children.worker import WiredWorker
from loki_py.app.children.worker_sockets import CLIENT, connect, received
from loki_py.app.environment import SYSTEM
from loki_py.app.memory import give_back_free_memory, start_collecting
from loki_py.app.serve import event_loop, trim_forever, warm_up
from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.logs import configure_logs
from loki_py.base.runtime.tasks import Tasks, supervise
from loki_py.workers.link import Link
from loki_py.workers.pool import NewWorker, Setup


def serve(link_descriptor: int, inbox_descriptor: int) -> None:
    async def run() -> None:
        main = Link()
        server = _Server(main, socket.socket(fileno=inbox_descriptor))
        main.serve(NewWorker, server)
        # With a copy of the descriptor, the link ends only when the process does.
        await connect(main, socket.socket(fileno=os.dup(link_descriptor)))
        await main.closed.wait()
        os._exit(server.status)  # threads may be waiting for the main process

    event_loop().run(run())


class _Server:
    """A `pool.NewWorker`; `status` is that of its exit."""

    status = 1

    def __init__(self, main: Link, inbox: socket.socket) -> None:
        self._main, self._inbox, self._tasks = main, inbox, Tasks()

    async def start(self, setup: Setup) -> None:
        # The main process has logged the warnings about settings, and sends the level.
        level = configure_logs("error", log_format=setup.config.server.log_format)
        CACHES.scale = setup.config.server.cache_scale
        self._wired = wired = WiredWorker(setup, self._main, level, SYSTEM)
        await wired.start()
        self._http = QuietServer(
            http_settings(setup.config, wired.certificates, wired.app)
        )
        watch_client_cas(self._http, wired.certificates)
        self._tasks.start(self._serve())
        await warm_up(wired.front)
        start_collecting()
        give_back_free_memory()
        lag = wired.base.loop_lag
        self._tasks.add(supervise(lag.run, "loop-lag", is_essential=False))
        self._tasks.add(supervise(trim_forever, "memory-trim", is_essential=False))
        self._main.loop.add_signal_handler(signal.SIGTERM, wired.stop)
        self._main.loop.add_reader(self._inbox, self._read_inbox)

    async def _serve(self) -> None:
        try:
            http = asyncio.create_task(self._http.serve(sockets=[]))
            http.add_done_callback(lambda _: self._wired.stop())
            await self._wired.retire()
            self._http.should_exit = True
            await http
            await self._wired.finish()
            self.status = 0
        finally:
            self._main.close()

    def _read_inbox(self) -> None:
        for sender, connection in received(self._inbox):
            if sender == CLIENT:
                self._tasks.start(self._accept(connection))
            else:
                self._tasks.start(connect(self._wired.link_to(sender), connection))

    async def _accept(self, connection: socket.socket) -> None:
        settings, state = self._http.config, self._http.server_state
        new: Any = settings.http_protocol_class
        with suppress(OSError):  # such as a failed TLS handshake
            await self._main.loop.connect_accepted_socket(
                lambda: new(config=settings, server_state=state, app_state={}),
                connection,
                ssl=settings.ssl,
            )
