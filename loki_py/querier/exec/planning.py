"""Run the planning steps of a leaf ahead of its scan, on other threads and processes.

A step's result is used only when the scan reaches it. So the tasks and their order do
not depend on where or when it ran.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor, Future
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import NamedTuple

from loki_py.errors import LokiError
from loki_py.querier.context import QueryContext
from loki_py.querier.exec.division import Division
from loki_py.querier.plan.shapes import Decision, Outcome
from loki_py.querier.plan.tasks import Planned, Queued, UndecidedRows, UnopenedPacks
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import ReadStats


@dataclass(slots=True)
class _Opening:
    """The planning of some packs; `future` is None if the coordinator runs it."""

    stats: ReadStats = field(default_factory=ReadStats)
    future: "Future[Planned] | None" = None
    planned: Planned | None = None


class _Deciding(NamedTuple):
    """A started decision. If the future gives no outcome, the coordinator decides."""

    decision: Decision
    stats: ReadStats
    future: "Future[Outcome | None] | None"


class Planning:
    """The steps that have started. Used only by the leaf's coordinator thread.

    Args:
        pool_for: returns the thread pool that plans some rows ahead of time, or None
            to plan them when they are needed.
        stats: accumulates the cost of the steps whose results were used.
    """

    def __init__(
        self,
        context: QueryContext,
        division: Division,
        pool_for: Callable[[Fragment], Executor | None],
        stats: ReadStats,
    ) -> None:
        self._context = context
        self._division = division
        self._pool_for = pool_for
        self._stats = stats
        self._opening: dict[UnopenedPacks, _Opening] = {}
        self._deciding: dict[UndecidedRows, list[_Deciding]] = {}

    def start(self, packs: UnopenedPacks) -> None:
        if packs not in self._opening:
            opening = self._opening[packs] = _Opening()
            if pool := self._pool_for(packs.fragment):
                opening.future = pool.submit(self._plan, packs, opening.stats)

    def is_ready(self, packs: UnopenedPacks) -> bool:
        opening = self._opening.get(packs)
        return opening is not None and (not opening.future or opening.future.done())

    def take(self, packs: UnopenedPacks) -> Planned:
        """Wait for the plan of some packs, and forget it."""
        planned = self._planned(packs)
        self._stats.add(self._opening.pop(packs).stats)
        return planned

    def decided(
        self, rows: UndecidedRows, following: Iterable[UnopenedPacks]
    ) -> Sequence[Queued]:
        """Return the tasks for some rows; other processes get those that follow."""
        if not self._division.divides(rows.decision):
            return rows.tasks(self._stats)
        count = self._division.decisions_ahead
        # All are found first, or the plans would wait for runners that are deciding.
        upcoming = [*islice(self._upcoming(following), count)]
        for each in chain([rows], filter(None, upcoming)):
            if count > 0:
                count -= len(self._started(each))
        outcome = Outcome()
        for decision, stats, future in self._deciding[rows]:
            found = self._context.result_of(future) if future else None
            outcome.update(found or decision.run(stats))
            self._stats.add(stats)
        del self._deciding[rows]
        return rows.tasks_of(outcome, self._stats)

    def cancel(self) -> None:
        steps: list[_Opening | _Deciding] = [*self._opening.values()]
        steps += chain(*self._deciding.values())
        for step in steps:
            if step.future:
                step.future.cancel()
        self._opening.clear()
        self._deciding.clear()

    def _plan(self, packs: UnopenedPacks, stats: ReadStats) -> Planned:
        """Plan packs, and decide the rows that are not divided. Runs on any thread."""
        planned: list[Queued | UndecidedRows] = []
        divides = self._division.divides
        for each in packs.tasks(stats):
            if isinstance(each, UndecidedRows) and not divides(each.decision):
                planned += each.tasks(stats)
            else:
                planned.append(each)
        return planned

    def _planned(self, packs: UnopenedPacks) -> Planned:
        opening = self._opening[packs]
        self._context.checkpoint()
        if opening.future:
            return self._context.result_of(opening.future)
        if opening.planned is None:
            opening.planned = self._plan(packs, opening.stats)
        return opening.planned

    def _upcoming(
        self, following: Iterable[UnopenedPacks]
    ) -> Iterator[UndecidedRows | None]:
        """Yield the undecided rows of packs; None for a plan that has only tasks."""
        nearest = [*islice(following, self._division.decisions_ahead)]
        for packs in nearest:
            self.start(packs)
        for packs in nearest:
            try:
                planned = self._planned(packs)
            except LokiError:  # it is raised again if the scan gets that far
                return
            undecided = [each for each in planned if isinstance(each, UndecidedRows)]
            unopened = [each for each in planned if isinstance(each, UnopenedPacks)]
            yield from undecided if undecided or unopened else [None]
            yield from self._upcoming(unopened)

    def _started(self, rows: UndecidedRows) -> list[_Deciding]:
        if rows not in self._deciding:
            self._deciding[rows] = started = []
            for decision, delegate in self._division.divided(rows.decision):
                stats = ReadStats()
                future = None
                if delegate:
                    future = delegate.decide(decision, stats)
                elif pool := self._pool_for(decision.parts[0].groups):
                    future = pool.submit(decision.run, stats)
                started.append(_Deciding(decision, stats, future))
        return self._deciding[rows]
