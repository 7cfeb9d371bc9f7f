"""Exit if shutdown hangs, as it does when the bucket or etcd does not respond.

Such an exit is as safe as `kill -9`: every acknowledged entry is on the local disk.
Threads blocked on a socket cannot be cancelled, so a separate thread keeps the time.
"""

import os
import threading
import time
from collections.abc import Callable

from loki_py.base.runtime.logs import logger_of

STOP_S_MAX = 20.0
"""How long services may take to stop, after the last request."""

CHECK_S = 0.25

_log = logger_of("server")


class StopDeadline:
    """Exits the process once shutdown has made no progress for `STOP_S_MAX`.

    Attributes:
        status: the exit status; set it once the services have stopped.

    Args:
        is_progressing: whether shutdown is doing work that has no time limit.
        waiting_for: returns the services that have not stopped, for the log.
    """

    def __init__(
        self, is_progressing: Callable[[], bool], waiting_for: Callable[[], str]
    ) -> None:
        self.status = 1
        self._is_progressing = is_progressing
        self._waiting_for = waiting_for

    def start(self) -> None:
        threading.Thread(target=self._watch, name="stop-deadline", daemon=True).start()

    def _watch(self) -> None:
        deadline_s = time.monotonic() + STOP_S_MAX
        while time.monotonic() < deadline_s:
            time.sleep(CHECK_S)
            if self._is_progressing():
                deadline_s = time.monotonic() + STOP_S_MAX
        _log.warning(
            "shutdown timed out; exiting with unflushed entries on the local disk",
            waiting_for=self._waiting_for(),
            status=self.status,
        )
        os._exit(self.status)
