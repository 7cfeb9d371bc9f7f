"""Run the compactor's jobs in a child process.

Merging takes memory and the interpreter's lock for minutes. In a process of its own,
with low priority, it holds up neither pushes nor queries; and when it ends, the system
has all of its memory back.
"""

import pickle
import subprocess
import sys
import threading
from collections.abc import Callable
from typing import Protocol, TypeVar, cast

from loki_py.compaction.day import DayMerger
from loki_py.errors import Unavailable

T = TypeVar("T")

COMMAND = (sys.executable, "-m", "loki_py.app.merge_process")


class Merging(Protocol):
    """Runs functions with a `DayMerger`, usually in another process."""

    def ask(self, question: Callable[[DayMerger], T]) -> T:
        """Call a function with the merger and return its result. Blocking.

        Raises: what it raises; Unavailable if the process died.
        """
        ...

    def end(self) -> None:
        """End the process, from any thread; the next `ask` starts a new one."""
        ...


class MergeProcess:
    """A `Merging`; its process builds the merger from `settings`."""

    def __init__(self, settings: object) -> None:
        self._settings = settings
        self._process: subprocess.Popen[bytes] | None = None
        self._lock = threading.Lock()

    def ask(self, question: Callable[[DayMerger], T]) -> T:
        process = self._running()
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            pickle.dump(question, process.stdin)
            process.stdin.flush()
            found = pickle.load(process.stdout)  # noqa: S301  our own process's
        except (OSError, EOFError, ValueError, pickle.UnpicklingError):
            self.end()
            raise Unavailable("the process that merges was lost") from None
        if isinstance(found, Exception):
            raise found
        return cast("T", found)

    def end(self) -> None:
        with self._lock:
            process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.communicate()

    def _running(self) -> "subprocess.Popen[bytes]":
        with self._lock:
            if self._process is None:
                pipe = subprocess.PIPE
                process = subprocess.Popen(COMMAND, stdin=pipe, stdout=pipe)  # noqa: S603  our own
                assert process.stdin is not None
                pickle.dump(self._settings, process.stdin)
                self._process = process
            return self._process
