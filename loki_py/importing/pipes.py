"""Read a pipe that may stay open, and report when its writer pauses. Blocking."""

import os
import select
import threading
import time

PAUSE_S = 0.5
"""If no data is waiting, what a pipe has delivered is passed on after this long."""

_DRAIN_BYTES = 1 << 20
"""The largest capacity of a pipe, unless root has raised it."""


class Pipe:
    """A reader like a file in non-blocking mode: `read` returns None for a pause.

    Args:
        descriptor: closed by `close`.
        stop: once it is set, the pipe ends after the data that is waiting in it.
    """

    def __init__(self, descriptor: int, stop: threading.Event) -> None:
        self._descriptor, self._stop = descriptor, stop
        self._pause_at_s = time.monotonic() + PAUSE_S
        self._has_ended = False

    def read(self, size: int) -> bytes | None:
        if self._has_ended:
            return b""
        self._has_ended = self._stop.is_set()
        wait_s = 0 if self._has_ended else max(self._pause_at_s - time.monotonic(), 0)
        if select.select([self._descriptor], [], [], wait_s)[0]:
            return os.read(self._descriptor, _DRAIN_BYTES if self._has_ended else size)
        self._pause_at_s = time.monotonic() + PAUSE_S
        return b"" if self._has_ended else None

    def seekable(self) -> bool:
        return False

    def close(self) -> None:
        os.close(self._descriptor)
