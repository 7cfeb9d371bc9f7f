"""The TCP port of syslog. It owns the socket, its connections, and a task for each.

Connections beyond the limit wait in the kernel's backlog, because closing them would
lose what their senders have already written.
"""

import asyncio
import contextlib
import socket
import ssl

from loki_py.api.syslog.connection import Connection
from loki_py.api.syslog.inbox import Inbox
from loki_py.api.syslog.metrics import SyslogMetrics
from loki_py.base.runtime.tasks import Tasks, TaskService, end_task, report_failure
from loki_py.base.system.listening import unmapped

BACKLOG = 1_024

IDLE_S_MIN = 60.0
"""At the limit, a connection that was silent this long makes room for a new one."""

RETRY_S = 0.05


class TcpPort(TaskService):
    """Accepts connections on a listening socket, up to a limit."""

    def __init__(
        self,
        listening: socket.socket,
        inbox: Inbox,
        metrics: SyslogMetrics,
        *,
        tls: ssl.SSLContext | None,
        connections_max: int,
    ) -> None:
        self._socket, self._inbox, self._metrics = listening, inbox, metrics
        self._tls, self._connections_max = tls, connections_max
        self._connections: set[Connection] = set()
        self._tasks = Tasks()
        metrics.connections.set_function(lambda: len(self._connections))

    async def stop(self) -> None:
        """Stop accepting, and ask senders to close; relays then queue messages."""
        await super().stop()
        with self._socket, contextlib.suppress(OSError):  # until none waits
            for _ in range(BACKLOG):
                self._add(*self._socket.accept())
        for connection in self._connections:
            connection.shut_down(socket.SHUT_WR)

    def disconnect(self) -> None:
        """End all connections, after what has already arrived."""
        for connection in self._connections:
            connection.shut_down(socket.SHUT_RDWR)

    async def abort(self) -> None:
        """Close the connections that still wait for the writer."""
        await asyncio.gather(*map(end_task, self._tasks))

    async def _run(self) -> None:
        while True:
            # A cancelled `sock_accept` would drop a connection that it has just taken.
            await self._readable()
            try:
                accepted, peer = self._socket.accept()
            except BlockingIOError:
                continue
            except OSError as error:
                self._metrics.warn("syslog cannot accept", error=str(error))
                await asyncio.sleep(RETRY_S)
                continue
            try:
                await self._make_room()
            finally:  # at a stop, it is still read
                self._add(accepted, peer)

    async def _readable(self) -> None:
        loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._socket, is_readable.set)
        try:
            await is_readable.wait()
        finally:
            loop.remove_reader(self._socket)

    def _add(self, accepted: socket.socket, peer: tuple[str, int]) -> None:
        accepted.setblocking(False)
        connection = Connection(accepted, unmapped(peer[0]), self._inbox, self._tls)
        self._connections.add(connection)
        self._tasks.start(self._serve(connection))

    async def _make_room(self) -> None:
        while len(self._connections) >= self._connections_max:
            self._metrics.warn(
                "senders wait, because syslog.max_connections is reached",
                limit=self._connections_max,
            )
            idlest = max(self._connections, key=Connection.idle_s)
            if idlest.idle_s() >= IDLE_S_MIN:
                idlest.shut_down(socket.SHUT_RDWR)
            await asyncio.sleep(RETRY_S)

    async def _serve(self, connection: Connection) -> None:
        try:
            await connection.read_all()
        except OSError as error:
            self._metrics.warn(
                "syslog connection failed", client=connection.address, error=repr(error)
            )
        except Exception as error:  # noqa: BLE001  # its slot must be freed
            report_failure("tcp-port", error, client=connection.address)
        await connection.taken()
        self._connections.remove(connection)
