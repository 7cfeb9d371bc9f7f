"""Pass items from a thread to the event loop, and let the thread wait for room."""

import asyncio
import threading
from typing import Any

from loki_py.errors import ClientGone

WAITING_MAX = 2
"""The maximum number of items that were put, but not yet taken."""


class Handover[T]:
    """Only `put` is called on the thread, and only by one at a time."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._items = asyncio.Queue[T]()
        self._room = threading.Semaphore(WAITING_MAX)
        self._is_closed = False

    def put(self, item: T) -> None:
        """Block until there is room. Raises: ClientGone after `close`."""
        self._room.acquire()
        if self._is_closed:
            self._room.release()
            raise ClientGone("nobody reads the result any more")
        self._loop.call_soon_threadsafe(self._items.put_nowait, item)

    async def get(self, producer: asyncio.Task[Any]) -> T | None:
        """Return the next item; None after the last.

        Args:
            producer: waits for the thread; its error is raised after the last item.
        """
        if self._items.empty() and not producer.done():
            getting = asyncio.ensure_future(self._items.get())
            try:
                await asyncio.wait((getting, producer), return_when="FIRST_COMPLETED")
            finally:
                getting.cancel()
            if getting.done():
                self._room.release()
                return getting.result()
        if self._items.empty():
            producer.result()
            return None
        self._room.release()
        return self._items.get_nowait()

    def close(self, producer: asyncio.Task[Any]) -> None:
        """Stop the producer, and drop its error: nobody is left to be told."""
        self._is_closed = True
        self._room.release()
        if not (producer.cancel() or producer.cancelled()):
            producer.exception()
