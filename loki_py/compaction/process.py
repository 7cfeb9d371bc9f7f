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
from typing import Concatenate, ParamSpec, Protocol, TypeVar, cast

from loki_py.compaction.workspace import Workspace
from loki_py.errors import NotReady, Unavailable

P = ParamSpec("P")
T = TypeVar("T")

COMMAND = (sys.executable, "-P", "-m", "loki_py.app.merge_process")
"""With -P, files in the working directory cannot take the place of modules."""


class JobRunner(Protocol):
    """Calls functions with a `Workspace`, usually in another process."""

    def run(
        self, job: Callable[Concatenate[Workspace, P], T], /, *a: P.args, **k: P.kwargs
    ) -> T:
        """Return the result of the job. Blocking.

        Raises: what it raises; Unavailable if the process died.
        """
        ...

    def release(self, *, for_good: bool = False) -> None:
        """End the process, from any thread; the next job starts a new one."""
        ...


class MergeProcess:
    """A `JobRunner`; its process builds the workspace from `settings`."""

    def __init__(self, settings: object) -> None:
        self._settings = settings
        self._process: subprocess.Popen[bytes] | None = None
        self._is_closed = False
        self._lock = threading.Lock()

    def run(
        self, job: Callable[Concatenate[Workspace, P], T], /, *a: P.args, **k: P.kwargs
    ) -> T:
        process = self._running()
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            pickle.dump((job, a, k), process.stdin)
            process.stdin.flush()
            found = pickle.load(process.stdout)  # noqa: S301  our own process's
        except (OSError, EOFError, ValueError, pickle.UnpicklingError):
            self.release()
            raise Unavailable("the merge process ended unexpectedly") from None
        if isinstance(found, Exception):
            raise found
        return cast("T", found)

    def release(self, *, for_good: bool = False) -> None:
        with self._lock:
            self._is_closed |= for_good
            process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.communicate()

    def _running(self) -> "subprocess.Popen[bytes]":
        with self._lock:
            if self._is_closed:
                raise NotReady("the compactor is stopping")
            if self._process is None:
                pipe = subprocess.PIPE
                process = subprocess.Popen(COMMAND, stdin=pipe, stdout=pipe)  # noqa: S603  our own
                assert process.stdin is not None
                pickle.dump(self._settings, process.stdin)
                self._process = process
            return self._process
