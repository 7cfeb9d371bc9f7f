"""The syslog listeners as one service. It owns both ports, and the writer's task."""

import asyncio
import contextlib
import socket

from loki_py.api.listener import ListenerContext
from loki_py.api.syslog.inbox import Inbox
from loki_py.api.syslog.metrics import SyslogMetrics
from loki_py.api.syslog.tcp import BACKLOG, TcpPort
from loki_py.api.syslog.udp import UdpPort
from loki_py.api.syslog.writer import SyslogWriter
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, isolated
from loki_py.base.system.listening import bound_socket
from loki_py.errors import NotReady

DRAIN_S_MAX, QUIET_S = 4.0, 0.1
"""A stop waits twice up to DRAIN_S_MAX: for senders to end, and for the writer."""

_log = logger_of("syslog")


class SyslogService(TaskService):
    """Receives syslog, and stores it for one tenant."""

    def __init__(self, context: ListenerContext) -> None:
        assert context.pushes is not None
        config, self._clock = context.config, context.api.clock
        self._settings, self._address = config.syslog, config.syslog_address
        self._certificates = context.certificates.syslog
        self._metrics = SyslogMetrics(context.registry, self._clock)
        self._inbox = Inbox()
        self._writer = SyslogWriter(
            config, context.pushes.distributor, context.overrides, self._metrics
        )
        self._tcp: TcpPort | None = None
        self._udp: UdpPort | None = None

    async def start(self) -> None:
        """Listen.

        Raises: NotReady if a port cannot be bound.
        """
        tcp_port, udp_port = (
            self._settings.tcp_listen_port,
            self._settings.udp_listen_port,
        )
        with contextlib.ExitStack() as sockets:
            if tcp_port:
                self._tcp = self._tcp_port(self._bound("tcp", tcp_port, sockets))
            if udp_port:
                bound = self._bound("udp", udp_port, sockets)
                self._udp = UdpPort(bound, self._inbox, self._metrics)
            sockets.pop_all()
        await super().start()
        for port in filter(None, (self._tcp, self._udp)):
            await port.start()
        _log.info(
            "listening for syslog", address=self._address, tcp=tcp_port, udp=udp_port
        )

    async def stop(self) -> None:
        """Store what has arrived, as far as the store takes it in time."""
        for port in filter(None, (self._tcp, self._udp)):
            await port.stop()
        if self._tcp is not None:
            if not await self._drained():
                _log.warning(
                    "closing busy syslog connections; what is on its way is lost"
                )
            self._tcp.disconnect()
        if not await self._drained():
            _log.error("stopping with syslog messages that could not be stored")
        if self._tcp is not None:
            await self._tcp.abort()
        await super().stop()

    async def _run(self) -> None:
        while True:
            segments = await self._inbox.take()
            with isolated("syslog-service", effect="a batch of messages is lost"):
                await self._writer.write(segments, self._clock.now_ns())

    async def _drained(self) -> bool:
        for _ in range(int(DRAIN_S_MAX / QUIET_S)):
            await asyncio.sleep(QUIET_S)
            if self._inbox.is_idle:
                return True
        return False

    def _tcp_port(self, listening: socket.socket) -> TcpPort:
        certificates, loop = self._certificates, asyncio.get_running_loop()
        port = TcpPort(
            listening,
            self._inbox,
            self._metrics,
            tls=certificates.context if certificates else None,
            connections_max=self._settings.connections_max,
        )
        if certificates is not None:
            certificates.on_new_authorities.append(
                lambda: loop.call_soon_threadsafe(port.disconnect)
            )
        return port

    def _bound(
        self, protocol: str, port: int, sockets: contextlib.ExitStack
    ) -> socket.socket:
        backlog = BACKLOG if protocol == "tcp" else None
        try:
            bound = bound_socket(self._address, port, backlog=backlog)
        except OSError as error:
            raise NotReady(
                f"syslog cannot listen on {self._address}:{port}: {error.strerror}; "
                f"see syslog.{protocol}_listen_port"
            ) from None
        return sockets.enter_context(bound)
