"""Divide the scan tasks of one leaf among the processes of a store with workers.

One process plans the leaf and adds the partial results in order, so the result does not
depend on the division. Consecutive tasks go to one process until they fill a group. The
first group stays here, so a small query involves no other process.

Rows that shapes decide are divided likewise, before they become tasks; see `planning`.
"""

import math
from collections.abc import Sequence
from concurrent.futures import Future
from typing import Protocol

from loki_py.logql.query_spec import LeafSpec
from loki_py.querier.exec.evaluation import StartedTask
from loki_py.querier.plan.shapes import Decision, Outcome
from loki_py.querier.plan.tasks import AccessPath, ScanTask
from loki_py.scan.spec import ReadStats

SHARE_MIN = 1 / 16
"""A task that cannot join others is delegated only if it fills this much of a group."""

COORDINATION_RATIO = 0.15
"""What planning a task and adding its result cost, relative to evaluating it."""

DECIDED_ROWS_MAX = 50_000
"""This many rows fill a group if their shapes decide them."""

DECISIONS_AHEAD_EACH = 2
"""Such groups are started ahead of the scan until each process has this many."""


class Delegate(Protocol):
    """Another process. If it fails for any reason, the caller does the work."""

    def evaluate(self, group: Sequence[StartedTask]) -> "Future[bool]":
        """Fetch the tasks and set their partial results; False after a failure."""
        ...

    def decide(self, decision: Decision, stats: ReadStats) -> "Future[Outcome | None]":
        """Run a decision, and evaluate the rows that it finds; None after a failure."""
        ...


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
        self.decisions_ahead = DECISIONS_AHEAD_EACH * self.processes_count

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
        return self._assign(share)

    def divides(self, decision: Decision) -> bool:
        """Return whether a decision may gain from other processes; thread-safe."""
        return self.processes_count > 1 and _share_of(decision) >= SHARE_MIN

    def divided(self, decision: Decision) -> list[tuple[Decision, Delegate | None]]:
        """Split a decision into groups; return each with the process that runs it."""
        groups = decision.split(DECIDED_ROWS_MAX)
        return [(group, self._assign(_share_of(group))) for group in groups]

    def _assign(self, share: float) -> Delegate | None:
        if self._filled and self._filled + share > 1:
            self._current = min(self._loads, key=self._loads.__getitem__)
            self._filled = 0
        self._filled += share
        self._loads[self._current] += share
        self._loads[None] += share * COORDINATION_RATIO
        return self._current


def _share_of(decision: Decision) -> float:
    return sum(part.groups.rows_max for part in decision.parts) / DECIDED_ROWS_MAX


def _is_costly(task: ScanTask) -> bool:
    """Whether the task evaluates all its rows, which takes longer than a call."""
    is_decided = task.partial is not None or task.access is AccessPath.SHAPES
    return not (is_decided or task.columns.limit)
