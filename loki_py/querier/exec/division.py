"""Divide the scan tasks of one leaf among the processes of a store with workers.

One process plans the leaf and adds the partial results in order, so the result does not
depend on the division. Consecutive tasks go to one process until they fill a group. The
first group stays here, so a small query involves no other process.
"""

import math
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Protocol, TypeAlias

from loki_py.logql.query_spec import LeafSpec
from loki_py.querier.exec.evaluation import StartedTask
from loki_py.querier.plan.tasks import AccessPath, ScanTask

SHARE_MIN = 1 / 16
"""A task that cannot join others is delegated only if it fills this much of a group."""

COORDINATION_RATIO = 0.15
"""What planning a task and adding its result cost, relative to evaluating it."""

Delegate: TypeAlias = Callable[[Sequence[StartedTask]], "Future[bool]"]
"""Has another process fetch and evaluate a group, and sets its partial results.

The result is False if that has failed for any reason; the group is then unchanged.
"""


class Delegates(Protocol):
    """The other processes that evaluate tasks.

    Attributes:
        takes_share: whether this process takes a share too. The main process does not.
    """

    takes_share: bool

    def of_leaf(self, tenant: str, spec: LeafSpec) -> Sequence[Delegate]:
        """Return those that run now; thread-safe."""
        ...


class Division:
    """Gives each group to the process that has had the least work of this leaf."""

    def __init__(
        self, delegates: Delegates | None, tenant: str, spec: LeafSpec | None
    ) -> None:
        others = delegates.of_leaf(tenant, spec) if delegates and spec else ()
        own = 0.0 if delegates and delegates.takes_share else math.inf
        self._loads: dict[Delegate | None, float] = {None: own}
        self._loads.update(dict.fromkeys(others, 0.0))
        self._current: Delegate | None = None
        self._filled = 0.0
        self.processes_count = len(self._loads)

    def delegate_of(
        self, task: ScanTask, share: float, *, joins: bool
    ) -> Delegate | None:
        """Return who evaluates the next task; None for this process.

        Args:
            share: the fraction of a group that the task fills at most.
            joins: whether small tasks are evaluated together.
        """
        if self.processes_count == 1 or not _is_costly(task) or share == math.inf:
            return None
        share *= task.fragment.rows_expected / max(task.fragment.rows_max, 1)
        if share < SHARE_MIN and not joins:
            return None
        if self._filled and self._filled + share > 1:
            self._current = min(self._loads, key=self._loads.__getitem__)
            self._filled = 0
        self._filled += share
        self._loads[self._current] += share
        self._loads[None] += share * COORDINATION_RATIO
        return self._current


def _is_costly(task: ScanTask) -> bool:
    """Whether the task evaluates all its rows, which takes longer than a call."""
    is_decided = task.partial is not None or task.access is AccessPath.SHAPES
    return not (is_decided or task.columns.limit)
