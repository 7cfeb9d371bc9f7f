"""Plan the packs of a scan that may stop early, in portions of growing size."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property, partial

import numpy as np
import numpy.typing as npt

from loki_py.model.batch import Rows
from loki_py.querier.plan.pack_fragments import PackFragment, RowGroups
from loki_py.querier.plan.shapes import Decision, Outcome, Shaped, ShapeStep
from loki_py.querier.plan.tasks import (
    Planned,
    Queued,
    ScanTask,
    UndecidedRows,
    UnsplitRows,
)
from loki_py.scan.spec import ReadStats

TaskOf = Callable[[RowGroups], ScanTask]
"""A method of the planner. `Portions` must not keep it: that reference cycle would hold
the scan's streams until the next garbage collection."""

LEADING_GROWTH = 8
"""Each portion aims for at least this many times the rows of the previous one."""

SEARCH_SHARE = 1 / 16
RARE_SHARE = 1 / 4
FREQUENT_SHARE = 1 / 2
"""A pack is sifted by its shapes once its next portion has this share of its lines: for
a search, for another filter with rare matches, and for a parser with frequent ones."""

SIFTED_BYTES_MIN = 2 << 20
"""Reading fewer bytes of lines costs less than sifting them."""

SMALL_ROWS_MAX = 1 << 16
"""A pack with more rows is sifted ahead of the scan only if matches are rare."""

CACHED_ROWS_MAX = 2 << 20
TRIED_ROWS_MIN = 1 << 20
FAR_ROWS_MIN = 8 << 20
"""The shapes of more than CACHED_ROWS_MAX rows do not stay cached, so it is costly to
sift packs that the scan never reaches. Its large packs are sifted only once it has
read TRIED_ROWS_MIN rows, and still expects to need FAR_ROWS_MIN."""

RARE_RATIO = 256
"""Matches are rare if the scan expects to need this many rows for each. More frequent
ones are in every row group, unless they are those of a search."""


