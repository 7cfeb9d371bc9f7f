"""What admission knows about the streams of all tenants, as a struct of arrays.

Each stream has a *slot*, its row in these arrays. So one array operation checks or
updates a whole group, however many tenants it has. Pure.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt

NEVER_NS = np.iinfo(np.int64).min
"""Means "no timestamp yet" in the arrays of newest timestamps."""

NO_SLOT = 0
"""Stands for a stream that does not exist; no stream has this row."""

Slots = npt.NDArray[np.intp]


def grown(column: npt.NDArray[Any], size: int, fill: int = 0) -> npt.NDArray[Any]:
    """Return a longer copy of the column, with `fill` in the new rows."""
    longer = np.full(size, fill, column.dtype) if fill else np.zeros(size, column.dtype)
    longer[: len(column)] = column
    return longer


def grow_columns(owner: object, size_min: int) -> None:
    """Make each array attribute at least this long; a shorter one at least doubles."""
    for name, column in vars(owner).items():
        if isinstance(column, np.ndarray) and len(column) < size_min:
            setattr(owner, name, grown(column, max(2 * len(column), size_min)))


class StreamSlots:
    """Assigns slots, and reuses those of removed streams.

    Attributes:
        ref: each stream's ref in its tenant's table.
        window_end_ns: its newest timestamp since it was last idle.
        appended_ns: the wall-clock time of its last append that was no backfill.
        tokens: the bytes left in its token bucket for rate limiting.
        refilled_ns: the wall-clock time of that bucket's last refill.
    """

    def __init__(self) -> None:
        self._end = NO_SLOT + 1
        self._free: list[int] = []
        self.ref = np.zeros(self._end, np.uint32)
        self.window_end_ns = np.zeros(self._end, np.int64)
        self.appended_ns = np.zeros(self._end, np.int64)
        self.tokens = np.zeros(self._end, np.float64)
        self.refilled_ns = np.zeros(self._end, np.int64)

    def add(self, refs: Sequence[int], *, now_ns: int) -> list[int]:
        """Return a slot for each new stream."""
        reused = [self._free.pop() for _ in range(min(len(self._free), len(refs)))]
        first, self._end = self._end, self._end + len(refs) - len(reused)
        grow_columns(self, self._end)
        slots = [*reused, *range(first, self._end)]
        rows = np.array(slots, np.intp)
        self.ref[rows] = refs
        self.window_end_ns[rows] = NEVER_NS
        self.appended_ns[rows] = self.refilled_ns[rows] = now_ns
        self.tokens[rows] = np.inf  # capped to the burst at the first refill
        return slots

    def remove(self, slot: int) -> None:
        self._free.append(slot)
