"""Describe how a leaf was scanned: its steps, what was pruned, and its tasks."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from loki_py.model.matchers import Conditions
from loki_py.scan.spec import ReadStats, Skipped

TASKS_LISTED_MAX = 200


class Pruned(NamedTuple):
    """The number of chunks, row groups, rows or tasks that a step ruled out."""

    step: str
    pruned: int
    unit: str
    reason: str


@dataclass(slots=True)
class StepCost:
    """What one step has done, in all batches.

    Attributes:
        rows_out: the rows that are left to be read; of the last step, those evaluated.
        seconds: how long any batch was in the step, fetching or computing.
    """

    batches: int = 0
    rows_in: int = 0
    rows_out: int = 0
    requests: int = 0
    size_bytes: int = 0
    seconds: float = 0


class StepCosts:
    """The costs of a leaf's steps, by their names, in the order of the plan."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.by_name: dict[str, StepCost] = {}
        self._now_s = now_s
        self._active: dict[str, tuple[int, float]] = {}  # batches, and since when

    def expect(self, names: Iterable[str]) -> None:
        for name in names:
            self.by_name.setdefault(name, StepCost())

    def begin(self, name: str, cost: StepCost) -> None:
        """Note that a batch has entered a step."""
        self.add(name, cost)
        count, since_s = self._active.get(name, (0, 0))
        self._active[name] = count + 1, since_s if count else self._now_s()

    def end(self, name: str, rows_out: int) -> None:
        (count, since_s), now_s = self._active[name], self._now_s()
        self._active[name] = count - 1, now_s
        self.add(name, StepCost(rows_out=rows_out, seconds=now_s - since_s))

    def add(self, name: str, more: StepCost) -> None:
        cost = self.by_name.setdefault(name, StepCost())
        for key in StepCost.__slots__:
            setattr(cost, key, getattr(cost, key) + getattr(more, key))


@dataclass(frozen=True, slots=True)
class LeafPlan:
    """The physical plan of one leaf, after it has run.

    Attributes:
        chunks_count: the chunks that matched the scan.
        tasks: descriptions of the first TASKS_LISTED_MAX tasks.
        costs: of the steps that ran.
    """

    matchers: Conditions
    chunks_count: int
    steps: Sequence[Pruned]
    tasks: Sequence[str]
    tasks_count: int
    costs: Mapping[str, StepCost] = field(default_factory=dict)


def steps_of(skipped: Skipped, read: ReadStats) -> list[Pruned]:
    """Return the steps in the order in which they apply."""
    rows = [
        ("index", skipped.other_streams, "chunks", "of other streams"),
        ("index", skipped.outside_time, "chunks", "outside the time range"),
        ("hot tier", skipped.held_locally, "chunks", "read from an ingester instead"),
        ("replicas", skipped.other_replicas, "chunks", "read from another replica"),
        ("tombstones", read.chunks_deleted, "chunks", "deleted or expired"),
        ("shard", read.shards, "shards", "evaluated by other queriers"),
        ("prune", read.groups_without, "row groups", "ruled out by Bloom filters"),
        ("rollups", read.rows_summed, "rows", "counted without being read"),
        ("shapes", read.rows_sifted, "rows", "ruled out by their shapes"),
        ("cache", read.results_found, "tasks", "found in the result cache"),
        ("limit", read.units_unneeded, "tasks", "not needed for the limit"),
        ("filter", read.rows_filtered, "rows", "ruled out by their metadata"),
        ("fields", read.rows_promoted, "lines", "replaced by their shapes"),
        ("dedup", read.duplicates, "rows", "dropped as duplicates"),
    ]
    return [Pruned(*row) for row in rows]
