"""Start worker processes, and hand them connections; the side of the main process.

A worker inherits two sockets: its link, and an *inbox*. Each message in the inbox has
one byte and the descriptor of a connection: 0 for a client, or the number of another
worker. None of these sockets has an address, so no other program can connect to them.
"""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import cast

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import Tasks
from loki_py.base.system.resources import POOL_VARIABLES, usable_cores
from loki_py.workers.link import Link
from loki_py.workers.pool import WorkerPool

CLIENT = 0

POLL_S = 0.02
"""The pause while no worker takes a connection; further ones wait in the backlog."""

ACCEPT_RETRY_S = 1.0

SEND_BUFFER_BYTES = 4 << 20
"""So that a large message needs few writes; `net.core.wmem_max` may allow less."""

_log = logger_of("workers")


@dataclass(slots=True)
class ChildProcess:
    """A `pool.Child`.

    Attributes:
        unread: the worker's end of the inbox.
        reassign: takes each client that the worker has left there.
    """

    process: subprocess.Popen[bytes]
    inbox: socket.socket
    unread: socket.socket
    reassign: Callable[[socket.socket], object] = socket.socket.close

    @property
    def pid(self) -> int:
        return self.process.pid

    def give(self, connection: socket.socket, sender: int) -> bool:
        """Send a connection; return False if the inbox is full."""
        try:
            socket.send_fds(self.inbox, [bytes([sender])], [connection.fileno()])
        except OSError:
            return False
        return True

    def connect(self, number: int, other: ChildProcess, other_number: int) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            if other.give(theirs, number):
                self.give(ours, other_number)

    async def end(self) -> str:
        self.process.kill()
        with self.inbox, self.unread:
            for sender, connection in received(self.unread):
                (self.reassign if sender == CLIENT else socket.socket.close)(connection)
        while (status := self.process.poll()) is None:  # noqa: ASYNC110  # has no event
            await asyncio.sleep(POLL_S)
        if status >= 0:
            return f"exit status {status}" if status else ""
        return f"signal {-status} ({signal.strsignal(-status)})"


async def spawn(link: Link, *, threads_count: int) -> ChildProcess:
    """Start a worker from the main thread; see `linux.yield_to_parent`."""
    # Sizes other than those of `size_library_pools` are the operator's.
    cores = str(usable_cores())
    pools = [name for name in POOL_VARIABLES if os.environ.get(name, cores) == cores]
    ours, theirs = socket.socketpair()
    with theirs:
        await connect(link, ours)
        inbox, unread = socket.socketpair(
            type=socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK
        )
        inherited = theirs.fileno(), unread.fileno()
        # With -P, files in the working directory cannot take the place of modules.
        module = "-P", "-m", "loki_py.app.children.worker_process"
        process = subprocess.Popen(  # noqa: ASYNC220, S603  # our own program
            [sys.executable, *module, *map(str, inherited)],
            stdin=subprocess.DEVNULL,
            pass_fds=inherited,
            env=os.environ | dict.fromkeys(pools, str(threads_count)),
        )
    return ChildProcess(process, inbox, unread)


async def connect(link: Link, end: socket.socket) -> None:
    end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
    await link.loop.connect_accepted_socket(lambda: link, end)


def received(inbox: socket.socket) -> Iterator[tuple[int, socket.socket]]:
    """Yield the connections that wait in an inbox, each with its sender."""
    with suppress(BlockingIOError):
        while (message := socket.recv_fds(inbox, 1, 1))[0]:
            for descriptor in message[1]:  # none, if we have too many
                yield message[0][0], socket.socket(fileno=descriptor)


async def distribute(listening: socket.socket, pool: WorkerPool) -> None:
    """Give the workers new connections in turn, until cancelled.

    If they accepted connections themselves, one would often take those of a whole
    burst.
    """
    loop, reassigned = asyncio.get_running_loop(), Tasks()

    async def assign(connection: socket.socket) -> None:
        with connection:
            while True:
                child = cast("ChildProcess | None", pool.next_child())
                if child is not None and child.give(connection, CLIENT):
                    child.reassign = lambda left: reassigned.start(assign(left))
                    return
                await asyncio.sleep(POLL_S)

    while True:
        try:
            connection, _ = await loop.sock_accept(listening)
        except ConnectionError:
            continue
        except OSError as error:
            _log.warning("cannot accept a connection", error=str(error))
            await asyncio.sleep(ACCEPT_RETRY_S)
        else:
            await assign(connection)
