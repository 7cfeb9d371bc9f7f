"""Merge sorted runs of entries into one, in bounded memory.

A run is read a piece at a time. In each step, all rows are taken that come before
anything that is not read yet; so equal entries always meet in one step.

Pure but for the runs, which may read files.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Protocol, TypeAlias

import numpy as np

from loki_py.model.batch import EntryBatch, concat

Key: TypeAlias = tuple[int, int]
"""(stream, timestamp_ns), the order of rows; streams are numbered in file order."""


FIRST_NS = -(1 << 63)

STEP_ROWS = 1 << 15
"""Rows of a step, about: they are copied and sorted, beside all that is held."""


class SortedRun(Protocol):
    """Rows in order, of which not all are in memory."""

    @property
    def first(self) -> Key:
        """No row comes before this key."""
        ...

    def pieces(self) -> Iterator[EntryBatch]:
        """Yield the rows; no piece is empty, and all have the same `streams`."""
        ...


def merged(runs: Sequence[SortedRun], *, ahead_bytes: int = 0) -> Iterator[EntryBatch]:
    """Yield the rows of all runs in steps; only whole steps are in order.

    Rows of a step come before those of the next; equal keys are in one step, rows of
    earlier runs first. A run is opened only when the merge reaches its first key.

    Args:
        ahead_bytes: as long as a run has less in memory, its next piece is read. If
            runs have little, steps are small.
    """
    waiting = deque(sorted(enumerate(runs), key=lambda item: item[1].first))
    opened: list[_Cursor] = []
    while waiting or opened:
        start = min((cursor.first for cursor in opened), default=None)
        if waiting and (start is None or waiting[0][1].first <= start):
            cursor = _Cursor(*waiting.popleft(), ahead_bytes)
            opened += [cursor] if cursor.has_rows else []
            continue
        ends = [cursor.last for cursor in opened if not cursor.is_read]
        ends += [waiting[0][1].first] if waiting else []
        edge = _edge_of(opened, min(ends, default=None))
        opened.sort(key=lambda cursor: cursor.number)
        yield concat([batch for cursor in opened for batch in cursor.take(edge)])
        opened = [cursor for cursor in opened if cursor.has_rows]


def _edge_of(opened: "Sequence[_Cursor]", end: Key | None) -> Key | None:
    """Return the key before which the next step ends; None to take all rows.

    If possible that is the end of a stream. Otherwise runs that follow each other in
    time would need one step each.

    Args:
        end: the first key for which rows may still be unread.
    """
    each_max = STEP_ROWS // len(opened) + 1
    keys = [key for each in opened if (key := each.key_after(each_max))]
    edge = min(keys if end is None else [*keys, end], default=None)
    if edge is None:
        return None
    stream = min(cursor.first for cursor in opened)[0]
    if edge[0] > stream:
        return edge[0], FIRST_NS
    behind = stream + 1, FIRST_NS
    is_read = end is None or behind <= end
    if is_read and sum(each.rows_before(behind) for each in opened) <= 2 * STEP_ROWS:
        return behind
    return edge


class _Cursor:
    """A run whose rows are taken from the front.

    Attributes:
        number: place of the run among all.
        is_read: whether all of the run is in memory. If it is not, the rows in memory
            have different keys, so that some can be taken.
    """

    def __init__(self, number: int, run: SortedRun, ahead_bytes: int) -> None:
        self.number = number
        self._ahead_bytes = ahead_bytes
        self.is_read = False
        self._pieces = run.pieces()
        self._held: deque[EntryBatch] = deque()
        self._read_on()

    @property
    def has_rows(self) -> bool:
        return bool(self._held)

    @property
    def first(self) -> Key:
        return _key_at(self._held[0], 0)

    @property
    def last(self) -> Key:
        return _key_at(self._held[-1], -1)

    def key_after(self, rows: int) -> Key | None:
        """Return the key of this row; None if it is not read yet, or equals `first`."""
        for batch in self._held:
            if rows < len(batch):
                key = _key_at(batch, rows)
                return key if key > self.first else None
            rows -= len(batch)
        return None

    def rows_before(self, edge: Key) -> int:
        """Return how many rows in memory come before the edge."""
        return sum(_rows_before(batch, edge) for batch in self._held)

    def take(self, edge: Key | None) -> Iterator[EntryBatch]:
        """Yield the rows in memory that come before the edge; None takes all."""
        while self._held:
            batch = self._held[0]
            end = len(batch) if edge is None else _rows_before(batch, edge)
            if end:
                yield batch.slice(0, end)
            if end < len(batch):
                self._held[0] = batch.slice(end, len(batch))
                break
            self._held.popleft()
        self._read_on()

    def _read_on(self) -> None:
        while not self.is_read and (
            not self._held
            or self.first == self.last
            or sum(batch.held_bytes for batch in self._held) < self._ahead_bytes
        ):
            piece = next(self._pieces, None)
            if piece is None:
                self.is_read = True
            else:
                self._held.append(piece)


def _key_at(batch: EntryBatch, row: int) -> Key:
    return int(batch.stream[row]), int(batch.timestamp_ns[row])


def _rows_before(batch: EntryBatch, edge: Key) -> int:
    """Return how many rows come before the edge."""
    stream, timestamp_ns = np.uint32(edge[0]), np.int64(edge[1])
    first, last = (
        int(np.searchsorted(batch.stream, stream, side)) for side in ("left", "right")
    )
    times = batch.timestamp_ns[first:last]
    return first + int(np.searchsorted(times, timestamp_ns))
