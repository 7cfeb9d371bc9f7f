"""Join small units, because each unit has a fixed cost for a thread."""

from collections.abc import Sequence
from dataclasses import dataclass

from loki_py.model.batch import EntryBatch, concat
from loki_py.model.checkpoints import checkpoint
from loki_py.model.scan import Columns, ReadStats
from loki_py.model.units import ScanUnit, UnitGroup

JOINED_ROWS_MAX = 50_000
"""Small units are joined up to this many rows, and half a unit more."""

SEARCHED_ROWS_MAX = 200_000
"""The same if lines are searched, since few of them mostly become rows."""


@dataclass(frozen=True, slots=True)
class JoinedUnits(UnitGroup[ScanUnit]):
    """Small units as one, which is not cut again unless a part is damaged."""

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows of all units."""
        batches = []
        for unit in self.units:
            checkpoint()
            batches.append(unit.read(columns, stats))
        return concat([batch for batch in batches if len(batch)] or batches[:1])

    def pieces(self) -> Sequence[ScanUnit]:
        """Return the units one by one."""
        return self.units


def small_joined(
    units: Sequence[ScanUnit], *, groups_min: int, columns: Columns
) -> list[ScanUnit]:
    """Return the same rows in fewer units, where neighbours are small.

    Only units that lie here in files are joined, and only where lines are read:
    from times alone they are counted without being read.

    Args:
        groups_min: at least this many units remain, one for each thread.
        columns: what is read.
    """
    if not columns.line:
        return list(units)
    rows = sum(unit.rows_max for unit in units)
    rows_max = SEARCHED_ROWS_MAX if columns.search else JOINED_ROWS_MAX
    most = min(rows_max, -(-rows // groups_min))
    found: list[ScanUnit] = []
    group: list[ScanUnit] = []
    held = 0
    for unit in units:
        together = (
            group
            and unit.knows_times
            and unit.streams is group[0].streams
            and held + unit.rows_max // 2 <= most
        )
        if group and not together:
            found.append(_one_of(group))
            group, held = [], 0
        if unit.knows_times:
            group.append(unit)
            held += unit.rows_max
        else:
            found.append(unit)
    if group:
        found.append(_one_of(group))
    return found


def _one_of(group: Sequence[ScanUnit]) -> ScanUnit:
    return group[0] if len(group) == 1 else JoinedUnits(group)
