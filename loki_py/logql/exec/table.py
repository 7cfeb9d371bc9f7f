"""Tables of series on one time grid: the operands of metric expressions.

A table is run-length encoded: here, a run is consecutive steps with the same value. The
table's size therefore grows with the number of samples, not with series times steps. A
lone sample is one run, however many windows contain it.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import compress

import numpy as np

from loki_py.errors import LimitExceeded, QueryInvalid
from loki_py.logql.exec.grid import Ints
from loki_py.logql.exec.label_keys import Key, numbered, ranks_of
from loki_py.model.results import Floats, Mask

VALUES_MAX = 10_000_000
"""The maximum number of runs or points in one table, about 320 MB."""


@dataclass(frozen=True, slots=True)
class StepTable:
    """Run-length encoded series, with values at some of `steps_count` steps.

    Attributes:
        keys: the labels of each series; every series has a run. Series with equal keys
            differ in labels that the query does not show, or label_replace made them
            equal; they stay separate until `distinct`.
        series, start, length, value: arrays with one element per run, ordered by series
            and start.
    """

    keys: Sequence[Key]
    steps_count: int
    series: Ints
    start: Ints
    length: Ints
    value: Floats

    @classmethod
    def of_points(
        cls, keys: Sequence[Key], steps_count: int, cell: Ints, value: Floats
    ) -> StepTable:
        """Build a table from points in any order; see `cells`."""
        order = cell.argsort(kind="stable")
        series, step = np.divmod(cell[order], steps_count)
        table = cls(keys, steps_count, series, step, np.ones_like(step), value[order])
        return table.without_empty_series()

    @classmethod
    def constant(cls, value: float, steps_count: int) -> StepTable:
        """Return one series without labels that always has the value."""
        zero, length = np.zeros(1, np.int64), np.array([steps_count])
        return cls([b""], steps_count, zero, zero, length, np.array([value], float))

    def __len__(self) -> int:
        return len(self.keys)

    def cells(self, group: Ints) -> Ints:
        """Return group * steps_count + start for each run.

        `group` is an array indexed by series.
        """
        return group[self.series] * self.steps_count + self.start

    def filter(self, keep: Mask) -> StepTable:
        """Return a table with only the runs in the mask `keep`."""
        return self if keep.all() else self._runs(keep).without_empty_series()

    def without_empty_series(self) -> StepTable:
        is_used = np.bincount(self.series, minlength=len(self)) > 0
        if is_used.all():
            return self
        keys = list(compress(self.keys, is_used.tolist()))
        return replace(self, keys=keys, series=(is_used.cumsum() - 1)[self.series])

    def _runs(self, which: Ints | Mask) -> StepTable:
        places = self.series[which], self.start[which], self.length[which]
        return StepTable(self.keys, self.steps_count, *places, self.value[which])

    def points(self) -> StepTable:
        """Return the table with every run expanded into runs of a single step.

        Raises: LimitExceeded if there are more than VALUES_MAX points.
        """
        count = int(self.length.sum())
        if count == len(self.length):
            return self
        check_size(count)
        run, within = expanded(self.length)
        table = self._runs(run)
        return replace(table, start=table.start + within, length=np.ones_like(run))

    def reordered(self, rank: Ints) -> StepTable:
        """Return the table with each series at the position of its rank."""
        if (rank[1:] > rank[:-1]).all():
            return self
        keys = [self.keys[i] for i in rank.argsort().tolist()]
        table = self._runs(rank[self.series].argsort(kind="stable"))
        return replace(table, keys=keys, series=rank[table.series])

    def sorted(self) -> StepTable:
        """Return the series in label order."""
        return self.reordered(ranks_of(self.keys))

    def greatest(self, count: int) -> StepTable:
        """Return the series of the `count` label sets whose points sum highest."""
        numbers: dict[Key, int] = {}
        number = numbered(self.keys, numbers)[self.series]
        with np.errstate(all="ignore"):
            sums = np.bincount(number, np.abs(self.value) * self.length, len(numbers))
        return self.filter(np.isin(number, (-sums).argsort(kind="stable")[:count]))

    def distinct(self) -> StepTable:
        """Return the table as single points, with series of equal labels merged.

        Raises: QueryInvalid if two such series have a point at the same step.
        """
        table = self.points()
        numbers: dict[Key, int] = {}
        number = numbered(self.keys, numbers)
        if len(numbers) == len(self):
            return table
        cell = table.cells(number)
        if has_duplicates(cell):
            raise QueryInvalid("vector cannot contain metrics with the same labelset")
        return StepTable.of_points(list(numbers), self.steps_count, cell, table.value)


@dataclass(frozen=True, slots=True)
class SlicedTable:
    """A table that is computed in slices of whole series, because it may be large.

    Attributes:
        slices: yields at least one table, in an order that depends only on the
            series; may be called again.
    """

    slices: Callable[[], Iterator[StepTable]]


def expanded(length: Ints) -> tuple[Ints, Ints]:
    """Expand run lengths: return each element's run and its offset in that run."""
    run = np.arange(len(length)).repeat(length)
    return run, np.arange(len(run)) - (length.cumsum() - length)[run]


def has_duplicates(cell: Ints) -> bool:
    ordered = np.sort(cell)
    return bool((ordered[1:] == ordered[:-1]).any())


def stacked(tables: Iterable[StepTable]) -> StepTable:
    """Return the series of one or more tables, in order.

    Raises: LimitExceeded for more than VALUES_MAX runs.
    """
    parts: list[StepTable] = []
    keys: list[Key] = []
    runs_count = 0
    for table in tables:
        parts.append(replace(table, series=table.series + len(keys)))
        keys += table.keys
        runs_count += len(table.series)
        check_size(runs_count)
    if len(parts) == 1:
        return parts[0]
    columns = ((part.series, part.start, part.length, part.value) for part in parts)
    joined = map(np.concatenate, zip(*columns, strict=True))
    return StepTable(keys, parts[0].steps_count, *joined)


def check_size(values_count: int) -> None:
    """Raise LimitExceeded if a table would have more than VALUES_MAX values."""
    if values_count > VALUES_MAX:
        raise LimitExceeded(
            f"the query needs at least {values_count} points in memory; limit is "
            f"{VALUES_MAX}; consider aggregating with functions like sum(), count() "
            "or topk(), a shorter time range or a longer step",
            status=400,
        )


def check_series(count: int, series_max: int) -> None:
    """Raise Loki's error if a result has more series than allowed; 0 allows any."""
    if count > series_max > 0:
        raise LimitExceeded(
            f"maximum number of series ({series_max}) reached for a single query; "
            "consider reducing query cardinality by adding more specific stream "
            "selectors, reducing the time range, or aggregating results with "
            "functions like sum(), count() or topk()",
            status=400,
        )
