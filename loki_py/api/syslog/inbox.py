"""The received bytes that wait for the writer. Used on one event loop."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable

from loki_py.wire.syslog.frames import Segment

BATCH_BYTES = 512 << 10
"""A batch takes about this much from connections, and as much from datagrams."""

ENOUGH_BYTES, WAIT_S = 64 << 10, 0.1
"""A batch of fewer bytes waits this long for more, because each has a fixed cost."""

DATAGRAM_BYTES_MAX = 32 << 20
"""The memory for waiting datagrams; further ones are dropped."""

_DATAGRAM_OVERHEAD_BYTES = 200


class Inbox:
    """Queues datagrams, and the connections that hold bytes, in order of arrival.

    Attributes:
        is_idle: everything was taken, and the taker has come back for more.
    """

    def __init__(self) -> None:
        self.is_idle = True
        self._connections: dict[Callable[[], Segment], None] = {}
        self._datagrams: deque[Segment] = deque()
        self._datagram_bytes = self._new_bytes = 0
        self._has_some, self._has_enough = asyncio.Event(), asyncio.Event()

    def announce(self, take: Callable[[], Segment], size_bytes: int) -> None:
        """Note that a connection has more bytes; `take` returns all that it holds."""
        self._connections[take] = None
        self._note(size_bytes)

    def add_datagram(self, data: bytes, address: str) -> bool:
        """Queue a datagram; return False if there is no room."""
        if self._datagram_bytes >= DATAGRAM_BYTES_MAX:
            return False
        self._datagrams.append(Segment(data, address))
        self._datagram_bytes += len(data) + _DATAGRAM_OVERHEAD_BYTES
        self._note(len(data))
        return True

    async def take(self) -> list[Segment]:
        """Wait for a batch, and remove it."""
        self.is_idle = not self._has_some.is_set()
        await self._has_some.wait()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                await self._has_enough.wait()
        segments, size_bytes = [], 0
        while self._connections and size_bytes < BATCH_BYTES:
            del self._connections[take := next(iter(self._connections))]
            segments.append(take())
            size_bytes += len(segments[-1].data)
        left_bytes = max(self._datagram_bytes - BATCH_BYTES, 0)
        while self._datagram_bytes > left_bytes:
            segments.append(self._datagrams.popleft())
            self._datagram_bytes -= len(segments[-1].data) + _DATAGRAM_OVERHEAD_BYTES
        if not (self._connections or self._datagrams):
            self._new_bytes = 0
            self._has_some.clear()
            self._has_enough.clear()
        return segments

    def _note(self, size_bytes: int) -> None:
        self.is_idle = False
        self._has_some.set()
        self._new_bytes += size_bytes
        if self._new_bytes >= ENOUGH_BYTES:
            self._has_enough.set()
