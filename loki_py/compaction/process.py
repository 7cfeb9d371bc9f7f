"""Run the compactor's jobs in a child process.

Merging uses much memory and holds the GIL for minutes. In a separate low-priority
process it delays neither pushes nor queries, and all its memory is freed when it exits.
"""

from collections.abc import Callable
from typing import Concatenate, Protocol, cast

from loki_py.base.runtime.lanes import JOBS_MAX
from loki_py.base.system.child_process import ChildProcess
from loki_py.compaction.workspace import Workspace

MODULE = "loki_py.app.children.merge_process"


class JobRunner(Protocol):
    """Calls functions with a `Workspace`, usually in another process."""

    def run[**P, T](
        self, job: Callable[Concatenate[Workspace, P], T], /, *a: P.args, **k: P.kwargs
    ) -> T:
        """Return the result of the job. Blocking; threads may run jobs at once.

        Raises: whatever the job raises; Unavailable if the process died.
        """
        ...

    def stop(self) -> None:
        """End the process, from any thread; the next job starts a new one."""
        ...

    def close(self) -> None:
        """End the process, and make all later jobs fail."""
        ...


class MergeProcess(ChildProcess):
    """A `JobRunner` whose child process builds its `Workspace` from `settings`."""

    def __init__(self, settings: object) -> None:
        super().__init__(MODULE, settings, calls_max=JOBS_MAX)

    def run[**P, T](
        self, job: Callable[Concatenate[Workspace, P], T], /, *a: P.args, **k: P.kwargs
    ) -> T:
        return cast("T", self.call((job, a, k)))
