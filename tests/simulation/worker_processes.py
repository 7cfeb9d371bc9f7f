"""A server's workers: the production wiring on processes of their own, and links."""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import replace

from simulation.platform.loop import Loop
from simulation.platform.scheduler import SCHEDULER, Process

from loki_py.app.children.worker import WiredWorker
from loki_py.base.runtime.logs import LogLevel
from loki_py.workers.link import Link
from loki_py.workers.pool import NewWorker, Setup

START_S_MAX = 2.0


class SocketEnd:
    """A transport that delivers in order, after a delay, and ends with its process."""

    other: SocketEnd

    def __init__(self, loop: Loop, new_link: Callable[[], Link]) -> None:
        self._loop, self._is_closed = loop, False
        self._unread: deque[bytes] = deque()
        loop.call_soon_threadsafe(self._connect, new_link)

    @staticmethod
    def pair(first: SocketEnd, second: SocketEnd) -> None:
        first.other, second.other = second, first
        for end in (first, second):
            end._loop.process.on_death.append(end.close)
            if not end._loop.process.is_alive:
                end.close()

    def is_closing(self) -> bool:
        return self._is_closed

    def get_write_buffer_size(self) -> int:
        return 0

    def writelines(self, pieces) -> None:
        self.other._deliver(b"".join(pieces))

    def close(self) -> None:
        for end in () if self._is_closed else (self, self.other):
            end._is_closed = True
            end._deliver(b"")

    def _connect(self, new_link: Callable[[], Link]) -> None:
        self._link = new_link()
        self._link.connection_made(self)

    def _deliver(self, data: bytes) -> None:
        self._unread.append(data)
        # Like a real loop, read outside the context of the request that wrote.
        at_s = SCHEDULER.now_s + SCHEDULER.jitter_s * SCHEDULER.rng.random()
        SCHEDULER.call_at(at_s, lambda: self._loop.call_soon_threadsafe(self._read))

    def _read(self) -> None:
        if not (left := memoryview(self._unread.popleft())):
            self._link.connection_lost(None)
        while left:
            room = self._link.get_buffer(0)[: len(left)]
            room[:], left = left[: len(room)], left[len(room) :]
            self._link.buffer_updated(len(room))


class WorkerProcess:
    """A `pool.Child` and a `pool.NewWorker`, with the life cycle of `worker_server`.

    Attributes:
        requests: as in `Server`.
    """

    pid = 0

    def __init__(self, server, link: Link, on_error: Callable) -> None:
        self._server, self.requests, self.wired = server, {}, None
        self.process: Process = replace(server.process, on_death=[], held=[])
        self.loop = Loop(self.process, on_error)
        self.process.on_death.append(server.changed.notify)
        server.process.on_death.append(self.kill)
        link.connection_made(ours := SocketEnd(link.loop, lambda: link))
        SocketEnd.pair(ours, SocketEnd(self.loop, self._new_link))

    def kill(self) -> None:
        SCHEDULER.kill(self.process)

    def connect(self, number: int, other: WorkerProcess, other_number: int) -> None:
        SocketEnd.pair(
            SocketEnd(self.loop, lambda: self.wired.link_to(other_number)),
            SocketEnd(other.loop, lambda: other.wired.link_to(number)),
        )

    async def end(self) -> str:
        self.kill()
        return "killed"

    async def start(self, setup: Setup) -> None:
        await asyncio.sleep(START_S_MAX * SCHEDULER.rng.random() ** 4)
        self.wired = WiredWorker(setup, self._main, LogLevel(), self._server)
        await self.wired.start()
        self._ending = asyncio.create_task(self._end_when_retired())

    def _new_link(self) -> Link:
        self._main = Link()
        self._main.serve(NewWorker, self)
        return self._main

    async def _end_when_retired(self) -> None:
        await self.wired.retire()
        await self._server.drain(self.requests)
        await self.wired.finish()
        self.kill()
