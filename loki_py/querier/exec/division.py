"""Decide which process of a store with workers reads a batch of tasks.

One process plans the leaf and adds the partial results in order, so the result does not
depend on the division. The first batch stays here, so a small query involves no other
process.
"""

import math
from collections.abc import Sequence
from concurrent.futures import Future
from typing import Protocol

from loki_py.logql.query_spec import LeafSpec
from loki_py.querier.plan.explain import StepCost
from loki_py.querier.plan.pack_fragments import RowGroups
from loki_py.querier.plan.sizes import size_of
from loki_py.querier.plan.step import Tasks
from loki_py.scan.spec import ReadStats

SIZE_MIN = 1 / 16
"""Less than this fraction of a full batch is not worth a call."""

COORDINATION_RATIO = 0.15
"""What planning a task and adding its result cost, relative to evaluating it."""


class Delegate(Protocol):
    """Another process. If it fails for any reason, the caller does the work."""

    def read(
        self, tasks: Tasks, stats: ReadStats, costs: dict[str, StepCost]
    ) -> Future[Tasks | None]:
        """Run the reading steps; return the same tasks done, or None if it fails."""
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
    """Gives each batch to the process that has had the least work of this leaf."""

    def __init__(
        self, delegates: Delegates | None, tenant: str, spec: LeafSpec | None
    ) -> None:
        others = delegates.of_leaf(tenant, spec) if delegates and spec else ()
        own = 0.0 if delegates and delegates.takes_share else math.inf
        self._loads: dict[Delegate | None, float] = {None: own}
        self._loads.update(dict.fromkeys(others, 0.0))
        self._is_first = True
        self.processes_count = len(self._loads)
        self.is_alone = not others

    def delegate_of(self, tasks: Tasks) -> Delegate | None:
        """Return who reads some tasks that are not done; None for this process."""
        can_be_sent = all(
            task.fragment.is_local or isinstance(task.fragment, RowGroups)
            for task in tasks
        )
        # Only the first rows of a task with a limit are evaluated.
        if self.is_alone or not can_be_sent or any(t.columns.limit for t in tasks):
            return None
        size = sum(
            size_of(task) * task.fragment.rows_expected / max(task.fragment.rows_max, 1)
            for task in tasks
        )
        if size < SIZE_MIN:
            return None
        chosen = (
            None if self._is_first else min(self._loads, key=self._loads.__getitem__)
        )
        self._is_first = False
        self._loads[chosen] += size
        self._loads[None] += size * COORDINATION_RATIO
        return chosen
