"""Divide work of unknown speed into steps that are short enough to stop between."""

import time
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from loki_py.base.runtime.checkpoints import checkpoint

STEP_S = 0.1
GROWTH_MAX = 8

FIXED_S_MAX = 0.3
"""Up to this much of the shortest step counts as a cost that every step has."""


@dataclass(slots=True)
class Pace:
    """Learns how much of one kind of work takes STEP_S; threads may share it.

    Attributes:
        amount: of the next step, in the caller's unit; never less than the first.
    """

    amount: int
    _first: int = 0
    _fixed_s: float = FIXED_S_MAX

    def __post_init__(self) -> None:
        self._first = self.amount

    def slices(self, ends: npt.NDArray[np.int64]) -> Iterator[slice]:
        """Yield the items of each step, after a checkpoint; time the caller's work.

        Args:
            ends: the running total of the items' amounts.
        """
        start = done = 0
        while start < len(ends):
            end = max(int(ends.searchsorted(done + self.amount, "right")), start + 1)
            checkpoint()
            began_s = time.monotonic()
            yield slice(start, end)
            took_s = max(time.monotonic() - began_s, STEP_S / GROWTH_MAX)
            self._fixed_s = min(self._fixed_s, took_s)
            growth = min((STEP_S + self._fixed_s) / took_s, GROWTH_MAX)
            fitting = int((ends[end - 1] - done) * growth)
            # A short last step says little about the speed, unless it was slow.
            self.amount = max(fitting, self.amount if growth >= 1 else self._first)
            start, done = end, int(ends[end - 1])
