"""Units without the entries that are deleted or expired.

This is the one place where queries leave them out: whatever reads units gets only
what is kept. Units that no removal touches are passed on as they are.

Pure: units read, on whatever thread calls them.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

import numpy as np

from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.removals import FOR_EVER, Removals, StreamRemovals
from loki_py.model.scan import ALL_METADATA, TIMES_ONLY, Columns, ReadStats
from loki_py.model.units import ScanUnit, WrappedUnit, lasting_name_of, projected
from loki_py.querier.pack_units import PackUnit

_Unit = TypeVar("_Unit", bound=ScanUnit)


@dataclass(frozen=True, slots=True)
class KeptUnit(WrappedUnit):
    """The entries of a unit that stay."""

    removals: StreamRemovals

    @property
    def lasting_name(self) -> str:
        name, removals = self.unit.lasting_name, self.removals.removals
        if not name or removals.retention != FOR_EVER:
            return ""
        return lasting_name_of(name.partition("/")[0], name, repr(removals.requests))

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        """Return the rows that stay; filters may need more columns than the query."""
        wanted = columns
        if any(request.passes for request in self.removals.removals.requests):
            wanted = replace(columns, line=True, metadata=ALL_METADATA)
        batch = self.unit.read(wanted, stats)
        kept = batch.filter(self.removals.kept(batch))
        return kept if wanted is columns else projected(kept, columns)


def _with_removals(
    units: Iterable[_Unit], removals: Removals
) -> Iterator[tuple[_Unit, StreamRemovals]]:
    """Yield each unit with its removals; units with the same streams share them."""
    known: dict[int, StreamRemovals] = {}
    for unit in units:
        streams = unit.streams
        if id(streams) not in known:
            known[id(streams)] = removals.over(streams)
        yield unit, known[id(streams)]


def without_gone(units: Iterable[PackUnit], removals: Removals) -> list[PackUnit]:
    """Drop fully removed chunks, and move partly removed ones to units of their own.

    So what no removal touches is still answered from the index or from times.
    """
    found = []
    for unit, own in _with_removals(units, removals):
        runs = unit.runs
        touched = own.touched(runs)
        if not touched.any():
            found.append(unit)
            continue
        stays = touched & ~own.gone(runs)
        found += [
            replace(unit, chunks=unit.chunks.take(chosen))
            for chosen in (~touched, stays)
            if chosen.any()
        ]
    return found


def kept_units(units: Iterable[ScanUnit], removals: Removals) -> list[ScanUnit]:
    """Return the units, less what is removed."""
    found: list[ScanUnit] = []
    for unit, own in _with_removals(units, removals):
        runs = unit.runs
        if not own.touched(runs).any():
            found.append(unit)
        elif not own.gone(runs).all():
            found.append(KeptUnit(unit, own))
    return found


def streams_with_entries(units: Sequence[ScanUnit]) -> set[LabelSet]:
    """Return the streams that still have entries; reads rows only if in doubt."""
    found: set[LabelSet] = set()
    unsure: list[tuple[KeptUnit, set[int]]] = []
    for unit in units:
        stream = unit.runs.stream
        if isinstance(unit, KeptUnit):
            touched = unit.removals.touched(unit.runs)
            unsure.append((unit, set(np.unique(stream[touched]).tolist())))
            stream = stream[~touched]
        found.update(unit.streams[i] for i in np.unique(stream).tolist())
    for unit, doubtful in unsure:
        if all(unit.streams[position] in found for position in doubtful):
            continue
        batch = unit.read(TIMES_ONLY, ReadStats())
        found.update(batch.streams[i] for i in np.unique(batch.stream).tolist())
    return found
