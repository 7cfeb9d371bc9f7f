"""The UDP port of syslog. It owns the socket, and a task that counts drops."""

import asyncio
import contextlib
import socket

from loki_py.api.syslog.inbox import Inbox
from loki_py.api.syslog.metrics import SyslogMetrics
from loki_py.base.runtime.tasks import TaskService
from loki_py.base.system.linux import dropped_datagrams
from loki_py.base.system.listening import unmapped

BUFFER_BYTES = 8 << 20
"""The socket buffer that is requested; Linux grants `net.core.rmem_max` at most."""

READS_MAX = 256
"""How many datagrams are read before other work gets the event loop."""

LAST_READS_MAX = 32_768
"""The same at a stop; more than the socket buffer holds."""

COUNT_PERIOD_S = 1.0
_SIZE_MAX = 65_535


class UdpPort(TaskService):
    """Moves datagrams from a bound socket to the inbox."""

    def __init__(
        self, bound: socket.socket, inbox: Inbox, metrics: SyslogMetrics
    ) -> None:
        self._socket, self._inbox, self._metrics = bound, inbox, metrics
        self._counted = 0  # the kernel's count of drops, when we last read it
        with contextlib.suppress(OSError):  # macOS refuses more than its limit
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)

    async def start(self) -> None:
        asyncio.get_running_loop().add_reader(self._socket, self._read)
        await super().start()

    async def stop(self) -> None:
        await super().stop()
        asyncio.get_running_loop().remove_reader(self._socket)
        self._read(LAST_READS_MAX)
        self._socket.close()

    def _read(self, count_max: int = READS_MAX) -> None:
        dropped = 0
        with contextlib.suppress(BlockingIOError):
            for _ in range(count_max):
                data, peer = self._socket.recvfrom(_SIZE_MAX)
                dropped += not self._inbox.add_datagram(data, unmapped(peer[0]))
        self._metrics.dropped("queue_full", dropped)

    async def _run(self) -> None:
        while True:
            total = dropped_datagrams(self._socket)
            self._metrics.dropped("socket_buffer_full", (total - self._counted) % 2**32)
            self._counted = total
            await asyncio.sleep(COUNT_PERIOD_S)
