"""Decide which replica answers for which entries, if their cells are equal.

One replica answers for each stream, among those that hold it. In time slices where
replicas differ in any stream, all of them answer for all their streams, and the entries
are compared.

Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from loki_py.model.cells import CELLS_MAX, Cells
from loki_py.model.components import Selection
from loki_py.model.fragments import Fragment
from loki_py.model.labels import LabelSet
from loki_py.model.scopes import ALWAYS, END_NS, FIRST_NS, Scope, Spans
from loki_py.model.stream_numbers import StreamNumbers

SPANS_MAX = 32
"""Time spans in which replicas differ; if there are more, near ones are joined."""

SPREAD_ROWS_MIN = 4_000_000
"""With fewer entries, a single replica that holds all of them is asked: each further
one costs more than it helps."""

RUNS_AT_ONCE_MAX = 4_096
"""Up to so many units times streams are shared out on the event loop."""

_FRACTIONS = 1 << 20
_Ints = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Replica:
    """What one instance holds for a scan; its cells refer to `streams`."""

    units: Sequence[Fragment]
    streams: Sequence[LabelSet]
    cells: Cells


def are_few(units: Sequence[Fragment]) -> bool:
    """Return whether sharing out the units costs less than a thread does."""
    return sum(len(unit.streams) for unit in units) <= RUNS_AT_ONCE_MAX


def shared_units(selections: Sequence[Selection]) -> tuple[list[Fragment], int]:
    """Return the units of all selections, divided among replicas that are equal.

    Also returns the number of chunks that no unit covers. Blocking.
    """
    replicas = []
    for each in selections:
        cells = None if each.cells is None else each.cells(CELLS_MAX)
        if cells is None:
            return [unit for each in selections for unit in each.units], 0
        replicas.append(Replica(each.units, each.streams, cells))
    units = shared_out(replicas)
    matched = sum(each.chunks_matched for each in selections)
    read = sum(np.count_nonzero(np.bincount(each.runs.stream)) for each in units)
    return units, max(matched - int(read), 0)


def shared_out(replicas: Sequence[Replica]) -> list[Fragment]:
    """Return units with all entries; they overlap only where replicas differ."""
    shift = max(replica.cells.shift for replica in replicas)
    cells = [replica.cells.coarser(shift) for replica in replicas]
    numbers = _numbers_of(replicas)
    fraction = _fractions(numbers, replicas, cells)
    if all(
        _are_equal(numbers[0], cells[0], *rest)
        for rest in zip(numbers[1:], cells[1:], strict=True)
    ):
        owners = (fraction * len(replicas)).astype(np.int64)
        doubtful = np.zeros(0, np.int64)
    else:
        owners, doubtful = _compared(cells, numbers, fraction)
    equal, unequal = _spans_of(doubtful, shift)
    found: list[Fragment] = []
    for position, (replica, own) in enumerate(zip(replicas, numbers, strict=True)):
        owned = owners[own] == position
        if equal and owned.any():
            found += _cut(replica.units, Scope(owned, equal))
        if unequal:
            found += _cut(replica.units, Scope(np.ones_like(owned), unequal))
    return found


def _compared(
    cells: Sequence[Cells], numbers: Sequence[_Ints], fraction: npt.NDArray[np.float64]
) -> tuple[_Ints, _Ints]:
    """Return the replica that answers for each stream, and the slices that differ.

    It is one of the replicas that hold the stream in most slices. Streams with similar
    fingerprints are stored side by side and go to the same replica.
    """
    stream = np.concatenate([n[c.stream] for n, c in zip(numbers, cells, strict=True)])
    slices = np.concatenate([each.slice for each in cells])
    replica = np.repeat(np.arange(len(cells)), [len(each) for each in cells])
    held = np.zeros((len(fraction), len(cells)), np.int64)
    np.add.at(held, (stream, replica), 1)
    best = held == held.max(axis=1, keepdims=True)
    wanted = (fraction * best.sum(axis=1)).astype(np.int64)
    owners = (np.cumsum(best, axis=1) > wanted[:, None]).argmax(axis=1)

    # Group the cells by stream and slice. A group is fine if its cells are equal and
    # one of them is the owner's.
    order = np.lexsort((replica, slices, stream))
    stream, slices, replica = stream[order], slices[order], replica[order]
    count = np.concatenate([each.count for each in cells])[order]
    total = np.concatenate([each.total for each in cells])[order]
    is_first = np.ones(len(stream), np.bool_)
    is_first[1:] = (stream[1:] != stream[:-1]) | (slices[1:] != slices[:-1])
    is_equal = is_first.copy()
    is_equal[1:] |= (count[1:] == count[:-1]) & (total[1:] == total[:-1])
    starts = np.flatnonzero(is_first)
    is_fine = np.logical_and.reduceat(is_equal, starts)
    is_fine &= np.logical_or.reduceat(replica == owners[stream], starts)
    return owners, np.unique(slices[starts[~is_fine]])


def _numbers_of(replicas: Sequence[Replica]) -> list[_Ints]:
    """Number the streams of each replica, so that equal streams get the same number."""
    first = replicas[0].streams
    own = np.arange(len(first))
    if all(tuple(each.streams) == tuple(first) for each in replicas):
        return [own] * len(replicas)
    numbers = StreamNumbers()
    return [
        numbers.of(each.streams, np.arange(len(each.streams), dtype=np.uint32))
        for each in replicas
    ]


def _are_equal(
    first_numbers: _Ints, first: Cells, numbers: _Ints, cells: Cells
) -> bool:
    """Return whether a replica holds what the first holds, of the same streams."""
    return first_numbers is numbers and (
        np.array_equal(first.total, cells.total)
        and np.array_equal(first.count, cells.count)
        and np.array_equal(first.slice, cells.slice)
        and np.array_equal(first.stream, cells.stream)
    )


def _fractions(
    numbers: Sequence[_Ints], replicas: Sequence[Replica], cells: Sequence[Cells]
) -> npt.NDArray[np.float64]:
    """Return a number in [0, 1) by stream, which determines the replica that answers.

    With many entries, it is the stream's rank by fingerprint, which spreads the work.
    With few, all streams get one number, taken from the lowest fingerprint: different
    queries then go to different replicas, and a repeated query to the same one.
    """
    streams_count = max(int(own.max(initial=-1)) for own in numbers) + 1
    prints = np.zeros(streams_count, np.uint64)
    for own, replica in zip(numbers, replicas, strict=True):
        prints[own] = [each.fingerprint for each in replica.streams]
    rows = sum(int(each.count.sum()) for each in cells)
    if rows < SPREAD_ROWS_MIN * len(cells):
        least = int(prints.min()) if streams_count else 0
        return np.full(streams_count, least % _FRACTIONS / _FRACTIONS)
    place = np.empty(streams_count)
    place[np.argsort(prints, kind="stable")] = np.arange(streams_count)
    return place / max(streams_count, 1)


def _spans_of(doubtful: _Ints, shift: int) -> tuple[Spans, Spans]:
    """Return the spans without the slices, and those of the slices."""
    if not len(doubtful):
        return ALWAYS, ()
    gaps = np.diff(doubtful)
    cuts = np.flatnonzero(gaps > 1)
    if len(cuts) >= SPANS_MAX:
        cuts = np.sort(cuts[np.argsort(gaps[cuts], kind="stable")[1 - SPANS_MAX :]])
    first = [int(doubtful[0]), *doubtful[cuts + 1].tolist()]
    last = [*doubtful[cuts].tolist(), int(doubtful[-1])]
    unequal = tuple(
        (start << shift, (end + 1) << shift)
        for start, end in zip(first, last, strict=True)
    )
    edges = [FIRST_NS, *(edge for span in unequal for edge in span), END_NS]
    equal = tuple(zip(edges[::2], edges[1::2], strict=True))
    return equal, unequal


def _cut(units: Sequence[Fragment], scope: Scope) -> list[Fragment]:
    """Return what the units have in the scope."""
    cut = (unit.restrict(scope) for unit in units)
    return [unit for unit in cut if unit is not None]
