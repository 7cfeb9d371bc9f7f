"""What every step of a plan does. CONTRIBUTING.md has the recipe for a new one."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import Any, ClassVar

from loki_py.chunks.pack.byte_ranges import PackRead
from loki_py.querier.plan.tasks import ScanTask
from loki_py.scan.spec import ReadStats

type Tasks = Sequence[ScanTask]

NO_READ: PackRead[Any] = PackRead((), lambda _: None)


class Thread(Enum):
    """Where a step is applied."""

    RUNNER = auto()
    """It computes, and never waits."""
    COORDINATOR = auto()
    """It costs less than a change of threads."""
    CALLER = auto()
    """It waits for another process."""


class Step[T](ABC):
    """Turns a batch of tasks into tasks that have fewer rows, or are done.

    A step says which bytes it needs, and gets them decoded, as a `T` for each task.
    Several batches may be in the same step at once.

    Attributes:
        name: for `explain`.
        takes_leading: whether a scan that may stop early gives it only the rows that
            are likely to be needed; see `leading`.
        reads_rows: whether it fetches columns, which a large scan does not cache.
    """

    name: ClassVar[str]
    thread: ClassVar = Thread.RUNNER
    takes_leading: ClassVar = False
    reads_rows: ClassVar = False

    @abstractmethod
    def takes(self, task: ScanTask, /) -> bool:
        """Return whether the step applies to a task that is not done."""

    def share_of(self, _task: ScanTask, /) -> float:
        """Return the fraction of a batch that a task fills; 0 if there is no limit."""
        return 0

    def reads_of(self, tasks: Tasks, /) -> Sequence[PackRead[T]]:
        """Return for each task what is needed of `ScanTask.pack`."""
        return [NO_READ] * len(tasks)

    @abstractmethod
    def apply(
        self, tasks: Tasks, found: Sequence[T], stats: ReadStats, /
    ) -> Iterable[Tasks]:
        """Return for each task those that take its place; none if no row is left."""
