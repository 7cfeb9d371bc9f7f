"""A batch of tasks on its way through the steps, and the batches that follow."""

import math
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from loki_py.querier.exec.fetching import StepReads
from loki_py.querier.plan.explain import StepCost
from loki_py.querier.plan.flush_rows import FlushRows
from loki_py.querier.plan.footers import Footers
from loki_py.querier.plan.sizes import batches_of, share_of_reading
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import LeafScan, ScanTask
from loki_py.scan.scopes import END_NS
from loki_py.scan.spec import ReadStats


class Steps(NamedTuple):
    """The steps of one tenant's tasks; those from `reading_from` on read them.

    Attributes:
        is_divided: whether workers share the reading.
    """

    leaf: LeafScan
    all: Sequence[Step[Any]]
    reading_from: int
    is_divided: bool


class Place(NamedTuple):
    """The order in which results are added. It does not depend on any timing.

    Attributes:
        bound: a lower bound on `LeafScan.bound_of` for the rows.
        rank: at equal timestamps, the rows of ingesters count as newer than packs.
        path: the position of each ancestor among its siblings, and then its own.
    """

    bound: int
    rank: float
    path: tuple[int, ...]


@dataclass(slots=True, eq=False)
class Batch:
    """Tasks that are fetched together, and that one thread then applies a step to.

    Attributes:
        at: the position of its next step; that of the end if all tasks are done.
        weight: how many rows of the scan it stands for, including pruned ones.
        costs: those of the steps that a worker has run for it.
        to_cache: the tasks whose results are complete once this batch has been added.
        rows_min: if it is the rest of some leading rows, the fewest to take next.
        is_placed: whether it stays in this process.
        reads: those of its next step, once they are known.
        is_fetching: whether they have started.
        running: gives the tasks that follow; None from a worker that has failed.
        error: raised only if the scan gets as far as this batch.
    """

    steps: Steps
    tasks: Tasks
    place: Place
    at: int
    weight: float
    stats: ReadStats = field(default_factory=ReadStats)
    costs: dict[str, StepCost] = field(default_factory=dict)
    to_cache: Tasks = ()
    rows_min: float = 0
    is_placed: bool = False
    reads: StepReads[Any] | None = None
    is_fetching: bool = False
    running: Future[Tasks | None] | None = None
    error: Exception | None = None

    @property
    def step(self) -> Step[Any]:
        return self.steps.all[self.at]

    @property
    def is_done(self) -> bool:
        return self.at == len(self.steps.all)

    @property
    def is_reading(self) -> bool:
        return self.at >= self.steps.reading_from

    @property
    def is_computing(self) -> bool:
        return self.running is not None and self.step.thread is not Thread.CALLER

    @property
    def may_lead(self) -> bool:
        """Whether its next step can take only the leading rows; see `plan.leading`."""
        has_packs = any(t.pack or isinstance(t.fragment, FlushRows) for t in self.tasks)
        return self.step.takes_leading and has_packs

    @property
    def taken(self) -> Tasks:
        """The tasks that its next step applies to."""
        takes = self.step.takes
        return [task for task in self.tasks if not task.is_done and takes(task)]

    @property
    def awaited(self) -> Future[Any] | None:
        """What it is waiting for, if anything."""
        if self.running:
            return None if self.running.done() else self.running
        requests = self.reads.requests if self.reads else []
        while requests and requests[-1].done():
            requests.pop()
        return requests[-1] if requests else None

    def applied(self) -> Tasks:
        """Apply the next step to the fetched bytes; return the tasks that follow."""
        assert self.reads is not None
        taken = self.taken
        self.stats.compressed_bytes += self.reads.size_bytes
        if isinstance(self.step, Footers):
            self.stats.packs_fetched += self.reads.requests_count
        made = self.step.apply(taken, self.reads.decoded(), self.stats)
        made_of = dict(zip(taken, made, strict=True))
        return [new for task in self.tasks for new in made_of.get(task, [task])]

    def followed_by(self, *parts: Tasks, at: int) -> list[Batch]:
        """Return the batches in which some tasks go on, from step `at` or a later one.

        Tasks of different `parts` are not in the same batch.
        """
        groups = [group for part in parts for group in self._grouped(part, at)]
        rows = [sum(task.fragment.rows_max for task in tasks) for _, tasks in groups]
        rows = rows if any(rows) else [1] * len(rows)
        batches = []
        for number, (next_at, tasks) in enumerate(groups):
            place = self._place_of(tasks)._replace(path=(*self.place.path, number))
            weight = self.weight * rows[number] / sum(rows)
            batch = Batch(self.steps, tasks, place, next_at, weight)
            batch.is_placed = self.is_placed
            if batch.is_reading and not self.is_reading:
                batch.to_cache = [task for task in tasks if task.cache_key]
            batches.append(batch)
        batches[0].stats = self.stats
        if self.is_reading:
            batches[-1].to_cache = self.to_cache
        return batches

    def _grouped(self, tasks: Tasks, at: int) -> list[tuple[int, Tasks]]:
        """Return batches of the tasks, each with the first step that applies."""
        steps = self.steps
        if not self.is_reading and len(tasks) > 1:
            tasks = sorted(tasks, key=partial(_key_of, steps.leaf))
        at = _first_step_of(steps, tasks, at)
        if at == len(steps.all):
            return [(at, tasks)]
        if at >= steps.reading_from:
            is_divided = steps.is_divided
            share_of = partial(share_of_reading, steps.leaf, is_divided=is_divided)
        else:
            share_of = partial(_share_in, steps.all[at])
        groups = [*batches_of(tasks, share_of)]
        is_slow = steps.leaf.evaluator.by_line and not steps.leaf.stops_early
        if is_slow and at >= steps.reading_from and not groups[1:]:  # use a second core
            groups = [*batches_of(tasks, lambda task: 2 * share_of(task))]
        return [(_first_step_of(steps, g, at) if groups[1:] else at, g) for g in groups]

    def _place_of(self, tasks: Tasks) -> Place:
        """Once tasks are read they keep their place, however few rows remain."""
        if self.is_reading or not tasks:
            return self.place
        bound, rank = _key_of(self.steps.leaf, tasks[0])
        return Place(bound, rank, ())


def first_batches_of(steps: Steps, number: int, *parts: Tasks) -> list[Batch]:
    """Return the batches with which some tasks begin; `number` orders their ties."""
    weight = sum(task.fragment.rows_max for part in parts for task in part)
    root = Batch(steps, (), Place(-END_NS, 0, (number,)), 0, weight)
    return root.followed_by(*parts, at=0) if parts else []


def _key_of(leaf: LeafScan, task: ScanTask) -> tuple[int, float]:
    of_packs = math.inf if leaf.scan.newest_first else -1
    bound, number = task.rank or (None, of_packs)
    return leaf.bound_of(task.fragment) if bound is None else bound, number


def _first_step_of(steps: Steps, tasks: Tasks, start: int) -> int:
    pending = [task for task in tasks if not task.is_done]
    later = range(start, len(steps.all))
    taking = (at for at in later if any(map(steps.all[at].takes, pending)))
    return next(taking, len(steps.all))


def _share_in(step: Step[Any], task: ScanTask) -> float:
    return step.share_of(task) if step.takes(task) else 0
