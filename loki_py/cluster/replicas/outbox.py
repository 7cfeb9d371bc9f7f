"""Collect partial results from pool threads into messages to send."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Any

from loki_py.base.runtime.scheduler import FairSemaphore, Job
from loki_py.cluster.replicas.partials import (
    Partial,
    PartialHeader,
    encode_counts,
    encode_partial,
)
from loki_py.errors import Unavailable
from loki_py.scan.spec import ReadStats
from loki_py.wire.messages import PLANS, MapResponse, encode_message

MESSAGE_BYTES = 1 << 20
"""Collected partial results are sent as one message once they exceed this size."""

WAITING_BYTES_MAX = 16 << 20
"""Maximum size of the unsent messages; beyond it, the producing threads block."""

STALLED_S = 5.0
"""How long a blocked producing thread waits for a message to be sent before it
fails."""

HEARTBEAT_S = 0.5
"""After this long without a message, an empty message is sent as a heartbeat."""

type Take = Callable[[Partial], None]


class ReaderStalled(Unavailable):
    """The caller does not read the messages."""


@dataclass(slots=True)
class Outbox:
    """The queue of response messages for one call.

    Create it on the event loop that sends the messages.

    A thread that produces results faster than they are sent has to wait. The event
    loop's thread never waits, so results added on that thread must be small.
    """

    loop: asyncio.AbstractEventLoop
    heartbeat_s: float = HEARTBEAT_S
    message_bytes: int = MESSAGE_BYTES
    waiting_bytes_max: int = WAITING_BYTES_MAX
    stalled_s: float = STALLED_S
    _loop_thread: int = field(default_factory=threading.get_ident)
    _partials: list[PartialHeader] = field(default_factory=list)
    _payload: list[Any] = field(default_factory=list)
    _payload_bytes: int = 0
    _messages: asyncio.Queue[bytes | None] = field(default_factory=asyncio.Queue)
    _changed: threading.Condition = field(default_factory=threading.Condition)
    _waiting_bytes: int = 0
    _closed: bool = False

    def take(self, partial: Partial) -> None:
        """Add a partial result, from any thread, one call at a time. May block.

        Raises: ReaderStalled.
        """
        for header, buffers in encode_partial(partial):
            self._partials.append(header)
            self._payload += buffers
            self._payload_bytes += sum(map(len, buffers))
            if self._payload_bytes > self.message_bytes:
                self._put(self.cut({}))

    def cut(self, stats: dict[str, int]) -> bytes:
        """Return a message with all results added since the previous message."""
        header = MapResponse(self._partials, stats, PLANS)
        message = encode_message(header, self._payload)
        self._partials, self._payload, self._payload_bytes = [], [], 0
        return message

    def end(self, _work: asyncio.Future[Any]) -> None:
        """Make `next` return None after the remaining messages."""
        self._messages.put_nowait(None)

    def close(self) -> None:
        """Wake all waiting threads, and drop results from now on."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()

    async def next(self) -> bytes | None:
        """Return the next message, or None at the end.

        If no message is ready within `heartbeat_s`, return an empty message.
        """
        try:
            message = await asyncio.wait_for(self._messages.get(), self.heartbeat_s)
        except TimeoutError:
            return encode_message(MapResponse([]))
        with self._changed:
            self._waiting_bytes -= len(message or b"")
            self._changed.notify_all()
        return message

    def _put(self, message: bytes) -> None:
        """Queue a message once there is room; an empty queue accepts any size."""
        may_wait = threading.get_ident() != self._loop_thread
        others_max = max(self.waiting_bytes_max - len(message), 0)
        with self._changed:
            while may_wait and not self._closed and self._waiting_bytes > others_max:
                if not self._changed.wait(self.stalled_s):
                    raise ReaderStalled(
                        f"the caller has read nothing for {self.stalled_s} s;"
                        f" {self._waiting_bytes} bytes of the response are queued"
                    )
            if self._closed:
                return
            self._waiting_bytes += len(message)
        self.loop.call_soon_threadsafe(self._messages.put_nowait, message)


async def responses(
    tenant: str, slots: FairSemaphore, work: Callable[[Take], Awaitable[ReadStats]]
) -> AsyncIterator[bytes]:
    """Run `work` once it is admitted, and yield its partial results as messages."""
    outbox, until_sent = Outbox(asyncio.get_running_loop()), AsyncExitStack()

    async def run() -> ReadStats:
        await until_sent.enter_async_context(slots.slot(tenant))
        with Job(tenant):  # so that it runs on the tenant's threads
            return await work(outbox.take)

    # Heartbeats start at once, so that the caller does not take a queued call for a
    # lost ingester.
    task = asyncio.create_task(run())
    task.add_done_callback(outbox.end)
    try:
        while (message := await outbox.next()) is not None:
            yield message
        yield outbox.cut(encode_counts(await task))
    finally:
        outbox.close()
        task.cancel()
        await until_sent.aclose()