@dataclass
class Portions:
    """Splits off the rows of a pack that come first in the scan's order. Blocking.

    Attributes:
        task_bytes: the target line bytes of a task; half of it in the first portion.
        searches: whether lines must contain some text.
    """

    packs: Sequence[PackFragment]
    shapes: ShapeStep | None
    newest_first: bool
    task_bytes: int
    limit: int
    searches: bool
    _rows_needed: int = 0
    _goes_far: bool = False

    def unsplit(self, groups: RowGroups, task_of: TaskOf) -> Planned:
        """Return the rows of a pack that was opened, possibly ahead of the scan."""
        is_small = groups.rows_max <= SMALL_ROWS_MAX
        is_likely_read = self._are_rare or (groups.waits and self.searches and is_small)
        rows_count = max(self._rows_needed, self.limit)
        parts = self._to_sift(groups, rows_count) if is_likely_read else None
        is_sifted = parts is not None
        plan = partial(self._unsplit, task_of=task_of, rows_min=0, is_sifted=is_sifted)
        return self._sifted(parts, plan) if parts else plan(groups)

    def is_likely_sifted(self, pack: PackFragment) -> bool:
        is_selective = self.searches or self._are_rare
        return is_selective and pack.line_bytes >= SIFTED_BYTES_MIN

    @property
    def _are_rare(self) -> bool:
        return self._rows_needed >= RARE_RATIO * self.limit

    @cached_property
    def _exceeds_cache(self) -> bool:
        return sum(pack.rows_max for pack in self.packs) > CACHED_ROWS_MAX

    def _unsplit(
        self,
        groups: RowGroups | None,
        task_of: TaskOf,
        rows_min: int,
        *,
        is_sifted: bool,
    ) -> list[UnsplitRows]:
        if groups is None or not groups.rows:
            return []
        split = partial(self._split, groups, task_of, rows_min, is_sifted=is_sifted)
        return [UnsplitRows(groups, split, rows_min)]

    def _split(
        self,
        groups: RowGroups,
        task_of: TaskOf,
        rows_min: int,
        rows_count: int,
        stats: ReadStats,
        *,
        is_sifted: bool,
    ) -> Planned:
        self._rows_needed = max(self._rows_needed, rows_count)
        if stats.block_rows >= TRIED_ROWS_MIN and rows_count >= FAR_ROWS_MIN:
            self._goes_far = True
        rows_count = max(rows_count, rows_min, 1)
        parts = [] if is_sifted else self._to_sift(groups, rows_count)
        is_sifted = parts is not None
        plan = partial(
            self._portion, task_of, rows_min, rows_count, is_sifted=is_sifted
        )
        return self._sifted(parts, plan) if parts else plan(groups)

    def _portion(
        self,
        task_of: TaskOf,
        rows_min: int,
        rows_count: int,
        groups: RowGroups,
        *,
        is_sifted: bool,
    ) -> Sequence[Queued]:
        leading, rest = self._leading(groups, rows_count)
        size_bytes = self.task_bytes if rows_min else self.task_bytes // 2
        tasks = [*map(task_of, leading.split(size_bytes))]
        if self.newest_first:
            tasks.reverse()  # with equal timestamps, the last row comes first
        rows_min = LEADING_GROWTH * rows_count
        return [*tasks, *self._unsplit(rest, task_of, rows_min, is_sifted=is_sifted)]

    def _leading(
        self, groups: RowGroups, rows_count: int
    ) -> tuple[RowGroups, RowGroups | None]:
        own_count = math.ceil(rows_count * self._share_of(groups))
        return groups.split_leading(own_count, newest_first=self.newest_first)

    def _sifted(
        self, parts: Sequence[Shaped], plan: Callable[[RowGroups], Sequence[Queued]]
    ) -> Planned:
        """Apply `plan` to the rows of one pack that may match."""
        step = self.shapes
        assert step is not None

        def tasks_of(outcome: Outcome, _: ReadStats) -> Sequence[Queued]:
            [groups] = step.by_pack(outcome.left)
            return plan(groups) if groups.rows else []

        return [UndecidedRows(Decision(step, parts), tasks_of)]

    def _to_sift(self, groups: RowGroups, rows_count: int) -> list[Shaped] | None:
        """Return the parts that are worth sifting; None if it is too early to tell."""
        step = self.shapes
        if step is None or not (groups.rows and groups.rows.footer.shapes):
            return None
        is_costly = self._exceeds_cache and groups.rows.footer.rows > SMALL_ROWS_MAX
        if is_costly and not self._goes_far:
            return None
        if is_selective := self.searches or self._are_rare:
            share = SEARCH_SHARE if self.searches else RARE_SHARE
            bytes_min = SIFTED_BYTES_MIN
        else:
            share = FREQUENT_SHARE
            bytes_min = 2 * SIFTED_BYTES_MIN  # only the parsing is saved
        if groups.line_bytes_max < bytes_min:
            return None
        if rows_count * self._share_of(groups) < share * groups.rows_max:
            leading, _ = self._leading(groups, rows_count)  # whole row groups
            if leading.line_bytes_max < share * groups.line_bytes_max:
                return None
        if not (is_selective or step.query.parses(replaces_lines=False)):
            return None
        parts = step.divided(groups)
        shaped_bytes = sum(part.groups.line_bytes_max for part in parts)
        return parts if shaped_bytes > SIFTED_BYTES_MIN else []

    @cached_property
    def _rates(self) -> tuple[Rows, Rows, npt.NDArray[np.float64], dict[str, int]]:
        """Each pack's time bounds and rows per nanosecond, and its position by key."""
        low, high, rows = np.array(
            [(p.min_ns, p.max_ns, p.rows_max) for p in self.packs]
        ).T
        rates = rows / (high.astype(np.float64) - low + 1).clip(min=1)
        return low, high, rates, {pack.origin: at for at, pack in enumerate(self.packs)}

    def _share_of(self, groups: RowGroups) -> float:
        """Return a pack's share of the rows that all packs have in the middle of it."""
        low, high, rates, positions = self._rates
        own = positions[groups.origin]
        middle_ns = (int(low[own]) + int(high[own])) // 2
        total = rates[(low <= middle_ns) & (middle_ns <= high)].sum()
        return float(rates[own] / max(total, rates[own]))
